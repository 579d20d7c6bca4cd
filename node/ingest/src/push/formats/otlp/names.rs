//! Alternative names of fields and severities in OTLP JSON.
//!
//! Senders usually write `timeUnixNano` and `9`. The collector's parser, and therefore Loki, also accepts `time_unix_nano` and
//! `SEVERITY_NUMBER_INFO`.

use grapevine_base::config::suggest::nearest;
use serde_json::Value as Json;

/// The severity names. Each covers four numbers, starting at 1: `WARN` is 13, and `WARN2` is 14.
const SEVERITIES: [&str; 6] = ["TRACE", "DEBUG", "INFO", "WARN", "ERROR", "FATAL"];

/// The fields that contain lines, timestamps and attributes.
const FIELDS: [&str; 13] = [
    "timeUnixNano",
    "body",
    "attributes",
    "key",
    "value",
    "values",
    "stringValue",
    "boolValue",
    "intValue",
    "doubleValue",
    "bytesValue",
    "arrayValue",
    "kvlistValue",
];
/// All other fields of records, resources and their contents.
const OTHERS: [&str; 15] = [
    "observedTimeUnixNano",
    "severityNumber",
    "severityText",
    "droppedAttributesCount",
    "flags",
    "traceId",
    "spanId",
    "eventName",
    "entityRefs",
    "schemaUrl",
    "type",
    "idKeys",
    "descriptionKeys",
    "keyStrindex",
    "stringValueStrindex",
];

/// Finds an unknown field whose name resembles one of [`FIELDS`], and returns both names. The JSON parser has already
/// limited the nesting depth.
pub(super) fn misspelt(value: &Json) -> Option<(String, &'static str)> {
    match value {
        Json::Array(values) => values.iter().find_map(misspelt),
        Json::Object(fields) => fields.iter().find_map(|(written, value)| {
            let name = camel_case(written);
            let is_known = FIELDS.iter().chain(&OTHERS).any(|known| *known == name);
            let meant = if is_known { None } else { nearest(written, FIELDS) };
            meant.map(|meant| (written.clone(), meant)).or_else(|| misspelt(value))
        }),
        Json::Null | Json::Bool(_) | Json::Number(_) | Json::String(_) => None,
    }
}

/// Whether the text may use snake_case field names or severity names. Any record that does has a timestamp, a value or
/// a severity in that form.
pub(super) fn may_need_normalizing(text: &str) -> bool {
    ["_unix_nano\"", "_value\"", "\"SEVERITY_NUMBER_"].iter().any(|part| text.contains(part))
}

/// Converts names to their standard form. Attribute names are values in OTLP, and are not changed.
pub(super) fn normalize_names(value: &mut Json) {
    match value {
        Json::Array(values) => values.iter_mut().for_each(normalize_names),
        Json::Object(fields) => {
            for (name, mut value) in std::mem::take(fields) {
                normalize_names(&mut value);
                let name = camel_case(&name);
                if name == "severityNumber"
                    && let Some(number) = value.as_str().and_then(severity)
                {
                    value = number.into();
                }
                fields.insert(name, value);
            }
        }
        Json::Null | Json::Bool(_) | Json::Number(_) | Json::String(_) => {}
    }
}

pub(super) fn camel_case(name: &str) -> String {
    let mut words = name.split('_');
    let first = words.next().unwrap_or_default().to_owned();
    words.fold(first, |name, word| {
        let (head, rest) = word.split_at_checked(1).unwrap_or((word, ""));
        name + &head.to_ascii_uppercase() + rest
    })
}

/// The number for a severity name, with or without the `SEVERITY_NUMBER_` prefix.
fn severity(name: &str) -> Option<usize> {
    let name = name.to_ascii_uppercase();
    let name = name.strip_prefix("SEVERITY_NUMBER_").unwrap_or(&name);
    if name == "UNSPECIFIED" {
        return Some(0);
    }
    SEVERITIES.iter().enumerate().find_map(|(n, level)| match name.strip_prefix(level)? {
        "" => Some(n * 4 + 1),
        step => ["2", "3", "4"].iter().position(|known| *known == step).map(|step| n * 4 + 2 + step),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{may_need_normalizing, misspelt, normalize_names, severity};

    #[test]
    fn only_fields_similar_to_known_ones_count_as_misspelled() {
        let attribute = |value: &str| json!({"attributes": [{"key": "a", value: {"stringValue": "x"}}]});
        assert_eq!(misspelt(&attribute("vlaue")), Some(("vlaue".to_owned(), "value")));
        assert_eq!(misspelt(&attribute("value")), None);
        assert_eq!(misspelt(&json!({"bdy": {}})), Some(("bdy".to_owned(), "body")));
        assert_eq!(misspelt(&json!({"time_unix_nanos": "1"})).unwrap().1, "timeUnixNano");
        let news = json!({"tags": 1, "id": 1, "kind": 1, "name": 1, "type": 1, "data": 1, "text": 1, "time_unix_nano": 1});
        assert_eq!(misspelt(&news), None);
    }

    #[test]
    fn severities_have_names() {
        for (name, number) in
            [("UNSPECIFIED", Some(0)), ("TRACE", Some(1)), ("WARN2", Some(14)), ("FATAL4", Some(24))]
        {
            assert_eq!(severity(&format!("SEVERITY_NUMBER_{name}")), number, "{name}");
        }
        assert_eq!((severity("WARN"), severity("error")), (Some(13), Some(17)));
        for name in ["SEVERITY_NUMBER_WARN5", "SEVERITY_NUMBER_", "9", "bogus"] {
            assert_eq!(severity(name), None, "{name}");
        }
    }

    #[test]
    fn field_names_are_normalized_and_attribute_names_are_unchanged() {
        let mut record = json!({
            "time_unix_nano": "1", "severity_number": "SEVERITY_NUMBER_ERROR",
            "attributes": [{"key": "a_b", "value": {"string_value": "c_d"}}],
        });
        assert!(may_need_normalizing(&record.to_string()));
        normalize_names(&mut record);
        let usual = json!({
            "timeUnixNano": "1", "severityNumber": 17,
            "attributes": [{"key": "a_b", "value": {"stringValue": "c_d"}}],
        });
        assert_eq!(record, usual);
        assert!(!may_need_normalizing(&usual.to_string()));
    }
}
