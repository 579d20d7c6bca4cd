//! The link between a site and its hub: one WebSocket that carries concurrent calls in both directions.
//!
//! A call has one request and a stream of responses. `session` is the protocol as a sans-IO state machine, `driver` does
//! its I/O, and `Link` is the handle for callers. The site opens the connection with `dial`, and the hub completes
//! the handshake with `accept`.
//!
//! The multiplexer is our own because h2 and yamux have no priorities and fill the socket's send buffer. At 64 kbit/s, a
//! query would then wait behind many seconds of forwarded lines.

mod call;
mod dial;
mod driver;
mod frame;
mod handle;
mod handshake;
mod limits;
mod session;
#[cfg(test)]
mod tests;

pub(crate) use self::call::{LinkError, LinkHandler, RequestMemory, Service};
pub use self::dial::HubUrl;
pub(crate) use self::dial::{DialError, DialOptions, Proxy, dial};
pub(crate) use self::handle::Link;
pub(crate) use self::handshake::{CONNECT_PATH, Upgrade, accept, reject};
