//! Sends requests through the decoder, the ledger and the history, into a model of the store.

use std::collections::BTreeSet;

use proptest::collection::vec;
use proptest::prelude::{any, proptest};
use tempfile::TempDir;

use super::Claims;
use super::history::LINES_MAX;
use super::history_file::{CURRENT, SavedHistory};
use super::ledger::Ledger;
use super::request::SentLines;
use crate::push::formats::records::decode;
use crate::push::formats::records::options::{Options, Protocol};
use crate::push::request::Context;
use crate::push::testing::{NOW, SECOND};

struct Node {
    dir: TempDir,
    ledger: Ledger,
    history: SavedHistory,
    has_pipeline: bool,
    attempts: u64,
    store: BTreeSet<(u128, i64, Vec<u8>)>,
}

impl Node {
    fn new() -> Self {
        let dir = TempDir::new().unwrap();
        let history = SavedHistory::new(dir.path());
        Node {
            dir,
            ledger: Ledger::default(),
            history,
            has_pipeline: false,
            attempts: 0,
            store: BTreeSet::new(),
        }
    }

    fn restart(&mut self) {
        self.ledger = Ledger::default();
        self.history = SavedHistory::new(self.dir.path());
    }

    /// Sends events of the form `TEXT[@MILLISECOND][/HOST]`, and returns the number of lines in the store.
    fn send(&mut self, events: &str) -> usize {
        let document = |event: &str| {
            let (event, host) = event.split_once('/').unwrap_or((event, "gate"));
            let (text, millisecond) = event.split_once('@').unwrap_or((event, "0"));
            let time = (NOW / SECOND - 60) * 1000 + millisecond.parse::<i64>().unwrap();
            format!(r#"{{"time":{time},"host":"{host}","message":"{text}"}}"#)
        };
        let body: String = events.split_whitespace().map(document).collect();
        let options = Options::new(Protocol::JsonLines, &[], Default::default()).unwrap();
        let context =
            Context { tenant: "t", limits: &Default::default(), cache: &Default::default(), now: NOW };
        let (mut batch, _) = decode(&body.into(), &options, &context).unwrap();

        self.attempts += 1;
        let mut origin = std::mem::take(&mut batch.origin);
        let mut sent = SentLines::new(&batch, &mut origin, self.has_pipeline, || self.attempts);
        sent.record_admitted(&batch);
        let claims = Claims::separate(&mut batch, &origin);
        let offsets = Vec::from_iter(claims.list.iter().map(|(_, claim)| self.ledger.claim(claim)));
        claims.apply(&mut batch, &offsets);

        let mut requests = sent.requests([&batch].into_iter());
        for request in &mut requests {
            request.adopt(self.history.resolve(request.clone()));
        }
        sent.apply(&requests, [&mut batch].into_iter());

        for stream in batch.streams() {
            batch.for_each_entry(stream, |entry| {
                self.store.insert((stream.id().0, entry.timestamp, entry.line.to_vec()));
            });
        }
        self.store.len()
    }
}

/// Sends the requests between the bars, with and without a restart after each.
fn check(requests: &str, expected: usize) {
    for (restarts, has_pipeline) in [(false, false), (true, false), (true, true)] {
        let mut node = Node { has_pipeline, ..Node::new() };
        for request in requests.split('|') {
            node.send(request);
            if restarts {
                node.restart();
            }
        }
        assert_eq!(node.store.len(), expected, "{requests}; restarts: {restarts}, pipeline: {has_pipeline}");
    }
}

#[test]
fn a_run_of_different_lines_is_a_retry_however_it_is_batched() {
    check("a b | a b", 2);
    check("a b | c d | c d e", 5);
    check("a b c | d e a b c", 5);
    check("a b c d e | a b | c d | e f", 6);
    check("a b | c d | b c", 4);
    check("a | b | c | a b c", 3);
    check("a/1 a/2 a/3 | a/1 a/2 a/3 b/1", 4);
    check("a b c d e f g h | a | b | b | c | d | e | f | g | h", 8);
    check("a b c d e f g h | h c x a f y b e d g", 10);
    check("a@1 b@2 | b@2 c@3 a@1", 3);
    check("x x a x | x x a x x b", 6);
}

#[test]
fn equal_lines_that_could_be_new_events_are_kept() {
    check("x | x | x", 3);
    check("x@7 x@7 | x@7 x@7", 4);
    check("x x a | x x b", 6);
    check("x a | x b | x", 5);
    check("a x | x b", 4);
    check("a b | a", 3);
    check("a x | a x | x b", 4);
    check("x | y | x | y", 4);
    check("x y x y | x y x y | x y", 10);
    check("x y z x | y z x y | z x y z", 12);
    check("a x y b | c x y d", 8);
    check("x@1 x@2 | x@2 x@3", 4);
    check("x | a b | a b x", 4);
    check("x@1 x@2 | x@3 x@4 | x@2 x@3", 6);
    check("x@1 y@1 z@1 | x y z | x y", 8);
}

#[test]
fn a_forgotten_run_is_a_retry_and_a_forgotten_line_is_kept() {
    let mut node = Node::new();
    node.send("x y");
    node.send("a b c d e f g h");
    let before = node.send(&Vec::from_iter((0..LINES_MAX).map(|n| format!("{n}@1"))).join(" "));
    assert_eq!(node.send("a b c d e f g h i"), before + 1);
    assert_eq!(node.send("x z"), before + 3);

    // The line of the large request is in the previous file.
    node.restart();
    assert_eq!(node.send("50000@1 w"), before + 5);
}

proptest! {
    #[test]
    fn a_sender_that_loses_responses_and_regroups_stores_different_lines_once_and_loses_none(
        events in vec((0..4_u8, 0..2_u8), 2..60),
        attempts in vec((2..12_usize, any::<bool>(), 0..5_u8), 0..30),
        lines_per_time in 1..80_usize,
        has_floods: bool,
    ) {
        let event = |(n, (kind, host)): (usize, &(u8, u8))| {
            let event = format!("@{}/{host}", n / lines_per_time);
            if has_floods && *kind == 0 { vec![format!("x{event}"); 3] } else { vec![format!("{n}{event}")] }
        };
        let events: Vec<String> = events.iter().enumerate().flat_map(event).collect();

        let mut node = Node::new();
        let mut requests = Vec::new();
        let mut queue = &events[..];
        for (size, is_lost, fault) in attempts {
            if size < queue.len() {
                requests.push(&queue[..size]);
                node.send(&queue[..size].join(" "));
                queue = &queue[if is_lost { 0 } else { size }..];
            }
            if fault == 0 {
                node.restart();
            }
        }
        node.send(&queue.join(" "));

        let equal = events.iter().filter(|event| event.starts_with('x')).count();
        let stored_equal = node.store.iter().filter(|(_, _, line)| line == b"x").count();
        assert!(stored_equal >= equal, "{stored_equal} of {equal}");
        assert_eq!(node.store.len() - stored_equal, events.len() - equal, "{requests:?}");
    }

    #[test]
    fn a_damaged_file_neither_doubles_different_lines_nor_hides_later_records(
        length in 0..300_usize,
        noise in vec(any::<u8>(), 0..40),
    ) {
        let mut node = Node::new();
        node.send("a b");
        node.send("c d");

        let path = node.dir.path().join(CURRENT);
        let mut content = std::fs::read(&path).unwrap();
        content.truncate(length);
        std::fs::write(&path, [content, noise].concat()).unwrap();
        node.restart();
        assert_eq!(node.send("c d e"), 5);

        node.restart();
        assert_eq!(node.send("e f"), 7);
    }
}
