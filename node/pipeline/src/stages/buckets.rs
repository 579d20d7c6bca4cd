//! The state of a `limit` stage, which several instances of a pipeline can share.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

/// The state of a token bucket.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bucket {
    pub(super) tokens: f64,
    /// When it was last filled, ns.
    pub(super) filled: i64,
}

/// The token buckets of a `limit` stage, by the hash of a label value. A clone shares them.
#[derive(Clone, Debug, Default)]
pub(super) struct Buckets(pub(super) Arc<Mutex<BTreeMap<u128, Bucket>>>);
