//! Splits a line of JSON or logfmt into names and values, to lay out its summary.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use regex::Regex;
use serde_json::value::RawValue;

/// Longer lines are not split.
const LINE_BYTES_MAX: usize = 100_000;
/// An object with a longer name stays one value. This limits the depth, and the memory for the names of its members.
const NAME_BYTES_MAX: usize = 100;

/// A logfmt pair at the start of a text, with the spaces after it.
static PAIR: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r#"^([a-zA-Z_@][\w.@/-]*)=("(?:[^"\\]|\\.)*"|[^\s"]*)(?:\s+|$)"#)
        .expect("the expression is valid")
});

/// A name, with underscores between its parts as in a search, and a value without quotes.
pub(super) type Field = (String, String);

/// The fields of a line. There are none unless the whole line is a JSON object or logfmt.
pub(super) fn fields_of(line: &str) -> Vec<Field> {
    if line.len() > LINE_BYTES_MAX {
        return Vec::new();
    }
    json_fields("", line).or_else(|| logfmt_fields(line)).unwrap_or_default()
}

fn json_fields(prefix: &str, text: &str) -> Option<Vec<Field>> {
    // Raw values keep all digits of a number.
    let members: BTreeMap<String, &RawValue> = serde_json::from_str(text).ok()?;
    let mut fields: Vec<Field> = Vec::new();

    for (key, value) in members {
        let name = format!("{prefix}{}", key.replace('.', "_"));
        let nested =
            if name.len() <= NAME_BYTES_MAX { json_fields(&format!("{name}_"), value.get()) } else { None };

        match nested {
            Some(nested) if !nested.is_empty() => fields.extend(nested),
            _ => fields.push((name, unquoted(value.get()))),
        }
    }
    Some(fields)
}

fn logfmt_fields(line: &str) -> Option<Vec<Field>> {
    let mut fields: Vec<Field> = Vec::new();
    let mut rest = line;

    while !rest.is_empty() {
        let pair = PAIR.captures(rest)?;
        fields.push((pair[1].replace('.', "_"), unquoted(&pair[2])));
        rest = &rest[pair[0].len()..];
    }
    Some(fields)
}

fn unquoted(value: &str) -> String {
    serde_json::from_str::<String>(value).unwrap_or_else(|_| value.to_owned())
}

#[cfg(test)]
mod tests {
    use super::fields_of;

    fn listed(line: &str) -> Vec<String> {
        fields_of(line).into_iter().map(|(name, value)| format!("{name}: {value}")).collect()
    }

    #[test]
    fn only_whole_lines_of_json_or_logfmt_have_fields() {
        let json = r#"{"a":{"b.c":"x y"},"id":123456789012345678901234567890,"z":{}}"#;
        assert_eq!(listed(json), ["a_b_c: x y", "id: 123456789012345678901234567890", "z: {}"]);
        assert_eq!(listed(r#"b="say \"hi\"" a.c=1 d="#), [r#"b: say "hi""#, "a_c: 1", "d: "]);

        for line in ["", "status=502 /cart", r#"{"a":1} more"#, r#"a="open"#, "[1]"] {
            assert!(fields_of(line).is_empty(), "{line}");
        }
    }

    #[test]
    fn a_deeply_nested_object_stays_one_value() {
        let line = format!("{}1{}", r#"{"":"#.repeat(2000), "}".repeat(2000));
        let fields = fields_of(&line);

        assert_eq!(fields.len(), 1);
        assert!(fields[0].1.starts_with('{'));
    }
}
