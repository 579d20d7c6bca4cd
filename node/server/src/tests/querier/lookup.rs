//! Tests that a lookup by value reads only the chunks that have the value, and that sidecars never change its result.

use std::collections::BTreeSet;
use std::path::PathBuf;

use grapevine_logql::ast::Expr;
use grapevine_querier::response::result::Value;
use grapevine_querier::{LogQuery, Querier};
use grapevine_storage::index::Day;
use grapevine_storage::testdata::Random;

use super::reference::query_context;
use crate::testbed::{Entry, SECOND, Testbed, with_params};

pub(super) const NOW: i64 = 1_700_000_000 * SECOND;
const DAY: i64 = 86_400 * SECOND;
const START: i64 = NOW - 3600 * SECOND;
const STREAMS: u64 = 18;
/// Enough for a Bloom filter in each chunk, and for an n-gram index of the pack.
pub(super) const LINES: u64 = 800;

/// The trace ID of a line.
pub(super) fn trace_id(stream: u64, line: u64) -> String {
    let mut random = Random(stream * LINES + line);
    format!("{:016x}{:016x}", random.draw(), random.draw())
}

/// Flushes a pack with one chunk for each stream. The streams take turns to have their trace IDs in JSON, in logfmt and
/// in structured metadata. Every line has an escaped `&`.
pub(super) async fn fill(bed: &Testbed) {
    for stream in 0..STREAMS {
        let app = format!("app-{stream}");
        let labels = [("app", app.as_str())];
        let entry = |n: u64| {
            let (id, path) = (trace_id(stream, n), r"/api/v1/orders?page=1\u0026size=50\u0026sort=date");
            let (line, metadata) = match stream % 3 {
                0 => (format!(r#"{{"path":"{path}","trace_id":"{id}"}}"#), Vec::new()),
                1 => (format!(r#"path="{path}" trace_id={id}"#), Vec::new()),
                _ => (format!("the request for {path} completed in time"), vec![("trace_id".into(), id)]),
            };
            (&labels[..], START + n as i64 * SECOND, line, metadata)
        };
        bed.push(&Vec::from_iter((0..LINES).map(entry))).await;
    }
    bed.flush().await;
}

/// Returns the timestamps of the matching lines, and the number of chunks that were read.
pub(super) async fn lookup(bed: &Testbed, stages: &str) -> (Vec<i64>, u64) {
    let query = format!(r#"{{app=~".+"}} {stages}"#);
    let Expr::Log(log) = Querier::parse(&query).unwrap() else { panic!("{query} is a log query") };
    let query = LogQuery { log, start: START, end: NOW, limit: 100_000, forward: true, interval: 0 };
    let result = bed.node.querier.lines(&query_context(), query).await.unwrap();
    assert!(result.warnings.is_empty(), "{:?}", result.warnings);
    let Value::Lines(lines) = result.value else { panic!("a log query returns lines") };
    let mut timestamps = Vec::from_iter(lines.iter().map(|line| line.timestamp));
    timestamps.sort_unstable();
    (timestamps, result.stats.chunks - result.stats.chunks_skipped)
}

/// Looks up one line in each way. Returns the number of chunks that each lookup read.
async fn chunks_read(bed: &Testbed) -> Vec<u64> {
    let mut chunks = Vec::new();
    for (stream, filter) in
        [(3, "json | trace_id"), (4, "logfmt | trace_id"), (5, "trace_id"), (6, "__any__"), (8, "__any__")]
    {
        let stages = format!("| {filter}={:?}", trace_id(stream, 7));
        let (found, read) = lookup(bed, &stages).await;
        assert_eq!(found, [START + 7 * SECOND], "{stages}");
        let count = format!(r#"sum(count_over_time({{app=~".+"}} {stages} | drop __error__ [3h]))"#);
        let counted = bed.get("/loki/api/v1/query", &[("query", &count)]).await;
        assert_eq!(counted["data"]["result"][0]["value"][1], "1", "{count}");
        chunks.push(read);
    }
    chunks
}

fn sidecars(bed: &Testbed, kind: &str) -> Vec<PathBuf> {
    let directory = bed.dir.path().join(format!("index/{}/{kind}", Day::of(NOW)));
    std::fs::read_dir(directory).unwrap().map(|file| file.unwrap().path()).collect()
}

#[tokio::test]
async fn a_lookup_reads_one_chunk_with_or_without_bit_sliced_filters() {
    // A chunk whose cached columns were searched does not count as skipped.
    let bed = Testbed::new(NOW, &[("disk.columns_percent", "0")]).await;
    fill(&bed).await;
    assert_eq!(chunks_read(&bed).await, [STREAMS, STREAMS, STREAMS, 7, 6]);
    for filter_bytes_min in [u64::MAX, 0] {
        bed.node.compactor.slice(filter_bytes_min).await.unwrap();
        assert_eq!(chunks_read(&bed).await, [1; 5]);
    }
    assert_eq!(lookup(&bed, r#"| __any__="app-11""#).await.0.len() as u64, LINES);
    assert_eq!(lookup(&bed, r#"| app="app-11""#).await.0.len() as u64, LINES);
}

#[tokio::test]
async fn value_and_escape_indexes_are_rebuilt_on_their_own_and_deleted_with_their_pack() {
    let bed = Testbed::new(NOW, &[]).await;
    let compactor = &bed.node.compactor;
    fill(&bed).await;
    compactor.slice(0).await.unwrap();
    for (kind, without) in [("escapes", [STREAMS, STREAMS, 1, 1, 1]), ("values", [7, 7, 6, 7, 6])] {
        std::fs::write(&sidecars(&bed, kind)[0], "damaged").unwrap();
        assert_eq!(chunks_read(&bed).await, without, "{kind}");
        compactor.slice(0).await.unwrap();
        assert_eq!(chunks_read(&bed).await, [1; 5], "{kind}");
    }
    let before = ["escapes", "values"].map(|kind| (kind, sidecars(&bed, kind)));
    bed.push(&[(&[("app", "late")], START, "line".into(), Vec::new())]).await;
    bed.flush().await;
    bed.set_clock(NOW + DAY);
    compactor.compact().await.unwrap();
    bed.flush().await;
    compactor.slice(0).await.unwrap();
    for (kind, before) in before {
        assert!(sidecars(&bed, kind).len() == 1 && sidecars(&bed, kind) != before, "{kind}");
    }
}

fn generated_value(random: &mut Random) -> String {
    let id = Random(random.below(40)).draw();
    match id % 5 {
        0 => format!("{id:016x}"),
        1 => format!("user-{}@example.org", id % 100_000),
        2 => format!("/cart?item={}&size=<{}>", id % 1_000_000, id % 97),
        3 => format!("Größe \"{id:x}\""),
        _ => ["", "error", "ERROR", "unknown"][(id / 5 % 4) as usize].to_owned(),
    }
}

const NAMES: [&str; 6] =
    ["id", "id_extracted", "user", "level", "detected_level", "detected_level_extracted"];

/// A JSON or logfmt line that may have duplicate keys. One character in `escape_one_in` is a Unicode escape.
fn generated_line(random: &mut Random, escape_one_in: u64) -> String {
    let is_json = random.below(2) == 0;
    let field = |_| {
        let (name, value) = (NAMES[random.below(4) as usize], generated_value(random));
        let encode = |c: char| match c {
            _ if "&<\"".contains(c) || random.below(escape_one_in) == 0 => format!("\\u{:04x}", c as u32),
            _ => c.to_string(),
        };
        let value: String = value.chars().map(encode).collect();
        if is_json { format!(r#""{name}":"{value}""#) } else { format!(r#"{name}="{value}""#) }
    };
    let fields = Vec::from_iter((0..3).map(field));
    if is_json { format!("{{{}}}", fields.join(",")) } else { fields.join(" ") }
}

#[tokio::test]
async fn pruning_changes_no_result_of_generated_lookups() {
    let (bed, mut random) = (Testbed::new(NOW, &[]).await, Random(1));
    let mut stored = Vec::new();
    for stream in 0..40 {
        let (app, own) = (stream.to_string(), generated_value(&mut random));
        let mut labels = vec![("app", app.as_str())];
        labels.extend((stream % 5 == 0 && !own.is_empty()).then(|| (NAMES[stream / 5 % 5], own.as_str())));
        let entry = |n: usize| {
            let line = generated_line(&mut random, if stream % 4 == 0 { 20 } else { u64::MAX });
            let pair = |name: &str| {
                (stream % 3 == 0 && random.below(3) == 0)
                    .then(|| (name.to_owned(), generated_value(&mut random)))
            };
            let metadata = NAMES[..5].iter().copied().filter_map(pair).collect();
            (&labels[..], START + (stream * 10 + n) as i64, line, metadata)
        };
        let mut entries: Vec<Entry<'_>> = (0..5).map(entry).collect();
        // A long line gives some chunks a Bloom filter, and the pack an n-gram index.
        entries
            .extend((stream % 2 == 0).then(|| (&labels[..], START + 999, ". ".repeat(33_000), Vec::new())));
        bed.push(&entries).await;
        stored.extend(entries.into_iter().map(|(labels, timestamp, line, metadata)| {
            let values = labels.iter().map(|(_, value)| (*value).to_owned());
            (timestamp, line, BTreeSet::from_iter(values.chain(metadata.into_iter().map(|pair| pair.1))))
        }));
    }
    let prefixes =
        ["", "| json", "| logfmt", r#"| json id="user""#, "| drop user | logfmt | json", "| keep id, user"];
    let query = |n: usize| {
        let (name, value) = (NAMES[random.below(6) as usize], generated_value(&mut random));
        let name = if n.is_multiple_of(5) { "__any__" } else { name };
        (format!("{} | {name}={value:?}", prefixes[n % 6]), value)
    };
    // Heads have no skip indexes.
    let mut expected = Vec::new();
    for (stages, value) in (0..150).map(query) {
        let found = lookup(&bed, &stages).await.0;
        if stages.contains("__any__") {
            let has =
                stored.iter().filter(|(_, line, values)| line.contains(&value) || values.contains(&value));
            assert_eq!(
                BTreeSet::from_iter(&found),
                has.map(|(timestamp, ..)| timestamp).collect(),
                "{stages}"
            );
        }
        expected.push((stages, found));
    }
    assert!(expected.iter().filter(|(_, found)| !found.is_empty()).count() > 50);
    bed.flush().await;
    let mut chunks = Vec::new();
    for filter_bytes_min in [None, Some(u64::MAX), Some(0)] {
        if let Some(bytes) = filter_bytes_min {
            bed.node.compactor.slice(bytes).await.unwrap();
        }
        let mut total = 0;
        for (stages, expected) in &expected {
            let (found, read) = lookup(&bed, stages).await;
            assert_eq!(found, *expected, "{stages} with {filter_bytes_min:?}");
            total += read;
        }
        chunks.push(total);
    }
    assert!(chunks[0] > chunks[1] && chunks[1] >= chunks[2], "{chunks:?}");
}

#[tokio::test]
async fn a_delete_request_removes_a_value_from_lines_and_metadata() {
    let bed = Testbed::new(NOW, &[]).await;
    let entry = |n: i64, line: &str, id: &str| -> Entry<'static> {
        (&[("app", "a")], START + n, line.into(), vec![("id".into(), id.into())])
    };
    bed.push(&[entry(0, "by ann-4242", "1"), entry(1, "other", "ann-4242"), entry(2, "kept", "ann-42421")])
        .await;
    bed.flush().await;
    let params = [("query", r#"{app="a"} | __any__="ann-4242""#), ("start", "1699990000")];
    assert_eq!(bed.call("POST", &with_params("/loki/api/v1/delete", &params), None).await.0, 204);
    assert_eq!(bed.lines(r#"{app="a"}"#, START, NOW).await, ["kept"]);
    bed.set_clock(NOW + 3 * DAY);
    bed.node.compactor.erase(&bed.node.ingester).await.unwrap();
    assert_eq!(bed.node.metrics.packs_erased.get(), 1);
    assert_eq!(bed.lines(r#"{app="a"}"#, START, NOW).await, ["kept"]);
}
