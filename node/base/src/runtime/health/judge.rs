//! Decides from the pending work whether a node is stuck. This state machine does no I/O.
//!
//! Time is counted in ticks of a second, so a suspended host or a jump of its clock makes nothing overdue.

use std::collections::BTreeMap;
use std::time::Duration;

/// Work that is pending for so many ticks starts a probe of the disk. It may just be large.
const SUSPICIOUS_AFTER: u64 = 2;
/// The ticks between two probes.
const PROBE_EVERY: u64 = 3;
/// How long the disk may go without progress during a probe. A lower value also fails over during snapshots of virtual machines.
const PROBE_MAX: u64 = 8;
/// The limits of single operations, which apply even while the rest of the disk works.
const LOG_MAX: u64 = 60;
const SCAN_MAX: u64 = 5 * 60;

/// Something that a node waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Work {
    /// One small write and its sync, which only tests the disk.
    Probe,
    /// An operation on the write-ahead log.
    Log,
    /// One turn of a scan.
    Scan,
    /// The evaluation of one rule, with the time by which it must have ended.
    Rule(Duration),
    /// Anything else that may use the disk. It has no limit, because it can be large.
    Other,
}

impl Work {
    fn limit(self) -> u64 {
        match self {
            Work::Probe => PROBE_MAX,
            Work::Log => LOG_MAX,
            Work::Scan => SCAN_MAX,
            Work::Rule(limit) => limit.as_secs(),
            Work::Other => u64::MAX,
        }
    }

    /// What is wrong if it is overdue.
    pub fn description(self) -> &'static str {
        match self {
            Work::Probe | Work::Other => "its disk has stopped completing writes",
            Work::Log => "a write to its write-ahead log has been pending for over a minute",
            Work::Scan => "a read has been pending for over five minutes",
            Work::Rule(_) => "the evaluation of a rule has been pending for far longer than its timeout",
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Judge {
    now: u64,
    next_id: u64,
    /// Each piece of work, with the tick at which it began.
    pending: BTreeMap<u64, (Work, u64)>,
    /// When the disk last made progress, and when the next probe may start.
    progress_at: u64,
    probe_at: u64,
}

impl Judge {
    /// Returns the ID for [`Self::end`].
    pub(super) fn begin(&mut self, work: Work) -> u64 {
        self.next_id += 1;
        self.pending.insert(self.next_id, (work, self.now));
        self.next_id
    }

    pub(super) fn end(&mut self, id: u64) {
        self.pending.remove(&id);
    }

    pub(super) fn is_idle(&self) -> bool {
        self.pending.is_empty()
    }

    /// The disk has completed a write, so a probe that waits is only slow.
    pub(super) fn on_progress(&mut self) {
        self.progress_at = self.now;
    }

    /// Advances the time, and returns whether a probe is due.
    pub(super) fn tick(&mut self) -> bool {
        self.now += 1;

        let is_due: bool = self.now >= self.probe_at
            && self.now - self.progress_at >= SUSPICIOUS_AFTER
            && self.pending.values().any(|(_, began)| self.now - began >= SUSPICIOUS_AFTER)
            && !self.is_probing();
        if is_due {
            self.probe_at = self.now + PROBE_EVERY;
        }
        is_due
    }

    pub(super) fn is_probing(&self) -> bool {
        self.pending.values().any(|(work, _)| *work == Work::Probe)
    }

    /// The overdue work with the shortest limit, which says most about the cause.
    pub(super) fn overdue(&self) -> Option<Work> {
        let overdue = self.pending.values().filter(|(work, began)| {
            let since: u64 = if *work == Work::Probe { self.progress_at.max(*began) } else { *began };
            self.now - since >= work.limit()
        });

        overdue.map(|(work, _)| *work).min_by_key(|work| work.limit())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Judge, Work};

    /// The ticks at which a node with one piece of work is stuck. `step` can change the judge before each.
    fn stuck_at(work: Work, ticks: u64, probe_takes: u64, step: impl Fn(&mut Judge, u64)) -> Vec<u64> {
        let (mut judge, mut probe) = (Judge::default(), None);
        judge.begin(work);

        let is_stuck = |tick: &u64| {
            step(&mut judge, *tick);
            probe.take_if(|(_, end)| end == tick).into_iter().for_each(|(id, _)| judge.end(id));
            if judge.tick() {
                probe = Some((judge.begin(Work::Probe), tick + probe_takes));
            }
            judge.overdue().is_some()
        };
        (1..=ticks).filter(is_stuck).collect()
    }

    #[test]
    fn a_disk_that_hangs_makes_a_node_stuck_after_ten_seconds_and_until_it_returns() {
        assert_eq!(stuck_at(Work::Other, 16, 12, |_, _| ()), [10, 11, 12, 13]);
    }

    #[test]
    fn large_work_on_a_disk_that_freezes_briefly_or_is_slow_changes_nothing() {
        assert_eq!(stuck_at(Work::Other, 1000, 6, |_, _| ()), [0; 0]);

        let slow = |judge: &mut Judge, tick: u64| {
            if tick.is_multiple_of(7) {
                judge.on_progress();
            }
        };
        assert_eq!(stuck_at(Work::Other, 1000, 100, slow), [0; 0]);
    }

    #[test]
    fn one_operation_that_hangs_on_a_working_disk_is_overdue_at_its_own_limit() {
        for (work, limit) in [(Work::Log, 60), (Work::Scan, 300), (Work::Rule(Duration::from_secs(90)), 90)] {
            assert_eq!(stuck_at(work, limit, 1, |judge, _| judge.on_progress()), [limit], "{work:?}");
        }
    }

    #[test]
    fn a_busy_node_whose_work_ends_starts_no_probe() {
        let mut judge = Judge::default();

        for _ in 0..100 {
            let id: u64 = judge.begin(Work::Log);
            assert!(!judge.tick());
            judge.end(id);
        }
    }
}
