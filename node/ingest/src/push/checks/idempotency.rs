//! Remembers the `Idempotency-Key` of recently stored pushes, so that a retry after a lost response is not stored again.
//!
//! This only saves work and space. A retry that is not recognized, for example on another node, is deduplicated by queries.

use std::collections::BTreeSet;
use std::sync::Mutex;

use grapevine_base::runtime::exec::lock;
use xxhash_rust::xxh3::Xxh3Default;

/// The minimum number of idempotency keys that are remembered; the maximum is twice that. It covers one minute of
/// batches from a thousand agents.
const REMEMBERED_MIN: usize = 60_000;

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

/// The recently stored pushes, in a current and a previous generation.
#[derive(Debug, Default)]
pub struct Stored(Mutex<[BTreeSet<Name>; 2]>);

impl Stored {
    /// Whether this push is known to be stored.
    pub fn has(&self, name: Name) -> bool {
        lock(&self.0).iter().any(|names| names.contains(&name))
    }

    /// Records that the whole push is durable.
    pub fn note(&self, name: Name) {
        let [latest, before] = &mut *lock(&self.0);
        if latest.len() >= REMEMBERED_MIN {
            *before = std::mem::take(latest);
        }
        latest.insert(name);
    }
}
