//! Sends requests through the decoder, the ledger and the key file, into a model of the store.

use std::collections::BTreeSet;

use proptest::collection::vec;
use proptest::prelude::{any, proptest};
use tempfile::TempDir;

use super::key_file::{CURRENT, KeyFile};
use super::ledger::Ledger;
use super::merged::{Fingerprints, RecentLines};
use super::{Claims, arrivals, mix};
use crate::push::formats::records::decode;
use crate::push::formats::records::options::{Options, Protocol};
use crate::push::request::Context;
use crate::push::testing::{NOW, SECOND};

struct Node {
    dir: TempDir,
    ledger: Ledger,
    keys: KeyFile,
    attempts: u64,
    recent: RecentLines,
    sent: usize,
    merged: u64,
    store: BTreeSet<(u128, i64, Vec<u8>)>,
}

impl Node {
    fn new() -> Self {
        let dir = TempDir::new().unwrap();
        let keys = KeyFile::new(dir.path());
        let recent = RecentLines::default();
        Node {
            dir,
            ledger: Ledger::default(),
            keys,
            attempts: 0,
            recent,
            sent: 0,
            merged: 0,
            store: BTreeSet::new(),
        }
    }

    fn restart(&mut self) {
        self.ledger = Ledger::default();
        self.ledger.forgotten_until = NOW;
        self.keys = KeyFile::new(self.dir.path());
    }

    /// Sends a request of the form `[KEY:] TEXT[@MILLISECOND][/HOST]...`, and returns the number of lines in the store.
    fn send(&mut self, request: &str) -> usize {
        let (key, events) = request.split_once(':').unwrap_or(("", request));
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
        let (mut batch, _) = decode(&body.clone().into(), &options, &context).unwrap();

        self.attempts += 1;
        let mut origin = std::mem::take(&mut batch.origin);
        origin.attempt = mix(self.attempts, 0);
        origin.set_key(Some(key.trim()), body.as_bytes());

        let fingerprints = Fingerprints::of(&batch);
        let keys = arrivals::assign(&mut batch, &origin, &Default::default(), NOW);
        let claims = Claims::separate(&mut batch, &origin);
        let offsets = Vec::from_iter(claims.list.iter().map(|(_, claim)| self.ledger.claim(claim)));
        claims.apply(&mut batch, &offsets);
        let mut lines = keys.times(&batch);
        self.keys.resolve(&mut lines, false);
        keys.set_times(&mut batch, &lines);

        for stream in batch.streams() {
            batch.for_each_entry(stream, |entry| {
                self.store.insert((stream.id().0, entry.timestamp, entry.line.to_vec()));
            });
        }
        self.sent += batch.entry_count();
        self.merged += self.recent.add(&fingerprints.with_times(&batch));
        assert_eq!(self.merged as usize, self.sent - self.store.len(), "every merged line is counted");
        self.store.len()
    }
}

/// Sends the requests between the bars, with and without a restart after each.
fn check(requests: &str, expected: usize) {
    for restarts in [false, true] {
        let mut node = Node::new();
        for request in requests.split('|') {
            node.send(request);
            if restarts {
                node.restart();
            }
        }
        assert_eq!(node.store.len(), expected, "{requests}; restarts: {restarts}");
    }
}

#[test]
fn a_whole_second_proves_nothing() {
    check("x | x | x", 3);
    check("a b c | a b c", 6);
    check("a b c d e f g h | a b c d e f g h i", 17);
    check("a b@1000 | a b@1000", 4);
    check("a b@1 | a b@1", 3);
}

#[test]
fn different_lines_with_a_fraction_of_a_second_are_stored_once_however_they_are_batched() {
    check("a@1 b@1 | a@1 b@1", 2);
    check("a@1 b@1 | c@1 d@1 | c@1 d@1 e@1", 5);
    check("a@1 b@2 | b@2 c@3 a@1", 3);
    check("a@1/1 a@2/2 b@2/2 | b@2/2 a@1/1 c@1/1", 4);
}

#[test]
fn a_flood_of_equal_lines_is_kept_although_it_has_a_fraction_of_a_second() {
    check("x@7 | x@7 | x@7", 3);
    check("x@7 x@7 | x@7 x@7", 4);
    check("a@7 x@7 | x@7 x@7 | x@7 x@7 b@7", 7);
    check("x@7 x@7 | x@7 b@7", 4);
    check("x@1 x@2 | x@2 x@3", 4);
}

#[test]
fn a_request_is_a_retry_with_the_same_key_and_new_with_another() {
    check("1: x | 1: x | 2: x | 1: x | 2: x", 2);
    check("1: a b c | 2: a b c d | 2: a b c d", 7);
    check("1: x x | x | 1: x x", 3);
    check("1: a b | 1: a c", 4);

    let mut node = Node::new();
    assert_eq!(["1: a@1 b@2", "2: a@1 b@2", "2: a@1 b@2"].map(|request| node.send(request)), [2, 4, 4]);
}

proptest! {
    #[test]
    fn no_line_of_a_whole_second_is_lost_and_a_key_prevents_all_duplicates(
        requests in vec((vec((0..3_u8, 0..2_u8, 0..2_u8), 1..8), any::<bool>(), 0..4_u8), 1..20),
    ) {
        let mut node = Node::new();
        let mut expected = 0;

        for (number, (events, has_key, fault)) in requests.into_iter().enumerate() {
            let events = Vec::from_iter(events.iter().map(|(text, second, host)| format!("{text}@{second}000/{host}")));
            let key = if has_key { format!("{number}:") } else { String::new() };
            let request = format!("{key} {}", events.join(" "));

            expected += events.len();
            assert_eq!(node.send(&request), expected);
            if fault == 0 {
                node.restart();
            }
            if has_key {
                assert_eq!(node.send(&request), expected);
            }
        }
    }

    #[test]
    fn a_damaged_file_neither_loses_lines_nor_hides_later_records(
        length in 0..100_usize,
        noise in vec(any::<u8>(), 0..40),
    ) {
        let mut node = Node::new();
        node.send("1: a b");
        node.send("2: c d");

        let path = node.dir.path().join(CURRENT);
        let mut content = std::fs::read(&path).unwrap();
        content.truncate(length);
        std::fs::write(&path, [content, noise].concat()).unwrap();
        node.restart();
        assert_eq!(node.send("3: c d"), 6);

        node.restart();
        assert_eq!(node.send("3: c d"), 6);
    }
}

#[test]
fn a_precise_otlp_record_shows_that_an_equal_request_is_a_retry() {
    let claimant = |nanos: i64, is_arrival: bool, attempt: u64| {
        let time = NOW / SECOND * SECOND - SECOND;
        let body = r#"{"message":"a"}{"message":"b"}"#;
        let options = Options::new(Protocol::JsonLines, &[], Default::default()).unwrap();
        let context =
            Context { tenant: "t", limits: &Default::default(), cache: &Default::default(), now: NOW };
        let (mut batch, _) = decode(&body.into(), &options, &context).unwrap();
        batch.entries[0].timestamp = time;
        batch.entries[1].timestamp = time + nanos;

        let mut origin = std::mem::take(&mut batch.origin);
        origin.attempt = attempt;
        origin.resends_unchanged = true;
        origin.arrivals = if is_arrival { time + 1..time + SECOND } else { 0..0 };
        Claims::separate(&mut batch, &origin).list[0].1.claimant
    };

    for (nanos, is_arrival, is_retry) in [(7, false, true), (7, true, false), (0, false, false)] {
        assert_eq!(
            claimant(nanos, is_arrival, 1) == claimant(nanos, is_arrival, 2),
            is_retry,
            "{nanos} {is_arrival}"
        );
    }
}
