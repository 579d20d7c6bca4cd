//! Finds the value of a line for a name in `--columns`.
//!
//! The node's fields omit JSON objects, and all elements of an array but the first, so those come from the line.

use std::collections::BTreeMap;

use grapevine_logql::labels::comparable_name;
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::cli::output::LabelMap;

/// Each level of nesting is parsed again, so a higher value takes more time and stack for a deeply nested line.
const DEPTH_MAX: usize = 32;
/// The opening braces at which the JSON may start. A higher value allows more in a prefix, and slows down plain text.
const STARTS_MAX: usize = 4;

/// The text of a cell. Several values become a JSON array.
pub(super) fn value(labels: &LabelMap, line: &str, name: &str) -> Option<String> {
    let similar = || labels.iter().find(|(other, _)| is_same_name(other, name)).map(|(_, value)| value);
    let field = labels.get(name).or_else(similar);

    let mut values = Vec::new();
    if (field.is_none() || line.contains('['))
        && let Some(object) = json_object(line)
    {
        collect(object, &comparable_name(name), 0, &mut values);
    }

    match (field, values.as_slice()) {
        (_, []) | (Some(_), [_]) => field.cloned(),
        // A label or metadata has the same name.
        (Some(field), _) if !values.iter().any(|value| text(value) == *field) => Some(field.clone()),
        (None, [value]) => Some(text(value)),
        _ => Some(format!("[{}]", values.join(","))),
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

/// Adds the values at a comparable path. They stay unparsed, so that numbers keep their digits.
fn collect<'a>(json: &'a str, path: &str, depth: usize, values: &mut Vec<&'a str>) {
    if depth > DEPTH_MAX || json == "null" {
        return;
    }

    if let Ok(elements) = serde_json::from_str::<Vec<&RawValue>>(json) {
        for element in elements {
            collect(element.get(), path, depth + 1, values);
        }
    } else if path.is_empty() {
        values.push(json);
    } else if let Ok(members) = serde_json::from_str::<BTreeMap<String, &RawValue>>(json) {
        for (key, member) in members {
            let Some(rest) = path.strip_prefix(&comparable_name(&key)) else { continue };

            if let Some(rest) = rest.strip_prefix('_').or(rest.is_empty().then_some("")) {
                collect(member.get(), rest, depth + 1, values);
            }
        }
    }
}
