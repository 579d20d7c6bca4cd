//! Finds the messages in a GELF datagram, connection or request body.
//!
//! Senders end a message with NUL, with a newline or with nothing, and some send indented JSON. A message therefore ends with
//! its JSON object or at NUL. Other text ends at a newline or at NUL.

use bytes::{Buf, Bytes, BytesMut};
use grapevine_ingest::push::body::size_limit;
use grapevine_ingest::push::error::PushError;
use grapevine_ingest::push::formats::otlp;
use grapevine_pipeline::compression::Codec;
use grapevine_pipeline::loss::{Effect, Loss};
use grapevine_pipeline::syslog::foreign::binary_protocol;
use grapevine_pipeline::syslog::frame::{Frame, boundary};
use grapevine_pipeline::syslog::listen::{Foreign, Framing, Splitter};

use super::chunks::MAGIC;

/// Maximum size of a datagram or a request body after decompression.
pub(crate) const UNPACKED_BYTES_MAX: usize = 8 << 20;

pub(super) const NOT_GELF: Loss = Loss {
    effect: Effect::Dropped,
    reason: "not_gelf",
    message: "dropped binary data that was sent to the GELF port",
};

/// The framing of the GELF port. A datagram is one frame, which may be compressed or a chunk.
#[derive(Debug)]
pub(super) struct Gelf;

impl Framing for Gelf {
    fn foreign(&self, start: &[u8]) -> Option<Foreign> {
        let protocol = (!start.starts_with(b"{")).then(|| binary_protocol(start))??;
        Some(Foreign { loss: &NOT_GELF, protocol, response: b"" })
    }

    fn of_datagram(&self, datagram: &[u8], _: usize) -> Result<Vec<Frame>, Foreign> {
        match self.foreign(datagram) {
            Some(foreign) if !datagram.starts_with(&MAGIC) && !is_compressed(datagram) => Err(foreign),
            _ => Ok(vec![Bytes::copy_from_slice(datagram).into()]),
        }
    }

    fn splitter(&self, bytes_max: usize) -> Box<dyn Splitter> {
        Box::new(Messages::new(BytesMut::new(), bytes_max))
    }
}

/// Whether the bytes begin with the header of gzip or zlib.
fn is_compressed(bytes: &[u8]) -> bool {
    matches!(Codec::of(bytes), Some(Codec::Gzip | Codec::Zlib)) || bytes.starts_with(b"x^")
}

/// Decompresses a datagram or a request body. Its first bytes count more than `encoding`, which senders get wrong.
pub(crate) fn unpack(bytes: &Bytes, encoding: Option<&str>) -> Result<Bytes, PushError> {
    let encoding = match bytes.first() {
        Some(b'{') => None,
        Some(b'x') if is_compressed(bytes) => Some("deflate"),
        _ => encoding.filter(|_| !is_compressed(bytes)),
    };
    let text = size_limit::within(UNPACKED_BYTES_MAX, || otlp::unpack(bytes, encoding))?;
    match text.len() > UNPACKED_BYTES_MAX {
        true => Err(PushError::too_large(text.len() as u64, UNPACKED_BYTES_MAX as u64)),
        false => Ok(text),
    }
}

/// Where the scan of a message stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Between,
    Text,
    Json,
    String,
    Escape,
}

/// Splits a stream of bytes into messages.
#[derive(Debug)]
pub(crate) struct Messages {
    buffer: BytesMut,
    bytes_max: usize,
    /// The number of bytes at the start of the buffer that belong to the current message.
    scanned: usize,
    state: State,
    depth: u64,
}

impl Messages {
    /// Messages longer than `bytes_max` are returned in pieces.
    pub(crate) fn new(buffer: BytesMut, bytes_max: usize) -> Messages {
        Messages { buffer, bytes_max: bytes_max.max(1), scanned: 0, state: State::Between, depth: 0 }
    }

    /// Scans up to `limit`, and returns whether the message has ended.
    fn scan(&mut self, limit: usize) -> bool {
        while self.scanned < limit && self.state != State::Between {
            if self.state == State::String {
                let rest = &self.buffer[self.scanned..limit];
                self.scanned += memchr::memchr3(b'"', b'\\', 0, rest).unwrap_or(rest.len() - 1);
            }
            self.state = match (self.state, self.buffer[self.scanned]) {
                (_, 0) | (State::Text, b'\n') => State::Between,
                (State::Json, b'"') | (State::Escape, _) => State::String,
                (State::Json, b'{') => {
                    self.depth += 1;
                    State::Json
                }
                (State::Json, b'}') => {
                    self.depth -= 1;
                    if self.depth == 0 { State::Between } else { State::Json }
                }
                (State::String, b'"') => State::Json,
                (State::String, b'\\') => State::Escape,
                (state, _) => state,
            };
            self.scanned += 1;
        }
        self.state == State::Between
    }
}

impl Splitter for Messages {
    fn buffer(&mut self) -> &mut BytesMut {
        &mut self.buffer
    }

    fn next_frame(&mut self, ends: bool) -> Option<Frame> {
        if self.state == State::Between {
            let is_separator = |byte: &&u8| byte.is_ascii_whitespace() || **byte == 0;
            self.buffer.advance(self.buffer.iter().take_while(is_separator).count());
            self.state = if *self.buffer.first()? == b'{' { State::Json } else { State::Text };
            self.depth = 0;
        }
        let length = if self.scan(self.buffer.len().min(self.bytes_max)) {
            self.scanned
        } else if self.buffer.len() > self.bytes_max {
            boundary(&self.buffer, self.bytes_max)
        } else {
            (ends && !self.buffer.is_empty()).then_some(self.buffer.len())?
        };
        self.scanned -= length;
        Some(self.buffer.split_to(length).freeze().into())
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use grapevine_pipeline::syslog::listen::Splitter;
    use proptest::collection::vec;
    use proptest::prelude::proptest;
    use proptest::sample::select;
    use serde_json::json;

    use super::Messages;

    fn split(bytes: &[u8], read_bytes: usize, bytes_max: usize) -> Vec<Vec<u8>> {
        let (mut messages, mut found) = (Messages::new(BytesMut::new(), bytes_max), Vec::new());
        for read in bytes.chunks(read_bytes).chain([&[][..]]) {
            messages.buffer().extend_from_slice(read);
            found.extend(
                std::iter::from_fn(|| messages.next_frame(read.is_empty())).map(|frame| frame.bytes.to_vec()),
            );
        }
        found
    }

    #[test]
    fn a_broken_message_ends_at_nul_and_text_ends_with_its_line() {
        let found = split(b"{\"a\":\"cut\0<13>text {\n{\"b\":1}{\"c\"", 100, 100);
        assert_eq!(found, [&b"{\"a\":\"cut\0"[..], b"<13>text {\n", b"{\"b\":1}", b"{\"c\""]);
    }

    proptest! {
        #[test]
        fn messages_are_found_whatever_separates_them(
            texts in vec(r#"[a{}"\\\n\x00é]{0,12}"#, 0..6),
            separator in select(&["", "\0", "\n", "\r\n", "\n\0"][..]),
            read_bytes in 1..40_usize,
        ) {
            let messages: Vec<String> = texts.iter().map(|text| format!("{:#}", json!({"a": {"b": text}}))).collect();
            let expected: Vec<&[u8]> = messages.iter().map(String::as_bytes).collect();
            assert_eq!(split(messages.join(separator).as_bytes(), read_bytes, 1000), expected);
        }

        #[test]
        fn any_bytes_are_kept_in_limited_pieces_however_they_arrive(
            bytes in vec(select(&b"a{}\"\\\n\0\xc3\xa9"[..]), 0..200),
            read_bytes in 1..40_usize,
            bytes_max in 1..30_usize,
        ) {
            let found = split(&bytes, read_bytes, bytes_max);
            assert_eq!(found, split(&bytes, 1000, bytes_max));
            assert!(found.iter().all(|frame| (1..=bytes_max).contains(&frame.len())));
            let content = |bytes: &[u8]| bytes.iter().copied().filter(|byte| !b"\n\0".contains(byte)).collect::<Vec<_>>();
            assert_eq!(content(&found.concat()), content(&bytes));
        }
    }
}
