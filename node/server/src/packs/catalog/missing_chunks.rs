//! Estimates from the index whether the lines of an unreadable chunk are in other packs.

use grapevine_storage::index::ChunkRecord;

/// Whether other chunks span the time of one, and have at least as many lines. The lines of a damaged chunk cannot be compared.
pub(crate) fn may_be_among(chunk: &ChunkRecord, others: &[ChunkRecord]) -> bool {
    let overlapping =
        || others.iter().filter(|other| other.first_ts <= chunk.last_ts && chunk.first_ts <= other.last_ts);

    overlapping().any(|other| other.first_ts <= chunk.first_ts)
        && overlapping().any(|other| other.last_ts >= chunk.last_ts)
        && overlapping().map(|other| other.digest.count).sum::<u64>() >= chunk.digest.count
}
