//! Turns a frame into a line with its header fields, and reports what had to be changed. The agent and the node share it.

use std::borrow::Cow;
use std::net::IpAddr;

use encoding_rs::WINDOWS_1252;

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
const NOT_UTF8: Loss = Loss {
    effect: Effect::Altered,
    reason: "invalid_utf8",
    message: "a syslog message is not valid UTF-8; reading the invalid bytes as windows-1252",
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
    pub fn read(frame: &Frame, sender: IpAddr, now: i64, taker: &dyn Take) -> Record {
        let text = decode(&frame.bytes);
        let is_decoded = matches!(text, Cow::Owned(_));
        for (applies, loss) in
            [(frame.is_split, &TOO_LONG), (frame.is_incomplete, &INCOMPLETE), (is_decoded, &NOT_UTF8)]
        {
            if applies {
                taker.report(loss, &sender.to_string(), 1, &"");
            }
        }
        let header = frame.continues.as_deref().map(decode);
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

/// Decodes UTF-8. Invalid bytes are read as windows-1252, which has a character for each, so that none is lost.
pub fn decode(bytes: &[u8]) -> Cow<'_, str> {
    if let Ok(text) = str::from_utf8(bytes) {
        return Cow::Borrowed(text);
    }
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        text.push_str(&WINDOWS_1252.decode_without_bom_handling(chunk.invalid()).0);
    }
    Cow::Owned(text)
}
