//! Tests which errors are new, and that the summaries of errors never change a result.

use std::collections::{BTreeMap, BTreeSet};

use grapevine_querier::changes::Period;
use grapevine_querier::columns::cache::is_summary;
use grapevine_querier::errors::{self, ErrorQuery, Purpose};
use grapevine_storage::columns::StoredColumn;
use grapevine_storage::index::Day;
use proptest::prelude::{ProptestConfig, prop, proptest};
use serde_json::{Value, json};

use super::reference::{LABELS, NOW, Stored, push, query_context};
use crate::testbed::{SECOND, Testbed, with_params};

const HOUR: i64 = 3600 * SECOND;
const DAY: i64 = 24 * HOUR;

/// Pushes a line of a service and a host with an age.
async fn log(bed: &Testbed, (service, host): (&str, &str), age: i64, line: &str) {
    bed.push(&[(&[("service_name", service), ("host", host)], NOW - age, line.to_owned(), Vec::new())]).await;
}

async fn request(bed: &Testbed, query: &str, (start, end): (i64, i64)) -> Value {
    bed.get("/errors", &[("query", query), ("start", &start.to_string()), ("end", &end.to_string())]).await
}

/// The rows of the last hour as `STATUS SERVICE: MESSAGE`, after checking that the query of each finds its lines.
pub(super) async fn rows(bed: &Testbed, query: &str) -> Vec<String> {
    let response: Value = request(bed, query, (NOW - HOUR, NOW)).await;
    let mut rows: Vec<String> = Vec::new();

    for row in response["data"]["errors"].as_array().unwrap() {
        let text = |name: &str| row[name].as_str().unwrap();
        let lines: Vec<String> = bed.lines(text("query"), NOW - HOUR, NOW).await;
        assert!(
            row["count"] == lines.len() && lines.iter().any(|line| line == text("sample")),
            "{row} {lines:?}"
        );

        let status: &str = match ["new", "exact", "learning"].map(|name| row[name] == true) {
            _ if !row["surge"].is_null() => "surging",
            [true, true, _] => "new",
            [true, false, _] => "possibly new",
            [false, _, true] => "learning",
            [false, _, false] => "known",
        };
        let cause: &str = if row["clientError"] == true { " by strangers" } else { "" };
        rows.push(format!("{status}{cause} {}: {}", text("service"), text("message")));
    }
    rows
}

/// A service with a known error and one that it has last logged 31 days ago.
async fn shop(settings: &[(&str, &str)]) -> Testbed {
    let bed = Testbed::new(NOW, settings).await;
    log(&bed, ("shop", "a"), 31 * DAY, "ERROR disk 1 is full").await;
    log(&bed, ("shop", "a"), 29 * DAY, "ERROR card 1 was declined").await;
    bed.flush().await;

    log(&bed, ("shop", "b"), 90 * SECOND, "ERROR disk 2 is full").await;
    log(&bed, ("shop", "b"), 60 * SECOND, "ERROR card 2 was declined").await;
    bed
}

const SHOP: [&str; 2] = ["new shop: disk <_> is full", "known shop: card <_> was declined"];

#[tokio::test]
async fn an_error_is_new_unless_its_own_service_has_logged_it_on_some_host() {
    let bed: Testbed = shop(&[]).await;
    log(&bed, ("a.b|(c", "a"), 400 * DAY, "started").await;
    log(&bed, ("a.b|(c", "a"), SECOND, "ERROR card 3 was declined").await;
    log(&bed, ("young", "new"), 6 * DAY, "started").await;
    log(&bed, ("young", "new"), SECOND, "ERROR card 4 was declined").await;
    log(&bed, ("quiet", "a"), SECOND, "WARN card 5 is about to expire").await;

    let [rare, young] =
        ["new a.b|(c", "learning young"].map(|start| format!("{start}: card <_> was declined"));
    assert_eq!(rows(&bed, "").await, [&rare, SHOP[0], SHOP[1], &young]);

    let query =
        ErrorQuery { purpose: Purpose::Errors, ..ErrorQuery::all(Period { start: NOW - HOUR, end: NOW }) };
    let report = errors::find(&bed.node.querier, &query_context(), query).await.unwrap();
    let rows = report.rows.iter().map(|row| (&*row.service, row.is_first, row.previous.is_some()));
    assert_eq!(
        Vec::from_iter(rows),
        [("a.b|(c", true, false), ("shop", true, false), ("shop", false, true), ("young", true, false)]
    );
}

#[tokio::test]
async fn a_service_is_learned_once_its_host_is() {
    let bed = Testbed::new(NOW, &[]).await;
    for (host, days) in [("ancient", 400), ("old", 9), ("young", 6)] {
        log(&bed, ("cron", host), days * DAY, "started").await;
        log(&bed, (&format!("job-{host}"), host), SECOND, "ERROR no disk").await;
    }

    for _ in 0..2 {
        assert_eq!(
            rows(&bed, "").await,
            ["new job-ancient: no disk", "new job-old: no disk", "learning job-young: no disk"]
        );
        bed.flush().await;
    }
}

#[tokio::test]
async fn severe_and_recent_errors_come_first_and_those_of_strangers_last() {
    let bed: Testbed = shop(&[]).await;
    log(&bed, ("raid", "a"), HOUR / 2, "FATAL a disk has failed").await;
    log(&bed, ("ssh", "a"), SECOND, "fatal: Timeout before authentication for 192.0.2.7 port 4100").await;

    let stranger = "new by strangers ssh: fatal: Timeout before authentication for <_> port <_>";
    assert_eq!(rows(&bed, "").await, ["new raid: a disk has failed", SHOP[0], stranger, SHOP[1]]);
}

#[tokio::test]
async fn the_failed_logins_of_strangers_do_not_make_one_from_the_sites_network_known() {
    let bed: Testbed = shop(&[]).await;
    for (age, address) in [(2 * DAY, "203.0.113.7"), (2 * SECOND, "203.0.113.8"), (SECOND, "10.0.0.8")] {
        let line = format!(
            r#"2023-11-14 23:00:00 UTC:{address}(50211):shop@orders:[81]:FATAL:  password authentication failed for user "shop""#
        );
        log(&bed, ("db", "a"), age, &line).await;
    }

    for _ in 0..2 {
        let message = r#"db: password authentication failed for user "<_>""#;
        let expected = [format!("new {message}"), format!("known by strangers {message}")];
        assert_eq!(rows(&bed, r#"{service_name="db"}"#).await, expected);
        bed.flush().await;
    }
}

#[tokio::test]
async fn a_known_error_surges_unless_four_earlier_days_had_a_fifth_as_many() {
    let bed: Testbed = shop(&[]).await;
    let burst = async |age: i64, lines: i64| {
        for minute in 0..lines {
            log(&bed, ("shop", "a"), age + (minute + 2) * 60 * SECOND, "ERROR card 3 was declined").await;
        }
    };
    burst(0, 30).await;

    for days in [2, 3, 20, 25] {
        assert_eq!(rows(&bed, "").await, ["surging shop: card <_> was declined", SHOP[0]], "{days}");
        burst(days * DAY, 7).await;
        bed.flush().await;
        bed.node.compactor.slice(0).await.unwrap();
    }
    assert_eq!(rows(&bed, "").await, SHOP);
}

#[tokio::test]
async fn a_surge_stays_listed_after_a_later_and_larger_burst_of_its_service() {
    for (range, age) in [(6 * HOUR, 4 * HOUR), (HOUR, HOUR / 2)] {
        let bed: Testbed = shop(&[]).await;
        log(&bed, ("shop", "a"), 2 * DAY, "ERROR queue 1 has stalled").await;
        for nth in 0..30 {
            log(&bed, ("shop", "a"), age + nth * 20 * SECOND, "ERROR card 3 was declined").await;
        }
        for nth in 0..200 {
            log(&bed, ("shop", "a"), (60 + nth * 2) * SECOND, "ERROR queue 2 has stalled").await;
        }

        let report = request(&bed, "", (NOW - range, NOW)).await;
        let surging =
            report["data"]["errors"].as_array().unwrap().iter().filter(|row| !row["surge"].is_null());
        assert_eq!(surging.count(), 2, "{report}");
    }
}

#[tokio::test]
async fn a_search_does_not_make_a_known_error_look_new() {
    let bed: Testbed = shop(&[]).await;
    for query in [
        r#"{host="b"}"#,
        r#"{service_name="shop"} |= " 2 ""#,
        r#"{service_name="shop"} | __search__="host:b""#,
    ] {
        assert_eq!(rows(&bed, query).await, SHOP, "{query}");
    }

    // Only a line of another host within the range links the two lines, which are more than 30 days apart.
    log(&bed, ("shop", "a"), 30 * DAY + HOUR / 2, "ERROR disk 3 is full").await;
    assert_eq!(rows(&bed, r#"{host="b"} |= "disk""#).await, [SHOP[0]]);
    log(&bed, ("shop", "c"), HOUR - SECOND, "ERROR disk 4 is full").await;
    assert_eq!(rows(&bed, r#"{host="b"} |= "disk""#).await, ["known shop: disk <_> is full"]);
}

#[tokio::test]
async fn a_service_without_a_name_has_a_history() {
    let bed = Testbed::new(NOW, &[("limits.discover_service_name", "[]")]).await;
    for (host, age) in [("a", 9 * DAY), ("b", SECOND)] {
        bed.push(&[(&[("host", host)], NOW - age, "ERROR no disk".to_owned(), Vec::new())]).await;
    }

    assert_eq!(rows(&bed, r#"{host="b"}"#).await, ["known : no disk"]);
}

#[tokio::test]
async fn failed_requests_are_errors_and_keep_their_level() {
    let bed = Testbed::new(NOW, &[]).await;
    for (age, status) in [(1, 502), (2, 502), (3, 404), (4, 200), (5, 600)] {
        let access = format!(
            r#"192.0.2.7 - - [14/Nov/2023:23:59:00 +0000] "GET /error HTTP/1.1" {status} 17 "-" "curl""#
        );
        log(&bed, ("nginx", "a"), age, &access).await;
        log(
            &bed,
            ("pino", "a"),
            age,
            &json!({"level": 30, "msg": "served", "res": {"statusCode": status}}).to_string(),
        )
        .await;
    }

    assert_eq!(rows(&bed, "").await, ["learning nginx: HTTP 502 GET", "learning pino: served"]);
    assert_eq!(bed.lines(r#"{host="a"} | __search__="level>=error""#, NOW - HOUR, NOW).await, [""; 0]);
}

#[tokio::test]
async fn late_lines_are_history_and_deleted_ones_are_not() {
    let bed: Testbed = shop(&[]).await;
    log(&bed, ("shop", "c"), 2 * DAY, "ERROR disk 3 is full").await;
    bed.flush().await;
    assert!(rows(&bed, "").await.iter().all(|row| row.starts_with("known")));

    for (host, expected) in [("c", "new"), ("a", "learning")] {
        let query = format!(r#"{{host="{host}"}} |= "ERROR""#);
        let deletion: String =
            with_params("/loki/api/v1/delete", &[("query", &query), ("start", "1600000000")]);
        assert!(bed.call("POST", &deletion, None).await.0.is_success());
        assert!(rows(&bed, "").await[0].starts_with(expected));
    }
}

#[tokio::test]
async fn limits_that_cut_the_history_cause_a_warning_only_if_it_is_needed() {
    for limit in [("limits.max_query_lookback", "20d"), ("limits.max_query_bytes_read", "2KB")] {
        let bed: Testbed = shop(&[limit]).await;
        log(&bed, ("shop", "a"), 10 * DAY, &"started ".repeat(1000)).await;
        bed.flush().await;

        let response: Value = request(&bed, "", (NOW - HOUR, NOW)).await;
        assert!(response["warnings"][0].as_str().unwrap().contains("preceding 30 days"), "{response}");
        assert_eq!(response["data"]["history"]["complete"], false);
        assert!(!rows(&bed, "").await.iter().any(|row| row.starts_with("new")));
    }

    let bed: Testbed =
        shop(&[("limits.max_query_lookback", "710h"), ("limits.max_query_length", "2h")]).await;
    let response: Value = request(&bed, r#"{host="b"} |= "card""#, (NOW - HOUR, NOW)).await;
    assert!(response["warnings"].is_null() && response["data"]["errors"][0]["new"] == false, "{response}");
}

#[tokio::test]
async fn an_unreadable_history_is_not_taken_for_an_empty_one() {
    let bed: Testbed = shop(&[]).await;
    bed.lose_packs();

    assert!(rows(&bed, "").await.iter().all(|row| row.starts_with("possibly new")));
    assert!(request(&bed, "", (NOW - HOUR, NOW)).await["warnings"].is_array());
}

/// A text, and its message if it is an error.
const KINDS: [(&str, Option<&str>); 5] = [
    ("ERROR no disk", Some("no disk")),
    ("level=fatal msg=stopped", Some("stopped")),
    ("level=info msg=served status=503", Some("served")),
    ("level=info msg=served status=200", None),
    ("started", None),
];
/// The time of the lines of [`filled`]. They span a midnight.
const FIRST: i64 = NOW - HOUR;

/// Lines so long that a stream has several blocks.
fn padded((stream, second, kind): (usize, i64, usize)) -> Stored {
    (stream, FIRST + second * SECOND, format!("{} \n{}", KINDS[kind].0, "x".repeat(30_000)), Vec::new())
}

async fn store(bed: &Testbed, lines: &[(usize, i64, usize)]) {
    push(bed, &Vec::from_iter(lines.iter().copied().map(padded))).await;
}

/// Compares the counts and the times of the rows with those of a list of lines.
async fn check(bed: &Testbed, lines: &[(usize, i64, usize)], (start, end): (i64, i64)) {
    let mut times: BTreeMap<(&str, &str), Vec<i64>> = BTreeMap::new();
    for (stream, second, kind) in BTreeSet::from_iter(lines) {
        if let Some(message) = KINDS[*kind].1.filter(|_| (start..end).contains(second)) {
            times.entry((LABELS[*stream][2].1, message)).or_default().push(FIRST + second * SECOND);
        }
    }
    let describe = |((service, message), times): (&(&str, &str), &Vec<i64>)| {
        let [first, last] = [times.iter().min(), times.iter().max()].map(|time| time.unwrap().to_string());
        json!([service, message, times.len(), first, last]).to_string()
    };
    let expected = BTreeSet::from_iter(times.iter().map(describe));

    // The line filter passes all lines, but prevents the use of summaries.
    for query in ["", "", r#"{app=~".+"} |= "x""#] {
        let response: Value = request(bed, query, (FIRST + start * SECOND, FIRST + end * SECOND)).await;
        let describe = |row: &Value| {
            json!(["service", "message", "count", "first", "last"].map(|name| &row[name])).to_string()
        };

        assert_eq!(
            BTreeSet::from_iter(response["data"]["errors"].as_array().unwrap().iter().map(describe)),
            expected
        );
        assert!(response["warnings"].is_null(), "{response}");
    }
}

/// A node whose lines are all in one day, and have their summaries.
async fn filled(settings: &[(&str, &str)]) -> (Testbed, Vec<(usize, i64, usize)>) {
    let bed = Testbed::new(NOW, settings).await;
    let lines = Vec::from_iter((0..40).map(|second| (second as usize % 2, second, second as usize % 5)));

    store(&bed, &lines).await;
    bed.flush().await;
    bed.node.compactor.slice(0).await.unwrap();
    (bed, lines)
}

fn files(bed: &Testbed) -> (Vec<StoredColumn>, Vec<StoredColumn>) {
    bed.node.index.day(Day::of(FIRST)).unwrap().unwrap().columns().list().into_iter().partition(is_summary)
}

#[tokio::test]
async fn the_summaries_from_the_background_need_neither_columns_nor_packs() {
    let (bed, _) = filled(&[]).await;
    files(&bed).1.iter().for_each(|bundle| std::fs::remove_file(&bundle.path).unwrap());
    bed.lose_packs();

    let response: Value = request(&bed, "", (FIRST, NOW)).await;
    assert!(response["warnings"].is_null() && response["data"]["services"][0]["count"] == 24, "{response}");
}

#[tokio::test]
async fn the_summaries_of_an_open_block_follow_new_and_late_lines_and_the_time_range() {
    let bed = Testbed::new(NOW, &[]).await;
    let mut lines: Vec<(usize, i64, usize)> = Vec::new();

    for seconds in [100..400, 400..403, 403..700, 50..51] {
        let added = Vec::from_iter(seconds.map(|second| (0, second, second as usize % 5)));
        let short = |(stream, second, kind): &(usize, i64, usize)| {
            (*stream, FIRST + second * SECOND, format!("{} \nx", KINDS[*kind].0), Vec::new())
        };
        push(&bed, &Vec::from_iter(added.iter().map(short))).await;
        lines.extend(added);

        for range in [(0, 900), (117, 390)] {
            check(&bed, &lines, range).await;
        }
    }
}

#[tokio::test]
async fn a_missing_or_damaged_summary_costs_only_time() {
    for damage in [None, Some(0), Some(0xff)] {
        let (bed, lines) = filled(&[]).await;
        for file in files(&bed).0 {
            match damage {
                Some(byte) => std::fs::write(&file.path, vec![byte; file.bytes as usize]).unwrap(),
                None => std::fs::remove_file(&file.path).unwrap(),
            }
        }

        check(&bed, &lines, (0, 3600)).await;
    }
}

#[tokio::test]
async fn a_summary_is_not_used_after_a_change_of_the_formats() {
    let (bed, _) = filled(&[]).await;
    let format = "name = 'shop'\n[[messages]]\npattern = 'started.*'\nfields = { status = '500' }\n";
    let (status, text) = bed.call("PUT", "/formats/shop", Some(json!({"definition": format}))).await;
    assert!(status.is_success(), "{text}");

    assert_eq!(request(&bed, "", (FIRST, NOW)).await["data"]["services"][0]["count"], 32);
}

#[tokio::test]
async fn formats_for_other_streams_outdate_no_summary() {
    let (bed, _) = filled(&[]).await;
    let save = async |name: &str, app: &str| {
        let format = format!(
            "name = '{name}'\nselector = '{{app=\"{app}\"}}'\n[[messages]]\npattern = 'started.*'\n\
             fields = {{ status = '500' }}\n"
        );
        let (status, text) =
            bed.call("PUT", &format!("/formats/{name}"), Some(json!({"definition": format}))).await;
        assert!(status.is_success(), "{text}");
    };
    let count = async || {
        let response: Value = request(&bed, "", (FIRST, NOW)).await;
        assert!(response["warnings"].is_null(), "{response}");
        response["data"]["services"]
            .as_array()
            .unwrap()
            .iter()
            .map(|row| row["count"].as_u64().unwrap())
            .sum::<u64>()
    };

    save("own", LABELS[0][0].1).await;
    let with_format: u64 = count().await;
    assert!(with_format > 24);

    // Without the packs, only summaries can tell the count.
    save("other", "doors").await;
    bed.lose_packs();
    assert_eq!(count().await, with_format);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 8, max_shrink_iters: 50, ..ProptestConfig::default() })]

    #[test]
    fn summaries_count_what_the_lines_do(
        pushes in prop::collection::vec((prop::collection::vec((0..3_usize, 0..1500_i64, 0..5_usize), 1..50), 0..4), 1..4),
        ranges in prop::collection::vec((0..3600_i64, 1..3600_i64), 2),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let bed = Testbed::new(NOW, &[]).await;
            let mut all: Vec<(usize, i64, usize)> = Vec::new();

            for (offset, (lines, then)) in (0..).step_by(1000).zip(pushes) {
                let repeated: usize = all.len().saturating_sub(1);
                all.extend(lines.into_iter().map(|(stream, second, kind)| (stream, second + offset, kind)));
                store(&bed, &all[repeated..]).await;

                match then {
                    0 => bed.seal(),
                    1 => bed.flush().await,
                    _ => {
                        bed.flush().await;
                        bed.node.compactor.slice(0).await.unwrap();
                    }
                }
            }

            for (start, length) in ranges.into_iter().chain([(0, 3600)]) {
                check(&bed, &all, (start, start + length)).await;
            }
        });
    }
}
