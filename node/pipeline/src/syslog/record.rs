//! Turns a frame into a line with its header fields, and reports what had to be changed. The agent and the node share it.

use std::net::IpAddr;

use grapevine_tls::encoding::{self, Decoded, Encoding, UTF_8};
use memchr::memmem;

use super::frame::Frame;
use super::listen::Take;
use super::message::{self, Message};
use crate::loss::{Effect, Loss};

/// The name of the metadata that holds a timestamp that was replaced.
pub const ORIGINAL_TIMESTAMP: &str = "original_timestamp";

/// Reported when a line gets its arrival time instead of its own.
pub const IMPOSSIBLE_TIMESTAMP: Loss = Loss {
    effect: Effect::Altered,
    reason: "impossible_timestamp",
    message: "a timestamp is invalid or out of range; using the arrival time and keeping the original as metadata",
};
/// Reported for a message without text.
pub const EMPTY: Loss =
    Loss { effect: Effect::Dropped, reason: "empty_message", message: "dropped a message that has no text" };
const TOO_LONG: Loss = Loss {
    effect: Effect::Altered,
    reason: "message_too_long",
    message: "a syslog message is longer than max_message_length; splitting it into several lines",
};
const INCOMPLETE: Loss = Loss {
    effect: Effect::Altered,
    reason: "incomplete_message",
    message: "a syslog connection ended in the middle of a message; keeping the part that arrived",
};
/// Reported for a message in which bytes were replaced.
pub const INVALID_BYTES: Loss = Loss {
    effect: Effect::Altered,
    reason: "invalid_utf8",
    message: "replaced invalid bytes in a syslog message; set `syslog.encoding` to the sender's encoding",
};

/// A parsed frame.
#[derive(Clone, Debug)]
pub struct Record {
    /// The header and the text. A continuation has the header of the message that it continues.
    pub message: Message,
    /// The timestamp as it was written, even if it is impossible.
    pub written_time: Option<String>,
    /// Whether there is a syslog header.
    pub has_header: bool,
}

impl Record {
    /// Parses a frame from `sender`, and reports alterations to `taker`.
    pub fn read(
        frame: &Frame,
        encoding: &'static Encoding,
        sender: IpAddr,
        now: i64,
        taker: &dyn Take,
    ) -> Record {
        let Decoded { text, encoding, has_replacements } = decode(frame, encoding);
        for (applies, loss) in [
            (frame.is_split, &TOO_LONG),
            (frame.is_incomplete, &INCOMPLETE),
            (has_replacements, &INVALID_BYTES),
        ] {
            if applies {
                taker.report(loss, &sender.to_string(), 1, &"");
            }
        }
        let header = frame.continues.as_deref().map(|header| encoding::decode(header, encoding).text);
        let parsed = message::parse(header.as_deref().unwrap_or(&text), now);
        let has_header = parsed.is_some();
        let (mut message, written_time) = parsed.unwrap_or_default();
        if header.is_some() || !has_header {
            message.data.clear();
            message.text = (!text.is_empty()).then(|| text.to_string());
        }
        Record { message, written_time: written_time.map(str::to_owned), has_header }
    }
}

/// Decodes a whole frame. RFC 5424 marks a message as UTF-8 with a byte order mark after the header.
pub fn decode<'f>(frame: &'f Frame, encoding: &'static Encoding) -> Decoded<'f> {
    let start = frame.continues.as_ref().unwrap_or(&frame.bytes);
    let is_utf8 = encoding == UTF_8 || memmem::find(start, " \u{feff}".as_bytes()).is_some();

    encoding::decode(&frame.bytes, if is_utf8 { UTF_8 } else { encoding })
}
