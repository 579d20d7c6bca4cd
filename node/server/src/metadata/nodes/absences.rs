//! Dates the absence of other nodes, so that only queries of the time since then warn about them. It does no I/O.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use grapevine_gossip::ring::NodeId;
use tokio::time::Instant;

use super::members::Members;

/// An absence is dated back by this many samples of the clock. They cover the detection of a failure and the batches of
/// senders. Unlike a fixed margin, they also cover any time in which this node was paused or stopped.
const SAMPLES: usize = 7;
const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);
/// A shorter absence, such as a restart, does not change the node's record.
const PUBLISHED_AFTER: Duration = Duration::from_secs(10);
/// A node that leaves again within this time keeps its date, because the others may not have received its lines yet.
const RETURN_TIME: Duration = Duration::from_secs(60);

#[derive(Debug)]
struct Absence {
    since: i64,
    noticed: Instant,
    last_absent: Instant,
    is_published: bool,
}

#[derive(Debug)]
pub(crate) struct Absences {
    /// Recent times at which this node ran, newest first.
    samples: VecDeque<i64>,
    sampled: Instant,
    nodes: BTreeMap<NodeId, Absence>,
}

/// The other nodes, as this one sees them now.
pub(crate) struct Presence<'a> {
    pub(crate) absent: BTreeSet<NodeId>,
    /// Those of them that have dropped out of the ring.
    pub(crate) forgotten: BTreeSet<NodeId>,
    pub(crate) members: &'a Members,
}

impl Absences {
    /// `last_run` is a time at which this node ran before its start, or the present if it is new.
    pub(crate) fn new(last_run: i64, now: Instant) -> Self {
        Absences { samples: [last_run].into(), sampled: now, nodes: BTreeMap::new() }
    }

    /// Returns the dates for the node's record.
    pub(crate) fn update(&mut self, seen: &Presence<'_>, now: Instant, time: i64) -> BTreeMap<String, i64> {
        if now >= self.sampled + SAMPLE_INTERVAL {
            self.samples.truncate(SAMPLES - 1);
            self.samples.push_front(time);
            self.sampled = now;
        }
        let recently: i64 = self.samples.iter().copied().fold(time, i64::min);

        for node in &seen.absent {
            let absence = self.nodes.entry(node.clone()).or_insert_with(|| {
                let known: Option<i64> = seen.members.absent_since(node);
                let unknown: i64 = if seen.forgotten.contains(node) { i64::MIN } else { recently };
                let since: i64 = known.unwrap_or(unknown);

                Absence { since, noticed: now, last_absent: now, is_published: known.is_some() }
            });

            absence.last_absent = now;
            absence.is_published |= now >= absence.noticed + PUBLISHED_AFTER;
        }
        self.nodes.retain(|node, absence| {
            seen.absent.contains(node) || absence.is_published && now < absence.last_absent + RETURN_TIME
        });

        let published = self.nodes.iter().filter(|(_, absence)| absence.is_published);
        published.map(|(node, absence)| (node.to_string(), absence.since)).collect()
    }
}

impl Members {
    /// The earliest time from which a member has missed a node.
    pub(crate) fn absent_since(&self, node: &NodeId) -> Option<i64> {
        self.all().filter_map(|(_, record)| record.absent_since.get(node.as_str()).copied()).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::nodes::NodeRecord;

    /// A node whose clock counts seconds, and that watches the node `b`.
    struct Watcher {
        absences: Absences,
        start: Instant,
        members: Members,
        is_forgotten: bool,
    }

    impl Watcher {
        fn new(last_run: i64) -> Self {
            let start = Instant::now();
            let absences = Absences::new(last_run, start);

            Watcher { absences, start, members: Members::default(), is_forgotten: false }
        }

        /// The date of `b` after these seconds.
        fn pass(&mut self, seconds: std::ops::Range<u64>, is_absent: bool) -> Option<i64> {
            let names = |has_b: bool| BTreeSet::from_iter(has_b.then(|| "b".parse().unwrap()));
            let seen = Presence {
                absent: names(is_absent),
                forgotten: names(self.is_forgotten),
                members: &self.members,
            };

            let mut dates = BTreeMap::new();
            for second in seconds {
                dates = self.absences.update(&seen, self.start + Duration::from_secs(second), second as i64);
            }
            dates.get("b").copied()
        }
    }

    #[test]
    fn an_absence_is_dated_shortly_before_it_was_noticed_and_a_restart_is_not_published() {
        let mut watcher = Watcher::new(0);
        assert_eq!(watcher.pass(0..100, false), None);
        assert_eq!(watcher.pass(100..105, true), None);
        assert_eq!(watcher.pass(105..1000, false), None);

        assert_eq!(watcher.pass(1000..5000, true), Some(970));
    }

    #[test]
    fn a_brief_return_keeps_the_date_and_a_lasting_one_clears_it() {
        let mut watcher = Watcher::new(0);
        watcher.pass(0..1000, false);
        watcher.pass(1000..2000, true);

        watcher.pass(2000..2005, false);
        assert_eq!(watcher.pass(2005..3000, true), Some(970));
        assert_eq!(watcher.pass(3000..3100, false), None);
    }

    #[test]
    fn an_absence_includes_the_time_in_which_this_node_was_paused_or_stopped() {
        let mut paused = Watcher::new(0);
        paused.pass(0..1000, false);
        paused.pass(9000..9005, false);
        assert_eq!(paused.pass(9005..9100, true), Some(975));

        assert_eq!(Watcher::new(-500).pass(0..100, true), Some(-500));
    }

    #[test]
    fn a_new_node_takes_the_date_from_the_others_and_without_one_a_forgotten_node_affects_all_times() {
        let mut told = Watcher { is_forgotten: true, ..Watcher::new(-500) };
        let record = NodeRecord { absent_since: [("b".to_owned(), -70)].into(), ..NodeRecord::default() };
        told.members.records.insert("c".parse().unwrap(), record);
        assert_eq!(told.pass(0..1, true), Some(-70));

        let mut untold = Watcher { is_forgotten: true, ..Watcher::new(0) };
        assert_eq!(untold.pass(0..100, true), Some(i64::MIN));
    }
}
