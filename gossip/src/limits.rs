//! All limits of this crate, each with the reason for its value.

use std::time::Duration;

/// The maximum length of a node or zone name. It is that of a DNS label, so that a host name can be used.
pub const NAME_BYTES_MAX: usize = 63;

/// The maximum weight, a hundred times the default of 100.
pub(crate) const WEIGHT_MAX: u16 = 10_000;

/// The maximum number of nodes in a ring. Beyond it, the names that sort last are omitted. Gossip traffic grows
/// quadratically with the number of nodes, and is the tighter limit (about 1,000).
pub const RING_MEMBERS_MAX: usize = 4_096;

/// The maximum number of tokens per node. Beyond it, the largest are ignored. This limits what a peer can gossip.
pub const TOKENS_PER_MEMBER_MAX: usize = 256;

/// The maximum replication factor. A replica set is an array of this size, so that a lookup does not allocate.
pub const REPLICAS_MAX: usize = 8;

const _: () = assert!(RING_MEMBERS_MAX <= u16::MAX as usize, "members are numbered by u16");

/// The maximum size of an RPC message in either direction. It is several times a 4 MiB push with its framing. Larger
/// responses are streamed.
pub const MESSAGE_BYTES_MAX: usize = 32 << 20;

/// The maximum total size of the large request bodies from all peers. Further ones are rejected as busy. An endpoint with
/// less memory has a lower limit, and smaller windows in proportion.
pub(crate) const BODIES_BYTES_MAX: usize = 128 << 20;

/// The lowest value of that limit. It keeps the window of a stream at 256 KiB.
pub(crate) const BODIES_BYTES_MIN: usize = 8 << 20;

/// The maximum size of a request body that counts as small. Most requests other than replicated pushes are below it.
pub(crate) const SMALL_BODY_BYTES_MAX: usize = 64 << 10;

/// The maximum number of concurrent requests from all peers. Further ones are rejected as busy, and callers may retry
/// them on another node.
pub const REQUESTS_MAX: usize = 1_024;

/// The maximum number of concurrent calls on one connection. Further ones wait at the caller.
pub const CALLS_PER_CONNECTION_MAX: u32 = 256;

/// The maximum length of an error response's text, in bytes.
pub(crate) const REFUSAL_BYTES_MAX: usize = 1_024;

/// The timeout for receiving a request's header after its stream is opened.
pub(crate) const REQUEST_HEADER_TIMEOUT: Duration = Duration::from_secs(5);

/// The maximum timeout of a call. It limits how long a peer can keep a request open on this node.
pub const CALL_TIMEOUT_MAX: Duration = Duration::from_secs(60 * 60);

/// The maximum number of concurrent handshakes, the only resource that unauthenticated clients can occupy. Above half
/// of it, clients must first validate their address. That costs peers one round trip, and blocks spoofed addresses.
pub const HANDSHAKES_MAX: usize = 64;

/// How long a handshake may take, on either side.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// The maximum number of open connections, one for each of [`RING_MEMBERS_MAX`] nodes. Further ones are rejected.
pub const CONNECTIONS_MAX: usize = RING_MEMBERS_MAX;

/// A connection that receives nothing for this long is closed.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// The keep-alive interval of an idle connection. Three keep-alives fit into the idle timeout.
pub const KEEP_ALIVE: Duration = Duration::from_secs(3);

/// How long a replaced connection stays open, so that its calls can finish. One that has lost a tie waits for all of them.
pub const DUPLICATE_LINGER: Duration = Duration::from_secs(5);

/// First wait after a failed connection.
pub(crate) const BACKOFF_MIN: Duration = Duration::from_millis(250);

/// The maximum wait after failed connections. It limits the delay in noticing that a peer is reachable again.
pub const BACKOFF_MAX: Duration = Duration::from_secs(5);

/// The length of a gossip queue. Messages that do not fit are dropped and counted; later rounds repeat their content.
pub(crate) const GOSSIP_QUEUE_MAX: usize = 256;

/// The maximum number of gossip messages being sent at once. Each may be waiting for a connection.
pub(crate) const GOSSIP_SENDS_MAX: usize = 64;

/// The maximum size of a gossip message. chitchat limits its messages to 64 KiB.
pub const GOSSIP_BYTES_MAX: usize = 64 << 10;

/// The timeout for sending a gossip message, including connecting. By then, a later round has newer data.
pub(crate) const GOSSIP_SEND_TIMEOUT: Duration = Duration::from_secs(3);

const _: () = assert!(MESSAGE_BYTES_MAX <= u32::MAX as usize, "lengths on the wire have 32 bits");
const _: () = assert!(CALL_TIMEOUT_MAX.as_millis() <= u32::MAX as u128, "timeouts on the wire have 32 bits");
const _: () = assert!(3 * KEEP_ALIVE.as_millis() < IDLE_TIMEOUT.as_millis());

/// The maximum length of the software version that a node publishes, in bytes.
pub const BUILD_BYTES_MAX: usize = 64;
