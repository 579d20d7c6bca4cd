//! The position from which a live tail resumes: a cursor in the order of arrival of each node. It does no I/O.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use grapevine_ingest::ingester::tail::cursor::Cursor;

/// How long before a lost connection a tail looks for lines by their timestamps, if it cannot use its cursors.
const OVERLAP: i64 = 60_000_000_000;
/// The maximum number of cursors. A cluster has fewer nodes.
const CURSORS_MAX: usize = 1024;

/// Clients treat its text as opaque.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Position {
    /// When the tail began and when it was here, by the clocks of nodes.
    pub(super) began: i64,
    pub(super) time: i64,
    /// By the name of the node, which is empty without a cluster.
    pub(super) cursors: BTreeMap<String, Cursor>,
}

/// Where a tail with positions starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Start {
    Now,
    At(Position),
}

impl Position {
    /// The timestamp from which a query finds most of the lines after this position.
    pub fn approximate_start(&self) -> i64 {
        self.began.max(self.time.saturating_sub(OVERLAP))
    }
}

impl fmt::Display for Position {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{},{}", self.began, self.time)?;

        self.cursors.iter().try_for_each(|(node, at)| write!(out, ",{:x}.{}.{node}", at.run, at.sequence))
    }
}

impl FromStr for Start {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let cursor = |text: &str| {
            let (run, rest) = text.split_once('.')?;
            let (sequence, node) = rest.split_once('.')?;
            let cursor = Cursor { run: u64::from_str_radix(run, 16).ok()?, sequence: sequence.parse().ok()? };
            Some((node.to_owned(), cursor))
        };
        let position = || {
            let mut parts = text.split(',');
            let (began, time) = (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
            let cursors = parts.take(CURSORS_MAX).map(cursor).collect::<Option<_>>()?;
            Some(Start::At(Position { began, time, cursors }))
        };

        match text {
            "start" => Ok(Start::Now),
            _ => position().ok_or("invalid position; use `start`, or the `position` of a tail's frame"),
        }
    }
}

/// The cursors up to which a running tail has returned the lines of each node.
#[derive(Debug, Default)]
pub(super) struct Cursors {
    /// Each with the number of the generation of sent IDs in which it was set.
    by_node: BTreeMap<String, (Cursor, u64)>,
    generation: u64,
}

impl Cursors {
    pub(super) fn new(start: &Start) -> Self {
        let Start::At(position) = start else { return Cursors::default() };
        let by_node = position.cursors.iter().map(|(node, cursor)| (node.clone(), (*cursor, 0))).collect();

        Cursors { by_node, generation: 0 }
    }

    pub(super) fn set(&mut self, node: &str, cursor: Cursor) {
        self.by_node.insert(node.to_owned(), (cursor, self.generation));
    }

    pub(super) fn set_generation(&mut self, generation: u64) {
        self.generation = generation;
    }

    /// The cursor from which a node can resume. It has none once the tail has forgotten lines that the node might repeat.
    pub(super) fn resumable(&self, node: &str) -> Option<Cursor> {
        let (cursor, generation) = self.by_node.get(node)?;

        (generation + 1 >= self.generation).then_some(*cursor)
    }

    pub(super) fn retain(&mut self, mut is_kept: impl FnMut(&str) -> bool) {
        self.by_node.retain(|node, _| is_kept(node));
    }

    pub(super) fn all(&self) -> BTreeMap<String, Cursor> {
        self.by_node.iter().map(|(node, (cursor, _))| (node.clone(), *cursor)).collect()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, prop, prop_assert_eq, proptest};

    use super::{Cursor, Cursors, Position, Start};

    proptest! {
        #[test]
        fn a_position_round_trips(
            (began, time) in any::<(i64, i64)>(),
            cursors in prop::collection::btree_map("[a-z0-9._-]{0,9}", any::<(u64, u64)>(), 0..9),
        ) {
            let cursors = cursors.into_iter().map(|(node, (run, sequence))| (node, Cursor { run, sequence }));
            let position = Position { began, time, cursors: cursors.collect() };

            prop_assert_eq!(position.to_string().parse(), Ok(Start::At(position)));
        }
    }

    #[test]
    fn a_malformed_position_is_rejected() {
        for text in ["", "1", "1,x", "1,2,", "1,2,f.3", "1,2,g.3.n", "1,2,f.-3.n"] {
            assert!(text.parse::<Start>().is_err(), "{text}");
        }
    }

    #[test]
    fn a_node_resumes_only_while_its_duplicates_would_be_recognized() {
        let (mut cursors, cursor) = (Cursors::default(), Cursor { run: 1, sequence: 2 });
        cursors.set("n", cursor);

        for (generation, expected) in [(1, Some(cursor)), (2, None)] {
            cursors.set_generation(generation);
            assert_eq!(cursors.resumable("n"), expected);
        }
    }
}
