//! Removes one layer of encoding from a text, and maps positions back so that the original is edited in place.

use std::borrow::Cow;

use grapevine_logql::lines::{is_word_byte, nested_color_length};

use super::value::Value;

/// Replaces a color code between two words. A name can start after it, but a value does not end at it.
pub(super) const COLOR_BOUNDARY: u8 = 0x1b;

/// The end of a replaced sequence in both texts.
struct Anchor {
    decoded: usize,
    source: usize,
    /// The length of the sequence, if nothing replaces it.
    removed: usize,
}

pub(super) struct Decoded<'t> {
    pub(super) text: Cow<'t, [u8]>,
    anchors: Vec<Anchor>,
}

impl<'t> Decoded<'t> {
    /// Removes the color codes that a search ignores.
    pub(super) fn without_colors(source: &'t [u8]) -> Self {
        let is_word = |byte: &u8| is_word_byte(*byte);

        Self::new(source, *b"\x1b\\#", |at, out| {
            if at > 0 && source[at - 1..].starts_with(br"\\") {
                return None;
            }

            let mut end = at + nested_color_length(&source[at..])?;
            while let Some(length) = nested_color_length(&source[end..]) {
                end += length;
            }
            if out.last().is_some_and(is_word) && source.get(end).is_some_and(is_word) {
                out.push(COLOR_BOUNDARY);
            }
            Some(end - at)
        })
    }

    /// Decodes backslash escapes. Unknown and incomplete ones are kept.
    pub(super) fn unescaped(source: &'t [u8]) -> Self {
        Self::new(source, [b'\\'; 3], |at, out| {
            let (byte, length) = match *source.get(at + 1)? {
                byte @ (b'"' | b'\'' | b'\\' | b'/') => (byte, 2),
                b'n' => (b'\n', 2),
                b'r' => (b'\r', 2),
                b't' => (b'\t', 2),
                b'b' => (0x08, 2),
                b'f' => (0x0c, 2),
                b'x' => (hex(source, at + 2, 2)? as u8, 4),
                b'u' => {
                    let c = char::from_u32(hex(source, at + 2, 4)?).unwrap_or(char::REPLACEMENT_CHARACTER);
                    out.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes());
                    return Some(6);
                }
                _ => return None,
            };

            out.push(byte);
            Some(length)
        })
    }

    /// Decodes percent-encoding. A `+` may be part of a secret, so it is a space only after a separator.
    pub(super) fn percent_decoded(source: &'t [u8]) -> Self {
        Self::new(source, *b"%++", |at, out| {
            let (byte, length) = match source[at] {
                b'%' => (hex(source, at + 1, 2)? as u8, 3),
                _ if matches!(out.last(), Some(b':' | b',' | b' ')) => (b' ', 1),
                _ => return None,
            };

            out.push(byte);
            Some(length)
        })
    }

    /// `decode` appends the meaning of the sequence at a position, and returns its length.
    fn new(source: &'t [u8], starts: [u8; 3], decode: impl Fn(usize, &mut Vec<u8>) -> Option<usize>) -> Self {
        let mut text = Vec::new();
        let mut anchors = Vec::new();
        let mut copied = 0;

        for at in memchr::memchr3_iter(starts[0], starts[1], starts[2], source) {
            let Some(unchanged) = source.get(copied..at) else { continue };
            text.extend_from_slice(unchanged);
            copied = at;

            let before = text.len();
            if let Some(length) = decode(at, &mut text) {
                copied += length;
                let removed = if text.len() == before { length } else { 0 };
                anchors.push(Anchor { decoded: text.len(), source: copied, removed });
            }
        }
        if anchors.is_empty() {
            return Decoded { text: Cow::Borrowed(source), anchors };
        }

        text.extend_from_slice(&source[copied..]);
        Decoded { text: Cow::Owned(text), anchors }
    }

    /// The position of a value in the source, which starts at `offset`. It excludes the color codes around the value.
    pub(super) fn locate(&self, value: Value, offset: usize) -> Value {
        let locate = |range: std::ops::Range<usize>| {
            offset + self.position(range.start, false)..offset + self.position(range.end, true)
        };

        Value { range: locate(value.range), quote: value.quote.map(locate) }
    }

    fn position(&self, at: usize, is_end: bool) -> usize {
        match self.anchors[..self.anchors.partition_point(|anchor| anchor.decoded <= at)].last() {
            Some(anchor) if is_end && anchor.decoded == at => anchor.source - anchor.removed,
            Some(anchor) => anchor.source + at - anchor.decoded,
            None => at,
        }
    }
}

fn hex(text: &[u8], at: usize, digits: usize) -> Option<u32> {
    text.get(at..at + digits)?
        .iter()
        .try_fold(0, |sum, byte| Some(sum * 16 + char::from(*byte).to_digit(16)?))
}
