//! A cache of the errors that are no problems, so that checks need not look them up in the history again.

use std::collections::BTreeMap;

use crate::fingerprint;
use crate::problems::DAY;

/// The number of errors in the cache. Further ones are looked up in each check.
const KNOWN_MAX: usize = 100_000;

/// The errors that one node has judged, each with the time at which it last saw them, and that until which the verdict holds, ns.
#[derive(Debug, Default)]
pub struct KnownErrors(BTreeMap<u64, (i64, i64)>);

impl KnownErrors {
    /// Whether the verdict on an error that occurs now still holds.
    pub fn refresh(&mut self, service: &str, message: &str, now: i64) -> bool {
        self.0
            .get_mut(&fingerprint(&(service, message)))
            .filter(|(_, until)| now < *until)
            .map(|(seen, _)| *seen = now)
            .is_some()
    }

    /// Adds an error that need not be judged again before a time, as long as it occurs every day.
    pub fn insert(&mut self, service: &str, message: &str, now: i64, until: i64) {
        if self.0.len() < KNOWN_MAX {
            self.0.insert(fingerprint(&(service, message)), (now, until));
        }
    }

    /// Forgets the errors that have not occurred for a day, long before they can be a problem again.
    pub fn expire(&mut self, now: i64) {
        self.0.retain(|_, (seen, _)| (0..DAY).contains(&now.saturating_sub(*seen)));
    }
}
