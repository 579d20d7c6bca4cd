//! Compares an answer with the frozen one.

use serde_json::{Value, json};

/// Describes each difference in a line that starts with `path`. An object may gain members, and an array is a set.
pub fn differences(path: &str, frozen: &Value, current: &Value) -> Vec<String> {
    match (frozen, current) {
        (Value::Object(members), Value::Object(_)) => members
            .iter()
            .flat_map(|(name, value)| differences(&format!("{path} {name}"), value, &current[name]))
            .collect(),
        (Value::Array(old), Value::Array(new)) => {
            let lost = old.iter().filter(|item| !new.contains(item)).map(|item| ("lacks", item));
            let gained = new.iter().filter(|item| !old.contains(item)).map(|item| ("gains", item));

            lost.chain(gained).map(|(verb, item)| format!("{path} {verb} {}", shown(item))).collect()
        }
        _ if frozen == current => Vec::new(),
        _ => vec![format!("{path} was {}, is {}", shown(frozen), shown(current))],
    }
}

fn shown(value: &Value) -> String {
    match value {
        Value::Null => "missing".to_owned(),
        Value::String(text) => format!("`{text}`"),
        other => other.to_string(),
    }
}

#[test]
fn a_new_field_and_another_order_are_no_difference() {
    let frozen: Value = json!({"fields": {"user": "ada"}, "found": ["a", "b"]});
    let current: Value = json!({"fields": {"user": "ada", "port": "22"}, "found": ["b", "a"]});

    assert_eq!(differences("x:", &frozen, &current), [""; 0]);
}

#[test]
fn a_changed_or_missing_field_and_other_lines_are_differences() {
    let frozen: Value = json!({"fields": {"port": "22", "user": "ada"}, "found": ["a", "b"]});
    let current: Value = json!({"fields": {"user": "bob"}, "found": ["b", "c"]});

    assert_eq!(
        differences("x:", &frozen, &current),
        [
            "x: fields port was `22`, is missing",
            "x: fields user was `ada`, is `bob`",
            "x: found lacks `a`",
            "x: found gains `c`"
        ]
    );
}
