//! Remembers the `Idempotency-Key` of recently stored pushes, so that a retry after a lost response is not stored again.
//!
//! This only saves work and space. A retry that is not recognized, for example on another node, is deduplicated by queries.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use grapevine_base::runtime::exec::lock;
use tokio::time::Instant;
use xxhash_rust::xxh3::Xxh3Default;

/// The minimum number of idempotency keys that are remembered; the maximum is twice that. It covers one minute of
/// batches from a thousand agents.
const REMEMBERED_MIN: usize = 60_000;
/// A later request is stored again, because its lines may have been evicted. It is twice the longest delay of an agent.
const REMEMBERED_FOR: Duration = Duration::from_secs(600);

/// Identifies a push by its tenant, idempotency key and body.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Name(u128);

impl Name {
    /// The hash includes the body, so a sender that reuses a key for a different push loses neither.
    pub fn new(tenant: &str, key: &str, body: &[u8]) -> Self {
        let mut hasher = Xxh3Default::new();
        for part in [tenant.as_bytes(), key.as_bytes(), body] {
            hasher.update(&part.len().to_le_bytes());
            hasher.update(part);
        }
        Name(hasher.digest128())
    }
}

/// The recently stored pushes with their numbers of lines and their times, in a current and a previous generation.
#[derive(Debug, Default)]
pub struct Stored(Mutex<[BTreeMap<Name, (u32, Instant)>; 2]>);

impl Stored {
    /// Whether this push is known to be stored.
    pub fn has(&self, name: Name) -> bool {
        self.lines(name).is_some()
    }

    /// The number of lines of this push, if it is known to be stored.
    pub fn lines(&self, name: Name) -> Option<u32> {
        let (lines, at) = lock(&self.0).iter().find_map(|names| names.get(&name).copied())?;

        (at.elapsed() < REMEMBERED_FOR).then_some(lines)
    }

    /// Records that the whole push is durable.
    pub fn note(&self, name: Name) {
        self.note_lines(name, 0);
    }

    /// Like [`Self::note`], with the number of its lines.
    pub fn note_lines(&self, name: Name, lines: u32) {
        let [latest, before] = &mut *lock(&self.0);
        if latest.len() >= REMEMBERED_MIN {
            *before = std::mem::take(latest);
        }
        latest.insert(name, (lines, Instant::now()));
    }
}

#[cfg(test)]
mod tests {
    use super::{Name, REMEMBERED_FOR, Stored};

    #[tokio::test(start_paused = true)]
    async fn a_push_that_comes_again_much_later_is_new() {
        let stored = Stored::default();
        let name = Name::new("fake", "key", b"lines");
        stored.note(name);
        assert!(stored.has(name));

        tokio::time::advance(REMEMBERED_FOR).await;
        assert!(!stored.has(name));
    }
}
