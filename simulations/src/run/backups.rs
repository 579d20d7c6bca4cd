//! The faults `backup` and `restore`, and the restore drills at the end of a run.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};

use super::{Run, state};
use crate::invariant::Invariant::Backups;
use crate::scenario::format::StoreKind;

/// How many backups are restored at the end of a run: the first ones and the last.
const DRILLS_MAX: usize = 4;

impl Run {
    /// Starts backups of these nodes. If no node holds every stream, all nodes back up.
    pub(super) fn back_up(&mut self, nodes: Vec<usize>) {
        let hosts = self.scenario.nodes.iter().filter(|node| node.clone_of.is_none()).count();
        let is_spread =
            self.scenario.store.kind == StoreKind::Private && hosts > self.scenario.replication_factor;
        let sets = match is_spread {
            true => vec![self.belonging()],
            false => self.of_those_that_belong(nodes).into_iter().map(|node| vec![node]).collect(),
        };
        for mut nodes in sets {
            nodes.retain(|node| self.scenario.nodes[*node].clone_of.is_none());
            if nodes.is_empty() {
                continue;
            }
            let set = self.backups.begin_set(nodes.len());
            for number in nodes {
                let Some(node) = self.nodes.get(number) else { continue };
                let name = self.scenario.nodes[number].name.clone();
                self.cluster.spawn(number, self.backups.clone().back_up(node, name, set));
            }
        }
    }

    /// Kills a node. Its last complete backup is restored over its data before it starts again.
    pub(super) fn restore(&mut self, node: usize, down: Duration) {
        if self.backups.request_restore(node, &self.scenario.nodes[node].name) {
            self.kill(node, Some(down));
        } else {
            state(Some(node), "has no backup to restore");
        }
    }

    /// Restores complete backups onto an empty host, one after the other.
    pub(super) fn drill(&mut self) -> Result<()> {
        let Some(host) = self.drill_host else { return Ok(()) };
        let (mut sets, bound) = (self.backups.complete_sets(), self.scenario.expect.recovery.0);
        if sets.len() > DRILLS_MAX {
            sets.drain(DRILLS_MAX - 1..sets.len() - 1);
        }
        for set in sets {
            self.backups.choose_for_drill(set);
            self.cluster.disk(host).wipe().context("failed to wipe a disk")?;
            self.cluster.set_skew(host, self.clients.time_switched_off());
            self.cluster.start(host)?;
            let deadline = self.cluster.now() + bound;
            while self.cluster.is_up(host) {
                self.step()?;
                let waiting = self.clients.waits_for();
                ensure!(
                    self.cluster.now() < deadline,
                    "{Backups} not within {bound:?}: a restore and its queries ({waiting})"
                );
            }
        }
        Ok(())
    }
}
