//! The memory use of a real node. Under `RLIMIT_DATA`, an allocation beyond the limit would abort the process.

use std::thread;

use tempfile::TempDir;

use crate::harness::Random;
use crate::harness::client::{Client, target};
use crate::harness::node::Serve;
use crate::harness::push::{Form, Push};
use crate::harness::workload::START;

pub(super) const LIMIT: u64 = 256 << 20;

/// A stream of JSON lines with about 110 bytes each.
pub(super) fn backlog(stream: u64, lines: u64) -> Push {
    let mut random = Random(stream);
    let line = |n: u64| {
        let trace = format!("{:016x}{:016x}", random.below(u64::MAX), random.below(u64::MAX));
        let text = format!(
            r#"{{"level":"info","msg":"request done","user":"u{n}","trace":"{trace}","ms":{}}}"#,
            n % 900
        );
        (START + n as i64, text)
    };

    Push::new([("job", "backlog"), ("host", &format!("h{stream}"))], (0..lines).map(line).collect())
}

/// The request that counts the lines of all such streams.
pub(super) fn count_query() -> String {
    let time = (START + 1_000_000_000).to_string();

    target(
        "/loki/api/v1/query",
        &[("query", r#"sum(count_over_time({job="backlog"} [1h]))"#), ("time", &time)],
    )
}

/// Its result, if the query succeeds.
pub(super) fn counted_lines(node: &Client) -> Option<u64> {
    let response = Some(node.get(&count_query())).filter(|response| response.status == 200)?;

    response.json()["data"]["result"][0]["value"][1].as_str()?.parse().ok()
}

/// Kills a large node after these pushes, and starts it twice with `budget`, each time with all lines.
fn check_start_with_less_memory(budget: &str, pushes: impl Iterator<Item = Vec<Push>>) {
    let dir = TempDir::new().unwrap();
    let serve = || Serve::on(dir.path()).set("limits.query_timeout", "10m");
    let (large, mut lines) = (serve().set("memory.budget", "8GB").start(), 0);
    for push in pushes {
        large.push(Form::Protobuf, &push);
        lines += push.iter().map(|stream| stream.lines.len() as u64).sum::<u64>();
    }
    large.kill();

    for is_first in [true, false] {
        let small = serve().set("memory.budget", budget).with_data_limit(LIMIT).start();
        assert!(
            !is_first || small.metric("grapevine_packs_written_total") > 1.0,
            "it flushes during the replay"
        );
        assert_eq!(counted_lines(&small), Some(lines));
        small.kill();
    }
}

#[test]
fn a_node_starts_with_more_unflushed_text_than_its_budget_allows() {
    check_start_with_less_memory("64MB", (0..300).map(|stream| vec![backlog(stream, 1000)]));
}

#[test]
fn a_node_starts_with_records_that_have_more_text_or_streams_than_its_budget_allows() {
    let many = (3..20_000).map(|stream| backlog(stream, 1)).collect();

    check_start_with_less_memory(
        "128MB",
        [vec![backlog(0, 10), backlog(1, 400_000)], many, vec![backlog(2, 10)]].into_iter(),
    );
}

#[test]
fn concurrent_queries_that_together_exceed_the_rlimit_all_get_a_response() {
    let dir = TempDir::new().unwrap();
    let node = Serve::on(dir.path()).set("limits.query_timeout", "10m").with_data_limit(LIMIT).start();
    assert_eq!(node.metric("grapevine_memory_budget_bytes"), LIMIT as f64);
    node.push(
        Form::Json,
        &[Push::new([("app", "a")], (0..2000).map(|n| (START + n, n.to_string())).collect())],
    );
    let (start, end) = (START.to_string(), (START + 2000).to_string());
    // Each line gets a label of this size. The series of the first query take 40 MB, those of the second 400 MB.
    for (bytes, status) in [(20_000, 200), (200_000, 400)] {
        let labels = format!(r#"label_format text=`{{{{__line__}}}}{{{{repeat {bytes} "x"}}}}`"#);
        let query = format!(r#"sum(max by (app) (count_over_time({{app="a"}} | {labels} [1h])))"#);
        let parameters = [("query", query.as_str()), ("time", &end), ("start", &start)];
        let target = target("/loki/api/v1/query", &parameters);
        let client = node.client();
        thread::scope(|scope| {
            for _ in 0..if status == 200 { 8 } else { 2 } {
                scope.spawn(|| {
                    let answer = client.get(&target);
                    assert_eq!(answer.status, status, "{}", answer.text());
                });
            }
        });
    }
    assert_eq!(node.metric("grapevine_memory_query_bytes"), 0.0);
}

#[test]
fn queries_with_many_series_stay_within_a_configured_budget() {
    let dir = TempDir::new().unwrap();
    let node = Serve::on(dir.path()).set("memory.budget", "128MB").set("limits.query_timeout", "10m").start();
    let step = 72_000_000;
    for batch in 0..10 {
        let line = |n: i64| {
            let (app, v, w, agent) = (n % 12, n * 7919, n % 997, "Mozilla/5.0 ".repeat(6));
            let text = format!(r#"{{"id":"{n:032}","srv":"s{app}","v":{v},"w":{w},"agent":"{agent}"}}"#);
            (START + n * step, text)
        };
        let lines = (batch * 10_000..(batch + 1) * 10_000).map(line).collect();
        node.push(Form::Json, &[Push::new([("app", "a")], lines)]);
    }
    node.flush();
    let (start, end) = (START.to_string(), (START + 100_000 * step).to_string());
    let sum = |drop: &str, value: &str| {
        format!(r#"sum_over_time({{app="a"}} | json | drop {drop} | unwrap {value} [2m])"#)
    };
    let of_two_leaves = format!("sum by (srv) ({} + {})", sum("w", "v"), sum("v", "w"));
    let queries = [
        of_two_leaves.as_str(),
        r#"topk(2, sum by (id) (sum_over_time({app="a"} | json | unwrap v [2m])))"#,
        r#"count(sum by (id) (count_over_time({app="a"} | json [10m])))"#,
        r#"count(count_over_time({app="a"} | json [10m]))"#,
    ];
    for query in queries.repeat(2) {
        let parameters = [("query", query), ("start", &start), ("end", &end), ("step", "60")];
        let response = node.client().get(&target("/loki/api/v1/query_range", &parameters));
        assert_eq!(response.status, 200, "{}", response.text());
    }
    let status = std::fs::read_to_string(format!("/proc/{}/status", node.pid())).unwrap();
    let kib = |name: &str| -> u64 {
        let value = status.lines().find_map(|line| line.strip_prefix(name)).unwrap();
        value.trim().trim_end_matches(" kB").parse().unwrap()
    };
    // The budget also has shares for pushes, heads and compactions, which are idle.
    assert!(kib("VmHWM:") - kib("RssFile:") < 96 << 10, "{status}");
}
