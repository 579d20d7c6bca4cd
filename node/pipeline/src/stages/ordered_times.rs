//! Gives a repeated line another timestamp, without moving it behind the lines that follow it.

use std::collections::BTreeMap;

use crate::distinct::{self, DistinctTimes};
use crate::entry::Entry;

/// The number of streams whose last repetition is remembered.
const STREAMS_MAX: usize = 16_384;

/// The timestamps that the lines of a pipeline have received.
#[derive(Debug, Default)]
pub(super) struct OrderedTimes {
    times: DistinctTimes,
    /// By the key of a stream: the timestamp of its last repetition, and the one that it has received.
    moved: BTreeMap<u64, (i64, i64)>,
}

impl OrderedTimes {
    /// A line keeps its timestamp, unless a line of its stream with the same one was a repetition, or this line is.
    pub(super) fn assign(&mut self, entry: &mut Entry) {
        let stream = || distinct::key(entry.labels.iter(), b"");
        let own: i64 = entry.timestamp;
        let moved = if self.moved.is_empty() { None } else { self.moved.get(&stream()) };
        let earliest: i64 = moved.filter(|(from, _)| *from == own).map_or(own, |(_, to)| *to);

        let assigned: i64 = self.times.assign(distinct::key(entry.labels.iter(), &entry.line), earliest);
        if assigned > earliest {
            if self.moved.len() >= STREAMS_MAX {
                self.moved.clear();
            }
            self.moved.insert(stream(), (own, assigned));
        }
        entry.timestamp = assigned;
    }
}
