//! Selects the values of fields by name, in JSON, logfmt, URLs and headers.

use std::ops::Range;

use regex::bytes::Regex;

use super::{Matches, quotes};

/// The setting `fields`. Names match in any case, and `-` equals `_`.
#[derive(Debug)]
pub(super) struct Fields {
    /// Finds a name and the separator after it.
    in_text: Regex,
    /// Matches a path that leads to or through a selected field. A repeated name has a number as its suffix.
    in_path: Regex,
}

impl Fields {
    pub(super) fn new(names: &[String]) -> Result<Self, regex::Error> {
        let pattern = |name: &String| Vec::from_iter(name.split(['-', '_']).map(regex::escape)).join("[-_]");
        let any = Vec::from_iter(names.iter().map(pattern)).join("|");
        Ok(Fields {
            in_text: Regex::new(&format!(
                r#"(?i)(?:^|--|\\[nrt]|[^a-z0-9_-])(?:{any})(?:\.[a-z0-9_.-]{{1,200}})?(?:["']\s*(?::|=>)\s*|\]?=| = |:[ \t]*)"#
            ))?,
            in_path: Regex::new(&format!(r"(?i)(?:^|\.)_?(?:{any})(?:_[0-9]+)?(?:$|\.)"))?,
        })
    }

    /// Whether the whole value with this name is selected.
    pub(super) fn selects(&self, path: &str) -> bool {
        self.in_path.is_match(path.as_bytes())
    }

    /// Adds the values of the selected fields of a text.
    pub(super) fn find(&self, text: &[u8], matches: &mut Matches) {
        let (mut at, mut strings): (usize, Option<Vec<Range<usize>>>) = (0, None);
        while let Some(key) = self.in_text.find_at(text, at) {
            let strings = strings.get_or_insert_with(|| quotes::strings(text).collect());
            let around = strings.get(strings.partition_point(|string| string.end <= key.end()));
            let end =
                around.filter(|string| string.start < key.end()).map_or(text.len(), |string| string.end - 1);
            let value = value_at(&text[..end], key.end(), key.as_bytes());
            at = value.end;
            matches.add(value);
        }
    }
}

/// The value that starts at a position, given the name and the separator before it.
fn value_at(text: &[u8], start: usize, key: &[u8]) -> Range<usize> {
    let rest = &text[start..];
    let until = |ends: &[u8]| {
        start..rest.iter().position(|byte| ends.contains(byte)).map_or(text.len(), |len| start + len)
    };
    let is_key_quoted = key[1..].iter().any(|byte| matches!(byte, b'"' | b'\''));
    match rest.first() {
        Some(b'"' | b'\'') => start + 1..quotes::closing(text, start).unwrap_or(text.len()),
        Some(b'{' | b'[') if is_key_quoted => start..end_of_nested(text, start),
        _ if is_key_quoted => until(b",}] \t\r\n"),
        // A header has the rest of its line.
        _ if key[1..].contains(&b':') => until(b"\r\n"),
        _ if matches!(key[0], b'?' | b'&') => until(b"& \t\r\n"),
        _ => until(b" \t\r\n"),
    }
}

fn end_of_nested(text: &[u8], mut at: usize) -> usize {
    let mut depth: usize = 0;
    while let Some(byte) = text.get(at) {
        match byte {
            b'{' | b'[' => depth += 1,
            b'}' | b']' if depth == 1 => return at + 1,
            b'}' | b']' => depth -= 1,
            b'"' => at = quotes::closing(text, at).unwrap_or(text.len()),
            _ => {}
        }
        at += 1;
    }
    text.len()
}
