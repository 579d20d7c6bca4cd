//! What the manual promises about each line. The model does no I/O, and knows nothing of the nodes' own records.

use std::collections::BTreeSet;
use std::time::Duration;

use super::census::{Copies, LineId, Place};
use crate::invariant::Invariant::{
    self, Availability, Completeness, Deletion, Durability, LossReporting, NoDuplicates, NoInventedLines,
};

pub(super) const DAY: i64 = 86_400_000_000_000;

/// What a fault may have done to a line.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Loss {
    #[default]
    None,
    /// It may be missing from results that warn.
    Known,
    /// It may be missing without a warning: no node can know of the loss, or the operator has accepted it.
    Silent,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Deleted {
    #[default]
    No,
    /// The request was cancelled, but nodes that do not know that yet hide the line.
    Cancelled,
    /// The request failed, or a fault may have destroyed it.
    Maybe,
    /// At least one node has the request.
    Accepted,
    /// All nodes have had time to receive it.
    Confirmed,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Line {
    pub(super) tenant: usize,
    pub(super) time: i64,
    /// When its push was acknowledged.
    pub(super) acknowledged: Option<Duration>,
    /// The host that acknowledged it.
    pub(super) accepted_by: usize,
    /// On how many disks it must be until it has settled.
    pub(super) promised_copies: usize,
    /// Whether it was flushed while the site was healthy, so that it must be in a gzip file.
    pub(super) is_settled: bool,
    /// How many of its copies faults have destroyed since the site was last healthy.
    pub(super) destroyed_copies: usize,
    pub(super) loss: Loss,
    pub(super) deleted: Deleted,
}

/// A query and its result.
#[derive(Clone, Debug, Default)]
pub(super) struct Observation {
    pub(super) tenant: usize,
    /// The start of the time range.
    pub(super) from: i64,
    pub(super) sent: Duration,
    pub(super) lines: Vec<LineId>,
    /// The warnings, or the error.
    pub(super) warnings: Vec<String>,
}

/// The state of the site during a query.
#[derive(Clone, Debug, Default)]
pub(super) struct Situation {
    /// Whether the nodes have had the stated time to adapt to the current faults.
    pub(super) is_steady: bool,
    /// Whether a node has been away for longer than `cluster.forget_after`.
    pub(super) has_forgotten_node: bool,
    /// The disks of running nodes and the shares that the queried node can reach.
    pub(super) reachable: BTreeSet<Place>,
    pub(super) unreachable_nodes: usize,
    pub(super) has_store_fault: bool,
    /// Whether all lines have been flushed.
    pub(super) is_flushed: bool,
}

#[derive(Debug, Default)]
pub(super) struct Model {
    pub(super) lines: Vec<Line>,
    /// The number of lines that were stored before the first step.
    pub(super) old_lines: usize,
    /// Retention may delete the lines before this time.
    pub(super) expired_before: i64,
    /// New logs have made it necessary to evict days before this time.
    pub(super) evictable_before: i64,
    /// Whether data may be lost, so that warnings need not end.
    pub(super) may_warn: bool,
}

impl Model {
    /// Whether a line was acknowledged, and neither retention nor a delete request applies to it.
    fn is_wanted(&self, line: &Line) -> bool {
        line.acknowledged.is_some() && line.deleted == Deleted::No && line.time >= self.expired_before
    }

    /// The wanted lines that have this kind of loss, and that need not be evicted.
    pub(super) fn lines_with(&self, loss: Loss) -> impl Iterator<Item = LineId> {
        (0..self.lines.len()).filter(move |id| {
            let line = &self.lines[*id];
            self.is_wanted(line) && line.loss == loss && line.time >= self.evictable_before
        })
    }

    /// The invariants that a result violates, each with the line that shows it.
    pub(super) fn judge(
        &self,
        seen: &Observation,
        situation: &Situation,
        copies: &Copies,
    ) -> Vec<(Invariant, LineId)> {
        let mut violations = Vec::new();
        let mut returned = BTreeSet::new();
        let is_selected = |line: &Line| line.tenant == seen.tenant && line.time >= seen.from;

        for &id in &seen.lines {
            let invariant = match self.lines.get(id).filter(|line| is_selected(line)) {
                None => NoInventedLines,
                Some(_) if !returned.insert(id) => NoDuplicates,
                Some(line)
                    if line.deleted == Deleted::Confirmed
                        && situation.is_steady
                        && situation.unreachable_nodes == 0 =>
                {
                    Deletion
                }
                Some(_) => continue,
            };
            violations.push((invariant, id));
        }

        let days_left: BTreeSet<i64> =
            returned.range(..self.old_lines).map(|id| self.lines[*id].time / DAY).collect();
        for (id, line) in self.lines.iter().enumerate() {
            let is_due = is_selected(line) && self.is_wanted(line) && line.acknowledged < Some(seen.sent);
            if !is_due || returned.contains(&id) {
                continue;
            }

            // A day that is evicted everywhere causes no warning, but one that is left in part does.
            let by_eviction = match line.time < self.evictable_before {
                false => Loss::None,
                true if id < self.old_lines && days_left.contains(&(line.time / DAY)) => Loss::Known,
                true => Loss::Silent,
            };
            let places = copies.get(&id).map_or(&[][..], Vec::as_slice);
            let invariant = match line.loss.max(by_eviction) {
                Loss::None => judge_missing(line, places, seen, situation),
                Loss::Known => seen.warnings.is_empty().then_some(LossReporting),
                Loss::Silent => None,
            };
            violations.extend(invariant.map(|invariant| (invariant, id)));
        }
        violations
    }

    /// Records a fault that changed the copies from `before` to `after`, and destroyed the WALs of `wals` nodes.
    pub(super) fn destroy(
        &mut self,
        before: &Copies,
        after: &Copies,
        wals: usize,
        replicas: usize,
        loss: Loss,
    ) {
        let places =
            |copies: &Copies, id: LineId| copies.get(&id).map_or(0, |all| BTreeSet::from_iter(all).len());

        for (id, line) in self.lines.iter_mut().enumerate() {
            let left = places(after, id);
            let destroyed = places(before, id).saturating_sub(left);
            line.destroyed_copies += destroyed;
            line.promised_copies = line.promised_copies.saturating_sub(wals.max(destroyed));

            // A copy beyond those of the replicas may already wait for its deletion.
            if destroyed > 0 && (left == 0 || line.destroyed_copies >= replicas) {
                line.loss = line.loss.max(loss);
                self.may_warn |= loss == Loss::Known;
            }
            if !line.is_settled && line.promised_copies == 0 {
                line.loss = Loss::Silent;
            }
            if matches!(line.deleted, Deleted::Accepted | Deleted::Cancelled) && wals > 0 {
                line.deleted = Deleted::Maybe;
            }
            self.may_warn |= line.loss == Loss::Known || (line.is_settled && line.loss == Loss::Silent);
        }
    }

    /// Records that the operator has accepted all losses so far.
    pub(super) fn accept_losses(&mut self) {
        for line in &mut self.lines {
            if line.loss == Loss::Known || line.time < self.evictable_before {
                line.loss = Loss::Silent;
            }
        }
    }

    /// Records that every node has lost its state, and with it the knowledge of losses and delete requests.
    pub(super) fn forget_everything(&mut self) {
        self.accept_losses();
        self.lines.iter_mut().for_each(|line| line.deleted = line.deleted.min(Deleted::Maybe));
    }

    /// Records that all nodes have been connected for long enough to exchange their delete requests.
    pub(super) fn confirm_deletions(&mut self) {
        for line in &mut self.lines {
            line.deleted = match line.deleted {
                Deleted::Accepted => Deleted::Confirmed,
                Deleted::Cancelled => Deleted::No,
                other => other,
            };
        }
    }

    /// Records that the site is healthy, and has flushed.
    pub(super) fn settle(&mut self, copies: &Copies) {
        for (id, line) in self.lines.iter_mut().enumerate() {
            line.is_settled |= copies.contains_key(&id);
            line.destroyed_copies = 0;
        }
    }
}

/// The invariant that is violated if a result lacks a line that no fault has destroyed.
fn judge_missing(
    line: &Line,
    places: &[Place],
    seen: &Observation,
    situation: &Situation,
) -> Option<Invariant> {
    if (line.is_settled || situation.is_flushed) && places.is_empty() {
        return Some(Durability);
    }
    if seen.warnings.is_empty() && (line.is_settled || !situation.has_forgotten_node) {
        return Some(Completeness);
    }

    let is_reachable = match places {
        [] => situation.unreachable_nodes < line.promised_copies && !situation.has_store_fault,
        _ => places.iter().any(|place| situation.reachable.contains(place)),
    };
    (situation.is_steady && is_reachable).then_some(Availability)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::Invariant::{
        self, Availability, Completeness, Deletion, Durability, LossReporting, NoDuplicates, NoInventedLines,
    };
    use super::{Copies, DAY, Deleted, Line, Loss, Model, Observation, Place, Situation};

    /// Two settled lines of one day.
    fn model() -> Model {
        let line =
            Line { time: DAY, acknowledged: Some(Duration::ZERO), is_settled: true, ..Line::default() };
        Model { lines: vec![line; 2], old_lines: 2, ..Model::default() }
    }

    /// The first line is on these disks.
    fn on(disks: &[usize]) -> Copies {
        [(0, disks.iter().copied().map(Place::Disk).collect())].into()
    }

    /// Judges a result in a steady site in which only the first disk is reachable.
    fn judge(model: &Model, lines: &[usize], warns: bool, disks: &[usize]) -> Vec<Invariant> {
        let warnings = Vec::from_iter(warns.then(String::new));
        let seen =
            Observation { sent: Duration::MAX, lines: lines.to_vec(), warnings, ..Observation::default() };
        let situation =
            Situation { is_steady: true, reachable: [Place::Disk(0)].into(), ..Situation::default() };

        model.judge(&seen, &situation, &on(disks)).into_iter().map(|(invariant, _)| invariant).collect()
    }

    #[test]
    fn a_warning_excuses_only_a_line_that_is_stored_and_unreachable() {
        assert_eq!(judge(&model(), &[1], true, &[1]), []);
        assert_eq!(judge(&model(), &[1], false, &[1]), [Completeness]);
        assert_eq!(judge(&model(), &[1], true, &[0, 1]), [Availability]);
        assert_eq!(judge(&model(), &[1], true, &[]), [Durability]);
    }

    #[test]
    fn a_fault_that_leaves_a_replica_excuses_nothing() {
        let mut model = model();
        model.destroy(&on(&[0, 1, 2]), &on(&[0]), 2, 3, Loss::Known);

        assert_eq!(judge(&model, &[1], true, &[]), [Durability]);
        assert!(!model.may_warn);
    }

    #[test]
    fn a_loss_must_be_reported_until_it_is_accepted() {
        let mut model = model();
        model.destroy(&on(&[0, 1, 2]), &on(&[]), 3, 3, Loss::Known);
        assert_eq!(judge(&model, &[1], true, &[]), []);
        assert_eq!(judge(&model, &[1], false, &[]), [LossReporting]);

        model.accept_losses();
        assert_eq!(judge(&model, &[1], false, &[]), []);
    }

    #[test]
    fn only_a_whole_day_is_evicted_without_a_warning() {
        let model = Model { evictable_before: 2 * DAY, ..model() };

        assert_eq!(judge(&model, &[], false, &[]), []);
        assert_eq!(judge(&model, &[1], false, &[]), [LossReporting]);
    }

    #[test]
    fn deleted_repeated_and_unknown_lines_are_violations() {
        let mut model = model();
        model.lines[0].deleted = Deleted::Confirmed;

        assert_eq!(judge(&model, &[1], false, &[]), []);
        assert_eq!(judge(&model, &[0, 1, 1, 2], true, &[0]), [Deletion, NoDuplicates, NoInventedLines]);
    }
}
