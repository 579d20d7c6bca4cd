//! Quotations and neighboring words in a sentence.

/// Follows the quotes of a sentence, so that each byte is read once.
#[derive(Default)]
pub(super) struct Quotes {
    at: usize,
    opening: Option<usize>,
}

impl Quotes {
    /// The position of the quote that is open at a position. The positions must not decrease.
    pub(super) fn opening_at(&mut self, text: &[u8], position: usize) -> Option<usize> {
        for at in memchr::memchr2_iter(b'"', b'\'', &text[self.at..position]).map(|offset| self.at + offset) {
            let before: u8 = text[..at].last().copied().unwrap_or(b' ');
            let is_before_word: bool = text.get(at + 1).is_some_and(u8::is_ascii_alphanumeric);

            match self.opening {
                _ if before == b'\\' => {}
                None if !before.is_ascii_alphanumeric() => self.opening = Some(at),
                // An apostrophe has a word on both sides.
                Some(opening) if text[opening] == text[at] && !(text[at] == b'\'' && is_before_word) => {
                    self.opening = None;
                }
                _ => {}
            }
        }

        self.at = position;
        self.opening
    }
}

/// Splits a text into what is before its last word, that word, and the spaces, quotes, opening brackets, `:` and `=` after it.
/// The word is empty after other punctuation.
pub(super) fn last_word(text: &[u8]) -> (&[u8], &[u8], &[u8]) {
    let (rest, gap) = split_end(text, |byte| b" \t\"'([<:=/".contains(&byte));
    let (rest, word) = split_end(rest, |byte| byte.is_ascii_alphanumeric() || byte == b'_');

    (rest, word, gap)
}

/// Splits a text before the bytes at its end that pass a test.
pub(super) fn split_end(text: &[u8], test: impl Fn(u8) -> bool) -> (&[u8], &[u8]) {
    text.split_at(text.iter().rposition(|byte| !test(*byte)).map_or(0, |at| at + 1))
}

/// The number of bytes at the start of a text that pass a test.
pub(super) fn run_length(text: &[u8], test: impl Fn(u8) -> bool) -> usize {
    text.iter().position(|byte| !test(*byte)).unwrap_or(text.len())
}

/// Whether a word is in a list, in any case.
pub(super) fn is_among(word: &[u8], list: &[&str]) -> bool {
    list.iter().any(|known| known.as_bytes().eq_ignore_ascii_case(word))
}
