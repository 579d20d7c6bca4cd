//! Backups and restores by the manual: into the same site, into a new cluster, and on a spare host.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::Result;
use futures_util::FutureExt;
use grapevine_base::runtime::exec::lock;

use super::hosts::{Host, SPARE, TIMEOUT, name};
use super::{Site, note};
use crate::any_site::census::LineId;
use crate::any_site::exemptions::Exemption;
use crate::any_site::model::{Damage, Deleted, Loss};
use crate::any_site::plan::NODES_MAX;
use crate::any_site::process::Command;
use crate::disk::DISK_BYTES;
use crate::invariant::Invariant::Backups;

/// How long the nodes of a new cluster need to record their token ranges.
const RANGES_RECORDED: Duration = Duration::from_secs(60);
/// How long the spare host of a drill runs with each configuration.
const DRILL: Duration = Duration::from_secs(20);

/// A part of every warning about a snapshot whose lines the node has lost.
const LOSS_WARNING: &str = "that snapshot is kept until";

/// What the latest snapshots must hold. Nothing is promised if one of them is incomplete.
#[derive(Clone, Debug, Default)]
pub(super) struct LastBackup {
    lines: BTreeSet<LineId>,
    deleted: Vec<LineId>,
}

impl Site {
    pub(super) fn back_up(&mut self) -> Result<()> {
        let was_calm = self.is_calm();
        let is_deleted = |id: &LineId| self.model.lines[*id].deleted == Deleted::Confirmed;
        let promised = LastBackup {
            lines: self.model.lines_with(Loss::None).collect(),
            deleted: (0..self.model.lines.len()).filter(is_deleted).collect(),
        };

        let back_up =
            |host: usize| self.call(host, self.hosts[host].process.clone().back_up(name(host)).boxed_local());
        let calls = Vec::from_iter(self.members().into_iter().map(|host| (host, back_up(host))));
        let mut warnings = String::new();
        let mut failure = None;
        for (host, call) in calls {
            match self.response(call)? {
                Ok(text) => warnings.push_str(&text),
                Err(error) => failure = failure.or(Some(format!("{}: {error:#}", name(host)))),
            }
        }

        if let Some(failure) = failure {
            self.command_failed(was_calm, &format!("the backup failed on {failure}"));
            self.last_backup.iter_mut().for_each(|backup| *backup = LastBackup::default());
            return Ok(());
        }

        // The backup may have an earlier copy of a damaged file.
        let has_damage = self.has_damaged_file();
        let copies = self.take_census().copies();
        let lost = self.model.lines_with(Loss::Known).find(|id| !copies.contains_key(id));
        if let Some(line) = lost.filter(|_| !has_damage) {
            self.violate(Backups, &format!("every backup is called complete, but line {line} is lost"));
        }

        let reverted = self.model.lines_with(Loss::Silent(Exemption::RevertedDisk)).find(|id| {
            !copies.contains_key(id)
                && self.last_backup.as_ref().is_some_and(|backup| backup.lines.contains(id))
        });
        let reports_loss = warnings.contains(LOSS_WARNING);
        if let Some(line) = reverted.filter(|_| !reports_loss && !self.is_cluster()) {
            self.violate(
                Backups,
                &format!("only an earlier snapshot has line {line}, and the backup does not warn"),
            );
        }
        if reports_loss
            && was_calm
            && !has_damage
            && self.model.lines.iter().all(|line| line.loss == Loss::None)
        {
            self.violate(Backups, &format!("no line is lost, but the backup warns: {warnings}"));
        }

        let is_exempt = self.allow(Exemption::BackupDuringMove, self.storage.has_moved);
        self.last_backup = Some(if is_exempt { LastBackup::default() } else { promised });
        Ok(())
    }

    /// Stops all nodes, restores each, and starts them again.
    pub(super) fn restore(&mut self) -> Result<()> {
        let Some(backup) = self.last_backup.clone() else { return Ok(()) };
        self.await_end_of_faults()?;
        let members = self.members();
        members.iter().try_for_each(|host| self.await_ready(*host))?;
        if self.is_cluster() && self.storage.has_moved {
            self.pass(RANGES_RECORDED)?;
        }

        self.pause_clients()?;
        self.stop(&members, None)?;
        self.storage.allow_rewrites();
        let mut is_complete = true;
        for &host in &members {
            self.start(host, Command::Restore)?;
            is_complete &= self.await_exit(host, TIMEOUT)?.is_ok();
            self.enlarge_overfull_disk(host);
        }

        if is_complete {
            backup.lines.iter().for_each(|id| self.model.lines[*id].loss = Loss::None);
            backup.deleted.iter().for_each(|id| self.model.lines[*id].deleted = Deleted::Confirmed);
        } else {
            self.command_failed(!backup.lines.is_empty(), "the restore failed");
            self.model.damage.has_all_days = true;
        }

        self.storage.has_moved = true;
        self.clients.are_active = true;
        self.restored_at = Some(self.now());
        self.is_image_unrestored = true;
        self.undone_restore = None;
        members.iter().try_for_each(|host| self.start(*host, Command::Serve))
    }

    /// Replaces the whole site with a new cluster on large disks, and restores the backup there.
    pub(super) fn migrate(&mut self, nodes: usize) -> Result<()> {
        if self.last_backup.is_none() {
            return Ok(());
        }
        self.await_end_of_faults()?;
        self.pause_clients()?;
        let nodes = nodes.max(self.nodes_min());

        self.destroy(NODES_MAX, Loss::Silent(Exemption::AllDisksLost), &mut |site| {
            site.storage.shares.iter().for_each(|share| share.replace_all(BTreeMap::new()));
            for host in 0..NODES_MAX {
                site.kill(host, None);
                site.cluster.disk(host).wipe()?;
            }
            Ok(())
        })?;
        self.model.forget_everything();
        self.model.damage = Damage::default();

        for host in &mut self.hosts {
            *host = Host::new(host.process.clone());
            *lock(&host.process.usage) = (0, DISK_BYTES);
        }
        self.storage.limits.clear();
        self.imaged = None;

        self.install(nodes)?;
        self.restore()
    }

    /// Restores the backup on a spare host with the same stores, and then detaches that host from the cold store.
    pub(super) fn restore_drill(&mut self) -> Result<()> {
        if self.last_backup.is_none() {
            return Ok(());
        }
        let mut settings = self.hosts[self.members()[0]].settings.clone();
        settings.retain(|key, _| !key.starts_with("cluster.") && !key.starts_with("disk."));
        self.hosts[SPARE].settings = settings;
        self.kill(SPARE, None);
        self.cluster.disk(SPARE).wipe()?;

        self.had_drill = true;

        // The files of expired lines come from the backup, and not from the cold store.
        let copies = self.take_census().copies();
        self.storage.cold_lines.retain(|line| copies.contains_key(line));

        self.start(SPARE, Command::Restore)?;
        if self.await_exit(SPARE, TIMEOUT)?.is_err() {
            return Ok(());
        }

        loop {
            self.start(SPARE, Command::Serve)?;
            self.pass(DRILL)?;
            self.stop(&[SPARE], None)?;

            if self.hosts[SPARE].settings.remove("cold.store").is_none_or(|url| url.is_empty()) {
                return Ok(());
            }
            note(Some(SPARE), "the operator removes `[cold]`");
        }
    }
}
