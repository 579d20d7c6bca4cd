//! Tests of the mapping from records to entries, for JSON lines and Splunk HEC.

use std::io::Write;

use bytes::Bytes;
use grapevine_base::config::limits::Limits;
use proptest::prelude::*;
use serde_json::{Map, Value, json};

use super::document::{DEPTH_MAX, FIELDS_MAX, PATH_BYTES_MAX};
use super::names::NAMES_MAX;
use super::options::{Options, Protocol};
use super::{body, decode};
use crate::push::batch::PushBatch;
use crate::push::checks::fit::fit_entries;
use crate::push::checks::validate::validate;
use crate::push::error::PushError;
use crate::push::labeling::stream_cache::StreamCache;
use crate::push::receipt::Verdict;
use crate::push::repeats::Claims;
use crate::push::request::Context;
use crate::push::testing::{NOW, SECOND};

/// An entry after validation.
#[derive(Clone, Debug, PartialEq)]
pub(in crate::push) struct Stored {
    /// Nanoseconds after [`NOW`].
    pub(in crate::push) time: i64,
    pub(in crate::push) labels: String,
    pub(in crate::push) line: String,
    pub(in crate::push) metadata: Value,
}

/// Decodes a body, checks that validation rejects nothing, and returns the entries in the order of time.
pub(in crate::push) fn run<T>(
    protocol: Protocol,
    query: &str,
    limits: &Limits,
    body: &[u8],
    decode: impl FnOnce(&Bytes, &Options, &Context<'_>) -> Result<(PushBatch, T), PushError>,
) -> Result<(Vec<Stored>, T), PushError> {
    let parameters: Vec<_> = url::form_urlencoded::parse(query.as_bytes()).into_owned().collect();
    let options = Options::new(protocol, &parameters, Default::default())?;
    let context = Context { tenant: "t", limits, cache: &StreamCache::default(), now: NOW };
    let (mut batch, decoded) =
        decode(&body::text(&Bytes::copy_from_slice(body), None, None)?.bytes, &options, &context)?;
    let mut origin = std::mem::take(&mut batch.origin);
    fit_entries(&mut batch, &mut origin, &context, &|_| false)?;
    assert_eq!(validate(&mut batch, "t", limits, NOW)?.complaints.error(), None);
    Claims::separate(&mut batch, &origin);
    let mut stored = Vec::new();
    for stream in batch.streams() {
        batch.for_each_entry(stream, |entry| {
            stored.push(Stored {
                time: entry.timestamp - NOW,
                labels: stream.labels().to_string(),
                line: String::from_utf8(entry.line.to_vec()).unwrap(),
                metadata: entry.metadata.iter().copied().collect(),
            });
        });
    }
    stored.sort_by_key(|entry| entry.time);
    Ok((stored, decoded))
}

fn stored(protocol: Protocol, query: &str, body: impl AsRef<[u8]>) -> Vec<Stored> {
    run(protocol, query, &Limits::default(), body.as_ref(), decode).unwrap().0
}

fn one(query: &str, document: impl ToString) -> Stored {
    let mut stored = stored(Protocol::JsonLines, query, document.to_string());
    assert_eq!(stored.len(), 1, "{stored:?}");
    stored.remove(0)
}

fn lines(body: impl AsRef<[u8]>) -> Vec<String> {
    stored(Protocol::JsonLines, "", body).into_iter().map(|entry| entry.line).collect()
}

#[test]
fn well_known_fields_become_line_time_and_labels_and_the_others_metadata() {
    let document = json!({
        "@timestamp": "2023-11-14T22:13:19Z", "message": "paid \"in\"\nfull", "log": {"level": "WARNING"},
        "host": {"name": "web1", "ip": ["10.0.0.1"]}, "service.name": "shop", "n": 1.5, "none": null, "empty": {},
    });
    let metadata = json!({
        "level": "warn", "log_level": "WARNING", "host_ip": "[\"10.0.0.1\"]", "n": "1.5", "empty": "{}",
    });
    let labels = r#"{host="web1", job="jsonl", service_name="shop"}"#.to_owned();
    assert_eq!(
        one("", document),
        Stored { time: -SECOND, labels, line: "paid \"in\"\nfull".into(), metadata }
    );
}

#[test]
fn parameters_replace_the_default_fields() {
    let document =
        json!({"text": "a", "message": "b", "at": 1_699_999_999, "host": "h", "k": {"app": 7}, "env": "x"});
    let entry = one(
        "labels=k.app,env,absent&label=env=prod&label=job=cron&message_field=text&time_field=at",
        document,
    );
    assert_eq!(entry.labels, r#"{env="prod", job="cron", k_app="7", service_name="cron"}"#);
    assert_eq!((entry.time, &*entry.line), (-SECOND, "a"));
    assert_eq!(entry.metadata, json!({"message": "b", "host": "h", "env": "x"}));
    for invalid in ["label=host".to_owned(), format!("labels={}", "a,".repeat(65))] {
        assert!(run(Protocol::JsonLines, &invalid, &Limits::default(), b"x", decode).is_err(), "{invalid}");
    }
}

#[test]
fn timestamps_are_read_in_any_unit_and_an_unusable_one_is_kept_as_metadata() {
    for time in [
        json!("2023-11-14T23:13:19.5+01:00"),
        json!("2023-11-14 22:13:19,500"),
        json!(1_699_999_999.5),
        json!("1699999999.500"),
        json!(1_699_999_999_500_i64),
        json!("1699999999500000"),
        json!(1_699_999_999_500_000_000_i64),
        json!("1.6999999995e9"),
    ] {
        let entry = one("", json!({"time": time, "msg": "a"}));
        assert_eq!((entry.time, entry.metadata), (-SECOND / 2, json!({})), "{time}");
    }
    for time in ["yesterday", "0.25", "12", "-1699999999", "2023-11-14", "1970-01-01T00:00:01Z"] {
        let entry = one("", json!({"time": time, "msg": "a"}));
        assert_eq!((entry.time, entry.metadata), (0, json!({"time": time})));
    }
}

#[test]
fn a_time_in_the_future_remains_a_field_and_counts_only_if_there_is_no_other() {
    let future = "2024-01-01T01:00:00+01:00";

    let entry = one("", json!({"time": future, "msg": "a"}));
    let metadata = json!({"time": future, "original_timestamp": "2024-01-01T00:00:00Z"});
    assert_eq!((entry.time, entry.metadata), (0, metadata));

    let entry = one("", json!({"time": future, "date": 1_699_999_999, "msg": "a"}));
    assert_eq!((entry.time, entry.metadata), (-SECOND, json!({"time": future})));
}

#[test]
fn a_level_is_added_without_replacing_what_was_sent() {
    let metadata = |name: &str, level: Value| one("", json!({name: level, "msg": "a"})).metadata;
    assert_eq!(metadata("level", json!("INFO")), json!({"level": "INFO"}));
    assert_eq!(metadata("level", json!(50)), json!({"level": "50", "detected_level": "error"}));
    assert_eq!(metadata("priority", json!("crit")), json!({"priority": "crit", "level": "critical"}));
    assert_eq!(metadata("priority", json!("high")), json!({"priority": "high"}));
}

#[test]
fn names_that_collide_get_a_suffix() {
    let entry = one("", r#"{"msg":"m","a":{"b":1},"a-b":2,"a_b":3,"a_b_2":4,"msg":"again"}"#);
    assert_eq!(entry.metadata, json!({"a_b": "3", "a_b_2": "4", "a_b_3": "1", "a_b_4": "2", "msg": "again"}));
}

#[test]
fn a_value_that_is_too_long_for_a_label_stays_metadata() {
    let long = "h".repeat(2049);
    let entry = one("", json!({"msg": "a", "hostname": long, "fromhost": "relay"}));
    assert_eq!((entry.labels.contains("relay"), entry.metadata), (true, json!({"hostname": long})));
}

#[test]
fn a_document_that_does_not_fit_the_metadata_limits_is_stored_as_json() {
    let fields = |count: usize| (0..count).map(|n| (format!("f{n}"), json!(n))).collect::<Value>();
    let large = [
        fields(128),
        fields(FIELDS_MAX + 1),
        fields(NAMES_MAX + 1),
        json!("x".repeat(64 << 10)),
        json!({"k".repeat(PATH_BYTES_MAX): 1}),
    ];
    for data in large {
        let rest = r#""message":"m","log":{"level":"error"},"winlog":{"channel":"Security","event_id":4625},"ts":1699999999"#;
        let document = format!(r#"{{"data":{data},{rest}}}"#);
        let entry = one("", &document);
        assert!(entry.line == document && entry.labels.contains(r#"channel="Security""#), "{}", entry.labels);
        assert_eq!((entry.time, entry.metadata), (-SECOND, json!({"level": "error", "event_id": "4625"})));
    }
    let limits = Limits { allow_structured_metadata: false, ..Limits::default() };
    let document = r#"{"msg":"a","level":"info"}"#;
    let (stored, _) = run(Protocol::JsonLines, "", &limits, document.as_bytes(), decode).unwrap();
    assert_eq!((&*stored[0].line, &stored[0].metadata), (document, &json!({})));
}

#[test]
fn objects_beyond_the_depth_limit_are_kept_as_json_text() {
    let nested = |depth: usize| format!("{}1{}", r#"{"a":"#.repeat(depth), "}".repeat(depth));
    let entry = one("", format!(r#"{{"msg":"m","a":{}}}"#, nested(5000)));
    assert_eq!(entry.metadata, json!({["a"; DEPTH_MAX].join("_"): nested(5001 - DEPTH_MAX)}));
}

#[test]
fn every_framing_yields_the_same_lines() {
    let utf16: Vec<u8> =
        "\u{FEFF}{\"msg\":\"é\"}\r\nb\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all("é\nb".as_bytes()).unwrap();
    for body in [
        "é\n\n  \nb".as_bytes(),
        "\u{FEFF}{\"msg\":\"é\"}\r\nb\r\n".as_bytes(),
        r#"{"msg":"é"}{"msg":"b"} "#.as_bytes(),
        "{\n  \"msg\": \"é\"\n}\n{\n  \"msg\": \"b\"\n}".as_bytes(),
        r#" [{"msg":"é"}, "b"] "#.as_bytes(),
        &utf16,
        &gzip.finish().unwrap(),
    ] {
        assert_eq!(lines(body), ["é", "b"], "{}", String::from_utf8_lossy(body));
    }
    assert_eq!(lines(b"{\"msg\":\"\xE9\"}\nb"), ["\u{FFFD}", "b"]);
    assert!(lines("[]").is_empty() && lines("").is_empty());
    let snappy = snap::raw::Encoder::new().compress_vec(b"text").unwrap();
    assert_eq!(body::text(&snappy.into(), Some("snappy"), None).unwrap().bytes, "text");
}

#[test]
fn a_line_that_is_not_a_document_is_stored_as_text_and_affects_no_other_line() {
    for odd in [
        r#"{"msg":"cut"#,
        r#"{"a":["#,
        r#"{"a":1} and text"#,
        "[{worker}] up",
        "[1,2]",
        "  at main()",
        r#"{"n":1}"#,
    ] {
        assert_eq!(lines(format!("{odd}\n{{\"msg\":\"next\"}}\n")), [odd, "next"]);
    }
    // Without the limit on failed scans, each of these lines would read all later ones.
    let lines = lines("{\"a\":[\n".repeat(20_000) + r#"{"msg":"last"}"#);
    assert_eq!((lines.len(), &*lines[20_000]), (20_001, "last"));
}

#[test]
fn repetitions_get_different_timestamps_and_all_entries_keep_their_order() {
    let entry =
        |time: i64, text: &str, n: i64| format!("{}\n", json!({"ts": NOW + time, "msg": text, "n": n}));
    let body =
        [entry(-9, "a", 1), entry(-8, "a", 1), entry(-9, "b", 1), entry(-9, "a", 1), entry(-9, "a", 2)];
    let stored = stored(Protocol::JsonLines, "", body.concat() + "x\nx\n");
    let found: Vec<(i64, &str)> = stored.iter().map(|entry| (entry.time, &*entry.line)).collect();
    assert_eq!(found, [(-9, "a"), (-9, "b"), (-8, "a"), (-8, "a"), (-7, "a"), (0, "x"), (1, "x")]);
}

#[test]
fn verdicts_are_returned_in_the_order_of_the_request() {
    let body = br#"{"host":"a"}{"host":"b"}{"host":"a"}"#;
    let (_, order) = run(Protocol::JsonLines, "", &Limits::default(), body, decode).unwrap();
    let (valid, invalid) = (Verdict::Accepted, Verdict::Invalid);
    assert_eq!(order.verdicts(&[valid, invalid]), [valid, valid, invalid]);
}

#[test]
fn the_envelope_of_a_splunk_event_supplies_labels_and_metadata() {
    let event = |event: Value| {
        let fields = json!({"zone": "a", "message": "f"});
        let envelope =
            json!({"time": "1699999999.000", "host": "h", "source": "s", "fields": fields, "event": event});
        let entry =
            stored(Protocol::SplunkEvents, "host=x&source=y&sourcetype=fw", envelope.to_string()).remove(0);
        assert_eq!(entry.labels, r#"{host="h", job="splunk", service_name="fw", sourcetype="fw"}"#);
        let mut metadata = entry.metadata.as_object().unwrap().clone();
        let shared = ["source", "zone", "message"].map(|name| metadata.remove(name).unwrap());
        assert_eq!((entry.time, shared), (-SECOND, ["s", "a", "f"].map(Value::from)));
        (entry.line, Value::Object(metadata))
    };
    assert_eq!(event(json!("text")), ("text".into(), json!({})));
    assert_eq!(event(json!({"line": "text", "tag": "t"})), ("text".into(), json!({"tag": "t"})));
    assert_eq!(
        event(json!({"severity": "err"})),
        (r#"{"severity":"err"}"#.into(), json!({"level": "error"}))
    );
    assert_eq!(event(json!([1])), ("[1]".into(), json!({})));
    for spread in [r#"{"event":{"a":1},"event.b":2}"#, r#"{"event":{"a":1},"event":{"b":2}}"#] {
        assert_eq!(stored(Protocol::SplunkEvents, "", spread)[0].line, spread);
    }
    let raw = stored(Protocol::SplunkRaw, "index=main&source=y&time=1699999999", "a\nb").remove(1);
    assert_eq!(raw.labels, r#"{index="main", job="splunk", service_name="main"}"#);
    assert_eq!((raw.time, raw.metadata), (-SECOND, json!({"source": "y"})));
}

/// Objects whose keys often have a role or collide.
pub(in crate::push) fn document() -> impl Strategy<Value = Value> {
    let key = || "message|msg|host|name|time|level|event|fields|index|a_b|a\\.b|[ab]|\\PC{0,3}";
    let leaf =
        prop_oneof![".{0,12}".prop_map(Value::from), any::<i16>().prop_map(Value::from), Just(Value::Null)];
    let object = move |value: BoxedStrategy<Value>| {
        prop::collection::vec((key(), value), 0..6).prop_map(Value::from_iter)
    };
    let value = leaf.prop_recursive(3, 16, 4, move |inner| {
        prop_oneof![3 => object(inner.clone()), 1 => prop::collection::vec(inner, 0..3).prop_map(Value::from)]
    });
    object(value.boxed())
}

/// Valid bodies in which some bytes are replaced or removed, and arbitrary bytes.
pub(in crate::push) fn damaged(valid: impl Strategy<Value = String>) -> impl Strategy<Value = Vec<u8>> {
    let byte = prop_oneof![any::<u8>(), prop::sample::select(b"{}[]\"\\,:\n\ru".to_vec())];
    let changes = prop::collection::vec((any::<prop::sample::Index>(), prop::option::of(byte)), 0..5);
    let changed = (valid, changes).prop_map(|(body, changes)| {
        let mut body = body.into_bytes();
        for (at, byte) in changes {
            let at = at.index(body.len() + 1);
            body.splice(at..body.len().min(at + 1), byte);
        }
        body
    });
    prop_oneof![9 => changed, 1 => any::<Vec<u8>>()]
}

/// The values of an object as they are stored: strings without quotes, and arrays as JSON.
fn leaves(object: &Map<String, Value>, found: &mut Vec<String>) {
    for value in object.values() {
        match value {
            Value::Object(inner) if !inner.is_empty() => leaves(inner, found),
            Value::String(text) => found.push(text.clone()),
            Value::Null => {}
            other => found.push(other.to_string()),
        }
    }
}

proptest! {
    #[test]
    fn every_value_of_a_document_is_stored(documents in prop::collection::vec(document(), 1..4), is_splunk: bool) {
        let protocol = if is_splunk { Protocol::SplunkEvents } else { Protocol::JsonLines };
        let wrap = |document: &Value| if is_splunk { json!({"event": document}) } else { document.clone() };
        let body: String = documents.iter().map(|document| wrap(document).to_string()).collect();
        let stored = stored(protocol, "labels=", body);
        prop_assert_eq!(stored.len(), documents.len());
        for (entry, document) in stored.into_iter().zip(&documents) {
            if serde_json::from_str::<Value>(&entry.line).is_ok_and(|line| line == *document) {
                continue;
            }
            let (mut sent, mut kept) = (Vec::new(), vec![entry.line]);
            leaves(document.as_object().unwrap(), &mut sent);
            leaves(entry.metadata.as_object().unwrap(), &mut kept);
            for value in sent {
                let at = kept.iter().position(|kept| *kept == value);
                prop_assert!(at.is_some(), "{value} is missing");
                kept.swap_remove(at.unwrap());
            }
        }
    }

    #[test]
    fn a_damaged_body_is_stored_without_a_panic(
        body in damaged((document(), document(), 0..3).prop_map(|(a, b, form)| match form {
            0 => format!("{a}\n{b:#}"),
            1 => format!("[{a},\"\\n\",{b}]"),
            _ => format!("{}{b}", json!({"time": 1_699_999_999.5, "event": a})),
        })),
        protocol in prop::sample::select(vec![Protocol::JsonLines, Protocol::SplunkEvents]),
    ) {
        // Only bytes that look like compressed or binary data can be rejected.
        let result = run(protocol, "", &Limits::default(), &body, decode);
        let is_text = str::from_utf8(&body).is_ok_and(|text| !text.contains(|c: char| c.is_control() && !c.is_whitespace()));
        let is_binary = !is_text && format!("{result:?}").contains("not text");
        let is_binary = is_binary || grapevine_base::tls::encoding::unmarked_utf16(&body).is_some();
        prop_assert!(result.is_ok() || is_binary || grapevine_pipeline::compression::Codec::of(&body).is_some(), "{result:?}");
    }
}

#[test]
fn documents_are_mapped_as_their_senders_mean_them() {
    let blank = one("", json!({"message": "", "failure": null, "event": {"original": ""}}));
    assert_eq!((blank.line.as_str(), blank.metadata), ("", one("", json!({"msg": "x"})).metadata));
    let collector =
        one("", json!({"body": {"text": "paid"}, "resource": {"attributes": {"service.name": "shop"}}}));
    assert!(collector.line == "paid" && collector.labels.contains("shop"));
    let python = one("", json!({"msg": "x", "level": 40, "levelname": "ERROR"}));
    assert_eq!(python.metadata["detected_level"], "error");
    let event = json!({"event": "2020-01-01T00:00:00Z done"}).to_string();
    assert_eq!(
        stored(Protocol::SplunkEvents, "auto_extract_timestamp=true", event)[0].time,
        1_577_836_800_000_000_000 - NOW
    );
}
