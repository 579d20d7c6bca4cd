//! Finds the value of a line for a name in `--columns`.
//!
//! The node's fields omit JSON objects, and all elements of an array but the first, so those come from the line.

use std::borrow::Cow;
use std::collections::BTreeMap;

use grapevine_logql::labels::comparable_name;
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::cli::output::Labels;

/// Each level of nesting is parsed again, so a higher value takes more time and stack for a deeply nested line.
const DEPTH_MAX: usize = 32;
/// The opening braces at which the JSON may start. A higher value allows more in a prefix, and slows down plain text.
const STARTS_MAX: usize = 4;

/// How the keys of a path are written.
#[derive(Clone, Copy)]
enum Spelling {
    /// As in the line, with dots between them.
    Exact,
    Comparable,
}

/// The text of a cell. Several values become a JSON array.
pub(super) fn value<'l>(labels: &'l Labels, line: &str, name: &str) -> Option<Cow<'l, str>> {
    let similar = || labels.iter().find(|(other, _)| is_same_name(other, name)).map(|(_, value)| value);
    let field = labels.get(name).or_else(similar);

    // Keys that differ only in punctuation share one field.
    let may_collide = || name.contains(|character: char| !character.is_alphanumeric()) && line.contains(name);
    let needs_line: bool = field.is_none() || line.contains('[') || may_collide();
    let Some(object) = needs_line.then(|| json_object(line)).flatten() else { return field.map(Cow::from) };

    let values_at = |path: &str, spelling: Spelling| {
        let mut values: Vec<&str> = Vec::new();
        collect(object, (path, spelling), 0, &mut values);
        values
    };

    let mut values: Vec<&str> = values_at(&comparable_name(name), Spelling::Comparable);
    // Otherwise a label or metadata has the same name.
    let is_from_line: bool =
        field.is_none_or(|field| values.len() > 1 && values.iter().any(|value| text(value) == field));
    if values.is_empty() || !is_from_line {
        return field.map(Cow::from);
    }
    if values.len() > 1
        && let exact = values_at(name, Spelling::Exact)
        && !exact.is_empty()
    {
        values = exact;
    }

    match values[..] {
        [value] => Some(text(value).into()),
        _ => Some(format!("[{}]", values.join(",")).into()),
    }
}

fn is_same_name(one: &str, other: &str) -> bool {
    (one.len() == other.len() || !one.is_ascii() || !other.is_ascii())
        && comparable_name(one) == comparable_name(other)
}

fn text(json: &str) -> String {
    serde_json::from_str(json).unwrap_or_else(|_| json.to_owned())
}

fn json_object(line: &str) -> Option<&str> {
    line.match_indices('{').take(STARTS_MAX).find_map(|(start, _)| {
        let mut parser = serde_json::Deserializer::from_str(&line[start..]);
        <&RawValue>::deserialize(&mut parser).ok().map(RawValue::get)
    })
}

/// Adds the values at a path. They stay unparsed, so that numbers keep their digits.
fn collect<'a>(json: &'a str, (path, spelling): (&str, Spelling), depth: usize, values: &mut Vec<&'a str>) {
    if depth > DEPTH_MAX || json == "null" {
        return;
    }

    if let Ok(elements) = serde_json::from_str::<Vec<&RawValue>>(json) {
        for element in elements {
            collect(element.get(), (path, spelling), depth + 1, values);
        }
    } else if path.is_empty() {
        values.push(json);
    } else if let Ok(members) = serde_json::from_str::<BTreeMap<String, &RawValue>>(json) {
        for (key, member) in members {
            let (key, separator) = match spelling {
                Spelling::Exact => (key, '.'),
                Spelling::Comparable => (comparable_name(&key), '_'),
            };
            let Some(rest) = path.strip_prefix(&key) else { continue };

            if let Some(rest) = rest.strip_prefix(separator).or(rest.is_empty().then_some("")) {
                collect(member.get(), (rest, spelling), depth + 1, values);
            }
        }
    }
}
