//! The `json` stage, and how JSON values become text.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use serde_json::Value as JsonValue;
use serde_json::value::RawValue;

use super::extract::{input, mapping};
use super::stage::{Next, Now, Stage, missing, source};
use crate::entry::{Entry, Value};
use crate::loss::{Effect, Loss};
use crate::yaml::{Problem, Section};

const MALFORMED: Loss = Loss {
    effect: Effect::Dropped,
    reason: "json_malformed",
    message: "dropped a line that is not a JSON object, because of drop_malformed",
};

/// `json`: values by JMESPath.
pub(super) struct Json {
    queries: Vec<(Arc<str>, Query)>,
    source: Option<String>,
    drops_malformed: bool,
    /// Reused for every line.
    found: Vec<Option<Value>>,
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
        // The library validates every expression, including simple paths.
        let other = jmespath::compile(text).map_err(|error| error.to_string())?;
        Ok(path(text).map_or(Query::Other(other), Query::Path))
    }

    /// Looks a path up among the fields that a decoder has turned into metadata, labels and the line.
    fn find_in_fields(&self, entry: &Entry) -> Option<Value> {
        let Query::Path(steps) = self else { return None };
        let names: Option<Vec<&str>> = steps
            .iter()
            .map(|step| if let Step::Name(name) = step { Some(name.as_str()) } else { None })
            .collect();
        let name = names?.join("_").replace(['.', '-'], "_");
        let field = entry
            .extracted
            .text(&name)
            .or_else(|| entry.extracted.text(name.strip_prefix('_')?))
            .map(str::to_owned);
        let line = || {
            ["message", "short_message", "body"]
                .contains(&name.as_str())
                .then(|| String::from_utf8_lossy(&entry.line).into_owned())
        };
        field.or_else(line).map(Value::Text)
    }

    fn find(&self, document: &JsonValue, text: &str) -> Option<Value> {
        match self {
            Query::Path(steps) => {
                let found = steps.iter().try_fold(document, |value, step| match step {
                    Step::Name(name) => value.get(name),
                    Step::Index(index) => item(value.as_array()?, *index),
                });
                // The parser rounds integers that do not fit in 64 bits.
                let is_rounded =
                    |value: &JsonValue| value.is_f64() && value.as_f64().map(f64::abs) > Some(9e18);
                if let Some(digits) =
                    found.filter(|value| is_rounded(value)).and_then(|_| integer_literal(text, steps))
                {
                    return Some(Value::Text(digits.to_owned()));
                }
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

/// Converts a JSON value to an extracted value. Integers stay exact, other numbers are formatted as in Go, and objects
/// and arrays become JSON text.
pub(super) fn to_value(json: &JsonValue) -> Value {
    match json {
        JsonValue::Null => Value::Null,
        JsonValue::Bool(truth) => Value::Bool(*truth),
        JsonValue::String(text) => Value::Text(text.clone()),
        JsonValue::Number(number) if !number.is_f64() => Value::Text(number.to_string()),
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

/// JSON as Go writes it, except that integers are exact. `<`, `>` and `&` are escaped.
fn push_json(out: &mut String, json: &JsonValue) {
    match json {
        JsonValue::Null => out.push_str("null"),
        JsonValue::Bool(truth) => out.push_str(if *truth { "true" } else { "false" }),
        JsonValue::Number(number) if !number.is_f64() => out.push_str(&number.to_string()),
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
            return Err(missing(section, "`expressions`, a map from names to JMESPath expressions"));
        }
        let compile = |(name, text): (Arc<str>, String)| match Query::compile(&text) {
            Ok(query) => Ok((name, query)),
            Err(error) => {
                let hint =
                    "put keys in double quotes if they contain characters other than letters, digits and `_`";
                Err(Problem::new(
                    section.line,
                    format!("invalid JMESPath expression `{text}`: {}; {hint}", error.trim()),
                ))
            }
        };
        Ok(Json {
            queries: expressions.into_iter().map(compile).collect::<Result<_, _>>()?,
            source: source(section)?,
            drops_malformed: section.truth("drop_malformed")?.unwrap_or(false),
            found: Vec::new(),
        })
    }
}

impl Stage for Json {
    fn process(&mut self, mut entry: Entry, now: &Now<'_>, next: Next<'_>) {
        // The values are collected apart from the entry, because the text is borrowed from it.
        let mut found = std::mem::take(&mut self.found);
        let Some(text) = input(&entry, self.source.as_deref()) else { return next(entry) };
        let (parsed, sent) =
            (parse_object(&text), entry.extracted.document.as_deref().filter(|_| self.source.is_none()));
        if parsed.is_none() && sent.is_none() {
            if !self.drops_malformed {
                return next(entry);
            }
            now.report(&MALFORMED, &entry, &"");
            return now.dropped(entry, "json_stage");
        }
        let document = sent.and_then(parse_object);
        found.extend(self.queries.iter().map(|(_, query)| {
            let in_line = parsed.as_ref().and_then(|parsed| query.find(parsed, &text));
            let Some(sent) = sent.filter(|_| matches!(in_line, None | Some(Value::Null))) else {
                return in_line;
            };
            let in_document = document.as_ref().and_then(|document| query.find(document, sent));
            in_document
                .filter(|value| *value != Value::Null)
                .or_else(|| query.find_in_fields(&entry))
                .or(in_line)
        }));
        for ((name, _), value) in self.queries.iter().zip(found.drain(..)) {
            if let Some(value) = value {
                entry.extracted.set(name, value);
            }
        }
        self.found = found;
        next(entry);
    }
}

/// Parses a JSON object. An escaped surrogate without its partner, which RFC 8259 allows, becomes U+FFFD.
pub(super) fn parse_object(text: &str) -> Option<JsonValue> {
    let parse = |text: &str| serde_json::from_str(text).ok().map(JsonValue::Object);
    parse(text).or_else(|| parse(&without_lone_surrogates(text)?))
}

/// Returns `None` if the text has none.
fn without_lone_surrogates(text: &str) -> Option<String> {
    let unit = |at: usize| u16::from_str_radix(text.get(at..at + 6)?.strip_prefix("\\u")?, 16).ok();
    let (mut repaired, mut next) = (None::<String>, 0);
    for at in memchr::memchr_iter(b'\\', text.as_bytes()) {
        if at < next {
            continue;
        }
        next = at + 2;
        match (unit(at), unit(at + 6)) {
            (Some(0xd800..=0xdbff), Some(0xdc00..=0xdfff)) => next = at + 12,
            (Some(0xd800..=0xdfff), _) => {
                repaired.get_or_insert_with(|| text.to_owned()).replace_range(at + 2..at + 6, "fffd");
            }
            _ => {}
        }
    }
    repaired
}

/// The digits of the integer at a path, as they are written.
fn integer_literal<'t>(text: &'t str, steps: &[Step]) -> Option<&'t str> {
    let literal = steps.iter().try_fold(text, |text, step| match step {
        Step::Name(name) => {
            serde_json::from_str::<BTreeMap<String, &RawValue>>(text).ok()?.remove(name).map(RawValue::get)
        }
        Step::Index(index) => {
            item(&serde_json::from_str::<Vec<&RawValue>>(text).ok()?, *index).copied().map(RawValue::get)
        }
    })?;
    literal.bytes().all(|byte| byte.is_ascii_digit() || byte == b'-').then_some(literal)
}

/// A negative index counts from the end.
fn item<T>(items: &[T], index: i64) -> Option<&T> {
    let distance = usize::try_from(index.unsigned_abs()).ok()?;
    items.get(if index < 0 { items.len().checked_sub(distance)? } else { distance })
}
