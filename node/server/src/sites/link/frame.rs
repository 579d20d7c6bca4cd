//! The wire format. A packet is one binary WebSocket message, and holds whole frames.
//!
//! A frame has a type (1 byte), a call ID (4), the length of its payload (2) and the payload. Numbers are big-endian.
//! Each end numbers its own calls, and the type says whose call is meant.

use bytes::{Buf, BufMut, Bytes, TryGetError};
use grapevine_gossip::rpc::{Refusal, RefusalCode};

use super::limits::{FRAGMENT_BYTES, TEXT_BYTES_MAX};

const OPEN: u8 = 1;
const REQUEST: u8 = 2;
const REQUEST_LAST: u8 = 3;
const CREDIT: u8 = 4;
const CANCEL: u8 = 5;
const RESPONSE: u8 = 6;
const RESPONSE_LAST: u8 = 7;
const END: u8 = 8;
const ERROR: u8 = 9;
const PING: u8 = 10;
const ACK: u8 = 11;
const CLOSE: u8 = 12;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct CallId(pub(super) u32);

/// A part of a request or a response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Fragment {
    pub(super) bytes: Bytes,
    pub(super) is_last: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Frame {
    /// Starts a call to the service with this number.
    Open(CallId, u8),
    Request(CallId, Fragment),
    /// The caller has read this many more bytes of responses.
    Credit(CallId, u32),
    Cancel(CallId),
    Response(CallId, Fragment),
    End(CallId, Result<(), Refusal>),
    /// Requests an immediate `Ack`.
    Ping,
    /// This many more bytes of fragments have arrived.
    Ack(u32),
    Close(String),
}

/// The peer violated the protocol, which closes the link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("protocol error: {0}")]
pub(super) struct ProtocolError(pub(super) &'static str);

impl From<TryGetError> for ProtocolError {
    fn from(_: TryGetError) -> Self {
        ProtocolError("truncated frame")
    }
}

impl Fragment {
    /// Removes the next fragment from the unsent part of a message.
    pub(super) fn split_from(unsent: &mut Bytes) -> Self {
        let bytes = unsent.split_to(unsent.len().min(FRAGMENT_BYTES));
        Fragment { bytes, is_last: unsent.is_empty() }
    }
}

impl Frame {
    /// The number of bytes that the receiver acknowledges for this frame.
    pub(super) fn fragment_bytes(&self) -> usize {
        match self {
            Frame::Request(_, fragment) | Frame::Response(_, fragment) => fragment.bytes.len(),
            _ => 0,
        }
    }

    /// Appends the frame to a packet.
    pub(super) fn encode(&self, packet: &mut Vec<u8>) {
        let mut put = |kind: u8, id: &CallId, payload: &[u8]| {
            packet.put_u8(kind);
            packet.put_u32(id.0);
            packet.put_u16(u16::try_from(payload.len()).expect("fragments and texts are short"));
            packet.put_slice(payload);
        };
        match self {
            Frame::Open(id, service) => put(OPEN, id, &[*service]),
            Frame::Request(id, Fragment { bytes, is_last: false }) => put(REQUEST, id, bytes),
            Frame::Request(id, Fragment { bytes, is_last: true }) => put(REQUEST_LAST, id, bytes),
            Frame::Credit(id, bytes) => put(CREDIT, id, &bytes.to_be_bytes()),
            Frame::Cancel(id) => put(CANCEL, id, &[]),
            Frame::Response(id, Fragment { bytes, is_last: false }) => put(RESPONSE, id, bytes),
            Frame::Response(id, Fragment { bytes, is_last: true }) => put(RESPONSE_LAST, id, bytes),
            Frame::End(id, Ok(())) => put(END, id, &[]),
            Frame::End(id, Err(Refusal { code, text })) => {
                put(ERROR, id, &[&(*code as u16).to_be_bytes()[..], truncate(text).as_bytes()].concat());
            }
            Frame::Ping => put(PING, &CallId(0), &[]),
            Frame::Ack(bytes) => put(ACK, &CallId(0), &bytes.to_be_bytes()),
            Frame::Close(reason) => put(CLOSE, &CallId(0), truncate(reason).as_bytes()),
        }
    }

    /// Removes the first frame from a packet.
    pub(super) fn decode(packet: &mut Bytes) -> Result<Self, ProtocolError> {
        let (kind, id) = (packet.try_get_u8()?, CallId(packet.try_get_u32()?));
        let length = usize::from(packet.try_get_u16()?);
        if length > packet.len() {
            return Err(ProtocolError("truncated frame"));
        }
        let mut bytes = packet.split_to(length);
        Ok(match kind {
            OPEN => Frame::Open(id, bytes.try_get_u8()?),
            REQUEST | REQUEST_LAST => Frame::Request(id, Fragment { bytes, is_last: kind == REQUEST_LAST }),
            CREDIT => Frame::Credit(id, bytes.try_get_u32()?),
            CANCEL => Frame::Cancel(id),
            RESPONSE | RESPONSE_LAST => {
                Frame::Response(id, Fragment { bytes, is_last: kind == RESPONSE_LAST })
            }
            END => Frame::End(id, Ok(())),
            ERROR => {
                let code = RefusalCode::from_wire(bytes.try_get_u16()?);
                Frame::End(id, Err(Refusal::new(code, printable(&bytes))))
            }
            PING => Frame::Ping,
            ACK => Frame::Ack(bytes.try_get_u32()?),
            CLOSE => Frame::Close(printable(&bytes)),
            _ => return Err(ProtocolError("unknown frame type")),
        })
    }
}

/// Makes text from the peer safe for logs and terminals.
pub(super) fn printable(text: &[u8]) -> String {
    truncate(&String::from_utf8_lossy(text)).replace(char::is_control, " ")
}

fn truncate(text: &str) -> &str {
    &text[..text.floor_char_boundary(TEXT_BYTES_MAX)]
}
