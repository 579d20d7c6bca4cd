//! Finds the fields whose names come from a log format, such as the `user` of an sshd line.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use grapevine_logql::formats::{Event, Format, Formats, built_in};
use grapevine_logql::lines::{ACCESS_LOG_FIELDS, access_log_places};
use memchr::memmem;

use super::decoded::COLOR_BOUNDARY;
use super::names::Names;
use super::value::Value;
use crate::stages::mask::redact::MATCHES_MAX;

/// The selected fields of each format that has any.
type Selected = BTreeMap<String, BTreeSet<String>>;

fn select(names: &Names, formats: &[Arc<Format>]) -> Selected {
    let mut selected = Selected::new();
    for format in formats {
        for field in format.fields().into_iter().filter(|field| names.selects(field)) {
            selected.entry(format.name().to_owned()).or_default().insert(field.to_owned());
        }
    }
    selected
}

/// Sets of custom formats with their selected fields.
#[derive(Clone, Debug, Default)]
pub(in crate::stages::mask) struct CustomFields(Arc<[(Formats, Selected)]>);

impl CustomFields {
    pub(super) fn new(names: &Names, sets: &[Formats]) -> Self {
        let sets = sets.iter().filter(|set| !set.custom().is_empty());

        CustomFields(sets.map(|set| (set.clone(), select(names, set.custom()))).collect())
    }
}

#[derive(Debug)]
pub(super) struct FormatFields {
    built_in: Selected,
    /// The selected fields of access logs, which a search finds anywhere in a line.
    access_log: Vec<&'static str>,
    event: Box<Event>,
}

impl FormatFields {
    pub(super) fn new(names: &Names) -> Self {
        FormatFields {
            built_in: select(names, built_in()),
            access_log: ACCESS_LOG_FIELDS.into_iter().filter(|name| names.selects(name)).collect(),
            event: Box::default(),
        }
    }

    /// Adds the selected values of a line without color codes.
    pub(super) fn find(&mut self, custom: Option<&CustomFields>, line: &[u8], values: &mut Vec<Value>) {
        // A custom format can also be the envelope of a built-in one.
        let has_built_in = !self.built_in.is_empty();
        let sets = custom.iter().flat_map(|custom| custom.0.iter());
        let mut sets = sets.filter(|(_, selected)| has_built_in || !selected.is_empty()).peekable();
        if !has_built_in && self.access_log.is_empty() && sets.peek().is_none() {
            return;
        }

        let line = Vec::from_iter(line.iter().map(|&byte| if byte == COLOR_BOUNDARY { b' ' } else { byte }));
        for (name, mut place) in access_log_places(&line).filter(|(name, _)| self.access_log.contains(name)) {
            // The word with the client can begin before an enclosing string.
            if let ("client", Some(quote)) = (name, memchr::memrchr(b'"', &line[place.clone()])) {
                place.start += quote + 1;
            }
            values.extend((!place.is_empty()).then(|| value_at(place)));
        }

        // The built-in formats apply on their own too, so that a custom one cannot turn their masking off.
        if has_built_in && Formats::default().read(&line, &mut self.event) {
            self.add_fields(&Selected::new(), &line, values);
        }
        for (set, selected) in sets {
            if set.read(&line, &mut self.event) {
                self.add_fields(selected, &line, values);
            }
        }
    }

    /// Adds the selected values of the event that was just read.
    fn add_fields(&self, custom: &Selected, line: &[u8], values: &mut Vec<Value>) {
        let is_in = |selected: &Selected, name: &str| {
            let mut sets = self.event.formats().iter().filter_map(|format| selected.get(format.name()));
            sets.any(|set| set.contains(name))
        };

        // If a name repeats, the earlier values are pairs, which the scan finds, or the captures of a custom format.
        let mut last = BTreeMap::new();
        let displaced = self.event.displaced_fields().map(|field| (field, None));
        for ((name, value), place) in self.event.fields().zip(self.event.field_places()).chain(displaced) {
            let is_custom = is_in(custom, name);
            if !is_custom && !is_in(&self.built_in, name) {
                continue;
            }

            let place = place.filter(|place| line.get(place.clone()) == Some(value.as_bytes()));
            values.extend(place.clone().filter(|place| is_custom && !place.is_empty()).map(value_at));
            last.insert(name, (value, place));
        }

        for (value, place) in last.into_values().filter(|(value, _)| !value.is_empty()) {
            let Some(range) = place else {
                values
                    .extend(spellings(&value).iter().flat_map(|word| occurrences(line, word)).map(value_at));
                continue;
            };

            // The scan takes the brackets of `user=<name>` for a part of the value.
            values.retain(|found| found.range.start + 1 != range.start || line[found.range.start] != b'<');
            values.push(value_at(range));
        }
    }
}

fn value_at(range: Range<usize>) -> Value {
    Value { range, quote: None }
}

/// A decoded value as it is, and with the escapes of JSON encoders, of CEF and of rsyslog.
fn spellings(value: &str) -> BTreeSet<String> {
    let json = |text: &str| {
        let quoted = serde_json::Value::from(text).to_string();
        quoted[1..quoted.len() - 1].to_owned()
    };
    let with_codes = |is_escaped: fn(char) -> bool| -> String {
        let spell = |c: char| match is_escaped(c) {
            true => c.encode_utf16(&mut [0; 2]).iter().map(|unit| format!("\\u{unit:04x}")).collect(),
            false => c.to_string(),
        };
        json(value).chars().map(spell).collect()
    };
    let ascii = with_codes(|c| !c.is_ascii());

    BTreeSet::from([
        value.to_owned(),
        json(value),
        json(&json(value)),
        json(value).replace('/', r"\/"),
        with_codes(|c| matches!(c, '<' | '>' | '&')),
        ascii.replace('/', r"\/"),
        ascii,
        value.replace('\\', r"\\").replace('=', r"\="),
        value.replace('\t', "#011").replace('\n', "#012").replace('\r', "#015"),
    ])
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
            let is_start = !before.last().is_some_and(is_word)
                || matches!(
                    before,
                    [.., b'\\', b'n' | b't'] | [.., b'#', b'0', b'1', _] | [.., b'\\', b'u', _, _, _, _]
                );

            is_start && !is_escaped && !line.get(found.end).is_some_and(is_word)
        })
        .take(MATCHES_MAX + 1)
}
