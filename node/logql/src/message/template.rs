//! The value of the search term `log_pattern`: one message, or a family of messages that differ in some words.

use super::PLACEHOLDER;
use super::words::is_word_byte;

/// In a template, it matches any one word or placeholder. No message contains it.
pub const ANY_WORD: &str = "<*>";

/// Selects messages.
#[derive(Clone, Debug)]
pub struct Template {
    text: String,
    is_family: bool,
}

impl Template {
    /// Any text is a valid template.
    pub fn new(text: &str) -> Self {
        Template { text: text.to_owned(), is_family: text.contains(ANY_WORD) }
    }

    /// Whether the message equals the template, apart from [`ANY_WORD`].
    pub fn matches(&self, message: &str) -> bool {
        if !self.is_family {
            return self.text == message;
        }

        let mut actual = tokens(message);
        let has_all = tokens(&self.text).all(|expected| {
            actual.next().is_some_and(|token| token == expected || expected == ANY_WORD && is_word(token))
        });

        has_all && actual.next().is_none()
    }
}

fn is_in_word(byte: u8) -> bool {
    is_word_byte(byte) || !byte.is_ascii()
}

/// The words, placeholders and separators of a message or a template.
pub fn tokens(mut rest: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        let length = match rest.as_bytes() {
            [] => return None,
            [b'<', b'_' | b'*', b'>', ..] => PLACEHOLDER.len(),
            bytes => bytes.iter().take_while(|byte| is_in_word(**byte)).count().max(1),
        };
        let (token, tail) = rest.split_at(length);

        rest = tail;
        Some(token)
    })
}

/// Whether a token is a word or a placeholder.
pub fn is_word(token: &str) -> bool {
    token.len() > 1 || token.bytes().all(is_in_word)
}
