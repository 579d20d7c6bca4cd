//! The value of the search term `log_pattern`: one message, or a family of messages that differ in some words.

use super::words::{has_word, is_word_byte, push_text};
use super::{PLACEHOLDER, REQUEST_PREFIX, is_frame};

/// In a template, it matches any one word or placeholder. No message contains it.
pub const ANY_WORD: &str = "<*>";

/// At the end of a template, it matches one or more further words or separators.
pub const ANY_END: &str = "<**>";

const QUOTES: [char; 2] = ['"', '\''];

/// Selects messages.
///
/// The search term also selects the lines that had such a message in an earlier release, so a phrase without a cause finds
/// the lines with any cause too. A negated term with [`ANY_END`] excludes those.
#[derive(Clone, Debug)]
pub struct Template {
    /// The text without [`ANY_END`].
    text: String,
    is_family: bool,
    is_open: bool,
    /// Whether it may start with the pieces of a quoted path, which a current message omits like a header.
    starts_with_path: bool,
    /// Whether it may have the pieces of a URL's query or fragment.
    has_query: bool,
    /// Whether it lists the names of fields, of which one now holds the message.
    lists_added_field: bool,
    /// Whether it has Apache's header or starts without a word, which a current message omits.
    has_header: bool,
}

impl Template {
    /// Any text is a valid template.
    pub fn new(text: &str) -> Self {
        let start: &str = text.strip_suffix(ANY_END).unwrap_or(text);
        let starts_with_path: bool = start.split_once(QUOTES).is_some_and(|(before, after)| {
            !before.contains(char::is_alphabetic)
                || !after.starts_with(|c: char| c == '<' || c.is_alphabetic())
        });

        Template {
            text: start.to_owned(),
            is_family: start.contains(ANY_WORD),
            is_open: start.len() < text.len(),
            starts_with_path,
            has_query: start.contains(">?") || start.contains(">#"),
            lists_added_field: ["fields=<", "message=<", "body=<", "log=<"]
                .iter()
                .any(|key| start.contains(key)),
            has_header: start.contains("[pid <")
                || !has_word(start.split(": ").next().unwrap_or(start).as_bytes()),
        }
    }

    /// Whether the message equals the template, apart from its wildcards.
    pub fn matches(&self, message: &str) -> bool {
        if !self.is_family && !self.is_open {
            return self.text == message;
        }

        let (length, has_all) = self.common_start(message);
        has_all && self.is_open == (length < message.len())
    }

    /// Whether the search term selects a line with this message, or `None` if that depends on its message in an earlier release.
    pub(crate) fn selects(&self, message: &str) -> Option<bool> {
        let is_match: bool = self.matches(message);
        if is_match || self.is_open {
            return Some(is_match);
        }

        // The two messages of a line agree up to its cause, its SQL command, its context, or its first quotation, query or code.
        let (length, has_all) = self.common_start(message);
        let (common, rest) = message.split_at(length);
        let has_cause: bool = rest.starts_with(": ") || common.ends_with(':') && rest.starts_with(' ');
        let is_command = |(at, _): (usize, &str)| {
            message
                .as_bytes()
                .get(at + 2..at + 4)
                .is_some_and(|start| start.iter().all(u8::is_ascii_uppercase))
        };
        let is_request: bool = message.starts_with(REQUEST_PREFIX) && tokens(message).nth(5).is_none();
        let next: &str = tokens(rest).next().unwrap_or_default();
        let may_differ: bool = has_cause
            || rest.is_empty()
            || !is_request && (has_digit(common) || has_digit(next))
            || is_frame(message)
            || self.has_header
            || common.match_indices(": ").any(is_command)
            || common.contains(QUOTES)
            || self.has_query
            || self.lists_added_field
            || self.starts_with_path && !has_all;

        (!may_differ).then_some(false)
    }

    /// Whether the search term selects the lines of another message, because an earlier release had placeholders for its codes.
    pub fn ignores_codes_of(&self, message: &str) -> bool {
        if !has_digit(message) || self.matches(message) {
            return false;
        }

        let mut earlier = String::new();
        push_text(message.as_bytes(), &mut earlier);
        self.matches(&earlier)
    }

    /// The length of the start of a message that matches, and whether that takes the whole template.
    fn common_start(&self, message: &str) -> (usize, bool) {
        let mut actual = tokens(message);
        let mut length: usize = 0;

        let has_all: bool = tokens(&self.text).all(|expected| {
            let token =
                actual.next().filter(|token| *token == expected || expected == ANY_WORD && is_word(token));
            length += token.map_or(0, str::len);
            token.is_some()
        });
        (length, has_all)
    }
}

fn has_digit(text: &str) -> bool {
    crate::digits::has_digit(text.as_bytes())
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
