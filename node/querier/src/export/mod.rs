//! Reads stored lines unchanged, and summarizes them, for forwarding from a site to its hub.
//!
//! These are ordinary subqueries, so they cover heads, packs and the whole ring, and they omit deleted lines.

pub mod page;
pub mod request;
pub mod revisions;
mod scan;
mod slices;
pub mod summaries;
pub mod summary;
pub mod window;

use bincode::Encode;
use xxhash_rust::xxh3::xxh3_64;

/// A hash of a value that is the same on all platforms.
pub fn fingerprint(value: impl Encode) -> u64 {
    xxh3_64(
        &bincode::encode_to_vec(value, bincode::config::standard()).expect("writing to memory cannot fail"),
    )
}
