//! Reduces a message to a template without its numbers, IDs, paths, timestamps and padding.
//!
//! Unlike a mined pattern, a template depends on one line alone. All nodes and periods therefore agree on it.

/// Stands for text that varies.
pub(super) const WILDCARD: &str = "\0";
/// The rest of a message is a wildcard. A higher value tells more long messages apart, and takes more memory.
pub(super) const TEMPLATE_BYTES_MAX: usize = 320;
/// A word of this many hexadecimal digits is an ID, even if all are letters.
const ID_DIGITS_MIN: usize = 6;

fn is_word_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-' | b'.' | b'/' | b'@' | b'%' | b'+')
}

/// The length of the word, the color code or the separator at the start of a text that is not empty.
fn token_length(text: &[u8]) -> usize {
    match text[0] {
        0x1b => color_code_length(text).unwrap_or(1),
        0x80.. => text.iter().take_while(|byte| !byte.is_ascii()).count(),
        _ => text.iter().take_while(|byte| is_word_byte(**byte)).count().max(1),
    }
}

/// The end of a code such as `ESC[31m` must not join the next word, which would then look like an ID.
fn color_code_length(text: &[u8]) -> Option<usize> {
    let rest = text.strip_prefix(b"\x1b[")?;
    let end = rest.iter().position(|byte| !matches!(byte, b'0'..=b'9' | b';' | b':'))?;

    rest[end].is_ascii_alphabetic().then_some(end + 3)
}

fn is_variable(token: &[u8]) -> bool {
    let varies = |byte: &u8| matches!(byte, b'0'..=b'9' | b'/' | b'@' | 0..=8 | 10..=31);

    token.iter().any(varies)
        || token.len() >= ID_DIGITS_MIN && token.iter().all(u8::is_ascii_hexdigit)
        || crate::patterns::timestamp::is_calendar_word(token)
}

/// Replaces the contents of `template` with the template of a message.
pub(super) fn write(message: &[u8], template: &mut String) {
    template.clear();

    let mut rest = message.trim_ascii();
    while !rest.is_empty() {
        let (token, tail) = rest.split_at(token_length(rest));
        rest = tail;

        if token == b"\n" || template.len() + token.len() > TEMPLATE_BYTES_MAX {
            return push_wildcard(template);
        }
        match str::from_utf8(token) {
            Ok(" ") if template.ends_with(' ') => {}
            Ok(text) if !is_variable(token) => template.push_str(text),
            _ => push_wildcard(template),
        }
    }
}

/// The parts of a timestamp or a list share one wildcard, which also takes the padding in `[   5.1]`.
fn push_wildcard(template: &mut String) {
    let before = template.trim_end_matches([' ', ':', ',', '-']);
    if before.ends_with(WILDCARD) {
        return template.truncate(before.len());
    }

    if template.ends_with("[ ") || template.ends_with("( ") {
        template.pop();
    }
    template.push_str(WILDCARD);
}

/// The words, wildcards and separators of a template.
pub(super) fn tokens(mut rest: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        let (token, tail) = (!rest.is_empty()).then(|| rest.split_at(token_length(rest.as_bytes())))?;
        rest = tail;
        Some(token)
    })
}

pub(super) fn is_word(token: &str) -> bool {
    token.bytes().next().is_some_and(|byte| is_word_byte(byte) || !byte.is_ascii())
}

/// A template with wildcards for all its words.
pub(super) fn shape(template: &str) -> String {
    tokens(template).map(|token| if is_word(token) { WILDCARD } else { token }).collect()
}

/// The template that covers two of the same shape.
pub(super) fn union(one: &str, other: &str) -> String {
    tokens(one).zip(tokens(other)).map(|(one, other)| if one == other { one } else { WILDCARD }).collect()
}

/// The template as users see it.
pub(super) fn display(template: &str) -> String {
    template.replace(WILDCARD, "<_>")
}

/// A regular expression that matches every message with this template.
pub(super) fn regex(template: &str) -> String {
    let padding = |has_wildcard| if has_wildcard { "" } else { r"\s*" };
    let mut regex = format!("(?s)^{}", padding(template.starts_with(WILDCARD)));

    for character in template.chars() {
        match character {
            '\0' => regex.push_str(".+"),
            ' ' => regex.push_str(" +"),
            _ if r"\.+*?()|[]{}^$".contains(character) => regex.extend(['\\', character]),
            _ => regex.push(character),
        }
    }
    regex + padding(template.ends_with(WILDCARD)) + "$"
}

#[cfg(test)]
mod tests {
    use grapevine_logql::re2::Re2;
    use proptest::prelude::proptest;

    use super::{display, regex, write};

    fn template(message: &[u8]) -> String {
        let mut template = String::new();
        write(message, &mut template);
        template
    }

    #[test]
    fn dates_padding_and_values_do_not_change_a_template() {
        for message in [
            "Dec  9 23:59:01 kernel: [    5.1] read  /a/b failed",
            "Sun Jan 10 00:00:02 2027 kernel: [12345.6] read deadbeef   failed\r\n",
            "2027-01-10T00:00:02,5+01:00 kernel: [7] read 1, 2, 3 failed",
        ] {
            assert_eq!(display(&template(message.as_bytes())), "<_> kernel: [<_>] read <_> failed");
        }
    }

    #[test]
    fn a_colored_word_stays_in_the_template() {
        assert_eq!(display(&template(b"backup \x1b[1;31m\x1b[KFAILED\x1b[m")), "backup <_>FAILED<_>");
    }

    proptest! {
        #[test]
        fn a_message_matches_the_expression_of_its_template(text in r"([\x00-\x7f]|é|\[ |  |x{99}|Dec|\x1b\[3?m?){0,20}") {
            let message: Vec<u8> = text.bytes().map(|byte| if byte == b'~' { 0xff } else { byte }).collect();

            assert!(Re2::new(&regex(&template(&message))).unwrap().is_match(&message));
        }
    }
}
