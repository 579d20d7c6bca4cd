//! Injects each fault into the nodes, disks, links or chunk store.

use std::time::Duration;

use anyhow::Result;

use super::{Due, Run, state};
use crate::effects::Effect;
use crate::host::Order;
use crate::net::Weather;
use crate::schedule::Fault;
use crate::timeline::{self, Mark, Stretch};

impl Run {
    /// Begins the faults that are due.
    pub(super) fn begin_faults(&mut self) -> Result<()> {
        while let Some(event) = self.events.pop_if(|event| self.began + event.at <= self.cluster.now()) {
            timeline::mark(Mark::Fault, None, || event.to_string());
            self.begin(event.fault)?;
        }
        Ok(())
    }

    fn begin(&mut self, fault: Fault) -> Result<()> {
        let now = self.cluster.now();
        match fault {
            Fault::PowerLoss { nodes, down, keep_permille } => {
                for node in self.of_those_that_belong(nodes) {
                    self.lose_power(node, keep_permille, Some(down))?;
                }
            }
            Fault::DiskDies { node, operations, down, keep_permille } => {
                self.members[node].dies = (down, keep_permille);
                self.cluster.disk(node).set(|faults| faults.dies_in = Some(operations));
            }
            Fault::Crash { nodes, down } => {
                for node in self.of_those_that_belong(nodes) {
                    self.kill(node, Some(down));
                }
            }
            Fault::Pause { nodes, length } => nodes.into_iter().for_each(|node| {
                self.cluster.pause(node, length);
                self.members[node].paused_until = now + length;
                timeline::open(Stretch::Paused, node, "suspended");
            }),
            Fault::ClockJump { nodes, nanos } => nodes.into_iter().for_each(|node| {
                self.set_clock(node, nanos);
                self.clients.note_trouble(node);
            }),
            Fault::WrongClock { nodes, nanos, length, down } => {
                self.wrong_clock(nodes, nanos, length, down)?
            }
            Fault::SwitchedOff { length } => self.switch_off(length)?,
            Fault::Rot { nodes, target, bits, down } => {
                self.rot.begin_fault();
                for node in self.of_those_that_belong(nodes) {
                    self.rot(node, target, bits, down)?;
                }
            }
            Fault::ReadErrors { nodes, permille, length } => {
                self.expect_damage_errors();
                self.expected_errors.extend(["Input/output error", "cannot read", "failed to read `"]);
                self.effects.begin(now + length, Effect::ReadErrors(nodes, permille), &self.cluster);
            }
            Fault::HungDisk { nodes, length } => {
                self.effects.begin(now + length, Effect::HungDisk(nodes), &self.cluster);
            }
            Fault::SlowDisk { nodes, latency, length } => {
                self.effects.begin(now + length, Effect::SlowDisk(nodes, latency), &self.cluster);
            }
            Fault::RotateKey { nodes } => {
                nodes.into_iter().try_for_each(|node| self.rotate_key(node, None))?
            }
            Fault::Revoke { node, through } => self.rotate_key(through, Some(node))?,
            Fault::Link { sites, outage, length } => self.break_links(&sites, outage, now + length),
            Fault::Wipe { sites: nodes, down } if self.scenario.sites.is_empty() => {
                self.wipe_nodes(nodes, down)?
            }
            Fault::Wipe { sites, down } => sites.into_iter().try_for_each(|site| self.wipe(site, down))?,
            Fault::Backfill { sites, lines, over } => {
                sites.into_iter().for_each(|site| self.fleet.backfill(site, lines, over))
            }
            Fault::Backup { nodes } => self.back_up(nodes),
            Fault::Restore { nodes, down } => {
                self.of_those_that_belong(nodes).into_iter().for_each(|node| self.restore(node, down));
            }
            Fault::Clone { nodes, length } => {
                for node in self.of_those_that_belong(nodes) {
                    self.start_clone(node, length)?;
                }
            }
            Fault::DiskFull { nodes, room, length } => {
                self.effects.begin(now + length, Effect::DiskFull(nodes.clone()), &self.cluster);
                nodes.iter().for_each(|node| self.cluster.disk(*node).set(|faults| faults.room = Some(room)));
            }
            Fault::DiskErrors { nodes, syncs, writes } => {
                for node in nodes {
                    self.cluster.disk(node).set(|faults| {
                        faults.failing_syncs += syncs;
                        faults.failing_writes += writes;
                    });
                }
            }
            Fault::StoreOut { .. }
            | Fault::StoreSlow { .. }
            | Fault::BadWeather { .. }
            | Fault::Partition { .. } => {
                let (length, effect) = lasting(fault);
                self.effects.begin(now + length, effect, &self.cluster);
            }
            Fault::Join { nodes } => {
                for node in nodes {
                    self.members[node].belongs = true;
                    self.start(node)?;
                }
            }
            Fault::Leave { nodes } => nodes.into_iter().for_each(|node| self.leave(node)),
            Fault::Stop { nodes, down } => {
                for node in nodes {
                    self.members[node].stays_down = Some(down);
                    self.due.push((now, Due::Upgrade(vec![node], Duration::ZERO)));
                }
            }
            Fault::Upgrade { nodes, apart } => self.due.push((now, Due::Upgrade(nodes, apart))),
        }
        Ok(())
    }

    /// Kills a node's process, and restarts it after `down`.
    pub(super) fn kill(&mut self, node: usize, down: Option<Duration>) {
        self.nodes.let_go(node);
        self.cluster.crash(node);
        self.crashed(node, "crash", down);
    }

    pub(super) fn of_those_that_belong(&self, nodes: Vec<usize>) -> Vec<usize> {
        nodes.into_iter().filter(|node| self.members[*node].belongs).collect()
    }

    /// Starts a decommission, unless the node is down. The node keeps serving requests, hands off its data, and exits.
    fn leave(&mut self, node: usize) {
        if self.cluster.is_up(node) && self.members[node].belongs && self.members[node].stopping.is_none() {
            state(Some(node), "begins its decommission");
            self.members[node].leaving = true;
            self.cluster.order(node, Order::Leave);
        }
    }
}

/// Converts a fault to its duration and its effect.
fn lasting(fault: Fault) -> (Duration, Effect) {
    match fault {
        Fault::StoreOut { nodes, length } => (length, Effect::StoreOut(nodes)),
        Fault::StoreSlow { latency, before_permille, after_permille, length } => {
            (length, Effect::StoreSlow { latency, before_permille, after_permille })
        }
        Fault::BadWeather { nodes, loss_permille, duplicate_permille, jitter, length } => {
            let weather = Weather { jitter, loss_permille, duplicate_permille, ..Weather::default() };
            (length, Effect::Weather(nodes, weather))
        }
        Fault::Partition { from, to, one_way, length } => {
            let there = from.iter().flat_map(|from| to.iter().map(move |to| (*from, *to)));
            let back = there.clone().filter(|_| !one_way).map(|(from, to)| (to, from));
            (length, Effect::Partition(there.chain(back).collect()))
        }
        other => unreachable!("{other:?} does not last"),
    }
}
