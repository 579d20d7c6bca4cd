//! Lets periodic workers skip days that have not changed, so that an idle node does not open old days.
//!
//! A worker notes the day's revision and its other inputs before it looks at the day, and stores them once it has succeeded.
//! If the work changes either of them, the next round looks again.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};
use std::sync::Mutex;

use grapevine_base::runtime::exec::lock;
use grapevine_storage::index::{Day, DayIndex};
use xxhash_rust::xxh3::Xxh3;

/// A value for each day that is valid until the day is written.
#[derive(Debug)]
pub(crate) struct DayCache<T>(Mutex<Entries<T>>);

#[derive(Debug)]
struct Entries<T> {
    /// Raised when the cache is cleared, so that work that began earlier stores nothing valid.
    generation: u64,
    days: BTreeMap<Day, (DayVersion, T)>,
}

/// The version of a day's index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DayVersion {
    day: Day,
    revision: u64,
    generation: u64,
}

impl<T> Default for DayCache<T> {
    fn default() -> Self {
        DayCache(Mutex::new(Entries { generation: 0, days: BTreeMap::new() }))
    }
}

impl<T: Clone> DayCache<T> {
    /// The current version of a day. To be called before the day is read.
    pub(crate) fn version(&self, index: &DayIndex) -> DayVersion {
        DayVersion { day: index.day(), revision: index.revision(), generation: lock(&self.0).generation }
    }

    /// The value that was stored for this version.
    pub(crate) fn get(&self, version: DayVersion) -> Option<T> {
        let entries = lock(&self.0);
        entries
            .days
            .get(&version.day)
            .filter(|(stored, _)| *stored == version)
            .map(|(_, value)| value.clone())
    }

    pub(crate) fn put(&self, version: DayVersion, value: T) {
        lock(&self.0).days.insert(version.day, (version, value));
    }

    /// Invalidates all days.
    pub(crate) fn clear(&self) {
        lock(&self.0).generation += 1;
    }

    /// Frees the values of all days but these, which are sorted.
    pub(crate) fn retain(&self, days: &[Day]) {
        lock(&self.0).days.retain(|day, _| days.binary_search(day).is_ok());
    }
}

/// A hash of the inputs of a worker other than the day itself.
pub(crate) fn fingerprint(inputs: impl Hash) -> u64 {
    let mut hasher = Xxh3::new();
    inputs.hash(&mut hasher);
    hasher.finish()
}
