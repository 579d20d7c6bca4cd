//! Compares the result of a query with the model.

use std::collections::{BTreeMap, BTreeSet};

use super::{DAY, Deleted, HELD, Line, Loss, Model, Situation};
use crate::any_site::census::{Copies, LineId, Place};
use crate::any_site::exemptions::Exemption;
use crate::any_site::query::{Form, Kind, Observation};
use crate::invariant::Invariant::{
    self, Availability, Completeness, Deletion, Durability, LossReporting, NoDuplicates, NoInventedLines,
};

/// An invariant, and the line that shows its violation.
pub(in crate::any_site) type Violation = (Invariant, LineId);

/// A result, and everything that decides whether it is right.
pub(in crate::any_site) struct ResultCheck<'a> {
    pub(in crate::any_site) model: &'a Model,
    pub(in crate::any_site) seen: &'a Observation,
    pub(in crate::any_site) situation: &'a Situation,
    pub(in crate::any_site) copies: &'a Copies,
    /// Says why the nodes cannot read a line although a file with it is reachable.
    pub(in crate::any_site) obstacle: &'a dyn Fn(LineId, &[Place]) -> Option<Exemption>,
}

impl ResultCheck<'_> {
    pub(in crate::any_site) fn violations(&self) -> Vec<Violation> {
        match self.seen.form {
            Form::Logs | Form::CountByLine => self.check_lines(),
            Form::CountByStream => self.check_counts(),
        }
    }

    fn allow(&self, exemption: Exemption, applies: bool) -> bool {
        self.model.exemptions.allow(exemption, applies)
    }

    /// The lines that match the query.
    fn selected(&self) -> impl Iterator<Item = LineId> {
        (0..self.model.lines.len()).filter(|id| {
            let line = &self.model.lines[*id];
            line.tenant == self.seen.tenant && self.seen.includes(line.time)
        })
    }

    fn check_lines(&self) -> Vec<Violation> {
        let selected: BTreeSet<LineId> = self.selected().collect();
        let mut violations = Vec::new();
        let mut returned = BTreeSet::new();

        for &id in &self.seen.lines {
            if !selected.contains(&id) {
                violations.push((NoInventedLines, id));
            } else if !returned.insert(id) {
                violations.push((NoDuplicates, id));
            } else if self.must_hide(id) {
                violations.push((Deletion, id));
            }
        }

        let days_left =
            returned.range(..self.model.old_lines).map(|id| self.model.lines[*id].time / DAY).collect();
        let missing = selected.difference(&returned);
        violations.extend(missing.filter_map(|id| Some((self.check_missing(*id, &days_left)?, *id))));
        violations
    }

    /// The count of a stream must lie between the lines that it must have and those that it may have.
    fn check_counts(&self) -> Vec<Violation> {
        let mut streams: BTreeMap<usize, Vec<LineId>> =
            self.seen.counts.keys().map(|stream| (*stream, Vec::new())).collect();
        for id in self.selected() {
            streams.entry(self.model.lines[id].stream).or_default().push(id);
        }

        let count = |stream: &usize| self.seen.counts.get(stream).copied().unwrap_or(0);
        streams.iter().filter_map(|(stream, ids)| self.check_count(count(stream), ids)).collect()
    }

    fn check_count(&self, count: usize, ids: &[LineId]) -> Option<Violation> {
        if count > ids.len() {
            return Some(ids.first().map_or((NoInventedLines, LineId::MAX), |id| (NoDuplicates, *id)));
        }

        let kept = ids.iter().filter(|id| self.model.lines[**id].deleted < Deleted::Accepted).count();
        if count > kept {
            let hidden = Vec::from_iter(ids.iter().filter(|id| self.must_hide(**id)));
            return (count + hidden.len() > ids.len()).then(|| (Deletion, *hidden[0]));
        }
        if count >= ids.iter().filter(|id| self.is_due(&self.model.lines[**id])).count() {
            return None;
        }

        // A count does not say which lines it lacks, so assume those whose absence is the least serious.
        let required = ids.iter().filter_map(|id| Some((self.check_missing(*id, &BTreeSet::new())?, *id)));
        let mut required = Vec::from_iter(required);
        required.sort_by_key(|(invariant, _)| *invariant == Availability);
        required.get(count).copied()
    }

    /// Whether a delete request applies to a line, and the queried node has no reason to return it.
    fn must_hide(&self, id: LineId) -> bool {
        let line = &self.model.lines[id];
        let situation = self.situation;
        if line.deleted < Deleted::Accepted {
            return false;
        }

        let is_held = self.seen.warnings_at(line.time).any(|warning| warning.text.contains(HELD));
        if self.allow(Exemption::HeldRequest, is_held && situation.may_hold_requests) {
            return false;
        }

        let may_have_missed = match line.deleted {
            Deleted::Accepted if situation.host == line.deleted_by => false,
            Deleted::Accepted if self.allow(Exemption::RequestNotReceived, !situation.is_steady) => {
                return false;
            }
            Deleted::Accepted => !situation.reachable.contains(&Place::Disk(line.deleted_by)),
            _ => situation.has_new_state,
        };
        if !may_have_missed {
            return true;
        }

        let reports_absence = self.seen.warnings_at(line.time).any(|warning| {
            matches!(
                warning.kind,
                Kind::NodeUnreachable | Kind::RangesUnavailable | Kind::MissingNode | Kind::Minority
            )
        });
        // A missing node causes no warning about the time before it left, and a request can be about any time.
        let is_forgotten = situation.has_forgotten_node && !situation.is_minority();

        !(self.allow(Exemption::RequestNotReceived, reports_absence)
            || self
                .allow(Exemption::RequestOnForgottenNode, is_forgotten && line.deleted == Deleted::Accepted))
    }

    fn is_due(&self, line: &Line) -> bool {
        line.deleted == Deleted::No && line.acknowledged.is_some_and(|at| at < self.seen.sent)
    }

    /// The invariant that is violated if the result lacks a line. It has other old lines of `days_left`.
    fn check_missing(&self, id: LineId, days_left: &BTreeSet<i64>) -> Option<Invariant> {
        let line = &self.model.lines[id];
        if !self.is_due(line) {
            return None;
        }

        let is_evictable = line.time < self.model.evictable_before;
        let is_left_in_part = id < self.model.old_lines && days_left.contains(&(line.time / DAY));
        let is_gone = line.time < self.model.expired_before || (is_evictable && !is_left_in_part);
        if self.allow(Exemption::ExpiredOrEvicted, is_gone) {
            return None;
        }

        match line.current_loss(self.copies.contains_key(&id)) {
            Loss::Silent(exemption) => {
                if !self.is_reported(line) {
                    self.model.exemptions.record(exemption);
                }
                None
            }
            Loss::None if !is_evictable => self.check_intact(id),
            Loss::None | Loss::Known => (!self.is_reported(line)).then_some(LossReporting),
        }
    }

    /// The invariant that is violated if the result lacks a line that no fault has destroyed.
    fn check_intact(&self, id: LineId) -> Option<Invariant> {
        let line = &self.model.lines[id];
        let situation = self.situation;
        let places = self.copies.get(&id).map_or(&[][..], Vec::as_slice);
        if (line.is_settled || situation.is_flushed) && places.is_empty() {
            return Some(Durability);
        }

        let may_be_forgotten = line.is_late && !line.is_settled && situation.has_forgotten_node;
        if !self.is_reported(line) && !self.allow(Exemption::ForgottenNode, may_be_forgotten) {
            return Some(Completeness);
        }

        let is_reachable = match places {
            [] => situation.unreachable_nodes < line.promised_copies && !situation.has_store_fault,
            _ => places.iter().any(|place| situation.reachable.contains(place)),
        };
        if !is_reachable || self.allow(Exemption::UnsteadySite, !situation.is_steady) {
            return None;
        }
        if let Some(exemption) = (self.obstacle)(id, places) {
            self.model.exemptions.record(exemption);
            return None;
        }

        let is_partial_count = self.seen.form != Form::Logs
            && self.seen.warnings_at(line.time).any(|warning| warning.kind != Kind::Failed);
        let is_exempt =
            self.allow(Exemption::MetricFromOneReplica, is_partial_count && situation.may_lack_replica);
        (!is_exempt).then_some(Availability)
    }

    /// Whether the kind, the tenant and the days of a warning say that this line may be missing.
    fn is_reported(&self, line: &Line) -> bool {
        let mut unreachable = BTreeSet::new();
        for warning in self.seen.warnings_at(line.time) {
            match warning.kind {
                Kind::Incomplete | Kind::RangesUnavailable | Kind::Failed => return true,
                Kind::ReplicationLag | Kind::DuplicateNode | Kind::MissingNode | Kind::Minority
                    if !line.is_settled =>
                {
                    return true;
                }
                Kind::NodeUnreachable => unreachable.extend(warning.subject.as_deref()),
                _ => {}
            }
        }

        // A node acknowledges a push without a quorum only if it has received it from the client.
        let had_no_quorum =
            line.promised_copies < line.quorum && unreachable.contains(&*format!("n{}", line.accepted_by));
        let may_be_quorum = unreachable.len() >= line.quorum.max(1);
        self.allow(Exemption::AcknowledgedAlone, !line.is_settled && (had_no_quorum || may_be_quorum))
    }
}
