//! Tests that a live tail delivers each entry once, whichever node ingests it and whichever node fails.

use grapevine_logql::ast::Expr;
use grapevine_logql::pipeline::Options;
use grapevine_querier::Querier;
use grapevine_querier::tail::cluster::{TailEvent, TailSubscription};

use super::{TestCluster, id};
use crate::testbed::SECOND;
use crate::tests::querier::reference::{NOW, START, Stored, stored};

pub(super) async fn follow(cluster: &TestCluster, n: usize, query: &str) -> TailSubscription {
    let Expr::Log(log) = Querier::parse(query).unwrap() else { panic!("{query} asks for lines") };
    let options = Options { levels: None, now: NOW };
    cluster.querier(n).follow(&"fake".into(), &log, options, 9, None).await.unwrap().unwrap()
}

/// Receives the next `count` lines of a tail.
pub(super) async fn receive(following: &mut TailSubscription, count: usize) -> Vec<Vec<u8>> {
    let mut heard = Vec::new();
    while heard.len() < count {
        let TailEvent { lines, dropped } = following.next().await.unwrap();
        assert!(dropped.is_empty());
        heard.extend(lines.into_iter().map(|line| line.line));
    }
    heard.sort();
    heard
}

#[tokio::test]
async fn a_tail_receives_each_line_once_whichever_node_ingests_it() {
    let mut cluster = TestCluster::of_three(3).await;
    let mut tails = Vec::new();
    for n in 0..3 {
        tails.push(follow(&cluster, n, r#"{app=~".+"} |= "level""#).await);
    }
    let lines = |from: i64| -> Vec<Stored> {
        (from..from + 40).map(|n| stored((n as usize % 4, n, (n % 4) as u8, false))).collect()
    };
    cluster.push(lines(0), None).await;
    let expected = |from| {
        let mut texts: Vec<Vec<u8>> = lines(from).into_iter().map(|line| line.2.into_bytes()).collect();
        texts.retain(|text| text.windows(5).any(|part| part == b"level"));
        texts.sort();
        texts
    };
    for tail in &mut tails {
        assert_eq!(receive(tail, expected(0).len()).await, expected(0));
    }
    // There were no duplicates, so the next lines received are the next ones pushed.
    cluster.push(lines(40), None).await;
    for tail in &mut tails {
        assert_eq!(receive(tail, expected(40).len()).await, expected(40));
    }
}

#[tokio::test]
async fn a_tail_misses_nothing_when_nodes_leave_and_join() {
    let mut cluster = TestCluster::of_three(3).await;
    let mut tail = follow(&cluster, 0, r#"{app=~".+"}"#).await;
    for n in 0..30 {
        match n {
            // The node fails, and gossip detects that later.
            10 => cluster.peers[2].close().await,
            20 => cluster.see(|peer| peer.live &= peer.id != id(2)),
            _ => {}
        }
        let line = |stream| (stream, START + n * SECOND, format!("{n:02} {stream}"), Vec::new());
        let lines: Vec<Stored> = (0..4).map(line).collect();
        let expected: Vec<Vec<u8>> = lines.iter().map(|line| line.2.clone().into_bytes()).collect();
        cluster.push(lines, None).await;
        assert_eq!(receive(&mut tail, 4).await, expected);
    }
}

#[tokio::test]
async fn a_closed_tail_unsubscribes_from_all_nodes() {
    let cluster = TestCluster::of_three(3).await;
    let tails =
        || -> Vec<usize> { cluster.beds.iter().map(|bed| bed.node.ingester.followers().count()).collect() };
    let tail = follow(&cluster, 0, r#"{app=~".+"}"#).await;
    assert_eq!(tails(), [1, 1, 1]);
    drop(tail);
    while tails() != [0, 0, 0] {
        tokio::task::yield_now().await;
    }
}
