//! Finds the ends of words in any alphabet.

use super::text::fold_char;

/// Whether a character is part of a word. Scripts such as Chinese and Thai have no spaces between words, and Korean appends
/// particles, so a word can end at any of their letters.
fn is_in_word(c: char) -> bool {
    match c {
        '\0'..='\x7f' => c.is_ascii_alphanumeric(),
        '\u{e00}'..='\u{109f}' | '\u{1100}'..='\u{11ff}' | '\u{1780}'..='\u{17ff}' | '\u{2000}'.. => false,
        _ => regex_syntax::is_word_character(c),
    }
}

/// Whether a character outside ASCII can be part of a field's name.
pub(crate) fn is_name_letter(c: char) -> bool {
    !c.is_ascii() && regex_syntax::is_word_character(c)
}

/// What a character becomes in a normalized name.
pub(crate) fn in_name(c: char) -> char {
    match c {
        _ if c.is_ascii_alphanumeric() => c,
        _ if is_name_letter(c) => fold_char(c),
        _ => '_',
    }
}

/// Whether a text starts with a letter, a digit or one of the `others`.
pub(super) fn starts_in_word(text: &[u8], others: &[u8]) -> bool {
    let first = text[..text.len().min(4)].utf8_chunks().next().and_then(|chunk| chunk.valid().chars().next());

    first.is_some_and(is_in_word) || text.first().is_some_and(|byte| others.contains(byte))
}

/// The same for the end of a text.
pub(super) fn ends_in_word(text: &[u8], others: &[u8]) -> bool {
    last_char(text).is_some_and(is_in_word) || text.last().is_some_and(|byte| others.contains(byte))
}

pub(crate) fn last_char(text: &[u8]) -> Option<char> {
    let chunk = text[text.len().saturating_sub(4)..].utf8_chunks().last()?;

    chunk.valid().chars().next_back().filter(|_| chunk.invalid().is_empty())
}
