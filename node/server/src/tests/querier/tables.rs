//! Tests that low-volume streams are read from the tables of their packs, and that those never change a result.

use std::collections::BTreeSet;
use std::sync::Arc;

use grapevine_base::policy::Policy;
use grapevine_base::policy::stream_filter::StreamFilter;
use grapevine_logql::log_select::Direction;
use grapevine_logql::memory::{LogWindow, MemoryEntry, MemoryStream};
use grapevine_logql::parse::parse_matchers;
use grapevine_logql::range::Steps;
use grapevine_storage::columns::StoredColumn;
use grapevine_storage::index::Day;
use grapevine_storage::testdata::Random;
use serde_json::Value;

use super::reference::{
    LENGTH, LOG_QUERIES, METRIC_QUERIES, NOW, START, Stored, check_lines, check_numbers, check_numbers_of,
    stored,
};
use super::services::AS_SENT;
use crate::testbed::{SECOND, Testbed};

const DAY: i64 = 86_400 * SECOND;
/// Eight hours before the midnight that precedes `NOW`.
const FIRST: i64 = 1_700_006_400 * SECOND - DAY / 3;
const STREAMS: usize = 120;
const IN_TABLES: &str = "blocks of low-volume streams in the tables of packs";

/// Labels that the queries below read, or that decide the level or the service of a line.
const KINDS: [&[(&str, &str)]; 8] = [
    &[("app", "api"), ("env", "prod"), ("service_name", "api")],
    &[("app", "api"), ("env", "test"), ("service_name", "api")],
    &[("app", "db"), ("env", "prod"), ("service_name", "db")],
    &[("app", "web"), ("service_name", "web")],
    &[("app", "web"), ("level", "error"), ("service_name", "web")],
    &[("app", "web"), ("n", "500"), ("service_name", "web"), ("trace", "t1")],
    &[("app", "x"), ("job", "journal"), ("service_name", "journal"), ("unit", "systemd")],
    &[("app", "x"), ("program", "%LINK-3"), ("service_name", "switch")],
];

const MORE_QUERIES: [&str; 8] = [
    r#"sum by (host) (count_over_time({app=~".+"} [3m]))"#,
    r#"sum by (env) (count_over_time({app=~".+"} | env!="test" [3m]))"#,
    r#"sum by (host, detected_level) (count_over_time({app=~".+", host!="3"} | __search__="" [3m]))"#,
    r#"sum by (detected_service) (count_over_time({app=~".+"} | __search__="service:web OR host:7" [3m]))"#,
    r#"sum(count_over_time({app=~".+"} | __search__="timeout OR 1234" [3m]))"#,
    r#"sum(count_over_time({app=~".+"} | __search__="n=500" [3m]))"#,
    r#"sum(count_over_time({app=~".+"} | logfmt | level="error" [3m]))"#,
    r#"sum by (app) (count_over_time({app=~".+"} | logfmt | n > 1000 | pattern "<first> <_>" | first!="" [3m]))"#,
];

fn labels(stream: usize) -> Vec<(String, String)> {
    let own =
        KINDS[stream % KINDS.len()].iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    let mut labels = Vec::from_iter(own.chain([("host".to_owned(), (stream / KINDS.len()).to_string())]));

    labels.sort();
    labels
}

/// The lines of some streams on two days. Each service has its own kinds of lines, and no two lines share a timestamp.
fn lines(seed: u64, streams: impl Iterator<Item = usize>) -> Vec<Stored> {
    let mut random = Random(seed);
    let mut line = |stream: usize| {
        let kind = (stream % 2 * 2) as u8 + random.below(if stream.is_multiple_of(3) { 4 } else { 2 }) as u8;
        let (_, time, line, metadata) =
            stored((stream, random.below(LENGTH as u64) as i64, kind, random.below(4) == 0));

        (stream, time + random.below(1_000_000) as i64, line, metadata)
    };

    streams.flat_map(|stream| Vec::from_iter((0..60 + stream % 40).map(|_| line(stream)))).collect()
}

async fn push(bed: &Testbed, lines: &[Stored]) {
    let owned = Vec::from_iter((0..STREAMS).map(labels));
    let labels =
        owned.iter().map(|labels| Vec::from_iter(labels.iter().map(|(name, value)| (&**name, &**value))));
    let labels = Vec::from_iter(labels);

    let entries = lines
        .iter()
        .map(|(stream, time, line, metadata)| (&labels[*stream][..], *time, line.clone(), metadata.clone()));
    bed.push(&Vec::from_iter(entries)).await;
}

async fn build_tables(bed: &Testbed) {
    bed.flush().await;
    bed.set_clock(NOW + 2 * DAY);
    bed.node.compactor.slice(0).await.unwrap();
    bed.set_clock(NOW);
}

async fn filled() -> (Testbed, Vec<Stored>) {
    let bed = Testbed::new(NOW, &[AS_SENT]).await;
    let all = lines(1, 0..STREAMS);

    push(&bed, &all).await;
    build_tables(&bed).await;
    (bed, all)
}

fn files(bed: &Testbed) -> Vec<StoredColumn> {
    let of_day = |time| bed.node.index.day(Day::of(time)).unwrap().unwrap().columns().list();

    [START, NOW].into_iter().flat_map(of_day).collect()
}

fn reference(all: &[Stored]) -> Vec<MemoryStream> {
    let mut streams = Vec::from_iter(
        (0..STREAMS).map(|stream| MemoryStream { labels: labels(stream), entries: Vec::new() }),
    );

    for (stream, ts, line, metadata) in BTreeSet::from_iter(all) {
        streams[*stream].entries.push(MemoryEntry {
            ts: *ts,
            line: line.clone().into_bytes(),
            metadata: metadata.clone(),
        });
    }
    streams
}

/// Compares the results of many queries with the reference implementation.
async fn check(bed: &Testbed, all: &[Stored]) {
    let streams = reference(all);

    for (number, query) in (0..).zip(METRIC_QUERIES.iter().chain(&MORE_QUERIES)) {
        let steps = Steps::range(START + number * 7 * SECOND, NOW - 100 * SECOND, 290 * SECOND).unwrap();
        check_numbers(bed, &streams, query, &steps).await;
    }
    for (number, query) in (0..).zip(LOG_QUERIES) {
        let direction = if number % 2 == 0 { Direction::Forward } else { Direction::Backward };
        let [start, end] = [START + number * 50 * SECOND, NOW - 100 * SECOND];

        check_lines(
            bed,
            &streams,
            query,
            LogWindow { start, end, limit: 300, direction, interval: 0, categorize: false },
        )
        .await;
    }
}

async fn chart(bed: &Testbed, search: &str) -> Value {
    let query = format!(
        r#"sum by (detected_level) (count_over_time({{app=~"api|db|web"}} | __search__="{search}" [2h]))"#
    );
    let params = [("query", query.as_str()), ("time", &NOW.to_string()), ("explain", "true")];

    bed.get("/loki/api/v1/query", &params).await["data"].take()
}

fn is_from_tables(chart: &Value) -> bool {
    chart["explain"].to_string().contains(IN_TABLES) && chart["stats"]["summary"]["totalBytesProcessed"] == 0
}

#[tokio::test]
async fn results_from_tables_match_the_reference_implementation() {
    let (bed, all) = filled().await;

    for search in ["", "level:error", "n>100", "timeout", "env:prod OR trace:t1"] {
        let chart = chart(&bed, search).await;
        assert!(is_from_tables(&chart), "{search}: {chart:#}");
    }
    check(&bed, &all).await;
}

#[tokio::test]
async fn late_repeated_and_deleted_lines_count_exactly_beside_a_table() {
    let (bed, mut all) = filled().await;
    let late = lines(2, (0..STREAMS).step_by(7));
    let repeated = Vec::from_iter(all.iter().filter(|line| line.0 % 5 == 0).cloned());

    push(&bed, &late).await;
    push(&bed, &repeated).await;
    all.extend(late);
    check(&bed, &all).await;

    build_tables(&bed).await;
    bed.node.deletes.create("fake", r#"{host=~"2|3"} |= "disk 1""#, 0, NOW).await.unwrap();
    all.retain(|(stream, _, line, _)| !([2, 3].contains(&(stream / KINDS.len())) && line.contains("disk 1")));
    check(&bed, &all).await;
}

#[tokio::test]
async fn a_table_shows_only_the_streams_that_the_caller_may_read() {
    let (bed, mut all) = filled().await;
    let mut filter = StreamFilter::default();
    let mut policy = Policy::default();
    filter.narrow(vec![parse_matchers(r#"{host=~"1.*"}"#).unwrap()]).unwrap();
    policy.allow("fake".into(), filter);
    let restricted = bed.node.querier.restricted(Arc::new(policy));
    all.retain(|line| (line.0 / KINDS.len()).to_string().starts_with('1'));

    for query in MORE_QUERIES {
        let steps = Steps::range(START, NOW, 1200 * SECOND).unwrap();
        check_numbers_of(&restricted, &reference(&all), query, &steps).await;
    }
}

#[tokio::test]
async fn a_compacted_pack_gets_a_table_of_its_own() {
    let bed = Testbed::new(NOW, &[]).await;
    let all = lines(4, 0..STREAMS);
    let packs = || bed.node.index.day(Day::of(START)).unwrap().unwrap().overview().unwrap().packs;

    for half in [0..STREAMS / 2, STREAMS / 2..STREAMS] {
        push(&bed, &Vec::from_iter(all.iter().filter(|line| half.contains(&line.0)).cloned())).await;
        build_tables(&bed).await;
    }
    let expected = chart(&bed, "n>100").await;
    assert!(is_from_tables(&expected) && packs() == 2);

    bed.set_clock(NOW + 2 * DAY);
    bed.node.compactor.compact().await.unwrap();
    assert_eq!(packs(), 1);
    assert_eq!(chart(&bed, "n>100").await["result"], expected["result"]);

    build_tables(&bed).await;
    let compacted = chart(&bed, "n>100").await;
    assert!(is_from_tables(&compacted));
    assert_eq!(compacted["result"], expected["result"]);
}

#[tokio::test]
async fn a_damaged_or_missing_table_changes_no_result_and_is_built_again() {
    let (bed, _) = filled().await;
    let expected = chart(&bed, "n>100").await["result"].take();
    let damages: [fn(&mut Vec<u8>); 4] = [
        Vec::clear,
        |bytes| bytes.truncate(bytes.len() / 2),
        |bytes| bytes[8..].fill(0xff),
        |bytes| bytes[1500..9000].fill(7),
    ];

    for damage in damages {
        for file in files(&bed).into_iter().filter(|file| file.bytes > 20_000) {
            let mut bytes = std::fs::read(&file.path).unwrap();
            damage(&mut bytes);
            std::fs::write(&file.path, bytes).unwrap();
        }

        let damaged = chart(&bed, "n>100").await;
        assert!(!is_from_tables(&damaged));
        assert_eq!(damaged["result"], expected);

        chart(&bed, "").await;
        build_tables(&bed).await;
        let rebuilt = chart(&bed, "n>100").await;
        assert!(is_from_tables(&rebuilt), "{rebuilt:#}");
        assert_eq!(rebuilt["result"], expected);
    }
}

#[tokio::test]
async fn errors_and_patterns_are_the_same_from_tables_and_from_lines() {
    let bed = Testbed::new(NOW, &[AS_SENT]).await;
    let all = lines(3, 0..STREAMS);
    let [start, end] = [START + 100 * SECOND, NOW - 100 * SECOND].map(|time| time.to_string());
    let reports = async || {
        let mut reports = Vec::new();
        for query in [r#"{app=~".+"}"#, r#"{host="4"}"#, r#"{app=~".+"} | __search__="env:prod OR n<900""#] {
            for path in ["/errors", "/messages"] {
                reports.push(bed.get(path, &[("query", query), ("start", &start), ("end", &end)]).await);
            }
        }
        reports
    };

    push(&bed, &all).await;
    let parsed = reports().await;
    assert!(parsed[0].to_string().contains("disk"), "{:#}", parsed[0]);

    build_tables(&bed).await;
    for (found, parsed) in reports().await.iter().zip(&parsed) {
        assert_eq!(found, parsed);
    }
}

/// 300 streams with four lines each, after the background work.
async fn quiet_fleet() -> Testbed {
    let bed = Testbed::new(NOW, &[]).await;
    let hosts = Vec::from_iter((0..300).map(|host| host.to_string()));
    let labels = Vec::from_iter(hosts.iter().map(|host| [("app", "quiet"), ("host", host.as_str())]));
    let lines = labels.iter().flat_map(|labels| {
        let line = |(minute, level)| format!("{level} order {minute} {}", "x".repeat(100));
        [(1, "ERROR"), (9, "INFO"), (10, "ERROR"), (29, "ERROR")]
            .map(|entry| (&labels[..], FIRST + entry.0 * 60 * SECOND, line(entry), Vec::new()))
    });
    bed.push(&Vec::from_iter(lines)).await;
    bed.flush().await;
    bed.set_clock(NOW + 86_400 * SECOND);
    bed.node.compactor.slice(0).await.unwrap();
    bed
}

#[tokio::test]
async fn many_quiet_streams_are_counted_without_their_packs() {
    let bed = quiet_fleet().await;
    bed.lose_packs();

    let query = r#"sum(count_over_time({app="quiet"} | __search__="level:error" [10m] offset 1ns))"#;
    let [start, end] = [600, 1800].map(|seconds| (FIRST + seconds * SECOND).to_string());
    let params = [("query", query), ("start", &start), ("end", &end), ("step", "10m"), ("explain", "true")];
    let data = &bed.get("/loki/api/v1/query_range", &params).await["data"];

    let counts =
        data["result"][0]["values"].as_array().unwrap().iter().map(|point| point[1].as_str().unwrap());
    assert_eq!(Vec::from_iter(counts), ["300"; 3]);
    assert!(data["explain"].to_string().contains(&format!("{IN_TABLES}: 300")), "{data:#}");
}

#[tokio::test]
async fn the_messages_of_many_quiet_streams_are_read_from_columns_and_exact_at_the_edges() {
    let bed = quiet_fleet().await;
    bed.lose_packs();
    let [start, end] = [540, 1740].map(|seconds| (FIRST + seconds * SECOND).to_string());
    let range = [("start", start.as_str()), ("end", &end)];

    let query = r#"sum(count_over_time({app="quiet"} | __search__="level:error" [90s]))"#;
    let data = &bed.get("/loki/api/v1/query", &[("query", query), ("time", &end)]).await["data"];
    assert_eq!(data["result"][0]["value"][1], "300", "{data:#}");

    let data = &bed.get("/messages", &[&range[..], &[("query", r#"{app="quiet"}"#)]].concat()).await["data"];
    assert_eq!((&data["count"], &data["exact"]), (&600.into(), &true.into()), "{data:#}");
}

#[tokio::test]
async fn quiet_streams_with_a_level_or_a_program_in_their_labels_have_the_same_messages_from_columns() {
    let bed = Testbed::new(NOW, &[]).await;
    let kinds = [
        ("job", "x"),
        ("level", "error"),
        ("level", "warn"),
        ("app", "cron"),
        ("app", "sshd"),
        ("unit", "init.scope"),
    ];
    let names = Vec::from_iter((0..60).map(|n| format!("service-{n}")));
    let labels = Vec::from_iter(
        names.iter().zip(kinds.iter().cycle()).map(|(name, kind)| [*kind, ("service_name", name)]),
    );
    let texts = [
        "ready",
        "INFO idle",
        "(root) CMD (backup)",
        "Invalid user ann from 10.0.0.1 port 22",
        "panic: no disk",
    ];
    let lines = labels.iter().flat_map(|labels| {
        let entry =
            |(n, text): (i64, &&str)| (&labels[..], FIRST + n * SECOND, (*text).to_owned(), Vec::new());
        (0..).zip(texts.iter().cycle().take(80)).map(entry)
    });
    bed.push(&Vec::from_iter(lines)).await;

    let [start, end] = [3, 77].map(|seconds| (FIRST + seconds * SECOND).to_string());
    let params = [("query", r#"{service_name=~".+"}"#), ("start", &start), ("end", &end)];
    let parsed = bed.get("/messages", &params).await;
    assert_eq!(parsed["data"]["count"], 60 * 74);

    bed.flush().await;
    bed.set_clock(NOW + 86_400 * SECOND);
    bed.node.compactor.slice(0).await.unwrap();
    assert_eq!(bed.get("/messages", &params).await, parsed);
}

#[tokio::test]
async fn the_text_of_a_quiet_stream_is_read_only_if_the_range_has_a_line() {
    let bed = quiet_fleet().await;

    for (start, end, streams) in [(61, 540, 0), (61, 541, 300), (600, 601, 300), (601, 1740, 0)] {
        let [start, end] = [start, end].map(|seconds| (FIRST + seconds * SECOND).to_string());
        let params = [("query", r#"{app="quiet"}"#), ("start", &start), ("end", &end), ("limit", "999")];
        let data = &bed.get("/loki/api/v1/query_range", &params).await["data"];

        assert_eq!(data["result"].as_array().unwrap().len(), streams);
        assert_eq!(data["stats"]["summary"]["totalBytesProcessed"] == 0, streams == 0);
    }
}
