//! The size limits of a link. Both ends rely on them, so a change needs a new protocol version.

/// The size of a request.
pub(super) const REQUEST_BYTES_MAX: usize = 8 << 20;

/// The size of one response message.
pub(super) const RESPONSE_BYTES_MAX: usize = 32 << 20;

/// The total size of the requests that are being received or served. A request beyond it is rejected as busy.
pub(super) const BUFFERED_REQUEST_BYTES_MAX: usize = 2 * REQUEST_BYTES_MAX;

/// The total size of the responses that callers have not read. A call that exceeds it fails as busy.
pub(super) const BUFFERED_RESPONSE_BYTES_MAX: usize = 2 * RESPONSE_BYTES_MAX;

/// The number of concurrent calls in each direction.
pub(super) const CALLS_MAX: usize = 256;

/// A handler starts no further response while the caller has this many bytes left to read. A higher value takes more
/// memory, and speeds up long results on links with a high latency.
pub(super) const CALL_WINDOW_BYTES: usize = 256 << 10;

/// What each response adds to [`CALL_WINDOW_BYTES`] besides its length, so that empty responses are limited too.
pub(super) const RESPONSE_OVERHEAD_BYTES: usize = 64;

/// Messages are sent in fragments of this size. One fits into two TCP segments, and takes a third of a second at
/// 64 kbit/s. Larger fragments have less overhead, but delay other calls for longer.
pub(super) const FRAGMENT_BYTES: usize = 2600;

/// The size of a packet, which is one WebSocket message.
pub(super) const PACKET_BYTES_MAX: usize = 8 << 10;

/// The length of an error message or of the reason for closing.
pub(super) const TEXT_BYTES_MAX: usize = 1024;

// Frames are added to a packet until it has the size of a fragment, so it holds less than three.
const _: () = assert!(3 * FRAGMENT_BYTES <= PACKET_BYTES_MAX && TEXT_BYTES_MAX < FRAGMENT_BYTES);
