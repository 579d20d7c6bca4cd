//! Tests that skip indexes never hide a match. It uses many kinds of search terms, on overlapping chunks with
//! their own Bloom filters and on more than a thousand low-volume streams with group filters.

use std::collections::BTreeSet;

use grapevine_logql::ast::Expr;
use grapevine_querier::response::result::{QueryResult, Value};
use grapevine_querier::{LogQuery, Querier};
use grapevine_storage::index::Day;
use grapevine_storage::testdata::Random;

use super::reference::query_context;
use crate::testbed::{Entry, SECOND, Testbed};

const NOW: i64 = 1_700_000_000 * SECOND;
const DAY: i64 = 86_400 * SECOND;
const START: i64 = NOW - 7200 * SECOND;
/// The number of one-line streams. It is enough for a pack to have group filters.
const LOW_VOLUME: usize = 1_100;
/// Lines of a busy stream in one pack: more than 64 KiB of text.
const BUSY_LINES: usize = 1_400;

/// Generates a line with a realistic search term.
fn line(n: usize, random: &mut Random) -> String {
    let (a, b) = (random.draw(), random.draw());
    match n % 9 {
        0 => format!("order {} paid by customer {}", 100_000 + a % 900_000, b % 1_000),
        1 => format!("connection from 10.{}.{}.{} refused after {} ms", a % 4, b % 256, a % 251, b % 997),
        2 => {
            format!("request {:08x}-{:04x}-4{:03x} done, status {}", a as u32, b % 65_536, a % 4_096, b % 600)
        }
        3 => format!("PacketResponder for blk_{} terminating in state {}", a as i64, b % 9),
        4 => format!("com.acme.billing.Invoice{}Sender: retry {} of {}", a % 50, b % 7, a % 9_973),
        5 => format!("Größe der Übertragung überschritten: {} Bytes für Gerät {}", a % 1_000_000, b % 99),
        6 => format!("ошибка соединения с узлом {} после {} попыток", a % 10_000, b % 12),
        7 => format!("trace={:016x}{:016x} sampled", a, b),
        _ => format!("The {} crossed the road {} times", ["Zebra", "walrus", "yak"][a as usize % 3], b % 77),
    }
}

/// Pushes lines into two packs that overlap in time, and returns all the lines.
async fn fill(bed: &Testbed, low_volume: usize) -> BTreeSet<(i64, String)> {
    let mut random = Random(11);
    let mut all = BTreeSet::new();
    let pods: Vec<String> = (0..low_volume).map(|n| n.to_string()).collect();
    for pack in 0..2 {
        let busy = [("app", "busy")];
        let labels: Vec<[(&str, &str); 2]> =
            pods.iter().map(|pod| [("app", "quiet"), ("pod", pod.as_str())]).collect();
        let mut entries = Vec::new();
        for n in 0..BUSY_LINES {
            let at = START + (pack * 400 + n as i64) * SECOND;
            entries.push((&busy[..], at, line(n, &mut random), Vec::new()));
        }
        for (n, labels) in labels.iter().enumerate().filter(|_| pack == 0) {
            entries.push((&labels[..], START + n as i64 * SECOND + 1, line(n, &mut random), Vec::new()));
        }
        bed.push(&entries).await;
        bed.flush().await;
        all.extend(entries.into_iter().map(|(_, at, line, _)| (at, line)));
    }
    all
}

async fn run_query(bed: &Testbed, stage: &str, forward: bool) -> QueryResult {
    let query = format!(r#"{{app=~".+"}} {stage}"#);
    let Expr::Log(log) = Querier::parse(&query).unwrap() else { panic!("{query} asks for lines") };
    let asked = LogQuery { log, start: START, end: NOW, limit: 100_000, forward, interval: 0 };
    let answer = bed.node.querier.lines(&query_context(), asked).await.unwrap();
    assert!(answer.warnings.is_empty(), "{:?}", answer.warnings);
    answer
}

async fn found(bed: &Testbed, stage: &str, forward: bool) -> BTreeSet<(i64, String)> {
    let answer = run_query(bed, stage, forward).await;
    let Value::Lines(lines) = answer.value else { panic!("lines were asked for") };
    lines.into_iter().map(|line| (line.timestamp, String::from_utf8(line.line).unwrap())).collect()
}

/// Returns a substring of a line, or a variant of one that rarely occurs.
fn needle(lines: &[&(i64, String)], random: &mut Random) -> String {
    let line: Vec<char> = lines[random.below(lines.len() as u64) as usize].1.chars().collect();
    let length = (3 + random.below(14) as usize).min(line.len());
    let start = random.below((line.len() - length + 1) as u64) as usize;
    let needle: String = line[start..start + length].iter().collect();
    match random.below(4) {
        0 => needle.chars().map(|c| if c.is_ascii_digit() { '7' } else { c }).collect(),
        _ => needle,
    }
}

/// Converts to upper case, except for letters that would become several.
fn upper(text: &str) -> String {
    text.chars()
        .map(|c| if c.to_uppercase().count() == 1 { c.to_uppercase().next().unwrap_or(c) } else { c })
        .collect()
}

async fn find_needles(bed: &Testbed, all: &BTreeSet<(i64, String)>) {
    let lines: Vec<&(i64, String)> = all.iter().collect();
    let mut random = Random(12);
    let check = async |stage: String, forward: bool, holds: &dyn Fn(&str) -> bool| {
        let expected = all.iter().filter(|(_, line)| holds(line)).cloned().collect::<BTreeSet<_>>();
        assert_eq!(found(bed, &stage, forward).await, expected, "{stage}");
    };
    for n in 0..60 {
        let (one, other) = (needle(&lines, &mut random), needle(&lines, &mut random));
        check(format!("|= {one:?}"), n % 2 == 0, &|line| line.contains(&one)).await;
        match n % 3 {
            0 => {
                let holds = |line: &str| line.contains(&one) || line.contains(&other);
                check(format!("|= {one:?} or {other:?}"), true, &holds).await;
            }
            1 => {
                let upper = format!("(?i){}", regex::escape(&upper(&one)));
                let holds = |line: &str| line.to_lowercase().contains(&one.to_lowercase());
                check(format!("|~ {upper:?}"), false, &holds).await;
            }
            _ => {
                let holds = |line: &str| line.contains(&one) && !line.contains(&other);
                check(format!("|= {one:?} != {other:?}"), true, &holds).await;
            }
        }
    }
    let address = lines.iter().find_map(|(_, line)| line.strip_prefix("connection from ")?.split(' ').next());
    let address = address.unwrap();
    let holds = |line: &str| line.split(' ').any(|word| word == address);
    check(format!("|= ip({address:?})"), true, &holds).await;
    check(r#"|> "The <_> crossed the road <_> times""#.to_owned(), true, &|line| line.starts_with("The "))
        .await;
}

#[tokio::test]
async fn search_terms_of_every_kind_are_found_wherever_they_are_stored() {
    let bed = Testbed::new(NOW, &[]).await;
    find_needles(&bed, &fill(&bed, LOW_VOLUME).await).await;
    // Group filters exclude nearly all low-volume streams before any is read.
    let absent = run_query(&bed, r#"|= "certificate expired""#, true).await;
    assert!(absent.stats.streams < 100, "{} streams were looked at", absent.stats.streams);
}

#[tokio::test]
async fn low_volume_streams_share_bloom_filters_after_compaction_and_deletion() {
    let bed = Testbed::new(NOW, &[]).await;
    fill(&bed, LOW_VOLUME).await;
    let looked_at = async || run_query(&bed, r#"|= "certificate expired""#, true).await.stats.streams;
    bed.set_clock(NOW + DAY);
    bed.node.compactor.compact().await.unwrap();
    assert_eq!(bed.node.metrics.packs_merged.get(), 2);
    assert!(looked_at().await < 100, "merged");
    bed.flush().await;
    bed.node.deletes.create("fake", r#"{pod="14"}"#, 0, NOW).await.unwrap();
    bed.set_clock(NOW + 3 * DAY);
    bed.node.compactor.erase(&bed.node.ingester).await.unwrap();
    assert_eq!(bed.node.metrics.packs_erased.get(), 1);
    assert!(looked_at().await < 100, "sifted");
}

#[tokio::test]
async fn bit_sliced_filters_skip_chunks_change_no_result_and_follow_their_packs() {
    let bed = Testbed::new(NOW, &[]).await;
    let (all, compactor) = (fill(&bed, 40).await, &bed.node.compactor);
    let looked_at = async || run_query(&bed, r#"|= "certificate expired""#, true).await.stats.chunks;
    let folder = bed.dir.path().join(format!("index/{}/sliced", Day::of(NOW)));
    let files = || Vec::from_iter(std::fs::read_dir(&folder).unwrap().map(|file| file.unwrap().path()));
    compactor.slice(1 << 20).await.unwrap();
    assert_eq!(looked_at().await, 42);
    compactor.slice(0).await.unwrap();
    assert_eq!(looked_at().await, 1, "that of the pack which is too small");
    find_needles(&bed, &all).await;

    let before = files();
    std::fs::write(&before[0], "damaged").unwrap();
    assert_eq!(looked_at().await, 42);
    compactor.slice(0).await.unwrap();
    assert_eq!(looked_at().await, 1);

    bed.set_clock(NOW + DAY);
    compactor.compact().await.unwrap();
    bed.flush().await;
    compactor.slice(0).await.unwrap();
    assert!(files().len() == 1 && files() != before, "{:?}", files());
    assert_eq!(looked_at().await, 0);
    find_needles(&bed, &all).await;
}

#[tokio::test]
async fn inverted_indexes_prune_chunks_for_short_terms_and_follow_their_packs() {
    let bed = Testbed::new(NOW, &[]).await;
    let (mut all, compactor, mut random) = (BTreeSet::new(), &bed.node.compactor, Random(13));
    for (app, own) in [("a", "a gnu"), ("b", "order 917283"), ("c", ""), ("d", "")] {
        let labels = [("app", app)];
        let lines = (0..4 * BUSY_LINES).map(|n| line(n, &mut random)).chain([own.to_owned()]);
        let entries: Vec<Entry<'_>> =
            (0..).zip(lines).map(|(n, line)| (&labels[..], START + n * SECOND, line, Vec::new())).collect();
        bed.push(&entries).await;
        all.extend(entries.into_iter().map(|(_, at, line, _)| (at, line)));
    }
    bed.flush().await;
    let looked_at = async || {
        let mut chunks = Vec::new();
        for stage in [r#"|= "gnu""#, r#"|= "917283""#, r#"|~ "(?i)GNU|917283""#, r#"|= "emu""#] {
            chunks.push(run_query(&bed, stage, true).await.stats.chunks);
        }
        chunks
    };
    assert_eq!(looked_at().await, [4; 4]);
    compactor.slice(u64::MAX).await.unwrap();
    assert_eq!(looked_at().await, [1, 1, 2, 0]);
    find_needles(&bed, &all).await;

    let folder = bed.dir.path().join(format!("index/{}/inverted", Day::of(NOW)));
    let files = || Vec::from_iter(std::fs::read_dir(&folder).unwrap().map(|file| file.unwrap().path()));
    let before = files();
    std::fs::write(&before[0], "damaged").unwrap();
    assert_eq!(looked_at().await, [4; 4]);
    compactor.slice(u64::MAX).await.unwrap();
    assert_eq!(looked_at().await, [1, 1, 2, 0]);

    bed.push(&[(&[("app", "c")], START + 1, "an emu".into(), Vec::new())]).await;
    bed.flush().await;
    all.insert((START + 1, "an emu".into()));
    bed.set_clock(NOW + DAY);
    compactor.compact().await.unwrap();
    bed.flush().await;
    compactor.slice(u64::MAX).await.unwrap();
    assert!(files().len() == 1 && files() != before, "{:?}", files());
    assert_eq!(looked_at().await, [1, 1, 2, 1]);
    find_needles(&bed, &all).await;
}

#[tokio::test]
async fn a_limited_query_reads_only_as_many_days_as_it_needs() {
    let bed = Testbed::new(NOW, &[]).await;
    let midnight = *Day::of(NOW).timestamps().start();
    let times: Vec<i64> = (-8..=0).flat_map(|day| [midnight + day * DAY - 1, midnight + day * DAY]).collect();
    for at in &times {
        bed.push(&[(&[("app", &at.to_string())], *at, "line".into(), Vec::new())]).await;
    }
    bed.flush().await;
    let Expr::Log(log) = Querier::parse(r#"{app=~".+"}"#).unwrap() else { panic!("it asks for lines") };
    for (limit, forward) in (1..=times.len()).flat_map(|limit| [(limit, true), (limit, false)]) {
        let asked =
            LogQuery { log: log.clone(), start: NOW - 20 * DAY, end: NOW, limit, forward, interval: 0 };
        let answer = bed.node.querier.lines(&query_context(), asked).await.unwrap();
        assert!(
            answer.stats.streams < 3 * limit as u64,
            "{} streams for {limit} lines",
            answer.stats.streams
        );
        let Value::Lines(lines) = answer.value else { panic!("lines were asked for") };
        let mut found: Vec<i64> = lines.iter().map(|line| line.timestamp).collect();
        found.sort_unstable();
        assert_eq!(found, if forward { &times[..limit] } else { &times[times.len() - limit..] });
    }
}

/// More than 64 KiB of JSON, with one unique line.
fn json_lines<'a>(labels: &'a [(&'a str, &'a str)], own: &str, metadata: &[(&str, &str)]) -> Vec<Entry<'a>> {
    let mut random = Random(u64::from(labels[0].1.as_bytes()[0]));
    let line = |n: i64, text: String, metadata| (labels, START + n * SECOND, text, metadata);
    let others = (0..1_000).map(|n| {
        let (id, trace) = (random.below(4_000), random.draw());
        line(
            n,
            format!(r#"{{"user":"customer-{id}","trace":"{trace:016x}","note":"seen at the door"}}"#),
            Vec::new(),
        )
    });
    let mut lines: Vec<_> = others.collect();
    let metadata = metadata.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    lines.push(line(1_000, own.to_owned(), metadata));
    lines
}

#[tokio::test]
async fn a_parsed_label_filter_reads_only_chunks_that_may_match() {
    let bed = Testbed::new(NOW, &[]).await;
    let plain = r#"{"user":"nobody"}"#;
    let others: Vec<String> = ('f'..='u').map(String::from).collect();
    for app in &others {
        bed.push(&json_lines(&[("app", app)], plain, &[("pod", "visitor-84711")])).await;
    }
    let (in_line, escaped) = ([("app", "b")], [("app", "c")]);
    let in_stream = [("app", "e"), ("guest", "visitor-84711")];
    for app in ["d", "v", "w", "x"] {
        bed.push(&json_lines(&[("app", app)], "{}", &[("app", "visitor-84711"), ("user", "visitor-84711")]))
            .await;
    }
    for entries in [
        json_lines(
            &in_line,
            r#"{"user":"visitor-84711","guest":"visitor-84711","app":"visitor-84711"}"#,
            &[],
        ),
        json_lines(&escaped, r#"{"user":"\u0076isitor-84711"}"#, &[]),
        json_lines(&in_stream, plain, &[]),
    ] {
        bed.push(&entries).await;
    }
    bed.flush().await;
    let look = async |label: &str| {
        let answer = run_query(&bed, &format!(r#"| json | {label}="visitor-84711""#), true).await;
        let Value::Lines(lines) = answer.value else { panic!("lines were asked for") };
        let apps: BTreeSet<&str> = lines.iter().map(|line| line.labels.stream.get("app")).collect();
        (apps.into_iter().collect::<String>(), answer.stats.chunks, answer.stats.chunks_skipped > 0)
    };
    // First with each chunk's own Bloom filter, then with sidecars. Neither applies to the stream's own labels.
    for (is_sliced, looked_up) in [(false, [23; 3]), (true, [6, 23, 6])] {
        if is_sliced {
            bed.node.compactor.slice(0).await.unwrap();
        }
        let found = [look("user").await, look("guest").await, look("app_extracted").await];
        assert_eq!(found.each_ref().map(|(apps, ..)| apps.as_str()), ["bcdvwx", "be", "bdvwx"]);
        assert_eq!(found.each_ref().map(|(_, chunks, _)| *chunks), looked_up);
        assert!(is_sliced || found[0].2, "the chunk that has it nowhere was read");
    }
    let count = r#"sum(count_over_time({app=~".+"} | json | user="visitor-84711" [3h]))"#;
    let counted = bed.get("/loki/api/v1/query", &[("query", count)]).await["data"].take();
    assert_eq!(counted["result"][0]["value"][1], "6");
    assert_eq!(counted["stats"]["querier"]["store"]["totalChunksRef"], 6);
    let folder = bed.dir.path().join(format!("index/{}/names", Day::of(NOW)));
    std::fs::write(std::fs::read_dir(folder).unwrap().next().unwrap().unwrap().path(), "damaged").unwrap();
    assert_eq!(look("user").await.0, "bcdvwx");
}

#[tokio::test]
async fn streams_that_fill_several_batches_count_once_and_give_their_first_and_last_lines() {
    const STREAMS: i64 = 5_000;
    let bed = Testbed::new(NOW, &[("memory.budget", "64MB")]).await;
    let pods: Vec<String> = (0..STREAMS).map(|n| n.to_string()).collect();
    let labels: Vec<_> =
        (0..).zip(&pods).map(|(n, pod)| [("app", ["a", "b"][n % 2]), ("pod", pod)]).collect();
    let entries: Vec<Entry<'_>> =
        (0..).zip(&labels).map(|(n, labels)| (&labels[..], START + n, "line".into(), Vec::new())).collect();
    // Some are in packs, some in heads, some in both.
    bed.push(&entries[..4_000]).await;
    bed.flush().await;
    bed.push(&entries[3_000..]).await;
    let asked = [("query", r#"sum by (app) (count_over_time({app=~".+", pod!="1"}[3h]))"#)];
    let counts = bed.get("/loki/api/v1/query", &asked).await["data"]["result"].take();
    assert_eq!(
        [&counts[0]["metric"]["app"], &counts[0]["value"][1], &counts[1]["value"][1]],
        ["a", "2500", "2499"]
    );
    let Expr::Log(log) = Querier::parse(r#"{app=~".+"}"#).unwrap() else { panic!("it asks for lines") };
    for (forward, expected) in [(true, 0..5), (false, STREAMS - 5..STREAMS)] {
        let asked = LogQuery { log: log.clone(), start: START, end: NOW, limit: 5, forward, interval: 0 };
        let answer = bed.node.querier.lines(&query_context(), asked).await.unwrap();
        assert!(answer.stats.streams < STREAMS as u64, "later batches leave out what is too old or too new");
        let Value::Lines(lines) = answer.value else { panic!("lines were asked for") };
        let found: BTreeSet<i64> = lines.iter().map(|line| line.timestamp - START).collect();
        assert_eq!(found, expected.collect());
    }
}
