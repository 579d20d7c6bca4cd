//! The conformance suites, which compare a real node's responses with those recorded from Loki.
//!
//! The cases and their runners are in `tests/exam`, and the runners need `python3`. Deliberate differences from Loki
//! are listed here with their reasons. A listed case that passes is also an error, so that the list stays accurate.

use std::collections::BTreeMap;
use std::process::Command;

use crate::harness::multi_tenant::Node;

/// Cases of the HTTP suite, as `scenario / name`, that deliberately differ from Loki, with the reason.
const DELIBERATE: [(&str, &str); 19] = [
    ("push_json / line number", ANY_VALUE),
    ("push_json / line null", ANY_VALUE),
    ("push_json / sm number value", ANY_VALUE),
    ("push_json / sm nested", ANY_VALUE),
    ("push_json / sm null", ANY_VALUE),
    ("push_json / entry object", BOTH_SHAPES),
    ("push_json / labels string (v0 style)", BOTH_SHAPES),
    ("push_json / streams empty", NOTHING_TO_REPORT),
    ("push_json / streams null", NOTHING_TO_REPORT),
    ("push_json / deflate zlib", "both forms of deflate are told apart by their first bytes"),
    ("push_json / ooo readback fwd", EQUAL_LINES),
    ("push_json / tfb readback", EQUAL_LINES),
    ("push_json / dup readback", EQUAL_LINES),
    ("push_json / sm key sanitising", ANY_SCRIPT),
    ("push_json / sm key readback", ANY_SCRIPT),
    ("push_json / sm key readback plain", ANY_SCRIPT),
    ("push_json / sm empty key", ANY_SCRIPT),
    ("push_json / sm underscore only key", ANY_SCRIPT),
    ("push_json / sm mixed readback", ANY_SCRIPT),
];
const ANY_VALUE: &str = "a line is not lost because a client writes a number or null where a text belongs";
const BOTH_SHAPES: &str = "Loki refuses these lines, or drops them without a word";
const NOTHING_TO_REPORT: &str = "a client that has nothing to send would try again for ever";
const EQUAL_LINES: &str = "equal lines of one push are separate events";
const ANY_SCRIPT: &str = "metadata named in another script does not cost its line";

/// Queries of the LogQL suite that deliberately differ from Loki: keywords as label names, and an IP address followed
/// by a period.
const LANGUAGE: [&str; 3] = [r#"{on="x"}"#, r#"{drop="x"}"#, "ip("];

/// Loki's limits where Grapevine's defaults are looser: Grapevine accepts late and old entries within retention.
const LOKIS_LIMITS: [&str; 2] = ["limits.reject_old_samples=true", "limits.max_out_of_order_age=1h"];

/// The settings that the LogQL suite needs: old samples, long ranges, no enrichment and no rate limits.
pub const LANGUAGE_LIMITS: [&str; 7] = [
    "limits.discover_log_levels=false",
    "limits.discover_service_name=[]",
    "limits.max_query_length=0",
    "limits.shard_aggregations=[\"approx_topk\"]",
    "limits.ingestion_rate_mb=0",
    "limits.per_stream_rate_limit=0",
    "limits.max_global_streams_per_user=0",
];

/// Runs a suite's runner, and returns its output and whether it succeeded.
pub fn sit(runner: &str, arguments: &[&str]) -> (String, bool) {
    let exam = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/exam");
    let mut python = Command::new("python3");
    let output =
        python.arg("-B").arg(runner).args(arguments).current_dir(exam).output().expect("start python3");
    let text =
        format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    (text, output.status.success())
}

#[test]
fn clients_are_answered_as_loki_answers_them() {
    let node = Node::start(&LOKIS_LIMITS);
    let (text, _) = sit("http_exam.py", &["run", node.port(), "http_cases.json", "-v"]);
    assert!(text.contains("TOTAL"), "the runner did not get to its end:\n{text}");
    let failed = text.lines().filter_map(|line| line.strip_prefix("FAIL "));
    let failed: BTreeMap<&str, ()> = failed.map(|name| (name.trim(), ())).collect();
    let expected: BTreeMap<&str, ()> = DELIBERATE.iter().map(|(name, _)| (*name, ())).collect();
    assert_eq!(failed, expected, "{text}");
}

#[test]
fn logql_means_what_it_means_in_loki() {
    let node = Node::start(&LANGUAGE_LIMITS);
    let address = format!("http://{}", node.address);
    let (text, _) = sit("run_exam.py", &["--addr", &address, "--sample", ".", "-v"]);
    assert!(text.contains("parser "), "the runner did not get to its end:\n{text}");
    let mut failed = text.lines().filter(|line| line.starts_with("FAIL "));
    let other = failed.find(|line| !LANGUAGE.iter().any(|query| line.contains(query)));
    assert_eq!(other, None, "{text}");
}
