//! The fixed limits of the stages, which the sources of an agent share.

/// Maximum size of a line. Longer lines are sent in pieces. Servers reject far shorter ones (Loki at 256 KiB).
pub const LINE_BYTES_MAX: usize = 4 << 20;

/// Maximum number of streams for which a stage keeps state, such as the last timestamp or an unfinished line. Beyond
/// it, state is evicted.
pub const STREAMS_KEPT_MAX: usize = 10_000;
