//! Begins and ends the faults of a site, and says what they leave reachable.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Result;
use grapevine_base::runtime::exec::lock;
use grapevine_base::runtime::health::NODE_STUCK;

use super::hosts::{HOSTS, RESTART, SPARE};
use super::{Site, note};
use crate::any_site::census::{LineId, Place};
use crate::any_site::model::{DAY, Loss, Situation};
use crate::any_site::plan::{Action, Step};
use crate::any_site::process::{Command, share_of};
use crate::any_site::receiver::Notified;
use crate::det;
use crate::effects::Effect;
use crate::invariant::Invariant::{AlertDelivery, ForeignFiles};
use crate::net::Weather;
use crate::scenario::format::Target;
use crate::store::{Mount, StoreFaults};

/// The stated time: how long nodes may take to adapt to a fault, or to its end.
pub(super) const ADAPTATION: Duration = Duration::from_secs(60);
/// How long a node may take to notice that a share has been mounted.
pub(super) const MOUNT_NOTICED: Duration = Duration::from_secs(90);
/// The threads that a small node has for all blocking work. A request to a hung share keeps one of them.
const BLOCKING_THREADS: usize = 32;

/// A fault that lasts.
#[derive(Debug)]
pub(super) struct Fault {
    pub(super) action: Action,
    hosts: Vec<usize>,
    share: Option<usize>,
    /// The hosts that started during the fault. If a share is not mounted, they see an empty directory instead of errors.
    started: BTreeSet<usize>,
    /// Whether it makes requests fail or slow at random, so that no single one must succeed.
    is_erratic: bool,
    /// Whether the site had recovered from all earlier faults when it began.
    began_calm: bool,
    /// Whether it had also settled since its last change, so that all nodes knew their stores.
    began_settled: bool,
    since: Duration,
    pub(super) until: Duration,
}

impl Site {
    pub(super) fn begin_fault(&mut self, step: &Step, hosts: Vec<usize>) -> Result<()> {
        let length = step.length.0;
        let members = self.members();

        match step.action {
            Action::Crash => hosts.iter().for_each(|host| self.kill(*host, Some(length))),
            Action::Stop => self.stop(&hosts, Some(length))?,
            Action::Outage => self.keep_off(&hosts, step)?,
            Action::PowerCut => {
                members.iter().try_for_each(|host| self.cut_power(*host, Some(RESTART)))?;
                self.keep_off(&hosts, step)?;
            }
            Action::Shutdown => {
                self.stop(&members, Some(RESTART))?;
                self.keep_off(&hosts, step)?;
            }
            Action::SwitchedOff => {
                if step.value == "settled" {
                    self.settle()?;
                    self.run_maintenance()?;
                    self.clients.are_active = true;
                }
                self.stop(&members, Some(RESTART))?;
                self.time_switched_off += step.length.nanos();
                self.correct_clocks();
            }
            Action::Rot => self.flip_bits(hosts[0], step.rot_target()?)?,
            _ => self.begin_lasting(step, hosts)?,
        }
        Ok(())
    }

    fn keep_off(&mut self, hosts: &[usize], step: &Step) -> Result<()> {
        for &host in hosts {
            self.cut_power(host, Some(step.length.0))?;

            let survivors = self.hosts.iter().filter(|host| host.is_member && !host.is_dead).count();
            self.hosts[host].is_dead |= step.downtime().is_none() && survivors > self.nodes_min();
        }
        Ok(())
    }

    /// The number of nodes without which the site cannot accept pushes.
    pub(super) fn nodes_min(&self) -> usize {
        let cluster = &self.config().cluster;
        if cluster.strict_quorum { cluster.write_acks } else { 1 }
    }

    fn begin_lasting(&mut self, step: &Step, mut hosts: Vec<usize>) -> Result<()> {
        if step.action == Action::BlockedPair {
            hosts.truncate(2);
        }

        let until = self.now() + step.length.0;
        let setting = if step.value == "cold" { "cold.store" } else { "chunk_store" };
        let share =
            self.settings.get(setting).and_then(|url| share_of(url)).filter(|_| step.action.is_store_fault());
        if (step.action.is_store_fault() && share.is_none())
            || (step.action == Action::Clone && !self.is_cluster())
        {
            return Ok(());
        }

        if let Some(effect) = effect(step, hosts.clone()) {
            self.effects.begin(until, effect, &self.cluster);
        }
        for &host in &hosts {
            match step.action {
                Action::Pause => self.cluster.pause(host, step.length.0),
                Action::DiskFull => self.cluster.disk(host).set(|faults| faults.room = Some(0)),
                Action::DiskError => self.set_disk_errors(host, 2),
                Action::WrongClock => {
                    let skew = if step.value == "ahead" { 400 * DAY } else { -400 * DAY };
                    self.cluster.set_skew(host, self.time_switched_off + skew);
                    self.clocks_set_back.extend((skew < 0).then_some(host));
                }
                Action::Clone => self.start_clone(host)?,
                _ => {}
            }
        }

        let is_clear_cut = matches!(
            step.action,
            Action::Pause
                | Action::Partition
                | Action::BlockedPair
                | Action::DiskFull
                | Action::HungDisk
                | Action::LargeFile
                | Action::StoreOut
                | Action::StoreHangs
                | Action::StoreUnmounted
        );
        let is_erratic = !is_clear_cut || step.value == "one-way";
        self.faults.push(Fault {
            action: step.action,
            hosts,
            share,
            started: BTreeSet::new(),
            is_erratic,
            began_calm: self.is_calm(),
            began_settled: self.is_calm() && !self.storage.has_moved,
            since: self.now(),
            until,
        });
        self.changed_at = self.now();
        self.apply_store_faults();
        Ok(())
    }

    fn set_disk_errors(&self, host: usize, count: u32) {
        self.cluster.disk(host).set(|faults| {
            faults.failing_syncs = count;
            faults.failing_writes = count;
        });
    }

    fn start_clone(&mut self, original: usize) -> Result<()> {
        self.kill(SPARE, None);
        self.cluster.disk(SPARE).copy_from(self.cluster.disk(original))?;
        self.hosts[SPARE].settings = self.hosts[original].settings.clone();
        self.start(SPARE, Command::Serve)
    }

    fn flip_bits(&mut self, host: usize, target: Target) -> Result<()> {
        if target == Target::Pack {
            return self.destroy(0, Loss::Known, &mut |site| site.damage_stored_file(host));
        }

        self.kill(host, Some(RESTART));
        if let Some(done) = self.rot.damage_file(host, self.cluster.disk(host), target, 1)? {
            note(Some(host), &done);
        }
        if target == Target::Wal {
            self.model.damage_wal(self.wall_time());
            self.destroy(1, Loss::Known, &mut |site| {
                site.storage.damaged_wals.insert(host);
                Ok(())
            })?;
        }
        Ok(())
    }

    pub(super) fn correct_clocks(&mut self) {
        (0..HOSTS).for_each(|host| self.cluster.set_skew(host, self.time_switched_off));
    }

    /// Ends the faults that are over, and follows the consequences of the others.
    pub(super) fn update_faults(&mut self) {
        let now = self.now();
        self.effects.end_due(&self.cluster);
        self.track_unknown_shares();

        for fault in Vec::from_iter(self.faults.extract_if(.., |fault| fault.until <= now)) {
            note(None, &format!("the fault `{}` ends", fault.action));
            match fault.action {
                Action::WrongClock => self.correct_clocks(),
                Action::Clone => self.kill(SPARE, None),
                Action::StoreUnmounted => self.check_mount_points(&fault),
                Action::HungDisk => self.check_hang_was_announced(&fault),
                Action::DiskError => fault.hosts.iter().for_each(|host| self.set_disk_errors(*host, 0)),
                _ => {}
            }
            self.changed_at = now;
            self.apply_store_faults();
        }

        self.exhaust_threads();
        self.track_absences();
        self.track_clocks();
        if self.is_calm() {
            self.model.confirm_deletions();
        }
    }

    /// Suspends a node whose threads all wait for a hung share. Unlike the fault `pause`, this excuses nothing.
    fn exhaust_threads(&mut self) {
        for fault in self.faults.iter().filter(|fault| fault.action == Action::StoreHangs) {
            for &host in &fault.hosts {
                let blocked: usize =
                    lock(&self.hosts[host].process.mounts).iter().map(|mount| mount.hung_requests()).sum();
                if blocked >= BLOCKING_THREADS {
                    self.cluster.pause(host, fault.until - self.cluster.now());
                }
            }
        }
    }

    /// A site with a receiver must hear of a disk that has hung for long, if nothing else has happened meanwhile.
    fn check_hang_was_announced(&mut self, fault: &Fault) {
        let is_alone: bool =
            fault.began_calm && fault.since == self.changed_at && self.running() == self.members();
        let is_owed: bool = is_alone && self.layout.agents > 0 && fault.until - fault.since >= 2 * ADAPTATION;

        let is_about_it =
            |alert: &Notified| alert.labels.get("finding").is_some_and(|kind| kind == NODE_STUCK);
        if is_owed && !lock(&self.agents.receiver.0).iter().any(is_about_it) {
            self.violate(
                AlertDelivery,
                &format!("no notification says that the disks of the hosts {:?} hang", fault.hosts),
            );
        }
    }

    /// Nothing may be written to the mount point of a share that a running node knows.
    fn check_mount_points(&mut self, fault: &Fault) {
        let Some(share) = fault.share else { return };
        let has_kept_running = |host: &usize| self.hosts[*host].has_settled && !fault.started.contains(host);
        let is_known = fault.began_settled && self.running().iter().any(has_kept_running);

        for &host in &fault.hosts {
            let stray_put = lock(&self.hosts[host].process.mounts)[share].take_stray_put();
            if let Some(key) = stray_put.filter(|_| is_known) {
                self.violate(
                    ForeignFiles,
                    &format!("host {host} has written `{key}` to the mount point of a share"),
                );
            }
        }
    }

    /// What a site without memory writes to a mount point is lost with the mount, and that must be reported.
    fn track_unknown_shares(&mut self) {
        let now = self.now();
        let unmounted = self.faults.iter().filter(|fault| fault.action == Action::StoreUnmounted);
        let Some(until) = unmounted
            .filter(|fault| fault.hosts.iter().any(|host| fault.started.contains(host)))
            .map(|fault| fault.until)
            .min()
        else {
            return;
        };
        if !self
            .hosts
            .iter()
            .filter(|host| host.is_member)
            .all(|host| host.has_lost_state || host.is_dead || !host.has_joined)
        {
            return;
        }

        self.unknown_share_at = Some(now);
        if until <= now {
            let copies = self.take_census().copies();
            let midnight = self.wall_time() / DAY * DAY;
            // A file of a past day on a node's disk may only wait for its deletion.
            let is_safe = |id: usize, time: i64| {
                copies
                    .get(&id)
                    .into_iter()
                    .flatten()
                    .any(|place| time >= midnight || matches!(place, Place::Share(_)))
            };

            for (_, line) in
                self.model.lines.iter_mut().enumerate().filter(|(id, line)| !is_safe(*id, line.time))
            {
                line.loss = line.loss.max(Loss::Known);
            }
            self.model.damage.has_all_days = true;
        }
    }

    fn track_clocks(&mut self) {
        let cannot_vouch =
            |host: &usize| self.clocks_set_back.contains(host) || self.hosts[*host].has_lost_state;

        self.were_clocks_behind |=
            !self.clocks_set_back.is_empty() && self.members().iter().all(cannot_vouch);
    }

    fn track_absences(&mut self) {
        let now = self.now();
        for host in self.members() {
            let is_away = !self.cluster.is_up(host)
                || self.has_fault(host, Action::Pause)
                || self.has_fault(host, Action::Partition)
                || self.has_fault(host, Action::BlockedPair) && !self.has_relay()
                || self.rejects_certificates(host);
            let since = self.hosts[host].away_since.unwrap_or(now);

            self.hosts[host].away_since = is_away.then_some(since);
            if now - since >= self.config().cluster.forget_after.0 {
                self.forgotten_at = Some(now);
            }
        }
    }

    /// Whether a node's clock is so far from another one's that they cannot connect, and a restart has closed their connection.
    fn rejects_certificates(&self, host: usize) -> bool {
        let mut faults = self
            .faults
            .iter()
            .filter(|fault| fault.action == Action::WrongClock && fault.hosts.contains(&host));

        faults.any(|fault| {
            let mut others = self.members().into_iter().filter(|other| !fault.hosts.contains(other));

            others.any(|other| fault.started.contains(&other) || fault.started.contains(&host))
        })
    }

    /// Gives a new process its view of the shares.
    pub(super) fn boot_mounts(&mut self, host: usize) {
        self.faults.iter_mut().for_each(|fault| fault.started.extend([host]));
        lock(&self.hosts[host].process.mounts).iter().for_each(|mount| mount.set_mount(Mount::Working));
        self.apply_store_faults();
    }

    fn apply_store_faults(&self) {
        for (number, host) in self.hosts.iter().enumerate() {
            for (share, store) in lock(&host.process.mounts).iter().enumerate() {
                let puts_lie = injected::is("puts-lie");
                let mut faults =
                    StoreFaults { latency: Duration::from_millis(2), puts_lie, ..StoreFaults::default() };
                let mut mount = Mount::Working;

                for fault in self
                    .faults
                    .iter()
                    .filter(|fault| fault.share == Some(share) && fault.hosts.contains(&number))
                {
                    match fault.action {
                        Action::StoreHangs => mount = Mount::Hung,
                        Action::StoreUnmounted if fault.started.contains(&number) => mount = Mount::Absent,
                        Action::StoreSlow => {
                            faults.jitter = Duration::from_secs(1);
                            faults.fail_before_permille = 100;
                            faults.fail_after_permille = 100;
                        }
                        _ => faults.out = true,
                    }
                }

                store.set(|current| *current = faults);
                store.set_mount(mount);
            }
        }
    }

    pub(super) fn has_fault(&self, host: usize, action: Action) -> bool {
        self.faults.iter().any(|fault| fault.action == action && fault.hosts.contains(&host))
    }

    /// Whether the other side of a partition has accepted a line, and has stored it in a share without a way to announce it.
    pub(super) fn is_flushed_behind_partition(&self, id: LineId, places: &[Place], host: usize) -> bool {
        let line = &self.model.lines[id];
        let mut partitions = self
            .faults
            .iter()
            .filter(|fault| fault.action == Action::Partition && line.acknowledged > Some(fault.since));

        places.iter().any(|place| matches!(place, Place::Share(_)))
            && partitions.any(|fault| fault.hosts.contains(&host) != fault.hosts.contains(&line.accepted_by))
    }

    /// The wall time since which a share has been unavailable to all nodes, if nothing else is wrong with the site. Later
    /// lines are still on the nodes.
    pub(super) fn store_outage_start(&self) -> Option<i64> {
        let [fault] = &self.faults[..] else { return None };
        let is_total = fault.share.is_some()
            && !fault.is_erratic
            && self.members().iter().all(|host| fault.hosts.contains(host));
        let is_alone = fault.began_calm
            && fault.since == self.changed_at
            && !self.storage.has_moved
            && !self.model.may_warn();

        // A node can go down at the same instant, which leaves `changed_at` as it is.
        let has_same_nodes = fault.started.is_empty() && self.running() == self.members();

        (is_total && is_alone && has_same_nodes).then(|| det::wall_nanos(fault.since, self.time_switched_off))
    }

    /// Whether a third node is sure to reach both ends of a blocked pair.
    fn has_relay(&self) -> bool {
        self.faults.len() == 1 && self.members().len() > 2 && self.running() == self.members()
    }

    /// Whether nothing but a blocked pair has been wrong with the site since it was last healthy.
    pub(super) fn has_only_blocked_pair(&self) -> bool {
        let is_alone =
            |fault: &Fault| fault.began_settled && fault.since == self.changed_at && fault.started.is_empty();

        self.faults.iter().any(|fault| fault.action == Action::BlockedPair && is_alone(fault))
            && self.has_relay()
            && !self.storage.has_moved
            && !self.model.may_warn()
    }

    /// Whether all nodes run, and have had time to recover from the last fault.
    pub(super) fn is_calm(&self) -> bool {
        self.faults.is_empty() && self.has_adapted(self.now()) && self.running() == self.members()
    }

    fn has_adapted(&self, at: Duration) -> bool {
        self.changed_at + ADAPTATION <= at || self.clients.healthy_at > self.changed_at
    }

    /// The state of the site for a request that a node received at `sent`.
    pub(super) fn situation(&self, host: usize, sent: Duration) -> Situation {
        let is_reachable = |other: &usize| {
            let mut partitions = self.faults.iter().filter(|fault| fault.action == Action::Partition);
            let is_connected =
                partitions.all(|fault| fault.hosts.contains(&host) == fault.hosts.contains(other));
            is_connected
                && !self.has_fault(*other, Action::Pause)
                && !self.has_fault(*other, Action::HungDisk)
        };
        let nodes: Vec<usize> = self.running().into_iter().filter(is_reachable).collect();
        let unreachable_nodes = self.members().len() - nodes.len();
        let full_nodes = nodes.iter().filter(|node| self.has_fault(**node, Action::DiskFull)).count();
        let shares = (0..self.storage.shares.len())
            .filter(|share| self.faults.iter().all(|fault| fault.share != Some(*share)));

        let is_serving = nodes.contains(&host) && self.hosts[host].has_joined;
        Situation {
            host,
            is_steady: is_serving
                && self.has_adapted(sent)
                && self.faults.iter().all(|fault| !fault.is_erratic)
                && (self.has_relay() || self.faults.iter().all(|fault| fault.action != Action::BlockedPair)),
            has_forgotten_node: self.forgotten_at.is_some_and(|at| sent < at + ADAPTATION),
            unreachable_nodes,
            reachable: nodes.into_iter().map(Place::Disk).chain(shares.map(Place::Share)).collect(),
            has_store_fault: self.faults.iter().any(|fault| fault.share.is_some()),
            is_flushed: false,
            has_new_state: self.hosts[host].has_lost_state || !self.hosts[host].has_settled,
            may_hold_requests: self.may_hold_requests(),
            may_lack_replica: unreachable_nodes + full_nodes >= self.replicas()
                || self.storage.has_moved
                || self.storage.has_waiting_copies
                || self.storage.was_full_since(sent)
                || self.model.may_warn(),
        }
    }
}

/// What a step does to the links or the disks.
fn effect(step: &Step, hosts: Vec<usize>) -> Option<Effect> {
    Some(match step.action {
        Action::Partition => {
            let others = (0..HOSTS).filter(|other| !hosts.contains(other));
            let inward = others.flat_map(|other| hosts.iter().map(move |host| (other, *host)));
            let outward = inward.clone().filter(|_| step.value != "one-way").map(|(from, to)| (to, from));
            Effect::Partition(inward.chain(outward).collect())
        }
        Action::BlockedPair => {
            let [one, other] = hosts[..] else { return None };
            Effect::Partition(vec![(one, other), (other, one)])
        }
        Action::BadNetwork => {
            let jitter = Duration::from_millis(100);
            Effect::Weather(
                hosts,
                Weather { jitter, loss_permille: 100, duplicate_permille: 50, ..Weather::default() },
            )
        }
        Action::DiskFull => Effect::DiskFull(hosts),
        Action::HungDisk => Effect::HungDisk(hosts),
        Action::ReadError => Effect::ReadErrors(hosts, 100),
        Action::SlowDisk => Effect::SlowDisk(hosts, Duration::from_millis(200)),
        _ => return None,
    })
}
