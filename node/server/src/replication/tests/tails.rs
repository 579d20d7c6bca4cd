//! Tests that a live tail delivers each entry once while replicas stop and start.

use grapevine_logql::ast::Expr;
use grapevine_logql::pipeline::Options;
use grapevine_querier::Querier;
use grapevine_querier::tail::cluster::{TailEvent, TailSubscription};

use super::{NOW, STREAMS, Trio, in_heads, in_packs};

async fn follow(trio: &Trio, n: usize) -> TailSubscription {
    let Expr::Log(log) = Querier::parse(r#"{app=~".+"}"#).unwrap() else { panic!("it asks for lines") };
    let options = Options { levels: None, now: NOW };
    trio.bed(n).node.querier.follow(&"fake".into(), &log, options, 9, None).await.unwrap().unwrap()
}

/// Receives the next `count` lines.
async fn receive(tail: &mut TailSubscription, count: usize) -> Vec<String> {
    let mut heard = Vec::new();
    while heard.len() < count {
        let TailEvent { lines, dropped } = tail.next().await.unwrap();
        assert!(dropped.is_empty());
        heard.extend(lines.into_iter().map(|line| String::from_utf8(line.line).unwrap()));
    }
    heard.sort();
    heard
}

fn lines(rounds: std::ops::RangeInclusive<i64>) -> Vec<String> {
    let of_round = |round| (0..STREAMS).map(move |stream| format!("line {round} of {stream}"));
    let mut lines: Vec<String> = rounds.flat_map(of_round).collect();
    lines.sort();
    lines
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn repaired_entries_are_not_sent_to_tails_again() {
    let mut trio = Trio::new(true).await;
    let mut tail = follow(&trio, 0).await;
    let left = trio.stop(2).await;
    trio.push(0, 1).await;
    trio.push(1, 2).await;
    trio.start(2, left).await;
    trio.until_active(3).await;
    // A tail that starts now must not receive any of these entries.
    let mut later = follow(&trio, 2).await;
    let before = 2 * STREAMS as u64;
    trio.until("who was away has all", |node| in_heads(node) + in_packs(node) >= before).await;
    trio.push(0, 3).await;
    assert_eq!(receive(&mut later, STREAMS).await, lines(3..=3));
    assert_eq!(receive(&mut tail, 3 * STREAMS).await, lines(1..=3));
}
