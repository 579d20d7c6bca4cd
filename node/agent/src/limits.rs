//! The agent's fixed limits, each with the trade-off that it controls.

use std::time::Duration;

/// Maximum size of a configuration file: a hundred times the largest realistic one.
pub(crate) const CONFIG_BYTES_MAX: u64 = 16 << 20;

/// Bytes read from a file at once. A lower value needs more system calls, and a higher one more memory per file.
pub const READ_BYTES: usize = 256 << 10;

/// Maximum size of the lines in a batch, regardless of `batchsize`. The whole batch is in memory while it is encoded.
pub const BATCH_BYTES_MAX: usize = 64 << 20;

/// Maximum number of batches queued for one destination. Reading pauses until there is room, so this times the batch
/// size is the memory that an outage uses.
pub(crate) const BATCHES_WAITING_MAX: usize = 4;

/// Maximum number of concurrent requests to a Grapevine node: enough to keep a link with some latency busy.
pub(crate) const BATCHES_SENT_AT_ONCE: usize = 2;

/// The default `max_buffer_size`: the disk space for undelivered lines that cannot be read again. Beyond it, senders are blocked
/// and datagrams are lost. A lower value loses them sooner, and a higher one can fill the disk that holds the
/// positions.
pub(crate) const SPOOL_BYTES_MAX: u64 = 1 << 30;

/// The shutdown timeout. Lines that are not sent by then are read again after the next start.
pub(crate) const END_WAIT: Duration = Duration::from_secs(3);
