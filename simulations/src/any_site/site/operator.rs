//! What an operator does to nodes, settings and stores, following the manual.

use std::time::Duration;

use anyhow::Result;
use grapevine_cluster::node_state;
use grapevine_gossip::identity::ClusterKey;

use super::faults::MOUNT_NOTICED;
use super::hosts::{IMAGE, RESTART, TIMEOUT, name};
use super::{Site, note};
use crate::any_site::census::Place;
use crate::any_site::exemptions::Exemption;
use crate::any_site::model::Loss;
use crate::any_site::plan::Step;
use crate::any_site::process::{Command, share_of};
use crate::any_site::settings::TRANSFER_RATE;
use crate::invariant::Invariant::Maintenance;

/// How long a restored node needs after its start to tell the others.
const RESTORE_PUBLISHED: Duration = Duration::from_secs(15);

impl Site {
    /// Sets up a new site with empty stores.
    pub(super) fn install(&mut self, nodes: usize) -> Result<()> {
        if nodes > 1 {
            let mut key = [0; 32];
            self.random.fill(&mut key);
            self.settings.insert("cluster.key".into(), ClusterKey::from_bytes(key).expose());
        }
        for (key, is_used) in
            [("chunk_store", self.layout.shared_store), ("cold.store", self.layout.cold_store)]
        {
            let url = if is_used { self.add_share() } else { String::new() };
            self.settings.insert(key.into(), url);
        }

        (0..nodes).for_each(|host| self.enroll(host));
        (0..nodes).try_for_each(|host| self.start(host, Command::Serve))?;
        (0..nodes).try_for_each(|host| self.await_ready(host))?;
        (0..nodes).for_each(|host| self.hosts[host].has_joined = true);
        Ok(())
    }

    /// Reports the failure of a command. It is a violation if the site gave no reason for it.
    pub(super) fn command_failed(&mut self, was_calm: bool, description: &str) {
        note(None, description);
        if was_calm && !self.model.may_warn() && !self.storage.has_moved && self.storage.limits.is_empty() {
            self.violate(Maintenance, description);
        }
    }

    pub(super) fn join(&mut self) -> Result<()> {
        let Some(host) = self.unused_host().filter(|_| self.is_cluster()) else { return Ok(()) };

        self.add_member(host)
    }

    pub(super) fn add_member(&mut self, host: usize) -> Result<()> {
        self.storage.has_moved = true;
        self.storage.has_new_shares = true;
        // A new node knows only what the others can tell it.
        self.hosts[host].has_lost_state =
            self.members().into_iter().all(|other| self.hosts[other].has_lost_state);
        self.enroll(host);
        self.start(host, Command::Serve)
    }

    pub(super) fn leave(&mut self, host: usize) -> Result<()> {
        if self.running().len() <= self.nodes_min() {
            return Ok(());
        }

        let was_calm = self.is_calm();
        if let Err(error) = self.request(host, "POST /leave")? {
            self.command_failed(was_calm, &format!("{} refuses to leave: {error:#}", name(host)));
            return Ok(());
        }

        self.changed_at = self.now();
        self.hosts[host].has_joined = false;
        self.storage.has_new_shares = true;
        match self.await_exit(host, 2 * TIMEOUT + self.transfer_time())? {
            Ok(()) => {
                note(Some(host), "has left");
                self.hosts[host].is_member = false;
                let replicas = self.replicas();
                self.model
                    .lines
                    .iter_mut()
                    .for_each(|line| line.promised_copies = line.promised_copies.min(replicas));
            }
            Err(error) => {
                self.command_failed(was_calm, &format!("{} failed to leave: {error:#}", name(host)));
                self.kill(host, Some(RESTART));
            }
        }
        self.storage.has_moved = true;
        Ok(())
    }

    pub(super) fn replace_disks(&mut self, hosts: &[usize], downtime: Duration) -> Result<()> {
        // A new node trusts its clock.
        self.correct_clocks();
        hosts.iter().try_for_each(|host| self.cut_power(*host, Some(downtime)))?;

        self.destroy(hosts.len(), Loss::Known, &mut |site| {
            Ok(hosts.iter().try_for_each(|host| site.cluster.disk(*host).wipe())?)
        })?;
        self.storage.has_new_shares = true;
        self.record_lost_state(hosts);
        Ok(())
    }

    fn record_lost_state(&mut self, hosts: &[usize]) {
        for &host in hosts {
            self.hosts[host].has_lost_state = true;
            self.hosts[host].has_joined = false;
        }

        // The others cannot know that a node was restored before it has run.
        self.model.damage.has_all_days |=
            self.restored_at.is_some_and(|at| self.now() < at + RESTORE_PUBLISHED);

        // The nodes cannot know whether a lost token range had a stream.
        let members = || self.hosts.iter().filter(|host| host.is_member);
        self.model.damage.has_all_days |=
            members().filter(|host| host.has_lost_state).count() >= self.replicas();
        if members().all(|host| host.has_lost_state || host.is_dead || !host.has_joined) {
            self.model.forget_everything();
            self.forget_previous_stores();
        }
    }

    /// Only the nodes' disks record the stores that are no longer configured, so a reinstalled site cannot know them.
    fn forget_previous_stores(&mut self) {
        let configured: Vec<usize> = ["chunk_store", "cold.store"]
            .iter()
            .filter_map(|key| share_of(self.settings.get(*key)?))
            .collect();
        let is_previous = |place: &Place| matches!(place, Place::Share(share) if !configured.contains(share));

        for (id, places) in self.take_census().copies() {
            self.model.damage.has_all_days |= places.iter().any(is_previous);
            self.storage.unknown_shares.extend(places.iter().copied().filter(is_previous));
            if places.iter().all(is_previous) {
                self.model.lines[id].loss = Loss::Silent(Exemption::UnknownPreviousStore);
            }
        }
    }

    /// Replaces the hosts that never booted again, under their names.
    pub(super) fn replace_dead_hosts(&mut self) -> Result<()> {
        let dead: Vec<usize> = self.members().into_iter().filter(|host| self.hosts[*host].is_dead).collect();
        if !dead.is_empty() {
            note(None, &format!("the operator replaces the hosts {dead:?}"));
            self.replace_disks(&dead, RESTART)?;
        }

        dead.iter().for_each(|host| self.hosts[*host].is_dead = false);
        Ok(())
    }

    pub(super) fn change_setting(&mut self, step: &Step, hosts: &[usize]) -> Result<()> {
        let (key, value) = step.setting()?;
        self.storage.has_new_shares = true;
        if step.nodes.is_empty() {
            self.settings.insert(key.to_owned(), value.to_owned());
        }
        self.roll_out(hosts, key, value)
    }

    pub(super) fn lift_transfer_limit(&mut self) -> Result<()> {
        note(None, "the operator lifts the limit on transfers");
        self.settings.remove(TRANSFER_RATE);
        for host in self.members() {
            self.hosts[host].settings.remove(TRANSFER_RATE);
            self.load_config(host)?;
        }

        // A node that is starting has read its settings, but does not respond yet.
        self.pass(5 * RESTART)?;
        for worker in ["pack-sync", "repair"] {
            self.request_all(&format!("POST /workers/{worker}/rate?bytes_per_s=64MB"))?;
        }
        Ok(())
    }

    pub(super) fn change_store(&mut self, change: &str) -> Result<()> {
        // A node with a new disk knows the previous store only if it has started with it.
        for host in self.members() {
            if self.hosts[host].has_lost_state {
                self.await_ready(host)?;
            }
        }

        // A site that has lost all its disks cannot tell a mount point from an empty store, so the manual says to mount it first.
        if self.unknown_share_at.is_some_and(|at| self.now() < at + MOUNT_NOTICED) {
            self.await_end_of_faults()?;
            self.pass(MOUNT_NOTICED)?;
        }

        let key = if change.ends_with("cold") { "cold.store" } else { "chunk_store" };
        let url = if ["shared", "cold"].contains(&change) { self.add_share() } else { String::new() };

        self.storage.has_new_shares |= url.is_empty();
        self.storage.allow_rewrites();
        self.settings.insert(key.to_owned(), url.clone());
        self.roll_out(&self.members(), key, &url)
    }

    /// Changes a setting on one node after the other. A node that is down gets it at its next start.
    fn roll_out(&mut self, hosts: &[usize], key: &str, value: &str) -> Result<()> {
        self.storage.has_moved = true;
        for &host in hosts {
            self.hosts[host].settings.insert(key.to_owned(), value.to_owned());
            if self.cluster.is_up(host) {
                self.stop(&[host], Some(Duration::ZERO))?;
                self.await_ready(host)?;
            }
        }
        Ok(())
    }

    /// Replaces the cluster key once all nodes are there, and gives the new one to the hosts that need it later.
    pub(super) fn rotate_key(&mut self) -> Result<()> {
        if !self.is_cluster() {
            return Ok(());
        }
        self.await_end_of_faults()?;
        self.members().into_iter().try_for_each(|host| self.await_ready(host))?;
        self.pass(10 * RESTART)?;

        let host = self.any_node();
        let deadline = self.now() + TIMEOUT;
        while let Err(error) = self.request(host, "POST /ring/rotate-key")? {
            if self.now() >= deadline {
                return Err(self.abandon(Maintenance, &format!("the key rotation fails: {error:#}")));
            }
            self.pass(RESTART)?;
        }

        let key = node_state::key(&self.cluster.disk(host).data_dir())?.expect("a member has a key").expose();
        for host in self.members() {
            self.hosts[host].settings.insert("cluster.key".into(), key.clone());
        }
        self.settings.insert("cluster.key".into(), key);
        Ok(())
    }

    pub(super) fn take_image(&mut self, host: usize) -> Result<()> {
        self.imaged = Some(host);
        self.is_image_unrestored = false;
        Ok(self.cluster.disk(IMAGE).copy_from(self.cluster.disk(host))?)
    }

    /// Reverts a virtual machine to its image. Its node cannot know what it has lost.
    pub(super) fn revert(&mut self) -> Result<()> {
        let Some(host) = self.imaged.filter(|host| self.hosts[*host].is_member) else { return Ok(()) };
        self.cut_power(host, Some(RESTART))?;
        self.storage.allow_rewrites();

        self.destroy(1, Loss::Silent(Exemption::RevertedDisk), &mut |site| {
            Ok(site.cluster.disk(host).copy_from(site.cluster.disk(IMAGE))?)
        })?;
        self.record_lost_state(&[host]);
        self.undone_restore =
            self.is_image_unrestored.then(|| format!("was restored without `{}`", name(host)));
        Ok(())
    }
}
