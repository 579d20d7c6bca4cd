//! Separates a message from the header that its own program has written, such as the process ID and the level of Redis.

use super::{Event, Layer, Place};
use crate::formats::derived::{LEVEL, TIME};
use crate::formats::set::Formats;
use crate::formats::summary::ShortForm;

/// A time that starts later in a line is not part of a header.
const TIME_START_MAX: usize = 16;
/// A longer header stays before its message.
const HEADER_BYTES_MAX: usize = 256;
/// A longer message is cut. It fills a row on any screen.
const MESSAGE_BYTES_MAX: usize = 1024;
/// MongoDB's name for the thread, which ends its header.
const THREAD: &str = "context";

impl Event {
    /// The first line of the message, with the header as its detail. Call this after [`Self::read_fields`].
    pub(crate) fn message_before_header(&self, formats: &Formats) -> Option<ShortForm> {
        let layer = self.layers.iter().find(|layer| !layer.id.is_custom && !layer.is_generic)?;
        if self.named.is_some() || formats.message(layer.id).is_embedded {
            return None;
        }

        let start = layer.text.start;
        let time = self.place_of(layer, TIME).filter(|time| time.start - start <= TIME_START_MAX);
        // Without a time, a level may be a word of the message, unless brackets or PostgreSQL's two spaces set it apart.
        let is_set_apart = |level: &Place| {
            self.text[start..].starts_with(b"[") || self.text[level.end..].starts_with(b":  ")
        };
        let level = self.place_of(layer, LEVEL).filter(|level| time.is_some() || is_set_apart(level));
        let thread = self.place_of(layer, THREAD).filter(|_| time.is_some());
        let captured_end = [&time, &level, &thread].into_iter().flatten().map(|place| place.end).max()?;

        let end = captured_end + rest_of_header(&self.text[captured_end..layer.text.end])?;
        let count = |bracket: u8| memchr::memchr_iter(bracket, &self.text[start..end]).count();
        if end - start > HEADER_BYTES_MAX || count(b'[') != count(b']') {
            return None;
        }

        // Rows have a column for the time.
        let time = time.unwrap_or(start..start);
        let before = String::from_utf8_lossy(&self.text[start..time.start]);
        let after = String::from_utf8_lossy(&self.text[time.end..end]);
        let header = format!("{before}{after}").replace("[]", "");
        let detail = Vec::from_iter(header.split_whitespace()).join(" ").trim_matches([':', ' ']).to_owned();

        Some(ShortForm { text: first_line(&self.text[end..layer.text.end]), detail })
    }

    fn place_of(&self, layer: &Layer, name: &str) -> Option<Place> {
        let capture = self.captures_of(layer).iter().find(|value| self.resolve(value).0 == name)?;

        Some(capture.text.clone())
            .filter(|place| layer.text.start <= place.start && place.end <= layer.text.end)
    }
}

/// The length of what belongs to a header after its last capture. It is `None` if no message follows on the same line.
fn rest_of_header(text: &[u8]) -> Option<usize> {
    let mut at = text.iter().position(|byte| !b"]>:".contains(byte)).filter(|at| text[*at] == b' ')?;

    loop {
        at += text[at..].iter().position(|byte| *byte != b' ')?;
        match header_word(&text[at..]) {
            Some(length) => at += length,
            None => return (!text[at].is_ascii_whitespace()).then_some(at),
        }
    }
}

/// The length of a leading `[pid 71]`, `71#71:`, `*9` or a lone mark such as `#`, if a space follows it.
fn header_word(text: &[u8]) -> Option<usize> {
    let is_bracketed = text.starts_with(b"[");
    let word_end = |from: usize| text[from..].iter().position(u8::is_ascii_whitespace).map(|end| from + end);
    let length = word_end(if is_bracketed { memchr::memchr(b']', text)? } else { 0 })?;

    let word = &text[..length];
    let is_mark = matches!(word, b"#" | b"*" | b"." | b"-" | b":");
    let is_id = word.iter().any(|byte| b"#*".contains(byte))
        && word.iter().all(|byte| byte.is_ascii_digit() || b"#*:".contains(byte));
    let is_group = is_bracketed && (word.ends_with(b"]") || word.ends_with(b"]:")) && !word.contains(&b'\n');

    (text[length] == b' ' && (is_mark || is_id || is_group)).then_some(length)
}

fn first_line(message: &[u8]) -> String {
    let line = &message[..memchr::memchr(b'\n', message).unwrap_or(message.len())];
    let text = String::from_utf8_lossy(&line[..line.len().min(MESSAGE_BYTES_MAX)]);

    if line.len() > MESSAGE_BYTES_MAX {
        format!("{}…", text.trim_end_matches(char::REPLACEMENT_CHARACTER))
    } else {
        text.trim_end().to_owned()
    }
}
