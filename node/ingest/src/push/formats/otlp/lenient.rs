//! Normalizes OTLP JSON for the generated deserializers.
//!
//! Protobuf's JSON mapping, which the collector uses, omits empty fields and allows `null` and numbers as strings. The
//! deserializers accept fewer forms, so one attribute could fail a whole batch. This runs only on input that they reject.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value as Json};

use crate::push::checks::time_units;

/// Numeric fields that may be written as strings. The deserializers already accept both forms for 64-bit fields.
const NUMBERS: [&str; 4] = ["severityNumber", "flags", "droppedAttributesCount", "keyStrindex"];

/// The 64-bit timestamp fields.
const TIMES: [&str; 2] = ["timeUnixNano", "observedTimeUnixNano"];

/// Fills in omitted fields. The JSON parser has already limited the nesting depth.
pub(super) fn complete(value: &mut Json) {
    match value {
        Json::Array(items) => {
            items.retain(|item| !item.is_null());
            items.iter_mut().for_each(complete);
        }
        Json::Object(fields) => {
            fields.retain(|_, value| !value.is_null());
            for (name, value) in fields.iter_mut() {
                complete(value);
                field(name, value);
            }
            double(fields);
        }
        Json::Null | Json::Bool(_) | Json::Number(_) | Json::String(_) => {}
    }
}

fn field(name: &str, value: &mut Json) {
    match (name, value) {
        ("arrayValue" | "kvlistValue", Json::Object(list)) => {
            let values = list.entry("values").or_insert_with(|| Json::Array(Vec::new()));
            if name == "kvlistValue" {
                fill(values, &["key"], &[]);
            }
        }
        ("attributes", attributes) => fill(attributes, &["key"], &[]),
        ("entityRefs", entities) => fill(entities, &["schemaUrl", "type"], &["idKeys", "descriptionKeys"]),
        (name, value) if TIMES.contains(&name) => {
            let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            if text.parse::<u64>().is_err()
                && let Some(time) = time_units::read(&text)
            {
                *value = time.to_string().into();
            }
        }
        (name, value) if NUMBERS.contains(&name) || name == "intValue" => {
            let whole = |number: f64| (number.fract() == 0.0 && number.abs() < 9e15).then_some(number as i64);
            let number = match &*value {
                Json::String(text) => text.parse().ok(),
                value => value.as_f64().and_then(whole),
            };
            if let Some(number) = number {
                *value = number.into();
            }
        }
        ("traceId" | "spanId", Json::String(text)) => {
            if let Some(id) = id(text) {
                *text = id;
            }
        }
        _ => {}
    }
}

/// Converts an ID to hex from base64 (protobuf's standard JSON mapping) or from a UUID with dashes.
fn id(text: &str) -> Option<String> {
    let is_id = |length: usize| length == 16 || length == 8;
    let plain = text.replace('-', "");
    if plain.len().is_multiple_of(2) && is_id(plain.len() / 2) && plain.bytes().all(|c| c.is_ascii_hexdigit())
    {
        return Some(plain);
    }
    let bytes = STANDARD.decode(text).ok().filter(|bytes| is_id(bytes.len()))?;
    Some(bytes.iter().map(|byte| format!("{byte:02x}")).collect())
}

/// Adds these fields, with empty values, to each object of an array that lacks them.
fn fill(objects: &mut Json, texts: &[&str], arrays: &[&str]) {
    for object in objects.as_array_mut().into_iter().flatten().filter_map(Json::as_object_mut) {
        for text in texts {
            object.entry(*text).or_insert_with(|| Json::String(String::new()));
        }
        for array in arrays {
            object.entry(*array).or_insert_with(|| Json::Array(Vec::new()));
        }
    }
}

/// Converts `"doubleValue": "1.5"` to a number. `"NaN"` stays a string, because JSON has no number for it.
fn double(fields: &mut Map<String, Json>) {
    let Some(Json::String(text)) = fields.get("doubleValue") else { return };
    match text.parse::<f64>().ok().and_then(serde_json::Number::from_f64) {
        Some(number) => drop(fields.insert("doubleValue".to_owned(), Json::Number(number))),
        None if ["NaN", "Infinity", "-Infinity"].contains(&text.as_str()) => {
            if let Some(text) = fields.remove("doubleValue") {
                fields.insert("stringValue".to_owned(), text);
            }
        }
        None => {}
    }
}

#[cfg(test)]
mod tests {
    use opentelemetry_proto::tonic::common::v1::any_value::Value;
    use opentelemetry_proto::tonic::common::v1::{AnyValue, ArrayValue, KeyValue, KeyValueList};
    use opentelemetry_proto::tonic::logs::v1::LogRecord;
    use proptest::prelude::*;
    use serde::Deserialize;
    use serde_json::Value as Json;

    use super::complete;

    fn value() -> impl Strategy<Value = AnyValue> {
        let leaf = prop_oneof![
            Just(None),
            "[a-z]{0,3}".prop_map(|text| Some(Value::StringValue(text))),
            any::<bool>().prop_map(|truth| Some(Value::BoolValue(truth))),
            any::<i64>().prop_map(|number| Some(Value::IntValue(number))),
            (-1e9..1e9f64).prop_map(|number| Some(Value::DoubleValue(number))),
        ];
        let any = |value| AnyValue { value };
        leaf.prop_map(any).prop_recursive(3, 12, 3, move |inner| {
            let pair = ("[a-z]{0,2}", prop::option::of(inner.clone())).prop_map(|(key, value)| KeyValue {
                key,
                value,
                ..KeyValue::default()
            });
            prop_oneof![
                prop::collection::vec(inner, 0..3)
                    .prop_map(|values| Value::ArrayValue(ArrayValue { values })),
                prop::collection::vec(pair, 0..3)
                    .prop_map(|values| Value::KvlistValue(KeyValueList { values })),
            ]
            .prop_map(move |value| any(Some(value)))
        })
    }

    /// Removes the fields that protobuf's JSON mapping omits.
    fn remove_default_fields(value: &mut Json) {
        match value {
            Json::Array(items) => items.iter_mut().for_each(remove_default_fields),
            Json::Object(fields) => {
                fields.values_mut().for_each(remove_default_fields);
                let is_empty = |name: &str, value: &Json| match value {
                    Json::Null => true,
                    Json::Array(items) => items.is_empty(),
                    Json::String(text) => text.is_empty() && name != "stringValue",
                    _ => false,
                };
                fields.retain(|name, value| !is_empty(name, value));
            }
            _ => {}
        }
    }

    proptest! {
        #[test]
        fn a_record_without_its_empty_fields_is_the_same_record(body in value(), attribute in value()) {
            let attributes = vec![KeyValue { key: "a".into(), value: Some(attribute), ..KeyValue::default() }];
            let record = LogRecord { body: Some(body), attributes, time_unix_nano: 5, ..LogRecord::default() };
            let mut written = serde_json::to_value(&record).unwrap();
            remove_default_fields(&mut written);
            complete(&mut written);
            let read = LogRecord::deserialize(written.clone());
            prop_assert!(read.is_ok(), "{}: {:?}", written, read);
            let read = read.unwrap();
            prop_assert_eq!((read.time_unix_nano, read.attributes.len()), (5, 1));
        }
    }
}
