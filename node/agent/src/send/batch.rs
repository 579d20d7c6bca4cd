//! A batch of entries, encoded incrementally as a Loki push request.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::{BufMut, Bytes};
use grapevine_pipeline::entry::Entry;
use grapevine_pipeline::labels::{Labels, to_selector};
use grapevine_pipeline::receipt::Receipts;
use prost::encoding::{encode_varint, encoded_len_varint};

use super::body;
use super::outbox::{Manifest, Row};
use super::time_ranges::TimeRanges;

/// The protobuf tag of a length-delimited field.
const fn field(number: u8) -> u8 {
    number << 3 | 2
}

/// Lines of one stream.
#[derive(Debug)]
struct Stream {
    /// Its labels as a selector.
    selector: String,
    /// `Entry` messages, each with its tag and length.
    entries: Vec<u8>,
    oldest: i64,
    newest: i64,
}

/// Lines of one tenant that are sent in one request.
#[derive(Debug, Default)]
pub struct Batch {
    /// The tenant, or `None` to send no tenant header.
    pub tenant: Option<String>,
    /// The number of lines.
    pub entries: usize,
    /// The total size of the lines in bytes.
    pub bytes: usize,
    /// The oldest timestamp, in nanoseconds since the Unix epoch.
    pub oldest: i64,
    streams: Vec<Stream>,
    places: BTreeMap<Arc<Labels>, usize>,
    last: Option<(Arc<Labels>, usize)>,
    receipts: Receipts,
}

impl Batch {
    /// An empty batch for a tenant.
    pub fn new(tenant: Option<String>) -> Batch {
        Batch { tenant, oldest: i64::MAX, ..Batch::default() }
    }

    /// Adds an entry. External labels are added to its stream unless the stream already has them.
    pub fn add(&mut self, entry: Entry, external: &Labels) {
        let place = self.place(&entry.labels, external);
        let stream = &mut self.streams[place];
        encode(&mut stream.entries, &entry);
        stream.oldest = stream.oldest.min(entry.timestamp);
        stream.newest = stream.newest.max(entry.timestamp);

        self.entries += 1;
        self.bytes += entry.line.len();
        self.oldest = self.oldest.min(entry.timestamp);
        self.receipts.join(entry.receipts);
    }

    fn place(&mut self, labels: &Arc<Labels>, external: &Labels) -> usize {
        if let Some((last, place)) = &self.last
            && Arc::ptr_eq(last, labels)
        {
            return *place;
        }
        let place = match self.places.get(labels) {
            Some(place) => *place,
            None => {
                let mut all = external.clone();
                all.extend(labels.iter().map(|(name, value)| (name.clone(), value.clone())));
                self.streams.push(Stream {
                    selector: to_selector(&all),
                    entries: Vec::new(),
                    oldest: i64::MAX,
                    newest: i64::MIN,
                });
                self.places.insert(labels.clone(), self.streams.len() - 1);
                self.streams.len() - 1
            }
        };
        self.last = Some((labels.clone(), place));
        place
    }

    /// Returns the uncompressed `PushRequest`.
    pub fn body(&self) -> Vec<u8> {
        let streams: Vec<_> =
            self.streams.iter().map(|stream| (&*stream.selector, &*stream.entries)).collect();
        request(&streams)
    }

    pub(super) fn time_ranges(&self) -> TimeRanges {
        TimeRanges::new(self.streams.iter().map(|stream| (&*stream.selector, stream.oldest, stream.newest)))
    }

    /// Returns the batch's manifest and receipts.
    pub fn into_parts(self) -> (Manifest, Receipts) {
        let mut lines: BTreeMap<String, Vec<Row>> = BTreeMap::new();
        for (origin, first, last) in self.receipts.lines() {
            // Clone each name once per batch instead of once per range.
            match lines.get_mut(&origin.name) {
                Some(rows) => rows.push((first, last)),
                None => drop(lines.insert(origin.name.clone(), vec![(first, last)])),
            }
        }
        let Batch { tenant, entries, bytes, oldest, receipts, .. } = self;
        (Manifest { tenant, entries, bytes, oldest, lines }, receipts)
    }
}

fn request(streams: &[(&str, &[u8])]) -> Vec<u8> {
    let length = streams.iter().map(|(selector, entries)| selector.len() + entries.len() + 16).sum();
    let mut out = Vec::with_capacity(length);
    for (selector, entries) in streams {
        out.push(field(1));
        encode_varint((length_of(selector.len()) + entries.len()) as u64, &mut out);
        put(&mut out, 1, selector.as_bytes());
        out.extend_from_slice(entries);
    }
    out
}

/// The encoded size of a field with this payload length, including its tag.
fn length_of(length: usize) -> usize {
    1 + encoded_len_varint(length as u64) + length
}

fn put(out: &mut Vec<u8>, number: u8, bytes: &[u8]) {
    out.push(field(number));
    encode_varint(bytes.len() as u64, out);
    out.put_slice(bytes);
}

fn encode(out: &mut Vec<u8>, entry: &Entry) {
    let (seconds, nanos) =
        (entry.timestamp.div_euclid(1_000_000_000), entry.timestamp.rem_euclid(1_000_000_000));
    let (seconds, nanos) = (seconds as u64, nanos as u64);
    let number = |value: u64| if value == 0 { 0 } else { 1 + encoded_len_varint(value) };
    let time = number(seconds) + number(nanos);
    let pair = |(name, value): &(String, String)| length_of(name.len()) + length_of(value.len());
    let metadata: usize = entry.metadata.iter().map(|each| length_of(pair(each))).sum();
    let history: &[u8] = if entry.extracted.is_history { &body::HISTORY_FIELD } else { &[] };

    out.push(field(2));
    encode_varint((length_of(time) + length_of(entry.line.len()) + metadata + history.len()) as u64, out);
    out.push(field(1));
    encode_varint(time as u64, out);
    for (tag, value) in [(1 << 3, seconds), (2 << 3, nanos)] {
        if value != 0 {
            out.push(tag);
            encode_varint(value, out);
        }
    }
    put(out, 2, &entry.line);
    for each in &entry.metadata {
        out.push(field(3));
        encode_varint(pair(each) as u64, out);
        put(out, 1, each.0.as_bytes());
        put(out, 2, each.1.as_bytes());
    }
    out.extend_from_slice(history);
}

/// Splits a body into two with about the same number of lines. Returns `None` if it has only one line.
pub fn halves(body: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
    let lines = body::decode(Bytes::copy_from_slice(body))?;
    let (first, second) = lines.split_at(lines.len() / 2);

    (!first.is_empty()).then(|| (body::encode(first), body::encode(second)))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use grapevine_pipeline::entry::Entry;
    use grapevine_pipeline::labels::Labels;
    use prost::Message;

    use super::{Batch, halves};

    #[derive(Clone, PartialEq, Message)]
    struct Push {
        #[prost(message, repeated, tag = "1")]
        streams: Vec<Stream>,
    }

    #[derive(Clone, PartialEq, Message)]
    struct Stream {
        #[prost(string, tag = "1")]
        labels: String,
        #[prost(message, repeated, tag = "2")]
        entries: Vec<Line>,
    }

    #[derive(Clone, PartialEq, Message)]
    struct Line {
        #[prost(message, required, tag = "1")]
        time: Time,
        #[prost(string, tag = "2")]
        line: String,
        #[prost(message, repeated, tag = "3")]
        metadata: Vec<Pair>,
    }

    #[derive(Clone, PartialEq, Message)]
    struct Time {
        #[prost(int64, tag = "1")]
        seconds: i64,
        #[prost(int32, tag = "2")]
        nanos: i32,
    }

    #[derive(Clone, PartialEq, Message)]
    struct Pair {
        #[prost(string, tag = "1")]
        name: String,
        #[prost(string, tag = "2")]
        value: String,
    }

    fn line(app: &str, timestamp: i64, line: String) -> Entry {
        let labels: Labels = [("app".to_owned(), app.to_owned())].into();
        let metadata = vec![("id".to_owned(), timestamp.to_string())];
        Entry { labels: Arc::new(labels), timestamp, line: line.into(), metadata, ..Entry::default() }
    }

    #[test]
    fn a_body_is_read_as_it_was_meant() {
        let mut batch = Batch::new(None);
        let external: Labels = [("app", "not this"), ("site", "x")].map(|(n, v)| (n.into(), v.into())).into();
        let long = "é".repeat(200);
        for (app, time, text) in [("a", 0, ""), ("b", 1_500_000_000, "two"), ("a", -1, &*long)] {
            batch.add(line(app, time, text.to_owned()), &external);
        }
        let push = Push::decode(&*batch.body()).unwrap();
        let found: Vec<_> =
            push.streams.iter().map(|stream| (&*stream.labels, stream.entries.len())).collect();
        assert_eq!(found, [(r#"{app="a", site="x"}"#, 2), (r#"{app="b", site="x"}"#, 1)]);
        let last = &push.streams[0].entries[1];
        assert_eq!((last.time.seconds, last.time.nanos, &last.line), (-1, 999_999_999, &long));
        assert_eq!((last.metadata[0].name.as_str(), last.metadata[0].value.as_str()), ("id", "-1"));
        assert_eq!((batch.entries, batch.oldest), (3, -1));
    }

    #[test]
    fn a_body_is_cut_in_halves_until_one_line_is_left() {
        let mut batch = Batch::new(None);
        (0..3).for_each(|at| batch.add(line("a", at, format!("{at}")), &Labels::new()));
        let lines = |body: &[u8]| {
            let push = Push::decode(body).unwrap();
            push.streams
                .into_iter()
                .flat_map(|stream| stream.entries)
                .map(|entry| entry.line)
                .collect::<Vec<_>>()
        };
        let (first, second) = halves(&batch.body()).unwrap();
        assert_eq!((lines(&first), lines(&second)), (vec!["0".into()], vec!["1".to_owned(), "2".into()]));
        assert!(halves(&first).is_none());
    }
}
