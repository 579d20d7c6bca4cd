//! Finds the fields whose names come from a built-in log format, such as the `user` of an sshd line.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use grapevine_logql::formats::{Event, Formats, built_in};
use memchr::memmem;
use regex::bytes::Regex;

use super::decoded::COLOR_BOUNDARY;
use super::names::Names;
use super::value::Value;
use crate::stages::mask::redact::MATCHES_MAX;

/// A search finds these fields of an access log anywhere in a line.
const ACCESS_LOG: &str = concat!(
    r#"(?-u)(?:(?<client>[^\s"]+) +[^\s"]+ +[^\s"]+ +)?\[[^\["]*\] "#,
    r#""(?:(?<method>[A-Z]+) +(?<path>(?:[^\s?"\\]|\\.)+))?(?:[^"\\]|\\.)*" +(?<status>\d{3})\b(?: +(?<size>\d+)\b)?"#,
);

#[derive(Debug)]
pub(super) struct FormatFields {
    /// The selected fields of each format that has any.
    selected: BTreeMap<&'static str, BTreeSet<&'static str>>,
    /// Set if one of its fields is selected.
    access_log: Option<Regex>,
    event: Box<Event>,
}

impl FormatFields {
    pub(super) fn new(names: &Names) -> Result<Self, regex::Error> {
        let mut selected: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for format in built_in() {
            for field in format.fields().into_iter().filter(|field| names.selects(field)) {
                selected.entry(format.name()).or_default().insert(field);
            }
        }

        let access_log = Some(Regex::new(ACCESS_LOG)?)
            .filter(|regex| regex.capture_names().flatten().any(|name| names.selects(name)));
        Ok(FormatFields { selected, access_log, event: Box::default() })
    }

    /// Adds the selected values of a line without color codes.
    pub(super) fn find(&mut self, names: &Names, line: &[u8], values: &mut Vec<Value>) {
        let value_at = |range| Value { range, quote: None };

        if let Some(regex) = &self.access_log
            && let Some(captures) = regex.captures(line)
        {
            let selected = regex.capture_names().flatten().filter(|name| names.selects(name));
            values
                .extend(selected.filter_map(|name| captures.name(name)).map(|found| value_at(found.range())));
        }
        if self.selected.is_empty() {
            return;
        }

        let line = Vec::from_iter(line.iter().map(|&byte| if byte == COLOR_BOUNDARY { b' ' } else { byte }));
        if !Formats::default().read(&line, &mut self.event) {
            return;
        }

        // If a name repeats, the earlier values are pairs, which the scan finds.
        let selected = self.event.formats().iter().filter_map(|format| self.selected.get(format.name()));
        let fields = self
            .event
            .fields()
            .zip(self.event.field_places())
            .map(|((name, value), place)| (name, (value, place)))
            .filter(|(name, _)| selected.clone().any(|set| set.contains(name)));
        for (value, place) in BTreeMap::from_iter(fields).values().filter(|(value, _)| !value.is_empty()) {
            match place.clone().filter(|place| line.get(place.clone()) == Some(value.as_bytes())) {
                Some(range) => {
                    // The scan takes the brackets of `user=<name>` for a part of the value.
                    values.retain(|found| {
                        found.range.start + 1 != range.start || line[found.range.start] != b'<'
                    });
                    values.push(value_at(range));
                }
                None => values
                    .extend(spellings(value).iter().flat_map(|word| occurrences(&line, word)).map(value_at)),
            }
        }
    }
}

/// A decoded value as it is, and with the escapes of JSON and of CEF.
fn spellings(value: &str) -> BTreeSet<String> {
    let escaped = value.replace('\\', r"\\");

    BTreeSet::from([value.to_owned(), escaped.replace('"', "\\\""), escaped.replace('=', r"\=")])
}

/// The occurrences of a value that are not part of a longer word or of an escape.
fn occurrences<'a>(line: &'a [u8], word: &'a str) -> impl Iterator<Item = Range<usize>> + 'a {
    let is_word = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';

    memmem::find_iter(line, word)
        .map(|start| start..start + word.len())
        .filter(move |found| {
            let before = &line[..found.start];
            let is_escaped = before.iter().rev().take(2).take_while(|byte| **byte == b'\\').count() == 1
                && line.starts_with(b"{");
            let is_start = !before.last().is_some_and(is_word) || matches!(before, [.., b'\\', b'n' | b't']);

            is_start && !is_escaped && !line.get(found.end).is_some_and(is_word)
        })
        .take(MATCHES_MAX + 1)
}
