//! Sends pushes through fitting, validation and the separation of equal lines, into a model of the store.

use std::collections::{BTreeMap, BTreeSet};

use grapevine_base::config::Config;
use grapevine_base::config::limits::Limits;
use grapevine_base::config::units::ByteSize;
use grapevine_pipeline::clock::Stamps;
use proptest::collection::vec;
use proptest::prelude::{any, proptest};
use serde_json::{Value, json};

use super::fit_entries;
use crate::push::batch::PushBatch;
use crate::push::body::content::compress_snappy;
use crate::push::body::size_limit;
use crate::push::checks::validate::validate;
use crate::push::error::{ErrorCode, PushError};
use crate::push::formats::protobuf::write_entry;
use crate::push::formats::wire::write;
use crate::push::repeats::{Claims, arrivals};
use crate::push::request::{Context, Endpoint, Headers, decode};
use crate::push::testing::{NOW, SECOND};

const HOUR: i64 = 3600 * SECOND;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Stored {
    /// Nanoseconds after [`NOW`].
    time: i64,
    line: String,
    labels: BTreeMap<String, String>,
    metadata: BTreeMap<String, String>,
}

struct Node {
    limits: Limits,
    now: i64,
    stamps: Stamps,
    first_times: BTreeMap<u64, i64>,
    store: BTreeSet<Stored>,
    /// The number of altered and of rejected entries, by reason.
    altered: BTreeMap<&'static str, u64>,
    rejected: BTreeMap<&'static str, u64>,
}

impl Node {
    fn new(settings: &str) -> Self {
        let limits = Config::load(settings, [], []).unwrap().limits;
        let (stamps, first_times, store, altered, rejected) = Default::default();

        Node { limits, now: NOW, stamps, first_times, store, altered, rejected }
    }

    /// A node that splits lines of more than eight bytes.
    fn with_short_lines() -> Self {
        let mut node = Node::new("");
        node.limits.max_line_size = ByteSize(8);
        node
    }

    /// Sends lines of `{app="shop"}` as protobuf, each with its time after [`NOW`].
    fn send(&mut self, lines: &[(i64, impl AsRef<str>)]) {
        let (mut stream, mut request) = (Vec::new(), Vec::new());
        write::bytes(&mut stream, 1, br#"{app="shop"}"#);
        lines
            .iter()
            .for_each(|(time, line)| write_entry(&mut stream, NOW + time, line.as_ref().as_bytes(), &[]));
        write::bytes(&mut request, 1, &stream);

        self.push("application/x-protobuf", compress_snappy(&request)).unwrap();
    }

    fn send_json(&mut self, labels: &Value, values: &Value) -> Result<(), PushError> {
        let body = json!({"streams": [{"stream": labels, "values": values}]});

        self.push("application/json", body.to_string().into())
    }

    fn send_entry(&mut self, labels: &Value, line: &str, metadata: &Value) {
        self.send_json(labels, &json!([[NOW.to_string(), line, metadata]])).unwrap();
    }

    fn push(&mut self, content_type: &str, body: Vec<u8>) -> Result<(), PushError> {
        let cache = Default::default();
        let context = Context { tenant: "t", limits: &self.limits, cache: &cache, now: self.now };
        let headers = Headers { content_type: Some(content_type), ..Headers::default() };
        let mut batch = decode(Endpoint::Loki, headers, &body.into(), &context)?;
        let mut origin = std::mem::take(&mut *batch.origin);

        fit_entries(&mut batch, &mut origin, &context, &|name| name == "confidentiality")?;
        let outcome = validate(&mut batch, "t", &self.limits, self.now)?;
        let keys = arrivals::assign(&mut batch, &origin, &self.stamps, self.now);
        assert!(Claims::separate(&mut batch, &origin).list.is_empty(), "no round trip is needed");

        let mut times = keys.times(&batch);
        for (line, time) in &mut times {
            *time = *self.first_times.entry(*line).or_insert(*time);
        }
        keys.set_times(&mut batch, &times);

        self.altered.extend(origin.losses.iter().map(|(loss, count)| (loss.reason, *count)));
        self.rejected
            .extend(outcome.discarded.iter().map(|(reason, amount)| (reason.as_str(), amount.entries)));
        self.now += SECOND;
        if !batch.is_empty() {
            self.replay(&PushBatch::from_wal("t", batch.to_wal().to_vec().into(), &cache).unwrap());
        }
        Ok(())
    }

    fn replay(&mut self, batch: &PushBatch) {
        let owned = |(name, value): (&str, &str)| (name.to_owned(), value.to_owned());

        for stream in batch.streams() {
            batch.for_each_entry(stream, |entry| {
                self.store.insert(Stored {
                    time: entry.timestamp - NOW,
                    line: String::from_utf8(entry.line.to_vec()).unwrap(),
                    labels: stream.labels().iter().map(owned).collect(),
                    metadata: entry.metadata.iter().copied().map(owned).collect(),
                });
            });
        }
    }

    fn lines(&self) -> Vec<(i64, &str)> {
        self.store.iter().map(|entry| (entry.time, entry.line.as_str())).collect()
    }

    fn only(&self) -> &Stored {
        assert_eq!(self.store.len(), 1);
        self.store.first().unwrap()
    }
}

fn numbered(count: usize) -> Value {
    (0..count).map(|number| (format!("l{number:03}"), json!("v"))).collect()
}

#[test]
fn a_long_line_is_stored_in_pieces_that_share_an_id() {
    let mut node = Node::with_short_lines();
    node.send(&[(0, "1234567é 12345678"), (9, "12345678")]);

    assert_eq!(node.lines(), [(0, "1234567"), (1, "é 12345"), (2, "678"), (9, "12345678")]);
    let ids = Vec::from_iter(node.store.iter().map(|entry| entry.metadata.get("split_id")));
    assert!(ids[0].is_some() && ids == [ids[0], ids[0], ids[0], None]);
    assert_eq!(node.altered, [("line_too_long", 1)].into());
}

#[test]
fn equal_pieces_of_different_lines_are_not_merged() {
    let mut node = Node::with_short_lines();
    node.send(&[(0, "12345678a")]);
    node.send(&[(0, "12345678b")]);

    assert_eq!(node.lines(), [(0, "12345678"), (0, "12345678"), (1, "a"), (1, "b")]);
}

#[test]
fn surplus_labels_become_metadata_unless_something_depends_on_them() {
    let mut node = Node::new("limits.enforced_labels = ['organization']");
    let mut labels = numbered(20);
    let kept = ["confidentiality", "organization", "k8s_node_name", "filename", "container", "env"];
    for name in kept {
        labels[name] = json!("x");
    }
    node.send_entry(&labels, "line", &json!({"l019": "own", "l018": "v"}));

    let Stored { labels, metadata, .. } = node.only();
    assert!(labels.len() == 16 && kept.iter().all(|name| labels.contains_key(*name)), "{labels:?}");
    assert_eq!(
        (metadata.len(), &*metadata["l009"], &*metadata["l019"], &*metadata["l019_2"]),
        (12, "v", "own", "v")
    );
    assert_eq!(node.altered, [("labels_moved", 1)].into());
}

#[test]
fn a_stream_at_the_limits_is_unchanged() {
    let mut node = Node::new("");
    let mut labels = numbered(14);
    labels["n".repeat(1024)] = json!("v".repeat(2048));
    node.send_entry(&labels, &"x".repeat(256 << 10), &numbered(128));

    assert_eq!((node.only().labels.len(), node.only().metadata.len()), (16, 128));
    assert!(node.altered.is_empty());
}

#[test]
fn a_long_label_becomes_metadata_and_one_that_must_stay_is_cut() {
    let (name, value) = ("n".repeat(1025), "€".repeat(1000));
    let mut node = Node::new("");
    node.send_entry(&json!({&name: "v", "url": value, "host": value}), "line", &json!({}));

    let Stored { labels, metadata, .. } = node.only();
    assert_eq!(json!(labels), json!({"host": "€".repeat(682), "service_name": "unknown_service"}));
    assert_eq!(json!(metadata), json!({name: "v", "url": value, "original_host": value}));

    let mut node = Node::new("limits.discover_service_name = []");
    node.send_entry(&json!({"url": value}), "line", &json!({}));
    assert_eq!(node.only().metadata["url"], value);
}

#[test]
fn excess_metadata_is_appended_to_the_line() {
    let mut node = Node::new("");
    let mut metadata = numbered(128);
    metadata["stack.trace"] = json!("at ".repeat(30_000));
    node.send_entry(&json!({"app": "shop"}), "failed", &metadata);

    assert_eq!(node.only().line, format!("failed stack_trace=\"{}\"", "at ".repeat(30_000)));
    assert_eq!((node.only().metadata.len(), &node.altered), (128, &[("metadata_rejected", 1)].into()));
}

#[test]
fn without_structured_metadata_a_moved_label_is_appended_and_own_metadata_is_rejected() {
    let mut node = Node::new("limits.allow_structured_metadata = false");
    node.send_entry(&numbered(16), "kept", &json!({}));
    node.send_entry(&numbered(16), "rejected", &json!({"a": "b"}));

    assert_eq!(node.only().line, r#"kept l015="v""#);
    assert_eq!(node.rejected, [("disallowed_structured_metadata", 1)].into());
}

#[test]
fn lines_from_the_future_get_the_arrival_time_in_the_order_of_their_own() {
    let mut node = Node::new("");
    node.send(&[(2 * HOUR, "second"), (HOUR, "first"), (600 * SECOND, "kept")]);
    node.send_json(&json!({"app": "shop"}), &json!([[((NOW + HOUR) / SECOND).to_string(), "in seconds"]]))
        .unwrap();

    assert_eq!(node.lines(), [(0, "first"), (1, "second"), (SECOND, "in seconds"), (600 * SECOND, "kept")]);
    let originals =
        node.store.iter().map(|entry| entry.metadata.get("original_timestamp").map(String::as_str));
    let (one, two) = (Some("2023-11-14T23:13:20Z"), Some("2023-11-15T00:13:20Z"));
    assert_eq!(Vec::from_iter(originals), [one, two, one, None]);
}

#[test]
fn a_limit_that_is_set_rejects_and_leaves_the_others_soft() {
    let cases = [
        ("creation_grace_period = '10m'", "too_far_in_future"),
        ("max_line_size = '256KB'", "line_too_long"),
        ("max_label_names_per_series = 15", "max_label_names_per_series"),
        ("max_label_name_length = 1024", "label_name_too_long"),
        ("max_label_value_length = 2048", "label_value_too_long"),
        ("max_structured_metadata_entries_count = 128", "structured_metadata_too_many"),
        ("max_structured_metadata_size = '64KB'", "structured_metadata_too_large"),
    ];
    let send_each = |node: &mut Node| {
        node.send(&[(HOUR, "future".to_owned()), (0, "x".repeat(300 << 10))]);
        for labels in [numbered(16), json!({"n".repeat(1025): "v"}), json!({"a": "v".repeat(2049)})] {
            node.send_entry(&labels, "labels", &json!({}));
        }
        for metadata in [numbered(129), json!({"a": "v".repeat(70 << 10)})] {
            node.send_entry(&json!({"app": "shop"}), "metadata", &metadata);
        }
    };

    for (setting, reason) in cases {
        let mut node = Node::new(&format!("limits.{setting}"));
        send_each(&mut node);
        assert_eq!(node.rejected, [(reason, 1)].into());
    }

    let mut shared = Node::new("tenancy = 'header'");
    send_each(&mut shared);
    assert_eq!((shared.rejected, shared.store.len()), (cases.map(|(_, reason)| (reason, 1)).into(), 0));
}

#[test]
fn a_push_that_its_labels_would_inflate_is_too_large() {
    let mut node = Node::new("");
    let (labels, values) =
        (json!({"a": "v".repeat(50_000)}), json!(vec![[NOW.to_string(), "x".into()]; 100]));

    let error = size_limit::within(1 << 20, || node.send_json(&labels, &values)).unwrap_err();
    assert_eq!(error.code, ErrorCode::TooLarge);
}

#[test]
fn only_a_line_that_equals_an_earlier_one_moves() {
    let mut node = Node::new("");
    node.send(&[(0, "a"), (0, "b"), (1, "a"), (0, "a"), (0, "c"), (7, "a")]);

    assert_eq!(node.lines(), [(0, "a"), (0, "b"), (0, "c"), (1, "a"), (2, "a"), (7, "a")]);
}

#[test]
fn equal_lines_are_kept_if_a_push_lists_their_stream_several_times() {
    let mut node = Node::new("");
    let stream = |app: &str| json!({"stream": {"app": app}, "values": [[NOW.to_string(), "x"]]});
    let body = json!({"streams": [stream("a"), stream("b"), stream("a")]});
    node.push("application/json", body.to_string().into()).unwrap();

    assert_eq!(node.lines(), [(0, "x"), (0, "x"), (1, "x")]);
}

proptest! {
    #[test]
    fn all_text_is_stored_once_however_a_retry_divides_the_lines(
        lines in vec((any::<bool>(), 0..3_i64, "a|b|x{16}|x{8}[aé]{1,6}"), 1..20),
        parts in vec(1..6_usize, 20),
    ) {
        let time = |is_future: bool, second: i64| (second - 5) * SECOND + i64::from(is_future) * HOUR;
        let lines = Vec::from_iter(lines.into_iter().map(|(is_future, second, text)| (time(is_future, second), text)));
        let mut node = Node::with_short_lines();
        node.send(&lines);

        let mut found: BTreeMap<_, String> = BTreeMap::new();
        for entry in &node.store {
            *found.entry(entry.metadata.get("split_id").ok_or(&entry.line)).or_default() += &entry.line;
        }
        let mut sent: BTreeMap<&str, String> = BTreeMap::new();
        for (_, text) in &lines {
            *sent.entry(text).or_default() += text;
        }
        assert_eq!(BTreeSet::from_iter(found.values()), BTreeSet::from_iter(sent.values()));

        let (first, mut rest) = (node.store.clone(), &lines[..]);
        for size in parts {
            node.send(rest.split_off(..size.min(rest.len())).unwrap());
        }
        assert_eq!(node.store, first);
    }
}
