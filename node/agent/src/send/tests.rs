//! Tests that lines are delivered despite server failures, and that destinations do not block each other.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use grapevine_pipeline::entry::Entry;
use grapevine_pipeline::receipt::Ledger;
use tokio::sync::watch;

use super::encoding::{Encoding, unpack};
use super::outbox::Outbox;
use super::{Answer, Lane, Retry, Store, body};
use crate::config::{Backoff, Client};
use crate::exec::Exec;
use crate::metrics::Metrics;
use crate::run::book::Book;

/// A line of a request.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Pushed {
    pub timestamp: i64,
    pub tenant: String,
    pub stream: String,
    pub text: String,
    /// The values of its structured metadata.
    pub metadata: Vec<String>,
}

pub(crate) fn pushed(tenant: Option<&str>, packed: &[u8]) -> Vec<Pushed> {
    let lines = body::decode(unpack(packed).unwrap().into()).unwrap();
    let decode = |line: body::Line| {
        let content = line.content();
        Pushed {
            timestamp: content.timestamp(),
            tenant: tenant.unwrap_or_default().into(),
            stream: line.stream.to_string(),
            text: String::from_utf8_lossy(&content.text).into(),
            metadata: content.metadata.into_iter().map(|pair| pair.value).collect(),
        }
    };
    lines.into_iter().map(decode).collect()
}

/// The request bodies that were received, each with its response.
type Sent = Vec<(Answer, Vec<u8>)>;

/// Returns the scripted responses, and then accepts everything.
#[derive(Clone, Debug, Default)]
struct Scripted {
    answers: Arc<Mutex<VecDeque<Answer>>>,
    bodies: Arc<Mutex<Sent>>,
    is_grapevine: bool,
}

#[async_trait::async_trait]
impl Store for Scripted {
    async fn push(&self, _: Option<&str>, body: Bytes) -> Answer {
        let answer = self.answers.lock().unwrap().pop_front().unwrap_or(Answer::Taken);
        self.bodies.lock().unwrap().push((answer.clone(), body.to_vec()));
        answer
    }

    fn encoding(&self) -> Encoding {
        if self.is_grapevine { Encoding::Gzip } else { Encoding::Snappy }
    }
}

/// Sends lines to a scripted server. Returns whether they were acknowledged, the requests, and the metrics.
async fn send(answers: Vec<Answer>, lines: &[&'static str]) -> (bool, Sent, Metrics) {
    let (store, metrics) = (Scripted::default(), Metrics::default());
    store.answers.lock().unwrap().extend(answers);
    let lane = Arc::new(Lane::new(&Client::default(), Arc::new(store.clone()), metrics.clone()));
    let mut ledger = Ledger::new(Arc::default());
    let stretch = ledger.open(lines.len());
    let entry = |line: &&'static str| Entry {
        line: line.as_bytes().into(),
        receipts: stretch.line(0),
        ..Entry::default()
    };
    lane.add(lines.iter().map(entry).collect()).await;
    stretch.settle();
    let (end, ending) = watch::channel(false);
    let running = tokio::spawn(lane.run(ending));
    end.send(true).unwrap();
    running.await.unwrap();
    let bodies = store.bodies.lock().unwrap().clone();
    (ledger.settled().is_some(), bodies, metrics)
}

#[tokio::test(start_paused = true)]
async fn a_batch_is_sent_until_it_is_taken_with_the_same_bytes() {
    let later = || Answer::Later("away".into());
    let (is_settled, bodies, metrics) =
        send(vec![later(), Answer::Limited("busy".into()), later()], &["a", "b"]).await;
    assert!(is_settled);
    assert_eq!(bodies.len(), 4);
    assert_eq!(metrics.value("promtail_dropped_entries_total", &[("host", ""), ("tenant", "")]), Some(0.0));
    assert!(bodies.iter().all(|(_, body)| *body == bodies[0].1));
    assert_eq!(metrics.value("promtail_sent_entries_total", &[("host", "")]), Some(2.0));
}

#[tokio::test(start_paused = true)]
async fn what_is_refused_for_good_is_counted_and_done_with() {
    let (is_settled, bodies, metrics) = send(vec![Answer::Refused("no".into())], &["a"]).await;
    assert!(is_settled && bodies.len() == 1);
    let labels = [("host", ""), ("tenant", "")];
    assert_eq!(metrics.value("promtail_dropped_entries_total", &labels), Some(1.0));
}

#[tokio::test(start_paused = true)]
async fn what_is_too_large_is_sent_in_parts() {
    let (is_settled, bodies, _) = send(vec![Answer::TooLarge("big".into())], &["a", "b"]).await;
    let taken = bodies.iter().filter(|(answer, _)| *answer == Answer::Taken).count();
    assert!(is_settled && taken == 2 && bodies.len() == 3);
}

#[tokio::test(start_paused = true)]
async fn no_batch_overtakes_one_that_is_retried() {
    let store = Scripted::default();
    store.answers.lock().unwrap().extend(vec![Answer::Later("away".into()); 3]);
    let client = Client { batch_bytes: 1, ..Client::default() };
    let lane = Arc::new(Lane::new(&client, Arc::new(store.clone()), Metrics::default()));
    let (end, ending) = watch::channel(false);
    let running = tokio::spawn(lane.clone().run(ending));
    for number in 0..10_u8 {
        lane.add(vec![Entry { line: vec![b'0' + number].into(), ..Entry::default() }]).await;
    }
    end.send(true).unwrap();
    running.await.unwrap();
    let bodies = store.bodies.lock().unwrap().clone();
    let lines =
        bodies.iter().map(|(_, body)| snap::raw::Decoder::new().decompress_vec(body).unwrap().pop().unwrap());
    assert_eq!(String::from_utf8(lines.collect()).unwrap(), "0000123456789");
}

#[tokio::test(start_paused = true)]
async fn a_batch_overtakes_another_only_if_they_share_no_timestamp_in_a_stream() {
    for (app, timestamp, expected) in [("a", 1, "112"), ("a", 2, "121"), ("a", 0, "121"), ("b", 1, "121")] {
        let store = Scripted { is_grapevine: true, ..Scripted::default() };
        store.answers.lock().unwrap().push_back(Answer::Later("away".into()));
        let client = Client { batch_bytes: 1, ..Client::default() };
        let lane = Arc::new(Lane::new(&client, Arc::new(store.clone()), Metrics::default()));
        let entry = |app: &str, timestamp: i64, line: &'static str| {
            let labels = Arc::new([("app".to_owned(), app.to_owned())].into());
            Entry { labels, timestamp, line: line.into(), ..Entry::default() }
        };

        lane.add(vec![entry("a", 1, "1"), entry(app, timestamp, "2")]).await;
        lane.run(watch::channel(true).1).await;

        let bodies = store.bodies.lock().unwrap().clone();
        let sent: String =
            bodies.iter().flat_map(|(_, body)| pushed(None, body)).map(|line| line.text).collect();
        assert_eq!(sent, expected, "{app} {timestamp}");
    }
}

#[test]
fn waits_grow_up_to_their_bound() {
    let backoff = Backoff { min: Duration::from_secs(1), max: Duration::from_secs(5) };
    let mut retry = Retry::new(backoff, 1);
    for whole in [1, 2, 4, 5, 5] {
        let wait = retry.wait();
        assert!(wait <= Duration::from_secs(whole) && wait >= Duration::from_secs(whole) / 2);
    }
}

#[tokio::test]
async fn a_spool_holds_lines_through_an_outage_and_a_restart_and_leaves_them_in_their_order() {
    let dir = tempfile::tempdir().unwrap();
    let book = Arc::new(Book::open(dir.path().join("positions.yaml"), false).unwrap());
    let client = Client { batch_bytes: 40, batch_wait: Duration::ZERO, ..Client::default() };
    let lane = |store: &Scripted| {
        let lane = Lane::new(&client, Arc::new(store.clone()), Metrics::default()).spooling(1 << 20);
        let (outbox, found) = Outbox::open("store", book.clone()).unwrap();
        Arc::new(lane.keeping(outbox, found))
    };
    let away = Scripted::default();
    away.answers.lock().unwrap().extend(vec![Answer::Later("away".into()); 1000]);
    for lines in [0..50, 50..100] {
        let (lane, (_end, ending)) = (lane(&away), watch::channel(false));
        let running = tokio::spawn(lane.clone().run(ending));
        for n in lines.clone() {
            let entry = Entry { line: format!("line {n:04}").into(), timestamp: n, ..Entry::default() };
            lane.add(vec![entry]).await;
        }
        while lane.waiting() < lines.end as usize {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        running.abort();
        let _ = running.await;
    }
    let (store, (end, ending)) = (Scripted::default(), watch::channel(true));
    lane(&store).run(ending).await;
    drop(end);
    let bodies = store.bodies.lock().unwrap().clone();
    assert!(bodies.len() < 100, "small batches become one: {}", bodies.len());
    let mut text = Vec::new();
    for (_, body) in bodies {
        text.extend(snap::raw::Decoder::new().decompress_vec(&body).unwrap());
    }
    let text = String::from_utf8_lossy(&text);
    let numbers: Vec<u32> = text.split("line ").skip(1).map(|rest| rest[..4].parse().unwrap()).collect();
    assert_eq!(numbers, (0..100).collect::<Vec<_>>());
}

#[tokio::test]
async fn a_spool_that_is_full_makes_senders_wait() {
    let dir = tempfile::tempdir().unwrap();
    let book = Arc::new(Book::open(dir.path().join("positions.yaml"), false).unwrap());
    let store = Scripted::default();
    store.answers.lock().unwrap().extend(vec![Answer::Later("away".into()); 1000]);
    let client = Client { batch_bytes: 1, batch_wait: Duration::ZERO, ..Client::default() };
    let lane = Lane::new(&client, Arc::new(store), Metrics::default()).spooling(10 * 4096);
    let (outbox, found) = Outbox::open("store", book).unwrap();
    let (lane, (_end, ending)) = (Arc::new(lane.keeping(outbox, found)), watch::channel(false));
    let running = tokio::spawn(lane.clone().run(ending));
    let line = || vec![Entry { line: "xx".into(), ..Entry::default() }];
    let mut adding = std::pin::pin!(async {
        for _ in 0..1000 {
            lane.add(line()).await;
        }
    });
    let filling = async {
        while lane.outbox().unwrap().bytes() < 10 * 4096 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::select! {
        () = &mut adding => panic!("nothing held them"),
        () = filling => {}
    }
    // A few more batches fit in memory. Without backpressure, adding would never block.
    tokio::time::timeout(Duration::from_millis(500), adding).await.unwrap_err();
    running.abort();
    assert!(lane.outbox().unwrap().bytes() <= 11 * 4096);
}

#[tokio::test(start_paused = true)]
async fn the_lines_of_a_stream_that_is_held_for_long_share_few_files_and_stay_in_order() {
    let dir = tempfile::tempdir().unwrap();
    let book = Arc::new(Book::open(dir.path().join("positions.yaml"), false).unwrap());
    let store = Scripted::default();
    store
        .answers
        .lock()
        .unwrap()
        .extend(vec![Answer::Limited("per stream rate limit exceeded".into()); 1000]);
    let (outbox, found) = Outbox::open("store", book).unwrap();
    let lane = Lane::new(&Client::default(), Arc::new(store.clone()), Metrics::default()).on(Exec::Inline);
    let lane = Arc::new(lane.keeping(outbox, found));
    let (end, ending) = watch::channel(false);
    let running = tokio::spawn(lane.clone().run(ending));

    for timestamp in 0..60 {
        lane.add(vec![Entry { line: "line".into(), timestamp, ..Entry::default() }]).await;
        tokio::time::sleep(Duration::from_secs(2)).await;
    }
    assert_eq!(lane.waiting(), 60);
    assert!(lane.outbox().unwrap().bytes() <= 20 * 4096);

    store.answers.lock().unwrap().clear();
    store.bodies.lock().unwrap().clear();
    end.send(true).unwrap();
    running.await.unwrap();
    let bodies = store.bodies.lock().unwrap().clone();
    assert!(bodies.iter().flat_map(|(_, body)| pushed(None, body)).map(|line| line.timestamp).eq(0..60));
}
