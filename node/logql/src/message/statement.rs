//! The command of an SQL statement, such as `ALTER TABLE`. It tells a migration from an ordinary query.

use super::words;

/// The number of bytes that are searched, and the maximum length of a keyword.
const START_BYTES_MAX: usize = 512;
const KEYWORD_BYTES_MAX: usize = 12;
/// These keywords are followed by another one that belongs to the command.
const OPEN_KEYWORDS: [&str; 9] =
    ["CREATE", "ALTER", "DROP", "OR", "REPLACE", "UNIQUE", "TEMP", "TEMPORARY", "MATERIALIZED"];

/// Appends the command in upper case, with a space after each keyword.
pub(super) fn push_command(statement: &[u8], out: &mut String) {
    let mut rest: &[u8] = without_comments(&statement[..statement.len().min(START_BYTES_MAX)]);

    loop {
        let length: usize = rest.iter().take_while(|byte| byte.is_ascii_alphabetic()).count();
        let (keyword, after) = rest.split_at(length);
        let is_whole: bool = after.first().is_none_or(|byte| !words::is_word_byte(*byte));
        if !is_whole || !(2..=KEYWORD_BYTES_MAX).contains(&length) || !words::has_room(out, length + 1) {
            return;
        }

        out.extend(keyword.iter().map(|byte| char::from(byte.to_ascii_uppercase())));
        out.push(' ');
        if !OPEN_KEYWORDS.iter().any(|open| keyword.eq_ignore_ascii_case(open.as_bytes())) {
            return;
        }
        rest = after.trim_ascii_start();
    }
}

/// Frameworks put a comment with the caller before a statement.
fn without_comments(mut text: &[u8]) -> &[u8] {
    loop {
        text = text.trim_ascii_start();
        let end: &[u8] = match text {
            [b'/', b'*', ..] => b"*/",
            [b'-', b'-', ..] => b"\n",
            [b'(', ..] => b"(",
            _ => return text,
        };

        text = memchr::memmem::find(text, end).map_or(&[], |at| &text[at + end.len()..]);
    }
}
