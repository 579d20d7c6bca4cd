//! Tests that all kinds of queries agree on the service of a line, whether it comes from a head, a pack, a column or a summary.

use std::collections::BTreeMap;

use serde_json::Value;

use super::columns::text_bytes;
use super::errors::rows;
use super::reference::NOW;
use crate::testbed::{SECOND, Testbed};

const HOUR: i64 = 3600 * SECOND;
const ALL: &str = r#"{service_name=~".+"}"#;
/// Each line is repeated, so that its chunk is large enough for columns.
const COPIES: i64 = 300;

/// With this setting, a node stores `service_name` as release 0.7.0 did.
pub(super) const AS_SENT: (&str, &str) = ("limits.discover_service_name", "[]");

const TRACEBACK: &str =
    "Traceback (most recent call last):\n  File \"a.py\", line 5, in load\nKeyError: 'sku'";

/// The label that names a line's source, its value, the line, and its service.
const LINES: [(&str, &str, &str, &str); 10] = [
    ("unit", "ssh.service", "Server listening", "ssh"),
    ("unit", "backup@1.service", TRACEBACK, "backup"),
    ("unit", "systemd", "backup@1.service: Failed with result 'exit-code'.", "backup"),
    ("unit", "systemd", "sync@1.service: Failed with result 'exit-code'.", "sync"),
    ("unit", "systemd", "Reloading.", "systemd"),
    ("unit", "nginx.service", "ERROR no port", "nginx"),
    ("filename", "/var/log/nginx/error.log", "ERROR no port", "nginx"),
    ("filename", "/var/log/syslog", "Nov 14 23:59:00 a smartd[7]: ERROR a disk has failed", "smartd"),
    ("container", "shop-web-2", "ERROR no cart", "shop-web"),
    ("app", "till", "ERROR no paper", "till"),
];

async fn log(bed: &Testbed, (label, value): (&str, &str), line: &str, times: impl Iterator<Item = i64>) {
    let (job, name) = match (label, value) {
        ("unit", _) => ("journal", "journal"),
        ("filename", path) => ("varlogs", path.split('/').nth(3).unwrap()),
        _ => ("other", value),
    };
    let labels = [("host", "a"), ("job", job), ("service_name", name), (label, value)];

    bed.push(&Vec::from_iter(times.map(|time| (&labels[..], time, line.to_owned(), Vec::new())))).await;
}

/// A small pack gets its columns only once its day is over.
async fn build_columns(bed: &Testbed) {
    bed.set_clock(NOW + 48 * HOUR);
    bed.node.compactor.slice(0).await.unwrap();
    bed.set_clock(NOW);
}

/// Runs a check on unflushed lines, on packs, and on packs with their columns and summaries, with and without the label.
async fn in_every_state(check: impl AsyncFn(&Testbed)) {
    for flags in [Vec::new(), vec![(AS_SENT.0.to_owned(), AS_SENT.1.to_owned())]] {
        let bed = Testbed::new(NOW, &[AS_SENT]).await;
        log(&bed, ("container", "shop-web-1"), "ERROR no cart", [NOW - 240 * HOUR].into_iter()).await;

        let bed = Testbed::open(bed.stop().await.0, NOW, flags).await;
        for (at, (label, value, line, _)) in (0..).zip(LINES) {
            log(&bed, (label, value), line, (1..=COPIES).map(|second| NOW - second * SECOND - at)).await;
        }

        check(&bed).await;
        bed.flush().await;
        check(&bed).await;
        build_columns(&bed).await;
        check(&bed).await;
    }
}

/// The number of different lines of each service.
fn expected_counts() -> BTreeMap<String, i64> {
    let mut counts = BTreeMap::new();

    LINES.iter().for_each(|line| *counts.entry(line.3.to_owned()).or_default() += 1);
    counts
}

/// The number of different lines of a log query.
async fn count(bed: &Testbed, query: &str) -> i64 {
    let query = format!("sum(count_over_time({query} [1h]))");
    let response: Value =
        bed.get("/loki/api/v1/query", &[("query", &query), ("time", &NOW.to_string())]).await;

    response["data"]["result"][0]["value"][1]
        .as_str()
        .map_or(0, |lines| lines.parse::<i64>().unwrap() / COPIES)
}

#[tokio::test]
async fn a_query_groups_and_filters_by_the_detected_service() {
    in_every_state(async |bed| {
        for (labels, stages) in [("", ""), (", detected_level", r#"| __search__="""#)] {
            let query = format!("sum by (detected_service{labels}) (count_over_time({ALL} {stages} [1h]))");
            let response: Value =
                bed.get("/loki/api/v1/query", &[("query", &query), ("time", &NOW.to_string())]).await;

            let mut counts: BTreeMap<String, i64> = BTreeMap::new();
            for series in response["data"]["result"].as_array().unwrap() {
                let lines: i64 = series["value"][1].as_str().unwrap().parse().unwrap();
                *counts
                    .entry(series["metric"]["detected_service"].as_str().unwrap().to_owned())
                    .or_default() += lines / COPIES;
            }
            assert_eq!(counts, expected_counts(), "{query}");
        }

        for (service, lines) in expected_counts() {
            for stage in
                [format!(r#"detected_service="{service}""#), format!(r#"__search__="service={service}""#)]
            {
                assert_eq!(count(bed, &format!("{ALL} | {stage}")).await, lines, "{stage}");
                assert!(!bed.lines(&format!("{ALL} | {stage}"), NOW - HOUR, NOW).await.is_empty(), "{stage}");
            }
        }
    })
    .await;
}

#[tokio::test]
async fn a_count_by_the_label_of_the_service_reads_no_text() {
    let bed = Testbed::new(NOW, &[]).await;
    for (at, (label, value, line, _)) in (0..).zip(LINES) {
        log(&bed, (label, value), line, (1..=COPIES).map(|second| NOW - second * SECOND - at)).await;
    }
    bed.flush().await;
    build_columns(&bed).await;

    let query = format!("sum by (service_name) (count_over_time({ALL} [1h]))");
    let params = [("query", query.as_str()), ("time", &NOW.to_string()), ("explain", "true")];
    let response: Value = bed.get("/loki/api/v1/query", &params).await;

    assert_eq!(response["data"]["result"].as_array().unwrap().len(), expected_counts().len());
    assert_eq!(text_bytes(&response["data"]), 0);
}

#[tokio::test]
async fn equal_blocks_of_two_streams_have_their_own_services() {
    let bed = Testbed::new(NOW, &[]).await;
    for path in ["/var/log/syslog", "/var/log/messages"] {
        log(&bed, ("filename", path), "no header", (1..=COPIES).map(|second| NOW - second * SECOND)).await;
    }
    bed.seal();

    for service in ["syslog", "messages"] {
        assert_eq!(count(&bed, &format!(r#"{ALL} | detected_service="{service}""#)).await, 1, "{service}");
    }
}

#[tokio::test]
async fn stored_names_still_find_their_lines_and_a_unit_has_the_lines_about_it() {
    in_every_state(async |bed| {
        for (search, lines) in [
            ("service:journal", 6),
            ("service:shop-web-2", 1),
            ("-service:backup", 8),
            ("unit:systemd", 3),
            ("unit=backup@1.service", 2),
            ("unit:sync", 1),
        ] {
            assert_eq!(count(bed, &format!(r#"{ALL} | __search__="{search}""#)).await, lines, "{search}");
        }
    })
    .await;
}

#[tokio::test]
async fn errors_are_listed_by_service_and_have_the_history_of_earlier_deployments() {
    in_every_state(async |bed| {
        let mut listed: Vec<String> = rows(bed, "").await;
        listed.sort();

        assert_eq!(
            listed,
            [
                "new backup: Failed with result 'exit-code'.",
                "new backup: Traceback (most recent call last): KeyError: 'sku'",
                "new nginx: no port",
                "new smartd: a disk has failed",
                "new sync: Failed with result 'exit-code'.",
                "new till: no paper",
                "surging shop-web: no cart",
            ]
        );
    })
    .await;
}

#[tokio::test]
async fn the_query_of_each_message_finds_exactly_its_lines() {
    in_every_state(async |bed| {
        let [start, end] = [NOW - HOUR, NOW].map(|time| time.to_string());
        let response: Value = bed.get("/messages", &[("query", ALL), ("start", &start), ("end", &end)]).await;

        let mut counts: BTreeMap<String, i64> = BTreeMap::new();
        for row in
            response["data"]["groups"].as_array().unwrap().iter().flat_map(|group| group.as_array().unwrap())
        {
            let lines: i64 = row["count"].as_i64().unwrap() / COPIES;

            assert_eq!(count(bed, row["query"].as_str().unwrap()).await, lines, "{row}");
            *counts.entry(row["service"].as_str().unwrap().to_owned()).or_default() += lines;
        }
        assert_eq!(counts, expected_counts());
    })
    .await;
}
