//! Stages that extract values from a line or from an extracted value: `logfmt`, `regex` and `eventlogmessage`.

use std::borrow::Cow;
use std::sync::Arc;

use grapevine_logql::lines;
use grapevine_logql::re2::{Re2, lossy};
use regex::bytes::CaptureLocations;

use super::stage::{Change, Now, missing, source};
use crate::entry::{Entry, Value};
use crate::labels::{is_name, to_name};
use crate::yaml::{Problem, Section};

/// The input of a stage: the named extracted value, or the line if there is no `source`. Returns `None` if the value is
/// missing.
pub(super) fn input<'e>(entry: &'e Entry, source: Option<&str>) -> Option<Cow<'e, str>> {
    match source {
        Some(name) => entry.extracted.text(name).map(Cow::Borrowed),
        None => Some(lossy(&entry.line)),
    }
}

/// Parses a map from names to source expressions. An empty expression defaults to the name.
pub(super) fn mapping(section: &Section<'_>, name: &'static str) -> Result<Vec<(Arc<str>, String)>, Problem> {
    let pairs = section.labels(name)?.into_iter();
    Ok(pairs.map(|(name, of)| (Arc::from(name.as_str()), if of.is_empty() { name } else { of })).collect())
}

/// The `logfmt` stage: extracts the values of keys.
#[derive(Debug)]
pub(super) struct Logfmt {
    /// The name of each extracted value and its logfmt key.
    mapping: Vec<(Arc<str>, String)>,
    source: Option<String>,
}

impl Logfmt {
    pub(super) fn read(section: &Section<'_>) -> Result<Logfmt, Problem> {
        let mapping = mapping(section, "mapping")?;
        if mapping.is_empty() {
            return Err(missing(section, "a `mapping` from names to logfmt keys"));
        }
        Ok(Logfmt { mapping, source: source(section)? })
    }
}

impl Change for Logfmt {
    fn change(&mut self, entry: &mut Entry, _: &Now<'_>) {
        let Some(text) = input(entry, self.source.as_deref()) else { return };
        let mut found = Vec::new();
        lines::logfmt(text.as_bytes(), &mut |key, value| {
            if let Some((name, _)) = self.mapping.iter().find(|(_, wanted)| wanted.as_bytes() == key) {
                found.push((name.clone(), Value::Text(String::from_utf8_lossy(value).into_owned())));
            }
        });
        found.into_iter().for_each(|(name, value)| entry.extracted.set(&name, value));
    }
}

/// `regex`: values of named groups.
#[derive(Debug)]
pub(super) struct Regex {
    regex: Re2,
    groups: Vec<(usize, Arc<str>)>,
    locations: CaptureLocations,
    source: Option<String>,
    makes_labels: bool,
}

/// Compiles the required `expression` of a stage.
pub(super) fn expression(section: &Section<'_>) -> Result<Re2, Problem> {
    let text = section.text("expression")?.filter(|text| !text.is_empty());
    let text = text.ok_or_else(|| missing(section, "an `expression`"))?;
    Re2::new(&text).map_err(|error| Problem::new(section.line, error.to_string()))
}

/// The named groups of an expression.
pub(super) fn groups(regex: &Re2) -> Vec<(usize, Arc<str>)> {
    regex.group_names().filter_map(|(at, name)| Some((at, Arc::from(name?)))).collect()
}

impl Regex {
    pub(super) fn read(section: &Section<'_>) -> Result<Regex, Problem> {
        let regex = expression(section)?;
        Ok(Regex {
            groups: groups(&regex),
            locations: regex.locations(),
            regex,
            source: source(section)?,
            makes_labels: section.truth("labels_from_groups")?.unwrap_or(false),
        })
    }
}

impl Change for Regex {
    fn change(&mut self, entry: &mut Entry, _: &Now<'_>) {
        let Some(text) = input(entry, self.source.as_deref()) else { return };
        let Some(text) = self.regex.captures(text.as_bytes(), &mut self.locations) else { return };
        let value = |at| self.locations.get(at).map_or("", |(start, end)| &text[start..end]).to_owned();
        let found: Vec<_> = self.groups.iter().map(|(at, name)| (name, value(*at))).collect();
        for (name, value) in found {
            if self.makes_labels && is_name(name) {
                Arc::make_mut(&mut entry.labels).insert(name.to_string(), value.clone());
            }
            entry.extracted.set(name, Value::Text(value));
        }
    }
}

/// The `eventlogmessage` stage: parses the `Name: value` lines of Windows event messages.
#[derive(Debug)]
pub(super) struct EventLogMessage {
    source: String,
    drops_invalid: bool,
    overwrites: bool,
}

impl EventLogMessage {
    pub(super) fn read(section: &Section<'_>) -> Result<EventLogMessage, Problem> {
        let source = section.text("source")?.unwrap_or_else(|| "message".into());
        if !is_name(&source) {
            return Err(Problem::new(
                section.line,
                format!("invalid `source` `{source}`; it must be a valid label name"),
            ));
        }
        Ok(EventLogMessage {
            source,
            drops_invalid: section.truth("drop_invalid_labels")?.unwrap_or(false),
            overwrites: section.truth("overwrite_existing")?.unwrap_or(false),
        })
    }
}

impl Change for EventLogMessage {
    fn change(&mut self, entry: &mut Entry, _: &Now<'_>) {
        let Some(message) = entry.extracted.text(&self.source).map(str::to_owned) else { return };
        for line in message.split("\r\n") {
            let Some((name, value)) = line.split_once(':') else { continue };
            if !is_name(name) && self.drops_invalid {
                continue;
            }
            let name: Arc<str> = to_name(name).into();
            if self.overwrites || !entry.extracted.has(&name) {
                let value = value.strip_prefix(' ').unwrap_or(value);
                entry.extracted.set(&name, Value::Text(value.to_owned()));
            }
        }
    }
}
