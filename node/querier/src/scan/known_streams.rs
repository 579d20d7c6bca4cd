//! Remembers something about each stream that a worker has seen, because a long range has the same streams on every day.

use std::collections::HashMap;

use foldhash::fast::RandomState;
use grapevine_storage::stream::StreamId;

/// They take about a megabyte. With more streams on each day, nothing is found again.
const STREAMS_MAX: usize = 28_000;

/// Values by the ID of a stream in results. Any of them may be forgotten.
#[derive(Debug)]
pub(crate) struct KnownStreams<T>(
    /// It is never iterated, so its random seed affects no result.
    HashMap<StreamId, T, RandomState>,
);

impl<T> Default for KnownStreams<T> {
    fn default() -> Self {
        KnownStreams(HashMap::default())
    }
}

impl<T: Copy> KnownStreams<T> {
    pub(crate) fn get(&self, id: StreamId) -> Option<T> {
        self.0.get(&id).copied()
    }

    /// Returns the value.
    pub(crate) fn insert(&mut self, id: StreamId, value: T) -> T {
        if self.0.len() >= STREAMS_MAX {
            self.0.clear();
        }

        self.0.insert(id, value);
        value
    }

    pub(crate) fn get_or_insert_with(&mut self, id: StreamId, make: impl FnOnce() -> T) -> T {
        self.get(id).unwrap_or_else(|| self.insert(id, make()))
    }
}
