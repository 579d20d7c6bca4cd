//! How a listener divides its input into frames. The default is syslog's framing.

use std::fmt::Debug;

use bytes::BytesMut;

use crate::loss::{Effect, Loss};
use crate::syslog::foreign::{binary_protocol, is_http_request};
use crate::syslog::frame::{Frame, Frames, begins_a_message, of_datagram};

const NOT_SYSLOG: Loss = Loss {
    effect: Effect::Dropped,
    reason: "not_syslog",
    message: "dropped data of another protocol that was sent to the syslog port",
};
/// Its status makes agents keep their lines until the address is corrected.
const HTTP_RESPONSE: &[u8] =
    b"HTTP/1.1 503 Service Unavailable\r\nContent-Type: text/plain\r\nConnection: close\r\n\r\n\
    this is the syslog port; send HTTP requests to the HTTP port, which is 3100 by default\n";

/// Input in a protocol that the listener does not accept.
#[derive(Clone, Copy, Debug)]
pub struct Foreign {
    /// How it is reported.
    pub loss: &'static Loss,
    /// What it looks like, and what the sender should do instead.
    pub protocol: &'static str,
    /// What is written to a connection before it is closed.
    pub response: &'static [u8],
}

/// Divides datagrams and connections into frames.
pub trait Framing: Debug + Send + Sync + 'static {
    /// Recognizes another protocol at the start of a connection.
    fn foreign(&self, start: &[u8]) -> Option<Foreign>;

    /// The frames of a datagram.
    ///
    /// # Errors
    /// The datagram is in another protocol.
    fn of_datagram(&self, datagram: &[u8], bytes_max: usize) -> Result<Vec<Frame>, Foreign>;

    /// The state for a new connection.
    fn splitter(&self, bytes_max: usize) -> Box<dyn Splitter>;
}

/// Divides the bytes of one connection into frames.
pub trait Splitter: Send {
    /// The buffer to which received bytes are appended.
    fn buffer(&mut self) -> &mut BytesMut;

    /// The next complete frame. `ends` says that the stream has ended, so that the buffered rest is returned too.
    fn next_frame(&mut self, ends: bool) -> Option<Frame>;
}

/// The framing of RFC 6587 and RFC 5426.
#[derive(Debug)]
pub(super) struct Syslog;

impl Framing for Syslog {
    fn foreign(&self, start: &[u8]) -> Option<Foreign> {
        if is_http_request(start) {
            let protocol = "HTTP; send it to the HTTP port";
            return Some(Foreign { loss: &NOT_SYSLOG, protocol, response: HTTP_RESPONSE });
        }
        let protocol = (!begins_a_message(start)).then(|| binary_protocol(start))??;
        Some(Foreign { loss: &NOT_SYSLOG, protocol, response: b"" })
    }

    fn of_datagram(&self, datagram: &[u8], bytes_max: usize) -> Result<Vec<Frame>, Foreign> {
        self.foreign(datagram).map_or_else(|| Ok(of_datagram(datagram, bytes_max)), Err)
    }

    fn splitter(&self, bytes_max: usize) -> Box<dyn Splitter> {
        Box::new(Frames::new(bytes_max))
    }
}

impl Splitter for Frames {
    fn buffer(&mut self) -> &mut BytesMut {
        Frames::buffer(self)
    }

    fn next_frame(&mut self, ends: bool) -> Option<Frame> {
        Frames::next_frame(self, ends)
    }
}
