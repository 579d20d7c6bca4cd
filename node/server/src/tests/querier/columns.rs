//! Tests that cached columns and cached results spare the text, never change a result, and do not outlive their packs.

use std::collections::BTreeSet;
use std::path::PathBuf;

use grapevine_logql::range::Steps;
use serde_json::Value;

use super::reference::{NOW, START, Stored, check_numbers, push, reference};
use crate::testbed::{SECOND, Testbed};

const LINES: i64 = 600;
const BY_STATUS: &str = r#"sum by (status) (count_over_time({app="api"} | json [1m]))"#;

/// One JSON line each second, with metadata.
fn lines(seconds: std::ops::Range<i64>) -> Vec<Stored> {
    let line = |n: i64| {
        let text =
            format!(r#"{{"level":"info","status":{},"user":"u{n}","bytes":{}}}"#, 200 + n % 3 * 150, n * 7);
        (0, START + n * SECOND, text, vec![("shard".to_owned(), (n % 4).to_string())])
    };
    seconds.map(line).collect()
}

/// A node with two packs of one stream.
pub(super) async fn fill(bed: Testbed) -> (Testbed, Vec<Stored>) {
    for half in [0..LINES / 2, LINES / 2..LINES] {
        push(&bed, &lines(half)).await;
        bed.flush().await;
    }
    (bed, lines(0..LINES))
}

/// Runs a range query that starts at a second, and returns the data of the response.
pub(super) async fn run(bed: &Testbed, query: &str, from: i64, step: &str) -> Value {
    let (start, end) = ((START + from * SECOND).to_string(), (START + (from + 900) * SECOND).to_string());
    let params = [("query", query), ("start", &start), ("end", &end), ("step", step), ("explain", "true")];
    let mut response = bed.get("/loki/api/v1/query_range", &params).await;
    assert!(response["warnings"].as_array().is_none_or(Vec::is_empty), "{response}");
    response["data"].take()
}

pub(super) fn text_bytes(data: &Value) -> u64 {
    let line = data["explain"]
        .as_array()
        .unwrap()
        .iter()
        .find_map(|line| line.as_str()?.strip_prefix("blocks read: "));
    line.unwrap().split(['(', ' ']).nth(2).unwrap().parse().unwrap()
}

#[track_caller]
fn explains(data: &Value, text: &str) {
    assert!(data["explain"].to_string().contains(text), "{:#}", data["explain"]);
}

fn column_files(bed: &Testbed) -> Vec<PathBuf> {
    let days = std::fs::read_dir(bed.dir.path().join("index")).unwrap();
    let files =
        days.flat_map(|day| std::fs::read_dir(day.unwrap().path().join("columns")).into_iter().flatten());
    files.map(|file| file.unwrap().path()).collect()
}

async fn check(bed: &Testbed, all: &[Stored], query: &str) {
    let steps = Steps::range(START, START + 900 * SECOND, 60 * SECOND).unwrap();
    check_numbers(bed, &reference(all), query, &steps).await;
}

#[tokio::test]
async fn a_field_is_parsed_once_whatever_later_queries_do_with_it() {
    let (bed, all) = fill(Testbed::new(NOW, &[]).await).await;
    let first = run(&bed, BY_STATUS, 0, "60").await;
    explains(&first, "blocks with cached columns: 0, with new columns 2, read line by line 0");
    assert!(text_bytes(&first) > 0);
    let bed = bed.restart().await;
    for query in [BY_STATUS, r#"sum(sum_over_time({app="api"} | json | status >= 350 | unwrap status [5m]))"#]
    {
        let later = run(&bed, query, 30, "45").await;
        explains(&later, "blocks with cached columns: 2, with new columns 0");
        assert_eq!(text_bytes(&later), 0, "{query}");
        check(&bed, &all, query).await;
    }
}

#[tokio::test]
async fn queries_over_metadata_read_no_text_even_without_a_cache() {
    let (bed, mut all) = fill(Testbed::new(NOW, &[("disk.columns_percent", "0")]).await).await;
    push(&bed, &lines(LINES..LINES + 50)).await;
    all.extend(lines(LINES..LINES + 50));
    bed.seal();
    for query in [
        r#"sum by (shard) (count_over_time({app="api"} [1m]))"#,
        r#"sum by (app) (count_over_time({app="api"} | __search__="" [1m]))"#,
        r#"sum(sum_over_time({app="api"} | shard > 1 | unwrap shard [1m]))"#,
        r#"sum without (detected_level) (count_over_time({app="api"} [1m]))"#,
    ] {
        assert_eq!(text_bytes(&run(&bed, query, 0, "60").await), 0, "{query}");
        check(&bed, &all, query).await;
    }
    explains(
        &run(&bed, BY_STATUS, 0, "60").await,
        "with new columns 1, read line by line 2 (2 without room in the column cache)",
    );
    assert_eq!(column_files(&bed), Vec::<PathBuf>::new());
}

#[tokio::test]
async fn a_lookup_of_another_value_reads_only_the_block_that_has_it() {
    let (bed, all) = fill(Testbed::new(NOW, &[]).await).await;
    let lookup =
        async |user: &str| run(&bed, &format!(r#"{{app="api"}} | json | user="{user}""#), 0, "60").await;
    lookup("u1").await;
    let found = lookup("u599").await;
    assert_eq!(found["result"][0]["values"][0][1], all[599].2);
    assert_eq!(text_bytes(&found) as usize, all[300..].iter().map(|line| line.2.len() + 1).sum::<usize>());
    assert_eq!(text_bytes(&lookup("nobody").await), 0);
}

/// The summary of a column and the search must agree on what a single word is.
#[tokio::test]
async fn a_value_with_any_punctuation_is_found_in_columns_as_in_lines() {
    let bed = Testbed::new(NOW, &[]).await;
    for mark in (' '..='~').filter(|mark| !mark.is_ascii_alphanumeric()) {
        let name = u32::from(mark).to_string();
        let labels = [("app", "api"), ("mark", name.as_str())];
        let line = |n: i64| serde_json::json!({"user": format!("alice{mark}x{}", n % 40)}).to_string();

        bed.push(&Vec::from_iter((0..LINES).map(|n| (&labels[..], START + n * SECOND, line(n), Vec::new()))))
            .await;
    }
    let results = async |filter: &str| {
        let mut all = Vec::new();
        for search in ["user:alice", "user=alice"] {
            let query = format!(
                r#"sum by (mark) (count_over_time({{app="api"}} {filter} | __search__="{search}" [1m]))"#
            );
            all.push(run(&bed, &query, 0, "60").await["result"].take());
        }
        all
    };

    let of_lines = results(r#"|= "user""#).await;
    bed.flush().await;
    bed.node.compactor.slice(0).await.unwrap();

    assert!(!of_lines[0].as_array().unwrap().is_empty());
    assert_eq!(results("").await, of_lines);
}

#[tokio::test]
async fn overlapping_packs_use_columns_unless_they_may_share_an_entry() {
    let (bed, all) = (Testbed::new(NOW, &[]).await, lines(0..LINES));
    for parity in [0, 1] {
        push(&bed, &Vec::from_iter(all.iter().skip(parity).step_by(2).cloned())).await;
        bed.flush().await;
    }
    let lookup = r#"{app="api"} | json | status=500"#;
    let check_both = async |paths: &str| {
        explains(&run(&bed, BY_STATUS, 0, "60").await, paths);
        check(&bed, &all, BY_STATUS).await;
        let expected = all.iter().filter(|line| line.2.contains(":500,")).map(|line| line.2.clone());
        let mut found = bed.lines(lookup, START, START + 300 * SECOND).await;
        found.sort_by_key(|line| all.iter().position(|stored| stored.2 == *line));
        assert_eq!(found, Vec::from_iter(expected.take(100)));
    };
    check_both("with new columns 2, read line by line 0").await;
    explains(&run(&bed, BY_STATUS, 0, "60").await, "with cached results: 2");
    explains(&run(&bed, lookup, 0, "60").await, "with cached columns: 2,");
    push(&bed, &all[2..3]).await;
    check_both("(3 merged with overlapping blocks)").await;
    bed.flush().await;
    check_both("(3 merged with overlapping blocks)").await;
}

#[tokio::test]
async fn a_count_applies_both_a_field_filter_and_a_search_for_any_value() {
    let (bed, _) = fill(Testbed::new(NOW, &[]).await).await;
    // Only the lines of user `u59` and of `u590` to `u599` have this text, and five of them have the status.
    let query = r#"sum(count_over_time({app="api"} | json | status=500 | __any__="u59" [1h]))"#;
    let time = (START + LINES * SECOND).to_string();
    let counted = bed.get("/loki/api/v1/query", &[("query", query), ("time", &time)]).await;
    assert_eq!(counted["data"]["result"][0]["value"][1], "5");
}

#[tokio::test]
async fn explain_says_why_the_lines_are_read() {
    let (bed, _) = fill(Testbed::new(NOW, &[]).await).await;
    let query = r#"sum by (a) (count_over_time({app="api"} | regexp "(?P<a>.)" [1m]))"#;
    explains(&run(&bed, query, 0, "60").await, "columns: none, because columns support only");
    let query = r#"sum(count_over_time({app="api"} |= "u1" | json | status=200 [1m]))"#;
    explains(&run(&bed, query, 0, "60").await, "read line by line 2 (2 searched by a line filter)");
    let query = r#"sum by (a) (count_over_time({app="api"} | json | status=200 | regexp "(?P<a>.)" [1m]))"#;
    explains(&run(&bed, query, 0, "60").await, "the lines are read because columns support only");
}

#[tokio::test]
async fn a_refresh_reuses_results_but_sees_late_lines_compaction_and_deletes() {
    let (bed, mut all) = fill(Testbed::new(NOW, &[]).await).await;
    for query in [BY_STATUS, r#"sum(count_over_time({app="api"} |= "350" [1m]))"#] {
        explains(&run(&bed, query, -60, "60").await, "with cached results: 0");
        let refreshed = run(&bed, query, 0, "60").await;
        explains(&refreshed, "with cached results: 2");
        explains(&refreshed, "blocks read: 0 ");
        check(&bed, &all, query).await;
    }
    all.push((0, START + 5 * SECOND + 1, r#"{"status":404}"#.to_owned(), Vec::new()));
    push(&bed, &all[LINES as usize..]).await;
    check(&bed, &all, BY_STATUS).await;
    bed.flush().await;
    check(&bed, &all, BY_STATUS).await;
    bed.set_clock(NOW + 3 * 86_400 * SECOND);
    bed.node.compactor.compact().await.unwrap();
    check(&bed, &all, BY_STATUS).await;
    bed.node.deletes.create("fake", r#"{app="api"} |= "350,""#, 0, NOW).await.unwrap();
    all.retain(|line| !line.2.contains("350,"));
    check(&bed, &all, BY_STATUS).await;
}

#[tokio::test]
async fn a_result_that_depends_on_the_current_time_is_not_cached() {
    let (bed, _) = fill(Testbed::new(NOW, &[]).await).await;
    let query = r#"sum by (t) (count_over_time({app="api"} | label_format t="{{ unixEpoch now }}" [1m]))"#;
    for now in [NOW, NOW + SECOND] {
        bed.set_clock(now);
        assert_eq!(run(&bed, query, 0, "60").await["result"][0]["metric"]["t"], (now / SECOND).to_string());
    }
}

#[tokio::test]
async fn other_level_settings_do_not_reuse_the_level_column() {
    let (bed, _) = fill(Testbed::new(NOW, &[]).await).await;
    let query = r#"sum by (detected_level) (count_over_time({app="api"} [1m]))"#;
    assert_eq!(run(&bed, query, 0, "60").await["result"].as_array().unwrap().len(), 1);
    let (dir, _) = bed.stop().await;
    let bed = Testbed::open(dir, NOW, vec![("limits.log_level_fields".into(), "['shard']".into())]).await;
    assert_eq!(run(&bed, query, 0, "60").await["result"].as_array().unwrap().len(), 4);
}

#[tokio::test]
async fn damaged_columns_are_built_again() {
    let (bed, all) = fill(Testbed::new(NOW, &[("memory.result_cache_size", "0")]).await).await;
    run(&bed, BY_STATUS, 0, "60").await;
    for path in column_files(&bed) {
        let mut bytes = std::fs::read(&path).unwrap();
        let at = bytes.len() - 5;
        bytes[at] ^= 1;
        std::fs::write(path, bytes).unwrap();
    }
    explains(&run(&bed, BY_STATUS, 0, "60").await, "with new columns 2");
    explains(&run(&bed, BY_STATUS, 0, "60").await, "with cached columns: 2");
    check(&bed, &all, BY_STATUS).await;
}

#[tokio::test]
async fn columns_are_deleted_with_their_packs_and_when_they_have_no_room() {
    let (bed, _) = fill(Testbed::new(NOW, &[]).await).await;
    run(&bed, BY_STATUS, 0, "60").await;
    let built = column_files(&bed).len();
    bed.node.compactor.slice(0).await.unwrap();
    assert!(built > 0 && column_files(&bed).len() == built);
    bed.set_clock(NOW + 3 * 86_400 * SECOND);
    bed.node.compactor.compact().await.unwrap();
    bed.node.compactor.slice(0).await.unwrap();
    assert_eq!(column_files(&bed).len(), 0, "the two packs were replaced by one");
    run(&bed, BY_STATUS, 0, "60").await;
    assert_eq!(column_files(&bed).len(), built / 2);
    let (dir, _) = bed.stop().await;
    let bed = Testbed::open(dir, NOW, vec![("disk.columns_percent".into(), "0".into())]).await;
    bed.node.compactor.slice(0).await.unwrap();
    assert_eq!(column_files(&bed).len(), 0);
}

fn volume(search: &str) -> String {
    format!(r#"sum by (detected_level) (count_over_time({{app="api"}} | __search__="{search}" [1m]))"#)
}

/// A node with a pack for each range, of a size for which columns are built in the background.
async fn with_large_packs(settings: &[(&str, &str)], packs: &[(i64, i64)]) -> (Testbed, Vec<Stored>) {
    let bed = Testbed::new(NOW, settings).await;
    let mut all = Vec::new();

    for (first, end) in packs {
        let mut lines = lines(*first..*end);
        for line in &mut lines {
            line.2 = line.2.replace('}', &format!(r#","message":"{}{}"}}"#, line.1, "x".repeat(4000)));
        }
        push(&bed, &lines).await;
        bed.flush().await;
        all.extend(lines);
    }
    bed.node.compactor.slice(0).await.unwrap();
    (bed, all)
}

async fn reads_text(bed: &Testbed, query: &str) -> bool {
    text_bytes(&run(bed, query, 0, "60").await) > 0
}

#[tokio::test]
async fn a_query_extracts_only_its_own_fields_but_for_all_parsers() {
    let (bed, all) = fill(Testbed::new(NOW, &[]).await).await;
    assert!(reads_text(&bed, BY_STATUS).await);

    for stage in [
        r#"json s="status" | s > 200"#,
        r#"__fields__="*""#,
        r#"__search__="status>200 -absent:1""#,
        "logfmt",
    ] {
        let query = BY_STATUS.replace("json", stage);
        assert!(!reads_text(&bed, &query).await, "{stage}");
        check(&bed, &all, &query).await;
    }
    assert!(reads_text(&bed, &BY_STATUS.replace("status", "level")).await);
}

#[tokio::test]
async fn unflushed_blocks_are_parsed_once() {
    let bed = Testbed::new(NOW, &[]).await;
    push(&bed, &lines(0..LINES)).await;
    bed.seal();

    assert!(reads_text(&bed, &volume("status=500")).await);
    assert!(!reads_text(&bed, &volume("status=200")).await);
}

#[tokio::test]
async fn the_first_query_on_a_new_pack_reads_text_only_for_long_unique_values() {
    let (bed, all) = with_large_packs(&[], &[(0, 300)]).await;

    for query in [
        volume("level:info"),
        volume("bytes>1 shard:1"),
        volume("").replace(r#"| __search__="""#, ""),
        BY_STATUS.to_owned(),
    ] {
        assert!(!reads_text(&bed, &query).await, "{query}");
        check(&bed, &all, &query).await;
    }
    assert_eq!(column_files(&bed).len(), 3, "the bundles, and the summaries of levels and of errors");
    assert!(reads_text(&bed, &volume("message:*")).await);
}

#[tokio::test]
async fn words_clients_and_messages_of_plain_text_are_counted_without_reading_it() {
    let bed = Testbed::new(NOW, &[]).await;
    let line = |n: i64| match n % 3 {
        0 => format!("Failed password for account{} from 192.0.{}.{} port {n} ssh2", n % 7, n % 5, n % 251),
        1 => format!("Accepted password for deploy from 2001:db8::{} port {n} ssh2", n % 2 + 1),
        _ => format!("ERROR timeout of transaction: {n} {}", "and so on ".repeat(300)),
    };
    let all = Vec::from_iter((0..1200).map(|n| (0, START + n * SECOND / 2, line(n), Vec::new())));
    push(&bed, &all).await;
    bed.flush().await;
    bed.node.compactor.slice(0).await.unwrap();

    for (search, needs_text) in [
        ("timeout", false),
        (r#"\"failed password\" OR -account"#, false),
        ("client_ip:192.0.3.3", false),
        ("client_ip:192.0.2.0/24 OR client_ip:2001:db8::1", false),
        ("action:login outcome:failure", false),
        (r#"-log_pattern=\"Failed password for <_> from <_> port <_>\""#, false),
        ("account3", true),
        ("client_port>600", true),
    ] {
        assert_eq!(reads_text(&bed, &volume(search)).await, needs_text, "{search}");
        check(&bed, &all, &volume(search)).await;
    }
}

#[tokio::test]
async fn the_columns_of_the_previous_release_are_replaced_after_a_search_for_a_word() {
    let (bed, all) = with_large_packs(&[], &[(0, 300)]).await;
    let built = BTreeSet::from_iter(column_files(&bed));
    let current = built.iter().max_by_key(|path| path.metadata().unwrap().len()).unwrap();
    let (pack, _) = current.to_str().unwrap().rsplit_once('-').unwrap();
    let former = format!("{pack}-{:032x}", xxhash_rust::xxh3::xxh3_128(b"0.4.0\nbundle"));
    std::fs::rename(current, former).unwrap();

    check(&bed, &all, &volume("status")).await;
    bed.node.compactor.slice(0).await.unwrap();

    assert_eq!(BTreeSet::from_iter(column_files(&bed)), built);
    assert!(!reads_text(&bed, &volume("user")).await);
}

#[tokio::test]
async fn evicted_columns_are_built_again_only_after_a_query_has_needed_one() {
    let (bed, _) = with_large_packs(&[], &[(0, 300)]).await;
    column_files(&bed).iter().for_each(|path| std::fs::remove_file(path).unwrap());

    bed.node.compactor.slice(0).await.unwrap();
    assert!(reads_text(&bed, BY_STATUS).await);
    bed.node.compactor.slice(0).await.unwrap();
    assert!(!reads_text(&bed, &volume("bytes>1")).await);
}

#[tokio::test]
async fn a_damaged_background_column_is_built_again() {
    let (bed, all) = with_large_packs(&[], &[(0, 300)]).await;
    for path in column_files(&bed) {
        let mut bytes = std::fs::read(&path).unwrap();
        let half = bytes.len() / 2;
        bytes[half..].fill(0);
        std::fs::write(path, bytes).unwrap();
    }
    let queries = [volume("bytes>1 user:u7 status:*"), volume("level:info shard:1"), BY_STATUS.to_owned()];

    for _ in 0..2 {
        for query in &queries {
            check(&bed, &all, query).await;
        }
    }
    bed.node.compactor.slice(0).await.unwrap();

    for query in &queries {
        assert!(!reads_text(&bed, query).await, "{query}");
    }
}

#[tokio::test]
async fn a_setting_turns_the_background_columns_off() {
    let (bed, _) = with_large_packs(&[("disk.background_columns", "false")], &[(0, 300)]).await;

    assert_eq!(column_files(&bed), Vec::<PathBuf>::new());
}

#[tokio::test]
async fn compaction_keeps_the_columns_of_the_chunks_that_it_does_not_merge() {
    for (second, is_merged) in [((300, 600), false), ((200, 500), true)] {
        let (bed, mut all) = with_large_packs(&[], &[(0, 300), second]).await;
        all.sort();
        all.dedup();

        bed.set_clock(NOW + 3 * 86_400 * SECOND);
        bed.node.compactor.compact().await.unwrap();

        assert_eq!(bed.node.metrics.packs_merged.get(), 2);
        assert_eq!(reads_text(&bed, BY_STATUS).await, is_merged);
        check(&bed, &all, BY_STATUS).await;
    }
}

#[tokio::test]
async fn a_word_is_found_in_any_spelling_and_in_metadata() {
    let bed = Testbed::new(NOW, &[]).await;
    let texts = [
        "Kick",
        "\u{212a}ic\u{212a}",
        r"\u212Aick",
        "\x1b[1mKICK\x1b[0m",
        "a\nkick",
        "kic",
        "ick",
        "",
        "other",
    ];
    let line = |n: usize| {
        let metadata = Vec::from_iter((n % 7 < 2).then(|| ("kic".to_owned(), texts[n % 8].to_owned() + "!")));
        (0, START + n as i64 * SECOND, ".".repeat(n % 70) + texts[n % 9], metadata)
    };
    let all: Vec<Stored> = (0..600).map(line).collect();
    push(&bed, &all).await;
    bed.flush().await;

    for search in ["kick", "ick -kick", "kick OR other", "ki*ick", "other level:unknown"] {
        check(&bed, &all, &volume(search)).await;
    }
}

#[tokio::test]
async fn a_refresh_parses_only_the_end_of_an_open_block_but_sees_late_lines() {
    let bed = Testbed::new(NOW, &[]).await;
    let mut all = lines(100..LINES);
    push(&bed, &all).await;
    let first = text_bytes(&run(&bed, BY_STATUS, 0, "60").await);

    all.extend(lines(LINES..LINES + 3));
    push(&bed, &lines(LINES..LINES + 3)).await;
    assert!(text_bytes(&run(&bed, BY_STATUS, 0, "60").await) < first / 20);
    check(&bed, &all, BY_STATUS).await;

    all.extend(lines(50..51));
    push(&bed, &lines(50..51)).await;
    for query in
        [BY_STATUS, &volume(""), &volume("status>=500"), r#"sum by (shard) (rate({app="api"} [1m]))"#]
    {
        check(&bed, &all, query).await;
    }
}

/// Lines of 1.8 MB in all.
fn wide_lines() -> Vec<Stored> {
    let line = |n: i64| {
        let level = if n % 8 == 0 { "error" } else { "info" };
        let text = format!("level={level} status={} msg={}", 200 + n % 3 * 150, "x".repeat(400));

        (0, START + n * SECOND / 8, text, Vec::new())
    };

    (0..4096).map(line).collect()
}

#[tokio::test]
async fn one_pass_over_unflushed_lines_serves_the_levels_and_the_fields_in_any_time_range() {
    let bed = Testbed::new(NOW, &[]).await;
    push(&bed, &lines(0..512)).await;
    assert!(reads_text(&bed, &volume("")).await);

    for query in [&volume("status>=500"), &volume("user=u7"), BY_STATUS] {
        assert_eq!(text_bytes(&run(&bed, query, 137, "45").await), 0, "{query}");
        check(&bed, &lines(0..512), query).await;
    }
}

#[tokio::test]
async fn the_first_query_finds_unflushed_lines_parsed_unless_the_setting_is_off() {
    for is_on in [true, false] {
        let bed = Testbed::new(NOW, &[("disk.background_columns", &is_on.to_string())]).await;
        let all = Vec::from_iter(
            wide_lines().into_iter().zip(0..).map(|(line, n)| (n % 4, line.1, line.2, line.3)),
        );
        push(&bed, &all).await;
        bed.seal_full_blocks();
        bed.node.compactor.slice(0).await.unwrap();

        let parsed = text_bytes(&run(&bed, &volume("status>=500"), 0, "60").await);
        assert_eq!(parsed < 30_000, is_on, "{parsed}");
        check(&bed, &all, &volume("status>=500")).await;
    }
}

#[tokio::test]
async fn a_pack_has_the_columns_that_its_blocks_had_before_the_flush() {
    let bed = Testbed::new(NOW, &[]).await;
    push(&bed, &wide_lines()).await;
    bed.seal();
    assert!(reads_text(&bed, &volume("")).await);

    bed.flush().await;
    bed.node.compactor.slice(0).await.unwrap();
    let bed = bed.restart().await;

    for query in [volume(""), volume("status=500"), volume("").replace(r#"| __search__="""#, "")] {
        assert!(!reads_text(&bed, &query).await, "{query}");
        check(&bed, &wide_lines(), &query).await;
    }
}

#[tokio::test]
async fn a_small_pack_gets_its_summaries_once_its_day_is_over() {
    let bed = Testbed::new(NOW, &[]).await;
    push(&bed, &wide_lines()[..400]).await;
    bed.flush().await;
    bed.node.compactor.slice(0).await.unwrap();
    assert_eq!(column_files(&bed), Vec::<PathBuf>::new());

    bed.set_clock(NOW + 86_400 * SECOND);
    bed.node.compactor.slice(0).await.unwrap();
    explains(&run(&bed, &volume(""), -2400, "3600").await, "blocks counted from summaries: 1");
}

#[tokio::test]
async fn one_value_of_a_field_is_found_in_any_case_in_other_values_and_as_text() {
    let bed = Testbed::new(NOW, &[]).await;
    let extras =
        ["user=Alice", r#"user="alice smith""#, r#"msg="for user=alice""#, "user=alice-2", "msg=alice"];
    let mut all = Vec::new();

    for (pack, extra) in (0..).zip(extras) {
        let line = |n: i64| {
            let text = if n == 50 { format!("n=1 {extra}") } else { format!("n=1 user=U{n} message=m{n}") };
            (0, START + (100 * pack + n) * SECOND, text, Vec::new())
        };
        all.extend((0..100).map(line));
        push(&bed, &all[all.len() - 100..]).await;
        bed.flush().await;
    }

    for search in
        ["user=alice", "user:alice", "-user=alice", "user=u7", "user:ali*", "message:alice", "user=bob"]
    {
        check(&bed, &all, &volume(search)).await;
    }
}
