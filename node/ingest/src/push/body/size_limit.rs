//! The size limit for a push on a node with a small memory budget.
//!
//! It applies only while a client's push is decoded. Replay and replication decode pushes that were acknowledged
//! already, and keep the fixed limits.

use std::cell::Cell;

/// The memory of one entry or one pair of metadata in a batch.
const ITEM_BYTES: usize = 32;
/// A push may have one stream for this many bytes of the limit, because each can create a head.
const BYTES_PER_STREAM: usize = 512;

thread_local! {
    static BYTES_MAX: Cell<usize> = const { Cell::new(usize::MAX) };
}

/// Runs `decode` with a limit on the decompressed size of the push.
pub fn within<R>(bytes_max: usize, decode: impl FnOnce() -> R) -> R {
    let before = BYTES_MAX.replace(bytes_max);
    let decoded = decode();
    BYTES_MAX.set(before);
    decoded
}

/// The lower of a fixed limit on bytes and the current one.
pub(crate) fn bytes(fixed: usize) -> usize {
    fixed.min(BYTES_MAX.get())
}

/// The lower of a fixed limit on entries or pairs of metadata and the current one.
pub(crate) fn items(fixed: usize) -> usize {
    fixed.min(BYTES_MAX.get() / ITEM_BYTES)
}

/// The lower of a fixed limit on streams and the current one.
pub(crate) fn streams(fixed: usize) -> usize {
    fixed.min(BYTES_MAX.get() / BYTES_PER_STREAM)
}
