//! Sends queries, and checks their results.

use std::ops::Range;
use std::time::Duration;

use anyhow::Result;
use grapevine_storage::index::Day;
use serde_json::Value;

use super::Site;
use super::faults::{ADAPTATION, MOUNT_NOTICED};
use super::hosts::{Call, name};
use crate::any_site::census::{LineId, Place};
use crate::any_site::exemptions::Exemption;
use crate::any_site::model::{DAY, Line, Loss, ResultCheck, Situation};
use crate::any_site::plan::Action;
use crate::any_site::query::{Form, Kind, LOG_QUERY, Observation, SECOND, encoded};
use crate::invariant::Invariant::{
    self, Completeness, Deletion, JustifiedWarnings, NoDuplicates, NoFalseAlarm, NoInventedLines,
};

const HOUR: i64 = DAY / 24;
const FORMS: [Form; 3] = [Form::Logs, Form::CountByLine, Form::CountByStream];
/// How many warnings of a result are shown.
const WARNINGS_MAX: usize = 4;
/// The default limit on the series of a metric query is 500, and lines arrive while it runs.
const SERIES_MAX: usize = 400;

impl Site {
    /// Sends a log query for all lines of a tenant, or for the recent ones.
    pub(super) fn query(&mut self, host: usize, tenant: usize, is_recent: bool) -> (Call, Observation) {
        let mut range = self.whole_range();
        if is_recent {
            range.start = self.store_outage_start().unwrap_or(self.wall_time() - HOUR);
        }

        self.send_query(host, tenant, Form::Logs, range)
    }

    /// Sends a query of any form for today, for the day of any line, or for all days.
    pub(super) fn varied_query(&mut self) -> (Call, Observation) {
        let line = self.random.below(self.model.lines.len() as u64) as usize;
        let Line { tenant, time, .. } = self.model.lines[line];
        let range = match self.random.below(4) {
            0 => self.whole_range(),
            1 => day_of(self.wall_time()),
            _ => day_of(time),
        };

        self.query_in_any_form(tenant, range)
    }

    /// Queries the first and the latest days one by one, because a warning about one day must not hide a gap in another.
    pub(super) fn check_single_days(&mut self) -> Result<()> {
        let first = self.model.lines[0].time;

        for time in [first, first + DAY, self.wall_time() - DAY, self.wall_time()] {
            for tenant in 0..self.layout.tenants {
                let (call, query) = self.query_in_any_form(tenant, day_of(time));
                let host = call.host;
                let seen = query.with_response(self.response(call)?);
                self.on_result(host, &seen);
            }
        }
        Ok(())
    }

    fn whole_range(&self) -> Range<i64> {
        let now = self.wall_time();
        let oldest = self.model.lines.first().map_or(now, |line| line.time);

        oldest - HOUR..now + HOUR
    }

    fn query_in_any_form(&mut self, tenant: usize, range: Range<i64>) -> (Call, Observation) {
        let host = self.any_node();
        let form = match self.random.pick(&FORMS) {
            Form::CountByLine if self.model.lines.len() > SERIES_MAX => Form::CountByStream,
            form => form,
        };

        self.send_query(host, tenant, form, range.start / SECOND * SECOND..range.end / SECOND * SECOND)
    }

    fn send_query(
        &mut self,
        host: usize,
        tenant: usize,
        form: Form,
        range: Range<i64>,
    ) -> (Call, Observation) {
        let query = Observation {
            form,
            needs_levels: self.clients.queries % 2 == 1,
            tenant,
            tenant_name: if self.layout.tenants > 1 { format!("team{tenant}") } else { "fake".to_owned() },
            from: range.start,
            to: range.end,
            sent: self.now(),
            ..Observation::default()
        };

        self.clients.queries += 1;
        (self.send(host, &query.request(), tenant, String::new()), query)
    }

    pub(super) fn on_result(&mut self, host: usize, seen: &Observation) {
        let has_unknown_share = self.unknown_share_at.is_some_and(|at| seen.sent < at + MOUNT_NOTICED);
        if self.allow(Exemption::UnknownShare, has_unknown_share) {
            return;
        }

        let situation = self.situation(host, seen.sent);
        for (invariant, description) in self.judge(host, seen, &situation) {
            self.violate(invariant, &description);
        }

        if let Some(warning) = seen.unrelated_warning() {
            let description =
                format!("{} warns about data outside the query ({seen}): {warning:?}", name(host));
            self.violate(JustifiedWarnings, &description);
        }

        if !seen.warnings.is_empty() && self.store_outage_start() == Some(seen.from) {
            let description =
                format!("{} warns about lines that need no store: {:?}", name(host), seen.warnings);
            self.violate(NoFalseAlarm, &description);
        }

        if situation.is_steady && !seen.warnings.is_empty() && self.has_only_blocked_pair() {
            let description =
                format!("{} warns although other nodes can relay: {:?}", name(host), seen.warnings);
            self.violate(NoFalseAlarm, &description);
        }

        let warns = seen.warnings.iter().any(|warning| match warning.kind {
            Kind::Minority => !situation.is_minority(),
            Kind::MissingNode => !situation.has_forgotten_node,
            _ => true,
        });
        if situation.is_steady && warns && self.is_outage_absorbed(seen.sent) {
            let description =
                format!("{} still warns after the others took over: {:?}", name(host), seen.warnings);
            self.violate(NoFalseAlarm, &description);
        }
    }

    /// Describes each invariant that a result violates.
    pub(super) fn judge(
        &mut self,
        host: usize,
        seen: &Observation,
        situation: &Situation,
    ) -> Vec<(Invariant, String)> {
        let copies = self.take_census().copies();
        let obstacle = |id: LineId, places: &[Place]| self.obstacle(host, situation, id, places);
        let check = ResultCheck { model: &self.model, seen, situation, copies: &copies, obstacle: &obstacle };

        let mut violations = check.violations();
        violations.sort_by_key(|(invariant, _)| *invariant);

        let describe = |same: &[(Invariant, LineId)]| {
            let (invariant, id) = same[0];
            let verb = match invariant {
                Deletion | NoDuplicates | NoInventedLines => "wrongly has",
                _ => "lacks",
            };
            let places = copies.get(&id).cloned().unwrap_or_default();
            let day = Day::of(self.model.lines.get(id).map_or(0, |line| line.time));
            let warnings = &seen.warnings[..seen.warnings.len().min(WARNINGS_MAX)];

            let result = format!("a result of {} ({seen}) {verb} {} lines", name(host), same.len());
            let example = format!("line {id} of {day}, which is stored in {places:?}");
            (invariant, format!("{result}, such as {example}; warnings: {warnings:?}"))
        };
        violations.chunk_by(|a, b| a.0 == b.0).map(describe).collect()
    }

    /// Why the nodes that a host reaches cannot read a line, although they reach one of its places.
    fn obstacle(
        &self,
        host: usize,
        situation: &Situation,
        id: LineId,
        places: &[Place],
    ) -> Option<Exemption> {
        if self.is_flushed_behind_partition(id, places, host) {
            return Some(Exemption::BehindPartition);
        }
        if self.storage.may_be_superseded(id, &situation.reachable) {
            return Some(Exemption::ReplacedPack);
        }

        let is_full =
            |place: &Place| matches!(place, Place::Disk(node) if self.has_fault(*node, Action::DiskFull));
        let cannot_index =
            situation.unreachable_nodes >= self.replicas() && situation.reachable.iter().any(is_full);
        let mut reachable = places.iter().filter(|place| situation.reachable.contains(place));
        let is_only_shared = !places.is_empty() && reachable.all(|place| matches!(place, Place::Share(_)));

        (cannot_index && is_only_shared).then_some(Exemption::NoRoomToIndex)
    }

    /// Whether the only fault is that nodes have dropped out of the ring, and every stream had another replica.
    fn is_outage_absorbed(&self, at: Duration) -> bool {
        let (up, down): (Vec<usize>, Vec<usize>) =
            self.members().into_iter().partition(|host| self.cluster.is_up(*host));
        let Some(first) = down.first() else { return false };

        let is_in_zone =
            |host: &usize| self.hosts[*host].config.cluster.zone == self.hosts[*first].config.cluster.zone;
        let is_one_zone = self.replicas() > 1 && down.iter().all(is_in_zone) && !up.iter().all(is_in_zone);
        let is_covered = (down.len() < self.replicas() || is_one_zone) && !self.storage.has_moved;

        let takeover = self.config().cluster.forget_after.0 + ADAPTATION + self.transfer_time();
        is_covered && self.faults.is_empty() && !self.model.may_warn() && self.changed_at + takeover <= at
    }

    /// Checks that a comparison of the last hours with the preceding ones has the right count, unless it says otherwise.
    pub(super) fn check_comparison(&mut self, host: usize) -> Result<()> {
        let period = self.wall_time() - DAY / 4..self.wall_time();
        let request =
            format!("GET /changes?query={}&start={}&end={}", encoded(LOG_QUERY), period.start, period.end);
        let Ok(text) = self.response(self.send(host, &request, 0, String::new()))? else { return Ok(()) };

        let data = &serde_json::from_str::<Value>(&text)?["data"];
        let count = data["count"].as_u64().unwrap_or(u64::MAX) as usize;
        let is_selected = |line: &&Line| line.tenant == 0 && period.contains(&line.time);
        let pushed = self.model.lines.iter().filter(is_selected).count();
        let intact =
            self.model.lines_with(Loss::None).map(|id| &self.model.lines[id]).filter(is_selected).count();

        let rows = ["changes", "ordinary"].into_iter().filter_map(|list| data[list].as_array()).flatten();
        let highest =
            rows.filter_map(|row| row["count"].as_u64()).fold(count, |most, lines| most.max(lines as usize));

        if highest > pushed {
            self.violate(NoDuplicates, &format!("a comparison counts {highest} of {pushed} lines"));
        } else if count < intact && data["exact"] == true {
            self.violate(Completeness, &format!("an exact comparison counts {count} of {intact} lines"));
        }
        Ok(())
    }

    /// Checks that the list of errors counts each line of the last weeks once, unless it says that it is incomplete.
    pub(super) fn check_errors(&mut self, host: usize) -> Result<()> {
        if !self.layout.error_lines {
            return Ok(());
        }

        let period: Range<i64> = self.wall_time() - 20 * DAY..self.wall_time();
        let request = format!("GET /errors?start={}&end={}", period.start, period.end);
        let Ok(text) = self.response(self.send(host, &request, 0, String::new()))? else { return Ok(()) };

        let data: &Value = &serde_json::from_str::<Value>(&text)?["data"];
        let rows = data["errors"].as_array().into_iter().flatten();
        let count = rows.filter_map(|row| row["count"].as_u64()).sum::<u64>() as usize;
        let is_selected = |line: &&Line| line.tenant == 0 && period.contains(&line.time);
        let pushed: usize = self.model.lines.iter().filter(is_selected).count();
        let intact: usize =
            self.model.lines_with(Loss::None).map(|id| &self.model.lines[id]).filter(is_selected).count();

        if count > pushed {
            self.violate(NoDuplicates, &format!("the list of errors counts {count} of {pushed} lines"));
        } else if count < intact && data["history"]["complete"] == true {
            self.violate(
                Completeness,
                &format!("a complete list of errors counts {count} of {intact} lines"),
            );
        }
        Ok(())
    }
}

/// The day of a time, without its last second.
fn day_of(time: i64) -> Range<i64> {
    let midnight = time / DAY * DAY;

    midnight..midnight + DAY - SECOND
}
