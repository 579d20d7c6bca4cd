//! Runs recorded pushes through the decoder: invalid requests (`tests/ingest/bad_requests.rs`), and cases with Loki's recorded
//! responses (`tests/exam/http_cases.json`).

use std::path::Path;

use bytes::Bytes;
use grapevine_base::config::limits::Limits;
use grapevine_base::config::sections::server::Tenancy;
use serde_json::Value;

use super::bad_requests::BAD_REQUESTS;
use super::error::{ErrorShape, PushError};
use super::labeling::stream_cache::StreamCache;
use super::request::{Context, Endpoint, Headers, accept};
use crate::tenant;

/// Pushes that Loki rejects or silently drops, but Grapevine accepts. The manual lists these kinds.
const ACCEPTED_UNLIKE_LOKI: [&str; 12] = [
    "line number",
    "line null",
    "sm number value",
    "sm nested",
    "sm null",
    "entry object",
    "streams empty",
    "streams null",
    "deflate zlib",
    "sm key sanitising",
    "sm empty key",
    "sm underscore only key",
];

/// Loki accepts this push but finds no line in it. Grapevine finds the lines, which are in the test's future.
const PARSED_UNLIKE_LOKI: &str = "labels string (v0 style)";

/// The conformance suite's `T`, a multiple of ten minutes. The current time is 15 minutes later.
const T: i64 = 1_700_000_400;
const NOW: i64 = (T + 900) * 1_000_000_000;

fn endpoint(path: &str) -> Endpoint {
    match path {
        "/loki/api/v1/push" => Endpoint::Loki,
        "/api/prom/push" => Endpoint::Prom,
        "/otlp/v1/logs" => Endpoint::Otlp,
        other => panic!("no push goes to {other}"),
    }
}

/// Returns the error that a client receives, for a push that is rejected completely or in part.
fn push(endpoint: Endpoint, tenant: &str, headers: Headers<'_>, body: Vec<u8>) -> Result<(), PushError> {
    let limits = Limits { reject_old_samples: true, ..Limits::default() };
    let context = Context { tenant, limits: &limits, cache: &StreamCache::default(), now: NOW };
    let (_, outcome) = accept(endpoint, headers, &Bytes::from(body), &context)?;
    outcome.complaints.error().map_or(Ok(()), Err)
}

#[test]
fn bad_requests_are_rejected_with_their_reason() {
    assert!(BAD_REQUESTS.len() >= 60);
    for request in BAD_REQUESTS {
        let some = |text: &'static str| Some(text).filter(|text| !text.is_empty());
        let headers = Headers {
            content_type: some(request.content_type),
            content_encoding: some(request.content_encoding),
            backfill_shard: None,
        };
        let body = match std::str::from_utf8(request.body) {
            Ok(text) => text.replace("{NOW}", &NOW.to_string()).into_bytes(),
            Err(_) => request.body.to_vec(),
        };
        let Err(error) = push(endpoint(request.path), "t", headers, body) else {
            panic!("taken: {request:?}")
        };
        assert_eq!(error.code.status(), request.status, "{request:?}: {error}");
        assert!(error.message.contains(request.text), "{request:?}: {error}");
    }
}

/// Replaces `${NS+n}`, `${S+n}`, `${RFC+n}`, `${NOWNS+n}` and `${REPEAT c n}`.
fn fill(text: &str) -> String {
    let mut out = String::new();
    let mut rest = text;
    while let Some(start) = rest.find("${") {
        let end = start + rest[start..].find('}').unwrap();
        out.push_str(&rest[..start]);
        let inner = &rest[start + 2..end];
        let number = |text: &str| text.parse::<i64>().unwrap();
        if let Some(repeat) = inner.strip_prefix("REPEAT ") {
            let (what, times) = repeat.split_once(' ').unwrap();
            out.push_str(&what.repeat(times.parse().unwrap()));
        } else if let Some(n) = inner.strip_prefix("NOWNS") {
            out.push_str(&(NOW + number(n)).to_string());
        } else if let Some(n) = inner.strip_prefix("NS") {
            out.push_str(&(T * 1_000_000_000 + number(n)).to_string());
        } else if let Some(n) = inner.strip_prefix("RFC") {
            out.push_str(&jiff::Timestamp::from_second(T + number(n)).unwrap().to_string());
        } else {
            out.push_str(&(T + number(inner.strip_prefix('S').unwrap())).to_string());
        }
        rest = &rest[end + 1..];
    }
    out + rest
}

/// Masks times and runs of one character, as the conformance suite does.
fn mask(text: &str) -> String {
    let times = regex::Regex::new(r"\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d(\.\d+)?( ?\+0000 UTC|Z)").unwrap();
    let mut masked = times.replace_all(text, "<TIME>").into_owned();
    for c in ["a", "v", "x"] {
        let long = regex::Regex::new(&format!("{c}{{501,}}")).unwrap();
        masked = long.replace_all(&masked, format!("<REPEAT {c}>")).into_owned();
    }
    masked
}

fn encode(body: &str, encoding: Option<&str>) -> Vec<u8> {
    use std::io::Write;
    let level = flate2::Compression::fast();
    let mut out = Vec::new();
    let bytes = body.as_bytes();
    match encoding {
        None => out.extend_from_slice(bytes),
        Some("gzip") => flate2::write::GzEncoder::new(&mut out, level).write_all(bytes).unwrap(),
        Some("deflate") => flate2::write::DeflateEncoder::new(&mut out, level).write_all(bytes).unwrap(),
        Some("zlib") => flate2::write::ZlibEncoder::new(&mut out, level).write_all(bytes).unwrap(),
        Some(other) => panic!("no encoder for {other}"),
    }
    out
}

/// Reads the tenant from the header and runs the push, which is all that the two scenarios exercise here.
fn answer(case: &Value) -> Result<(), PushError> {
    let header = |name: &str| case["headers"].get(name).and_then(Value::as_str);
    let tenant = tenant::tenant(Tenancy::Header, header("X-Scope-OrgID"))?;
    let headers = Headers {
        content_type: header("Content-Type"),
        content_encoding: header("Content-Encoding"),
        backfill_shard: header("X-Loki-Backfill-Shard"),
    };
    let body = encode(&fill(case["body"].as_str().unwrap_or_default()), case["body_encoding"].as_str());
    push(endpoint(case["path"].as_str().unwrap()), &tenant, headers, body)
}

#[test]
fn push_responses_match_those_recorded_from_loki() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/exam/http_cases.json");
    let text = std::fs::read_to_string(path).unwrap();
    let cases: Vec<Value> = serde_json::from_str(&text).unwrap();
    let mut sat = 0;
    for case in &cases {
        let scenario = case["scenario"].as_str().unwrap();
        // The out-of-order check needs the stream's state, and is done later by `drop_late`.
        let posts = case["method"] == "POST" && case["body"].is_string() && case["name"] != "too far behind";
        if !posts || !(scenario == "push_json" || scenario == "auth") {
            continue;
        }
        sat += 1;
        let (expected, name) = (&case["expect"], &case["name"]);
        if ACCEPTED_UNLIKE_LOKI.iter().any(|taken| name == taken) {
            assert_eq!(answer(case), Ok(()), "{name}");
            continue;
        }
        if name == PARSED_UNLIKE_LOKI {
            assert!(answer(case).is_err_and(|error| error.message.contains("too new")));
            continue;
        }
        let Err(error) = answer(case) else {
            assert_eq!(expected["status"], 204, "{name}");
            continue;
        };
        let got = error.response(ErrorShape::Text);
        assert_eq!(expected["status"], got.status, "{name}: {error}");
        assert_eq!(expected["content_type"], got.content_type, "{name}");
        if case["compare"] != "status" {
            let text = String::from_utf8(got.body).unwrap();
            assert_eq!(expected["text"].as_str().unwrap().trim(), mask(&text).trim(), "{name}");
        }
    }
    assert!(sat >= 70, "{sat}");
}
