//! Splits a syslog byte stream or datagram into messages (RFC 6587).
//!
//! The result depends only on the bytes, never on how they were split or delayed. A message that starts with its length
//! ends after that many bytes. Any other message ends at LF, CRLF or NUL. Once a sender has ended a message with NUL,
//! its messages may contain line breaks.

use bytes::{Buf, Bytes, BytesMut};

/// Maximum length of the header that continuations inherit. It is parsed again for each of them.
const HEADER_BYTES_MAX: usize = 512;
/// Maximum number of digits of an octet count.
const COUNT_DIGITS_MAX: usize = 9;

/// A message, or a part of one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Frame {
    /// The content, without the octet count or delimiter.
    pub bytes: Bytes,
    /// The beginning of the message that this frame continues. If it is set, `bytes` is text and has no header.
    pub continues: Option<Bytes>,
    /// Whether this is the first piece of a message that exceeds the length limit.
    pub is_split: bool,
    /// Whether the stream ended before the announced length.
    pub is_incomplete: bool,
}

impl From<Bytes> for Frame {
    fn from(bytes: Bytes) -> Frame {
        Frame { bytes, ..Frame::default() }
    }
}

/// What follows a delimiter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Start {
    /// An octet count of `prefix` bytes, including its space.
    Counted {
        prefix: usize,
        length: usize,
    },
    /// A priority such as `<14>`.
    Priority,
    Text,
}

#[derive(Clone, Copy, Debug)]
enum State {
    Between,
    Counted {
        left: usize,
    },
    /// The first `scanned` bytes of the buffer contain no delimiter.
    Delimited {
        scanned: usize,
        start: Start,
    },
}

/// How the previous message with a header was framed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Framing {
    Count,
    Line,
    Nul,
}

/// Splits a stream into messages.
#[derive(Debug)]
pub struct Frames {
    buffer: BytesMut,
    bytes_max: usize,
    state: State,
    framing: Framing,
    /// The beginning of the most recent message with a header.
    header: Option<Bytes>,
    /// Whether a piece of the current message has been returned.
    has_pieces: bool,
}

impl Frames {
    /// Messages longer than `bytes_max` are returned in pieces.
    pub fn new(bytes_max: usize) -> Frames {
        Frames {
            buffer: BytesMut::new(),
            bytes_max: bytes_max.clamp(1, usize::MAX / 2),
            state: State::Between,
            framing: Framing::Line,
            header: None,
            has_pieces: false,
        }
    }

    /// The buffer to which received bytes are appended.
    pub fn buffer(&mut self) -> &mut BytesMut {
        &mut self.buffer
    }

    /// The content of [`Self::next_frame`].
    pub fn next(&mut self, ends: bool) -> Option<Bytes> {
        self.next_frame(ends).map(|frame| frame.bytes)
    }

    /// The next complete frame. `ends` says that the stream has ended, so that the buffered rest is returned too.
    pub fn next_frame(&mut self, ends: bool) -> Option<Frame> {
        loop {
            let frame = match self.state {
                State::Between => {
                    self.begin(ends)?;
                    continue;
                }
                State::Counted { left } => self.counted(left, ends)?,
                State::Delimited { scanned, start } => self.delimited(scanned, start, ends)?,
            };
            // The last piece of a long message may be nothing but its line break.
            if !frame.bytes.is_empty() || frame.continues.is_none() || frame.is_incomplete {
                return Some(frame);
            }
        }
    }

    fn begin(&mut self, ends: bool) -> Option<()> {
        let delimiters = self.buffer.iter().take_while(|byte| is_delimiter(**byte)).count();
        self.buffer.advance(delimiters);
        self.buffer.first()?;
        let start = start(&self.buffer, self.framing == Framing::Count).or(ends.then_some(Start::Text))?;
        self.has_pieces = false;
        if start != Start::Text {
            self.header = None;
        }
        self.state = match start {
            Start::Counted { prefix, length } => {
                self.buffer.advance(prefix);
                self.framing = Framing::Count;
                State::Counted { left: length }
            }
            Start::Priority | Start::Text => State::Delimited { scanned: 0, start },
        };
        Some(())
    }

    fn counted(&mut self, left: usize, ends: bool) -> Option<Frame> {
        let available = self.buffer.len().min(left);
        if available > self.bytes_max {
            let piece = self.piece();
            self.state = State::Counted { left: left - piece.bytes.len() };
            return Some(piece);
        }
        let is_incomplete = available < left;
        (ends || !is_incomplete).then(|| Frame { is_incomplete, ..self.last(available, true) })
    }

    fn delimited(&mut self, mut scanned: usize, start: Start, ends: bool) -> Option<Frame> {
        // A message of the maximum length may still be followed by CRLF.
        let window = self.buffer.len().min(self.bytes_max + 2);
        let has_header = start == Start::Priority;
        let end = loop {
            let Some(at) = memchr::memchr2(b'\n', 0, &self.buffer[scanned..window]) else { break None };
            let end = scanned + at;
            if self.buffer[end] == 0 || self.framing != Framing::Nul || !has_header {
                break Some(end);
            }
            match self::start(&self.buffer[end + 1..], false) {
                Some(Start::Text) => scanned = end + 1,
                None if !ends => {
                    self.state = State::Delimited { scanned: end, start };
                    return None;
                }
                _ => break Some(end),
            }
        };
        let is_full = window == self.bytes_max + 2;
        if end.is_none() && !is_full && !ends {
            self.state = State::Delimited { scanned: window, start };
            return None;
        }
        let length = end.unwrap_or(window);
        if end.is_none() && is_full || trimmed(&self.buffer[..length]) > self.bytes_max {
            self.state = State::Delimited { scanned: 0, start };
            return Some(self.piece());
        }
        if has_header {
            self.framing = if self.buffer.get(length) == Some(&0) { Framing::Nul } else { Framing::Line };
        }
        Some(self.last(length, has_header))
    }

    /// Takes the next piece of a message that is too long. The buffer has more than `bytes_max` bytes.
    fn piece(&mut self) -> Frame {
        let bytes = self.buffer.split_to(boundary(&self.buffer, self.bytes_max)).freeze();
        let (continues, is_split) = (self.header.clone(), !self.has_pieces);
        self.header.get_or_insert_with(|| header(&bytes));
        self.has_pieces = true;
        Frame { bytes, continues, is_split, is_incomplete: false }
    }

    /// Takes a whole message, or its last piece.
    fn last(&mut self, length: usize, has_header: bool) -> Frame {
        let mut bytes = self.buffer.split_to(length).freeze();
        bytes.truncate(trimmed(&bytes));
        let continues = self.header.clone();
        if has_header {
            self.header.get_or_insert_with(|| header(&bytes));
        }
        self.state = State::Between;
        Frame { continues, ..Frame::from(bytes) }
    }
}

/// The frames of a datagram, which holds one message (RFC 5426). There are several if it exceeds `bytes_max`.
pub fn of_datagram(datagram: &[u8], bytes_max: usize) -> Vec<Frame> {
    let mut message = &datagram[..trimmed(datagram)];
    // Some senders put an octet count into datagrams too.
    if let Some(Start::Counted { prefix, length }) = start(message, false)
        && (message.len()..=datagram.len()).contains(&(prefix + length))
    {
        message = &message[prefix..];
    }
    let mut frames = Frames::new(bytes_max);
    frames.buffer.extend_from_slice(message);
    frames.state = State::Counted { left: message.len() };
    std::iter::from_fn(|| frames.next_frame(true)).collect()
}

/// Whether the bytes begin with a priority, or with an octet count and a priority.
pub(super) fn begins_a_message(bytes: &[u8]) -> bool {
    matches!(start(bytes, false), Some(Start::Priority | Start::Counted { .. }))
}

/// Classifies the beginning of a message, or returns `None` if more bytes are needed. After a counted message,
/// `expects_count` accepts a count that no priority follows.
fn start(bytes: &[u8], expects_count: bool) -> Option<Start> {
    let digits = bytes.iter().take(COUNT_DIGITS_MAX).take_while(|byte| byte.is_ascii_digit()).count();
    if digits == 0 {
        return Some(if has_priority(bytes)? { Start::Priority } else { Start::Text });
    }
    if *bytes.get(digits)? != b' ' || !(expects_count || has_priority(&bytes[digits + 1..])?) {
        return Some(Start::Text);
    }
    let length = bytes[..digits].iter().fold(0, |length, digit| length * 10 + usize::from(digit - b'0'));
    Some(Start::Counted { prefix: digits + 1, length })
}

/// Whether `bytes` starts with a priority, or `None` if more bytes are needed.
fn has_priority(bytes: &[u8]) -> Option<bool> {
    if *bytes.first()? != b'<' {
        return Some(false);
    }
    let digits = bytes[1..].iter().take(3).take_while(|byte| byte.is_ascii_digit()).count();
    Some(*bytes.get(1 + digits)? == b'>' && digits > 0)
}

fn is_delimiter(byte: u8) -> bool {
    matches!(byte, b'\n' | b'\r' | 0)
}

/// The length without trailing delimiters.
fn trimmed(bytes: &[u8]) -> usize {
    bytes.iter().rposition(|byte| !is_delimiter(*byte)).map_or(0, |last| last + 1)
}

fn header(message: &Bytes) -> Bytes {
    message.slice(..boundary(message, HEADER_BYTES_MAX))
}

/// The length of the longest prefix of at most `bytes_max` bytes that does not end inside a UTF-8 character.
pub fn boundary(bytes: &[u8], bytes_max: usize) -> usize {
    if bytes.len() <= bytes_max {
        return bytes.len();
    }
    let mut candidates = (bytes_max.saturating_sub(3).max(1)..=bytes_max).rev();
    candidates.find(|at| bytes[*at] & 0xC0 != 0x80).unwrap_or(bytes_max)
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::proptest;
    use proptest::sample::select;

    use super::{Frame, Frames, of_datagram};

    /// The frames of a stream that arrives in reads of the given sizes.
    fn frames(stream: &[u8], sizes: &[usize], bytes_max: usize) -> Vec<Frame> {
        let (mut frames, mut found, mut rest) = (Frames::new(bytes_max), Vec::new(), stream);
        for size in sizes.iter().cycle() {
            let read;
            (read, rest) = rest.split_at(rest.len().min(*size));
            frames.buffer().extend_from_slice(read);
            found.extend(std::iter::from_fn(|| frames.next_frame(read.is_empty())));
            if read.is_empty() {
                break;
            }
        }
        assert!(frames.buffer().is_empty());
        found
    }

    /// The contents, with `+` before each continuation.
    fn shown(frames: &[Frame]) -> Vec<String> {
        let mark = |frame: &Frame| if frame.continues.is_some() { "+" } else { "" };
        frames
            .iter()
            .map(|frame| format!("{}{}", mark(frame), str::from_utf8(&frame.bytes).unwrap()))
            .collect()
    }

    #[track_caller]
    fn check(stream: &str, expected: &[&str]) {
        for size in [1, 1000] {
            assert_eq!(shown(&frames(stream.as_bytes(), &[size], 20)), expected);
        }
    }

    #[test]
    fn messages_end_after_their_length_or_at_a_delimiter() {
        check("5 <1>ab6 <2>abc<3>x\n", &["<1>ab", "<2>abc", "<3>x"]);
        check("9 <1>a\n<2>b5 hello", &["<1>a\n<2>b", "hello"]);
        check("<1>a\r\n<2>bb\n", &["<1>a", "<2>bb"]);
        check("<1>a\n  more\n<2>b", &["<1>a", "+  more", "<2>b"]);
        check("plain\n200 <html>\n", &["plain", "200 <html>"]);
        check("<1>a\0<2>b\n  more\0<3>c\n<4>d\n", &["<1>a", "<2>b\n  more", "<3>c", "<4>d"]);
    }

    #[test]
    fn a_line_is_returned_without_waiting_for_the_next_one() {
        let mut frames = Frames::new(20);
        frames.buffer().extend_from_slice(b"<1>a\n");
        assert_eq!(frames.next(false).unwrap(), "<1>a");
    }

    #[test]
    fn the_remainder_of_a_long_message_is_never_a_header() {
        check("<1>45678901234567890<2>forged\n<3>x\n", &["<1>45678901234567890", "+<2>forged", "<3>x"]);
        check("26 <1>456789012345678904 <2>y4 <3>x", &["<1>45678901234567890", "+4 <2>y", "<3>x"]);
        check("<1>45678901234567890\r\n", &["<1>45678901234567890"]);
        check("<1>4567890123456789ä\n", &["<1>4567890123456789", "+ä"]);
    }

    #[test]
    fn a_counted_message_that_is_cut_off_is_marked() {
        let found = frames(b"10 <1>ab", &[3], 20);
        assert!(shown(&found) == ["<1>ab"] && found[0].is_incomplete);
    }

    #[test]
    fn a_datagram_is_one_message() {
        assert_eq!(shown(&of_datagram(b"<1>a\n<2>b\n\0", 20)), ["<1>a\n<2>b"]);
        assert_eq!(shown(&of_datagram(b"5 <1>ab", 20)), ["<1>ab"]);
        assert_eq!(shown(&of_datagram(b"3 <1>ab", 20)), ["3 <1>ab"]);
        assert_eq!(shown(&of_datagram(b"<1>ab<2>cd<3>", 5)), ["<1>ab", "+<2>cd", "+<3>"]);
    }

    proptest! {
        #[test]
        fn any_stream_gives_the_same_frames_however_it_is_split(
            parts in vec(select(vec!["<1>", "<", "7 ", "12", " ", "\n", "\r", "\0", "ä", "text"]), 0..60),
            sizes in vec(1_usize..9, 1..9),
            bytes_max in 1_usize..30,
        ) {
            let stream = parts.concat();
            let whole = frames(stream.as_bytes(), &[usize::MAX], bytes_max);
            assert_eq!(frames(stream.as_bytes(), &sizes, bytes_max), whole);
            assert!(whole.iter().all(|frame| frame.bytes.len() <= bytes_max));
        }

        #[test]
        fn messages_come_out_as_they_went_in(
            messages in vec(("<1[0-9]>[a-zä<>0-9 ]{0,50}", select(vec!["", "\n", "\r\n", "\0"])), 0..12),
            sizes in vec(1_usize..40, 1..9),
        ) {
            let framed = messages.iter().map(|(message, end)| match *end {
                "" => format!("{} {message}", message.len()),
                end => format!("{message}{end}"),
            });
            let mut joined: Vec<String> = Vec::new();
            for frame in frames(framed.collect::<String>().as_bytes(), &sizes, 20) {
                if frame.continues.is_none() {
                    joined.push(String::new());
                }
                joined.last_mut().unwrap().push_str(str::from_utf8(&frame.bytes).unwrap());
            }
            assert_eq!(joined, messages.into_iter().map(|(message, _)| message).collect::<Vec<_>>());
        }
    }
}
