//! The memory use of a real node. Under `RLIMIT_DATA`, an allocation beyond the limit would abort the process.

use std::thread;

use tempfile::TempDir;

use crate::harness::client::target;
use crate::harness::node::Serve;
use crate::harness::push::{Form, Push};
use crate::harness::workload::START;

const LIMIT: u64 = 256 << 20;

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
