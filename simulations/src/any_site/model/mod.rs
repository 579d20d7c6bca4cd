//! What the manual promises about each line. The model does no I/O, and knows nothing of the nodes' own records.

mod results;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::time::Duration;

pub(super) use self::results::ResultCheck;
use super::census::{Copies, LineId, Place};
use super::exemptions::{Exemption, Exemptions};
use super::query::Warning;
use crate::invariant::Invariant;

/// A part of the warning and of the finding about a delete request that waits for the operator.
pub(super) const HELD: &str = "is held, because";
pub(super) const DAY: i64 = 86_400_000_000_000;

/// What a fault may have done to a line.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Loss {
    #[default]
    None,
    /// It may be missing from results that warn.
    Known,
    /// It may be missing without a warning: no node can know of the loss, or the operator has accepted it.
    Silent(Exemption),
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
    pub(super) stream: usize,
    pub(super) time: i64,
    /// Whether its timestamp is at least a day before its push.
    pub(super) is_late: bool,
    /// When its push was acknowledged.
    pub(super) acknowledged: Option<Duration>,
    /// The host that acknowledged it.
    pub(super) accepted_by: usize,
    /// On how many disks it must be until it has settled.
    pub(super) promised_copies: usize,
    /// The same number if the accepting node has reached enough others.
    pub(super) quorum: usize,
    /// Whether it was flushed while the site was healthy, so that it must be in a gzip file.
    pub(super) is_settled: bool,
    /// How many of its copies faults have destroyed since the site was last healthy.
    pub(super) destroyed_copies: usize,
    /// On how many nodes faults have destroyed it, in a WAL or in a pack.
    pub(super) destroyed_holders: usize,
    pub(super) loss: Loss,
    pub(super) deleted: Deleted,
    /// The host that has accepted its delete request.
    pub(super) deleted_by: usize,
}

impl Line {
    /// A line that a gzip file has was not lost with the WALs after all.
    fn current_loss(&self, is_stored: bool) -> Loss {
        if is_stored && self.loss == Loss::Silent(Exemption::AllWalsLost) { Loss::None } else { self.loss }
    }
}

/// The state of the site during a query.
#[derive(Clone, Debug, Default)]
pub(super) struct Situation {
    /// The queried node.
    pub(super) host: usize,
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
    /// Whether the queried node has joined, or has got an empty or older disk, since the site was last healthy.
    pub(super) has_new_state: bool,
    /// Whether old data may have returned beside new lines that match a delete request.
    pub(super) may_hold_requests: bool,
    /// Whether all replicas of a stream may be down, full or catching up.
    pub(super) may_lack_replica: bool,
}

impl Situation {
    /// Whether the queried node reaches at most half of the nodes.
    pub(super) fn is_minority(&self) -> bool {
        let reachable = self.reachable.iter().filter(|place| matches!(place, Place::Disk(_))).count();

        reachable <= self.unreachable_nodes
    }
}

/// What a fault has done to the write-ahead logs.
#[derive(Debug, Default)]
pub(super) struct Wals {
    /// The number of nodes whose WAL it has destroyed or damaged.
    pub(super) destroyed: usize,
    /// The lines in the intact WALs before and after it.
    pub(super) before: Copies,
    pub(super) after: Copies,
}

/// The days of which data may be lost, so that warnings about them need not end.
#[derive(Debug, Default)]
pub(super) struct Damage {
    /// Whether the nodes cannot know which days are affected.
    pub(super) has_all_days: bool,
    days: BTreeSet<i64>,
}

impl Damage {
    pub(super) fn add_day_of(&mut self, time: i64) {
        self.days.insert(time / DAY);
    }

    pub(super) fn has_day_of(&self, time: i64) -> bool {
        self.has_all_days || self.days.contains(&(time / DAY))
    }

    /// Whether a warning in a result of this tenant is about an affected day.
    pub(super) fn explains(&self, warning: &Warning, tenant: &str) -> bool {
        self.has_all_days || self.days.iter().any(|day| warning.overlaps(tenant, day * DAY..=day * DAY))
    }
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
    pub(super) damage: Damage,
    pub(super) exemptions: Exemptions,
}

impl Model {
    /// Whether data of any day may be lost.
    pub(super) fn may_warn(&self) -> bool {
        self.damage.has_all_days || !self.damage.days.is_empty()
    }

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

    /// The invariant that is violated if any file of a settled site has a line. Losses and full disks do not matter.
    pub(super) fn forbids_storing(&self, id: LineId, retention_limit: i64) -> Option<Invariant> {
        let line = &self.lines[id];
        if line.deleted >= Deleted::Accepted {
            return Some(Invariant::Deletion);
        }

        (line.time / DAY < retention_limit / DAY).then_some(Invariant::Retention)
    }

    /// Records a fault that changed the copies from `before` to `after`.
    pub(super) fn destroy(
        &mut self,
        before: &Copies,
        after: &Copies,
        wals: &Wals,
        replicas: usize,
        loss: Loss,
    ) {
        let places =
            |copies: &Copies, id: LineId| copies.get(&id).map_or(0, |all| BTreeSet::from_iter(all).len());

        for (id, line) in self.lines.iter_mut().enumerate() {
            let left = places(after, id);
            let destroyed = places(before, id).saturating_sub(left);
            line.destroyed_copies += destroyed;
            line.promised_copies = line.promised_copies.saturating_sub(wals.destroyed.max(destroyed));
            line.quorum = line.quorum.saturating_sub(wals.destroyed.max(destroyed));

            // A copy beyond those of the replicas may already wait for its deletion.
            if destroyed > 0 && (left == 0 || line.destroyed_copies >= replicas) {
                line.loss = line.loss.max(loss);
                if loss == Loss::Known {
                    self.damage.add_day_of(line.time);
                }
            }

            // Once all replicas have a line, other nodes release it. Its record stays in their WALs, but is never replayed.
            let in_wals = places(&wals.after, id);
            line.destroyed_holders += destroyed.max(places(&wals.before, id).saturating_sub(in_wals));

            let has_survived = left > 0 || (in_wals > 0 && line.destroyed_holders < replicas);
            let may_be_gone = wals.destroyed > 0 && line.promised_copies == 0 && !has_survived;
            if may_be_gone && !line.is_settled && line.loss <= Loss::Known {
                line.loss = Loss::Silent(Exemption::AllWalsLost);
            }

            if matches!(line.deleted, Deleted::Accepted | Deleted::Cancelled) && wals.destroyed > 0 {
                line.deleted = Deleted::Maybe;
            }
            if line.loss == Loss::Known || (line.is_settled && line.loss > Loss::Known) {
                self.damage.add_day_of(line.time);
            }
        }
    }

    /// Records that a WAL was damaged at the time `now`. It can have only the lines that have not settled.
    pub(super) fn damage_wal(&mut self, now: i64) {
        self.damage.add_day_of(now);

        for line in self.lines.iter().filter(|line| !line.is_settled) {
            self.damage.add_day_of(line.time);
        }
    }

    /// Records that no loss so far needs a warning any longer.
    pub(super) fn accept_losses(&mut self, reason: Exemption) {
        for line in &mut self.lines {
            if line.loss == Loss::Known || line.time < self.evictable_before {
                line.loss = Loss::Silent(reason);
            }
        }
    }

    /// Records that every node has lost its state, and with it the knowledge of losses and delete requests.
    pub(super) fn forget_everything(&mut self) {
        self.accept_losses(Exemption::AllDisksLost);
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
            let is_stored = copies.contains_key(&id);

            line.loss = line.current_loss(is_stored);
            line.is_settled |= is_stored;
            line.destroyed_copies = 0;
        }
    }
}
