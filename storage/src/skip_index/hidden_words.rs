//! Finds the words that a search sees in a text, but that the text does not contain as they are.
//!
//! A search ignores color codes, also inside a word, and reads two other characters as letters of ASCII. The skip indexes of
//! such a text cover both of its forms. Those written by releases up to 0.5.0 cover only the text itself.

use std::ops::Range;

/// The spellings of the start of a color code.
const INTRODUCERS: [&[u8]; 6] = [b"\x1b[", br"\u001b[", br"\u001B[", br"\x1b[", br"\033[", b"#033["];
/// The spellings of the Turkish capital of `i` and of the Kelvin sign.
const LETTERS: [(&[u8], u8); 5] = [
    ("İ".as_bytes(), b'i'),
    (br"\u0130", b'i'),
    ("\u{212a}".as_bytes(), b'k'),
    (br"\u212a", b'k'),
    (br"\u212A", b'k'),
];

/// The places that hide a word, in order, each with the letter that a search reads there, if any.
pub fn places(text: &[u8]) -> Vec<(Range<usize>, Option<u8>)> {
    let mut places: Vec<(Range<usize>, Option<u8>)> = Vec::new();
    let mut read: usize = 0;

    for at in memchr::memchr3_iter(0x1b, b'\\', b'#', text) {
        // Most escapes are those of quotes and line breaks.
        if at < read || !matches!(text.get(at + 1), Some(b'[' | b'u' | b'x' | b'0')) {
            continue;
        }

        // Each JSON envelope doubles the backslashes of an escape.
        let start = at - text[read..at].iter().rev().take_while(|byte| **byte == b'\\').count();
        if let Some((length, letter)) = letter_at(&text[at..]) {
            read = at + length;
            places.push((start..read, Some(letter)));
        } else if let Some(length) = colors_length(&text[at..]) {
            read = at + length;
            places.extend(joins(&text[..start], &text[read..]).then_some((start..read, None)));
        }
    }

    let letters = memchr::memchr2_iter(LETTERS[0].0[0], LETTERS[2].0[0], text)
        .filter_map(|at| letter_at(&text[at..]).map(|(length, letter)| (at..at + length, Some(letter))));
    places.extend(letters);
    places.sort_by_key(|(place, _)| place.start);
    places
}

/// The text with its hidden words, if it has any.
pub(crate) fn revealed(text: &[u8]) -> Option<Vec<u8>> {
    let places = Some(places(text)).filter(|places| !places.is_empty())?;
    let mut plain: Vec<u8> = Vec::with_capacity(text.len());
    let mut copied: usize = 0;

    for (place, letter) in places {
        plain.extend_from_slice(&text[copied..place.start]);
        plain.extend(letter);
        copied = place.end;
    }
    plain.extend_from_slice(&text[copied..]);
    Some(plain)
}

fn letter_at(text: &[u8]) -> Option<(usize, u8)> {
    LETTERS
        .iter()
        .find(|(spelling, _)| text.starts_with(spelling))
        .map(|(spelling, letter)| (spelling.len(), *letter))
}

/// The length of the color codes at the start of a text.
fn colors_length(text: &[u8]) -> Option<usize> {
    let after_code = |at: &usize| {
        let doubled = text[*at..].iter().take_while(|byte| **byte == b'\\').count().saturating_sub(1);
        let rest = INTRODUCERS.iter().find_map(|start| text[at + doubled..].strip_prefix(*start))?;
        let parameters = rest.iter().position(|byte| !byte.is_ascii_digit() && !b";:?".contains(byte))?;

        rest[parameters].is_ascii_alphabetic().then_some(text.len() - rest.len() + parameters + 1)
    };

    std::iter::successors(Some(0), after_code).last().filter(|length| *length > 0)
}

/// Whether a word may continue from one text into the next.
fn joins(before: &[u8], after: &[u8]) -> bool {
    let is_word = |byte: &u8| byte.is_ascii_alphanumeric() || !byte.is_ascii() || b"._-".contains(byte);

    before.last().is_some_and(is_word)
        && (after.first().is_some_and(is_word) || matches!(after, [b'\\', b'u' | b'\\', ..]))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{prop, proptest};
    use proptest::sample::select;

    use super::revealed;

    #[test]
    fn only_colors_inside_a_word_and_two_letters_hide_words() {
        for (text, expected) in [
            ("\x1b[33m12\x1b[0m\x1b[Kms", "\x1b[33m12ms"),
            (r"a\\u001b[1m\\u001b[4mb c#033[0md", "ab cd"),
            ("İl 4\u{212a} \\u0130l 4\\\\u212A", "il 4k il 4k"),
            (r"a\u001b[0m\u212a", "ak"),
        ] {
            assert_eq!(revealed(text.as_bytes()).as_deref(), Some(expected.as_bytes()));
        }

        for text in ["\x1b[31mERROR\x1b[0m disk", r#"a\u001b[0m\n" \u00e9 #0 ı €"#, "a\x1b[0", ""] {
            assert_eq!(revealed(text.as_bytes()), None, "{text:?}");
        }
    }

    proptest! {
        #[test]
        fn a_revealed_text_is_shorter(
            pieces in prop::collection::vec(select(vec!["a", "\\", "\x1b[", "m", "u001b[", "u0130", "#033[", "İ", "0"]), 0..16),
        ) {
            let text = pieces.concat();

            assert!(revealed(text.as_bytes()).is_none_or(|plain| plain.len() < text.len()));
        }
    }
}
