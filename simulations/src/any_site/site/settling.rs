//! The checks of a site without faults: it recovers, stores what it should, and then stays quiet.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Result;
use grapevine_base::config::Config;
use grapevine_cluster::doctor::Finding;

use super::hosts::{TIMEOUT, name};
use super::{Site, note};
use crate::any_site::census::{Census, Place};
use crate::any_site::exemptions::Exemption;
use crate::any_site::model::{DAY, HELD, Loss, Situation};
use crate::any_site::plan::DiskLimit;
use crate::any_site::process::share_of;
use crate::any_site::query::Warning;
use crate::invariant::Invariant::{
    self, Deletion, Maintenance, NoFalseAlarm, NoSurplusCopies, Quiet, Recovery, Replication, Retention,
};

/// How long a site may take to recover or to finish its maintenance, besides the grace period for deletions.
const RECOVERY: Duration = Duration::from_secs(180);
/// How long nodes need to react to the usage of their disks.
const DISK_CHECKS: Duration = Duration::from_secs(15);
const TRANSFER_MAX: Duration = Duration::from_secs(30);
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(24);
/// How long a node is off in the restart that must move nothing. It is below the lowest `cluster.forget_after`.
const REBOOT: Duration = Duration::from_secs(15);

/// Parts of those findings of `doctor` that are true of the simulator's host, or of a site with so few streams and backups.
/// The problems of agents have their own check. A failed push stays the last one while the clients pause.
pub(super) const TRUE_FINDINGS: [&str; 8] = [
    "is on tmpfs",
    "writable layer",
    "open files",
    "last backup",
    "the last push could not",
    "complete backup",
    "the stream ",
    "host `agent-",
];

/// A run continues after these violations, because the site still has and returns its lines.
const HARMLESS: [Invariant; 3] = [NoFalseAlarm, NoSurplusCopies, Quiet];

/// An invariant that is violated unless the site changes in time, with a description.
pub(super) type Problem = (Invariant, String);

impl Site {
    pub(super) fn await_end_of_faults(&mut self) -> Result<()> {
        let starts = self.hosts.iter().filter_map(|host| host.starts_at);
        let end = self.faults.iter().map(|fault| fault.until).chain(starts).max().unwrap_or_default();

        self.pass(end.saturating_sub(self.now()))?;
        self.replace_dead_hosts()?;

        // Waiting for slow transfers would make a run long, and show nothing new.
        if !self.clients.healthy_at.is_zero() && self.transfer_time() > TRANSFER_MAX {
            self.lift_transfer_limit()?;
        }
        Ok(())
    }

    pub(super) fn pause_clients(&mut self) -> Result<()> {
        self.clients.are_active = false;
        self.pass_until(TIMEOUT, &mut |site| site.clients.are_idle()).map(drop)
    }

    /// Lets the faults end, and waits until the site is healthy.
    pub(super) fn settle(&mut self) -> Result<()> {
        self.await_end_of_faults()?;
        self.pause_clients()?;
        note(None, "all faults are over");
        if !self.storage.limits.is_empty() {
            self.pass(DISK_CHECKS)?;
        }

        self.await_no_problem(Self::health_problem)?;
        self.await_no_problem(Self::storage_problem)?;

        note(None, "the site is healthy");
        self.clients.healthy_at = self.now();
        self.model.confirm_deletions();
        self.record_settled_storage();
        for host in &mut self.hosts {
            host.has_joined = host.is_member;
            host.has_lost_state = false;
            host.has_settled = host.is_member;
        }

        if self.layout.varied_queries {
            self.check_single_days()?;
        }
        Ok(())
    }

    pub(super) fn await_no_problem(&mut self, find: fn(&mut Self) -> Result<Option<Problem>>) -> Result<()> {
        let began = self.now();
        let mut interval = Duration::from_secs(3);

        while let Some((invariant, description)) = find(self)? {
            if HARMLESS.contains(&invariant) && self.is_violated(invariant) {
                break;
            }

            let limit = RECOVERY + 2 * self.config().housekeeping.delete_after.0;
            let waited = self.now() - began;
            if waited >= limit {
                let error = self.abandon(
                    invariant,
                    &format!("after {} s without faults, {description}", waited.as_secs()),
                );
                return if HARMLESS.contains(&invariant) { Ok(()) } else { Err(error) };
            }

            self.pass(interval)?;
            interval = POLL_INTERVAL_MAX.min(2 * interval);
        }
        Ok(())
    }

    fn health_problem(&mut self) -> Result<Option<Problem>> {
        if let Some(failure) = self.request_all("GET /ready")? {
            return Ok(Some((Recovery, failure)));
        }
        if self.time_switched_off > 0 || self.were_clocks_behind {
            self.request_all("POST /clock/confirm")?;
        }

        let host = self.any_node();
        let flush = self.request(host, "POST /flush")?;
        if let Err(error) = &flush
            && !self.storage.was_full_since(self.now())
        {
            return Ok(Some((Recovery, format!("a flush fails: {error:#}"))));
        }

        let mut warnings = Vec::new();
        match self.query_problem(flush.is_ok(), &mut warnings)? {
            None => self.doctor_problem(host, &warnings),
            problem => Ok(problem),
        }
    }

    /// Queries all lines on every node, and collects the warnings.
    fn query_problem(&mut self, is_flushed: bool, all: &mut Vec<Warning>) -> Result<Option<Problem>> {
        let mut warning = None;
        for host in self.members() {
            for tenant in 0..self.layout.tenants {
                let (call, query) = self.query(host, tenant, false);
                let seen = query.with_response(self.response(call)?);
                self.on_result(host, &seen);

                let situation = Situation { is_steady: true, is_flushed, ..self.situation(host, seen.sent) };
                if let Some(problem) = self.judge(host, &seen, &situation).pop() {
                    return Ok(Some(problem));
                }
                all.extend(seen.warnings.iter().cloned());

                // A replica without room lacks lines, even if other nodes supply them.
                let may_lack_room = self.storage.has_new_shares && !self.storage.limits.is_empty();
                let is_true = |warning: &String| {
                    (may_lack_room && warning.contains("has no room"))
                        || self.undone_restore.as_ref().is_some_and(|text| warning.contains(text))
                        || (self.may_hold_requests() && warning.contains(HELD))
                        || (self.storage.was_full_since(seen.sent)
                            && warning.contains("is still catching up"))
                };
                let is_founded = |warning: &Warning| {
                    is_true(&warning.text)
                        || self.allow(
                            Exemption::AfterLoss,
                            self.model.damage.explains(warning, &seen.tenant_name),
                        )
                };
                if !seen.warnings.iter().all(is_founded) {
                    warning = Some((NoFalseAlarm, format!("{} warns: {:?}", name(host), seen.warnings)));
                }
            }
        }
        Ok(warning)
    }

    fn doctor_problem(&mut self, host: usize, warnings: &[Warning]) -> Result<Option<Problem>> {
        let mut findings: Vec<Finding> = match self.request(host, "POST /doctor")? {
            Ok(text) => serde_json::from_str(&text)?,
            Err(error) => return Ok(Some((Recovery, format!("`doctor` fails: {error:#}")))),
        };
        // Three crashes take four starts.
        let may_have_crashed: bool =
            self.members().into_iter().any(|member| self.cluster.incarnation(member) > 3);
        findings.retain(|finding| !(may_have_crashed && finding.problem.contains("times in 24 hours")));
        let reports = |text: &str| findings.iter().any(|finding| finding.problem.contains(text));
        // The finding about a failed backup repeats its error, also after the cause has ended.
        let needs_claim =
            |problem: &str| problem.contains("grapevine store claim") && !problem.contains("last backup");
        let has_lost_all_state = self.members().into_iter().all(|member| self.hosts[member].has_lost_state);
        if has_lost_all_state && findings.iter().any(|finding| needs_claim(&finding.problem)) {
            note(Some(host), "the operator claims the stores for the reinstalled site");
            self.request_all("POST /stores/claim")?;
            return Ok(Some((Recovery, "the site does not own its stores".to_owned())));
        }
        // Without its state, a site can confirm the time only up to its last stored day.
        if has_lost_all_state && reports("retention is paused") {
            note(Some(host), "the operator confirms the clock of the reinstalled site");
            self.request_all("POST /clock/confirm")?;
            return Ok(Some((Recovery, "retention is paused".to_owned())));
        }
        if self.may_hold_requests() && reports(HELD) {
            self.give_up_held_requests()?;
            return Ok(Some((Recovery, "a delete request is held".to_owned())));
        }
        self.storage.has_waiting_copies = self.storage.has_new_shares
            && !self.storage.limits.is_empty()
            && (reports("wait for room") || (reports("too full to split") && self.has_file_without_room()));
        if let Some(full) = self.node_filled_by_zones().filter(|_| !reports("zones")) {
            self.violate(
                Maintenance,
                &format!("its zone gives {} every line, and `doctor` does not say so", name(full)),
            );
        }

        // An eviction is only information.
        let is_unrelated =
            |finding: &Finding| TRUE_FINDINGS.iter().any(|part| finding.problem.contains(part));
        if let Some(gap) =
            warnings.iter().find(|warning| warning.cause.as_ref().is_some_and(|cause| cause != "evicted"))
            && findings.iter().all(is_unrelated)
        {
            return Ok(Some((Maintenance, format!("`doctor` does not explain the warning: {}", gap.text))));
        }
        if self.may_stay_degraded() {
            return Ok(None);
        }

        let has_unequal_zones = self.storage.has_new_shares
            && self.configs().any(|config| config.cluster.zone != self.config().cluster.zone);
        let is_small = self.members().len() < self.config().cluster.replication_factor;
        let eviction = |config: &Config| (config.disk.size_max.0, config.disk.retention_percent);
        let has_unequal_limits = !self.config().server.chunk_store.is_empty()
            && self.configs().any(|config| eviction(config) != eviction(self.config()));
        // The smallest sidecars take several percent of such a disk, and stop ten percent below its limit.
        let has_tiny_disks = !self.storage.limits.is_empty() && self.layout.disk_limit != DiskLimit::SizeMax;
        let is_true = |problem: &str| {
            TRUE_FINDINGS.iter().any(|part| problem.contains(part))
                || (has_unequal_zones && problem.contains("the zones give"))
                || (has_unequal_limits && problem.starts_with("`disk.") && problem.contains("differs"))
                || self.undone_restore.as_ref().is_some_and(|text| problem.contains(text))
                || (has_tiny_disks && problem.contains("too full for the search indexes"))
                || (is_small && problem.contains("replication_factor"))
        };
        let unfounded = findings.into_iter().map(|finding| finding.problem).find(|problem| !is_true(problem));
        Ok(unfounded.map(|problem| (NoFalseAlarm, format!("`doctor` reports: {problem}"))))
    }

    /// The only node with a zone, if it stores every line although neither an equal share nor its weight gives it more than
    /// three quarters.
    fn node_filled_by_zones(&mut self) -> Option<usize> {
        let members = self.members();
        let labeled = members.iter().filter(|host| self.hosts[**host].settings.contains_key("cluster.zone"));
        let [&host] = Vec::from_iter(labeled)[..] else { return None };
        let weight =
            |host: usize| self.layout.weights.iter().cycle().nth(host).map_or(1, |weight| *weight as usize);
        let total: usize = members.iter().copied().map(weight).sum();
        if self.replicas() < 2
            || 4 * self.replicas() > 3 * members.len()
            || 4 * self.replicas() * weight(host) > 3 * total
        {
            return None;
        }

        let copies = self.take_census().copies();
        let mut on_disks = copies
            .values()
            .filter(|places| places.iter().any(|place| matches!(place, Place::Disk(_))))
            .peekable();
        (on_disks.peek().is_some() && on_disks.all(|places| places.contains(&Place::Disk(host))))
            .then_some(host)
    }

    /// Whether the site has a reason to keep findings, and to write files.
    fn may_stay_degraded(&mut self) -> bool {
        let lacks_room = self.lacks_room();

        self.allow(Exemption::AfterLoss, self.model.may_warn())
            || self.allow(Exemption::NoRoomForCopies, lacks_room)
    }

    /// Whether a disk is so close to its limit that maintenance may wait, and `doctor` may say so.
    fn lacks_room(&mut self) -> bool {
        if self.storage.has_waiting_copies {
            return true;
        }

        let limits = self.storage.limits.clone();
        let census = self.take_census();

        limits.into_iter().any(|(host, limit)| census.bytes_since(host, 0) * 100 >= limit * 92)
    }

    /// Whether a disk would reach its limit with the parts of one of its files, and the quarter that a split reserves.
    fn has_file_without_room(&mut self) -> bool {
        let limits = self.storage.limits.clone();
        let census = self.take_census();

        limits.into_iter().any(|(host, limit)| {
            let room = limit.saturating_sub(census.bytes_since(host, 0));
            census
                .files()
                .any(|(place, _, file)| place == Place::Disk(host) && file.bytes + file.bytes / 4 >= room)
        })
    }

    /// Runs the workers now instead of waiting for their next rounds. Their errors show in the stored data.
    pub(super) fn run_maintenance(&mut self) -> Result<()> {
        let mut workers = ["delete", "merge", "retention"].into_iter();
        workers.try_for_each(|worker| self.request_all(&format!("POST /workers/{worker}/run")).map(drop))
    }

    /// Compares the stored copies of each line with the manual.
    fn storage_problem(&mut self) -> Result<Option<Problem>> {
        if let Some(description) = self.unreleased_space() {
            return Ok(Some((Maintenance, description)));
        }

        self.run_maintenance()?;
        if self.may_hold_requests() && self.has_held_request()? {
            self.give_up_held_requests()?;
        }
        let lacks_room = self.lacks_room();
        let checks_copies = !self.allow(Exemption::AfterLoss, self.model.damage.has_all_days)
            && !self.allow(Exemption::NoRoomForCopies, lacks_room);
        if checks_copies && self.has_damaged_file() {
            self.request_all("POST /workers/scrub/run")?;
        }

        let mut census = self.take_census().clone();
        if self.clients.healthy_at.is_zero() {
            // Temporary files do not delay the first step. They count at the end.
            census.0.values_mut().for_each(|files| files.retain(|name, _| !name.starts_with("spool/")));
        }

        let copies = census.copies();
        let intact: BTreeSet<usize> = self.model.lines_with(Loss::None).collect();
        let retention_limit = self.retention_limit();

        let problems = copies.iter().filter_map(|(id, places)| {
            let is_unknown = places.iter().all(|place| self.storage.unknown_shares.contains(place));
            let invariant = match self.model.forbids_storing(*id, retention_limit) {
                Some(_) if self.allow(Exemption::UnknownPreviousStore, is_unknown) => return None,
                Some(invariant) => invariant,
                None if checks_copies && intact.contains(id) => {
                    let time = self.model.lines[*id].time;

                    self.misplacement(time, places)
                        .filter(|_| !self.allow(Exemption::AfterLoss, self.model.damage.has_day_of(time)))?
                }
                None => return None,
            };
            Some((invariant, *id))
        });

        let worst = problems.min_by_key(|(invariant, _)| HARMLESS.contains(invariant));
        if worst.is_some() && self.storage.has_new_shares && !self.storage.limits.is_empty() {
            // A node that has just started reports a lack of room only after its first attempt to move packs.
            self.doctor_problem(self.members()[0], &[])?;
        }

        if matches!(worst, Some((Deletion, _))) {
            self.enlarge_read_only_disks();
        }
        if matches!(worst, Some((Deletion | Retention, _))) || (worst.is_some() && self.had_drill) {
            // A file that another host has put back is found by the next scan, which is hours away.
            self.request_all("POST /workers/reconcile/run")?;
        }
        Ok(worst
            .map(|(invariant, id)| (invariant, format!("line {id} is stored in {:?}", self.files_with(id)))))
    }

    /// The invariant that is violated if a line of this time stays in these places.
    fn misplacement(&self, time: i64, places: &[Place]) -> Option<Invariant> {
        let distinct = BTreeSet::from_iter(places.iter().copied());
        let is_today = time / DAY == self.wall_time() / DAY;
        // Duplicates in one place may wait for the compaction at the end of the day.
        let count = if is_today { distinct.len() } else { places.len() };

        let cold_before = (self.wall_time() - self.config().cold.after.nanos()) / DAY * DAY;
        let cold = self.cold_share().filter(|cold| time < cold_before || distinct.contains(cold));
        let (found, expected) = match cold.or(share_of(&self.config().server.chunk_store).map(Place::Share)) {
            Some(share) => (usize::from(distinct.contains(&share)), 1),
            None => {
                (distinct.iter().filter(|place| matches!(place, Place::Disk(_))).count(), self.replicas())
            }
        };

        if found < expected { Some(Replication) } else { (count > expected).then_some(NoSurplusCopies) }
    }

    /// Checks that a settled site writes no file, not even while a node restarts, and that it survives a power cut.
    pub(super) fn check_final_state(&mut self) -> Result<()> {
        if !self.may_stay_degraded() {
            // A node that was suspended may have accepted pushes for which the clients no longer waited.
            self.request(self.members()[0], "POST /flush").map(drop)?;
            self.await_no_problem(Self::unrest)?;

            let before = self.take_census().clone();
            let host = self.any_node();
            note(Some(host), "is restarted, which must move no data");
            self.stop(&[host], Some(REBOOT))?;
            self.pass(REBOOT - Duration::from_secs(2))?;
            self.run_maintenance()?;
            self.await_ready(host)?;
            self.run_maintenance()?;

            if let Some(file) = self.new_file(&before) {
                self.violate(Quiet, &format!("the restart of {} wrote {file}", name(host)));
            }
        }

        note(None, "all nodes lose power once more");
        self.members().into_iter().try_for_each(|host| self.cut_power(host, Some(Duration::ZERO)))?;
        self.await_no_problem(Self::health_problem)?;

        let members = self.members();
        self.check_errors(members[0])?;
        self.check_comparison(members[0])?;
        members.iter().skip(1).take(1).for_each(|host| self.kill(*host, Some(REBOOT)));
        self.check_comparison(members[0])?;
        self.check_errors(members[0])
    }

    fn unrest(&mut self) -> Result<Option<Problem>> {
        let before = self.take_census().clone();
        self.pass(REBOOT)?;
        self.run_maintenance()?;

        Ok(self.new_file(&before).map(|file| (Quiet, format!("the nodes still write files such as {file}"))))
    }

    fn new_file(&mut self, before: &Census) -> Option<String> {
        let existed =
            |place: &Place, name: &str| before.0.get(place).is_some_and(|files| files.contains_key(name));
        let (place, name, _) = self.take_census().files().find(|(place, name, _)| !existed(place, name))?;
        Some(format!("`{name}` in {place:?}"))
    }
}
