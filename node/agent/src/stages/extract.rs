//! Stages that find values in a line, or in a value found before: `json`, `logfmt`, `regex`, `eventlogmessage`.

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;

use grapevine_logql::lines;
use grapevine_logql::re2::{Re2, lossy};
use regex::bytes::CaptureLocations;
use serde_json::Value as JsonValue;

use super::stage::{Change, Next, Now, Stage, missing, source};
use crate::entry::{Entry, Value};
use crate::labels::{is_name, to_name};
use crate::yaml::{Content, Problem, Section};

/// The text that a stage reads: a value, or the line where no value is named. None if there is no such value.
fn input<'e>(entry: &'e Entry, source: Option<&str>) -> Option<Cow<'e, str>> {
    match source {
        Some(name) => entry.extracted.text(name).map(Cow::Borrowed),
        None => Some(lossy(&entry.line)),
    }
}

/// Names and what they are to hold; a name alone holds what is called the same.
fn mapping(section: &Section<'_>, name: &'static str) -> Result<Vec<(Arc<str>, String)>, Problem> {
    let pairs = section.labels(name)?.into_iter();
    Ok(pairs.map(|(name, of)| (Arc::from(name.as_str()), if of.is_empty() { name } else { of })).collect())
}

/// `json`: values by JMESPath.
pub(super) struct Json {
    queries: Vec<(Arc<str>, Query)>,
    source: Option<String>,
    drops_malformed: bool,
}

/// Most queries are paths, for which the library would copy the whole document.
enum Query {
    Path(Vec<Step>),
    Other(jmespath::Expression<'static>),
}

#[derive(Debug)]
enum Step {
    Name(String),
    Index(i64),
}

impl fmt::Debug for Json {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = self.queries.iter().map(|(name, _)| name);
        f.debug_struct("Json")
            .field("source", &self.source)
            .field("names", &names.collect::<Vec<_>>())
            .finish()
    }
}

impl Query {
    fn compile(text: &str) -> Result<Query, String> {
        // Everything goes by the library's grammar, what it refuses first of all.
        let other = jmespath::compile(text).map_err(|error| error.to_string())?;
        Ok(path(text).map_or(Query::Other(other), Query::Path))
    }

    fn find(&self, document: &JsonValue) -> Option<Value> {
        match self {
            Query::Path(steps) => {
                let found = steps.iter().try_fold(document, |value, step| match step {
                    Step::Name(name) => value.get(name),
                    Step::Index(index) => {
                        let items = value.as_array()?;
                        let back = usize::try_from(index.unsigned_abs()).ok()?;
                        items.get(if *index < 0 { items.len().checked_sub(back)? } else { back })
                    }
                });
                Some(to_value(found.unwrap_or(&JsonValue::Null)))
            }
            Query::Other(expression) => {
                let found = expression.search(document).ok()?;
                serde_json::to_value(&*found).ok().map(|found| to_value(&found))
            }
        }
    }
}

/// A query that is a path: `a.b[0]."c.d"`.
fn path(text: &str) -> Option<Vec<Step>> {
    let (mut steps, mut rest) = (Vec::new(), text.trim());
    loop {
        if let Some(quoted) = rest.strip_prefix('"') {
            let (name, after) = quoted.split_once('"')?;
            if name.contains('\\') {
                return None;
            }
            steps.push(Step::Name(name.to_owned()));
            rest = after;
        } else {
            let end = rest.find(|c: char| c != '_' && !c.is_ascii_alphanumeric()).unwrap_or(rest.len());
            let (name, after) = rest.split_at(end);
            if name.is_empty() {
                return None;
            }
            steps.push(Step::Name(name.to_owned()));
            rest = after;
        }
        while let Some(index) = rest.strip_prefix('[') {
            let (number, after) = index.split_once(']')?;
            steps.push(Step::Index(number.parse().ok()?));
            rest = after;
        }
        match rest.strip_prefix('.') {
            Some(after) => rest = after,
            None => return rest.is_empty().then_some(steps),
        }
    }
}

/// What a value of JSON is for later stages: numbers as Go writes them, objects and lists as JSON.
pub(super) fn to_value(json: &JsonValue) -> Value {
    match json {
        JsonValue::Null => Value::Null,
        JsonValue::Bool(truth) => Value::Bool(*truth),
        JsonValue::String(text) => Value::Text(text.clone()),
        JsonValue::Number(number) => {
            Value::Text(number.as_f64().map_or_else(String::new, |f| format!("{f}")))
        }
        JsonValue::Array(_) | JsonValue::Object(_) => {
            let mut out = String::new();
            push_json(&mut out, json);
            Value::Text(out)
        }
    }
}

/// JSON as Go writes it: numbers are floats, `<`, `>` and `&` are escaped.
fn push_json(out: &mut String, json: &JsonValue) {
    match json {
        JsonValue::Null => out.push_str("null"),
        JsonValue::Bool(truth) => out.push_str(if *truth { "true" } else { "false" }),
        JsonValue::Number(number) => {
            let float = number.as_f64().unwrap_or(0.0);
            let plain = float == 0.0 || (1e-6..1e21).contains(&float.abs());
            out.push_str(&if plain { format!("{float}") } else { format!("{float:e}") });
        }
        JsonValue::String(text) => push_text(out, text),
        JsonValue::Array(items) => {
            out.push('[');
            for (at, item) in items.iter().enumerate() {
                out.push_str(if at > 0 { "," } else { "" });
                push_json(out, item);
            }
            out.push(']');
        }
        JsonValue::Object(pairs) => {
            out.push('{');
            for (at, (name, value)) in pairs.iter().enumerate() {
                out.push_str(if at > 0 { "," } else { "" });
                push_text(out, name);
                out.push(':');
                push_json(out, value);
            }
            out.push('}');
        }
    }
}

/// A text as JSON, escaped as Go escapes it.
pub fn push_text(out: &mut String, text: &str) {
    out.push('"');
    for c in text.chars() {
        match c {
            '"' => out.push_str("\\\""),
            '\\' => out.push_str("\\\\"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            '\0'..='\x1f' | '<' | '>' | '&' | '\u{2028}' | '\u{2029}' => {
                out.push_str(&format!("\\u{:04x}", u32::from(c)));
            }
            c => out.push(c),
        }
    }
    out.push('"');
}

impl Json {
    pub(super) fn read(section: &Section<'_>) -> Result<Json, Problem> {
        let expressions = mapping(section, "expressions")?;
        if expressions.is_empty() {
            return Err(missing(section, "`expressions`: a name and where its value stands"));
        }
        let compile = |(name, text): (Arc<str>, String)| match Query::compile(&text) {
            Ok(query) => Ok((name, query)),
            Err(error) => {
                let hint = "names with other characters than letters, digits and `_` stand in double quotes";
                Err(Problem::new(section.line, format!("`{text}` is no JMESPath: {}; {hint}", error.trim())))
            }
        };
        Ok(Json {
            queries: expressions.into_iter().map(compile).collect::<Result<_, _>>()?,
            source: source(section)?,
            drops_malformed: section.truth("drop_malformed")?.unwrap_or(false),
        })
    }
}

impl Stage for Json {
    fn process(&mut self, mut entry: Entry, now: &Now<'_>, next: Next<'_>) {
        let Some(text) = input(&entry, self.source.as_deref()) else { return next(entry) };
        let Ok(document) = serde_json::from_str::<serde_json::Map<_, _>>(&text) else {
            return if self.drops_malformed { now.dropped(entry, "json_stage") } else { next(entry) };
        };
        let document = JsonValue::Object(document);
        for (name, query) in &self.queries {
            if let Some(value) = query.find(&document) {
                entry.extracted.set(name, value);
            }
        }
        next(entry);
    }
}

/// `logfmt`: values of pairs.
#[derive(Debug)]
pub(super) struct Logfmt {
    /// What a value is called later, and by which key it stands.
    mapping: Vec<(Arc<str>, String)>,
    source: Option<String>,
}

impl Logfmt {
    pub(super) fn read(section: &Section<'_>) -> Result<Logfmt, Problem> {
        let mapping = mapping(section, "mapping")?;
        if mapping.is_empty() {
            return Err(missing(section, "`mapping`: a name and the key of its value"));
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

/// The expression of a stage, which it must have.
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

/// `eventlogmessage`: the `Name: value` lines of messages of Windows.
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
            return Err(Problem::new(section.line, format!("`{source}` is no name of a value")));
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

/// Whether a configuration has something else than a map by this name; for stages whose maps may be empty.
pub(super) fn is_map(content: &Content) -> bool {
    matches!(content, Content::Map(_))
}
