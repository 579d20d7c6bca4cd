//! Takes the body of a push request apart into lines, and puts lines together again.

use std::sync::Arc;

use bytes::Bytes;
use grapevine_pipeline::clock::SECOND;
use prost::Message;

#[derive(Message)]
struct Request {
    #[prost(message, repeated, tag = "1")]
    streams: Vec<Stream>,
}

#[derive(Message)]
struct Stream {
    #[prost(string, tag = "1")]
    labels: String,
    #[prost(bytes = "bytes", repeated, tag = "2")]
    entries: Vec<Bytes>,
}

/// A decoded line.
#[derive(Message)]
pub(super) struct Content {
    #[prost(message, required, tag = "1")]
    time: Time,
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) text: Bytes,
    #[prost(message, repeated, tag = "3")]
    pub(super) metadata: Vec<Pair>,
    /// The agent's own field, which servers ignore. In the body, it survives restarts and every change to a batch.
    #[prost(bool, tag = "15")]
    pub(super) is_history: bool,
}

/// The encoding of [`Content::is_history`].
pub(super) const HISTORY_FIELD: [u8; 2] = [15 << 3, 1];

#[derive(Message)]
struct Time {
    #[prost(int64, tag = "1")]
    seconds: i64,
    #[prost(int64, tag = "2")]
    nanos: i64,
}

/// A name and a value of structured metadata.
#[derive(Message)]
pub(super) struct Pair {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    #[prost(string, tag = "2")]
    pub(super) value: String,
}

impl Content {
    /// Nanoseconds since the Unix epoch.
    pub(super) fn timestamp(&self) -> i64 {
        self.time.seconds.saturating_mul(SECOND).saturating_add(self.time.nanos)
    }

    pub(super) fn set_timestamp(&mut self, timestamp: i64) {
        self.time = Time { seconds: timestamp.div_euclid(SECOND), nanos: timestamp.rem_euclid(SECOND) };
    }
}

/// An encoded line. Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct Line {
    /// The labels, as a selector.
    pub(super) stream: Arc<str>,
    encoded: Bytes,
}

impl Line {
    /// The encoded size, without the labels.
    pub(super) fn size(&self) -> usize {
        self.encoded.len()
    }

    pub(super) fn content(&self) -> Content {
        Content::decode(self.encoded.clone()).unwrap_or_default()
    }

    pub(super) fn set_content(&mut self, content: &Content) {
        self.encoded = content.encode_to_vec().into();
    }
}

/// The lines of an uncompressed body, or `None` if it is invalid.
pub(super) fn decode(body: Bytes) -> Option<Vec<Line>> {
    let mut lines = Vec::new();
    for Stream { labels, entries } in Request::decode(body).ok()?.streams {
        let stream: Arc<str> = labels.into();
        lines.extend(entries.into_iter().map(|encoded| Line { stream: stream.clone(), encoded }));
    }

    Some(lines)
}

/// The uncompressed body with these lines.
pub(super) fn encode(lines: &[Line]) -> Vec<u8> {
    let stream = |run: &[Line]| Stream {
        labels: run[0].stream.to_string(),
        entries: run.iter().map(|line| line.encoded.clone()).collect(),
    };

    Request { streams: runs(lines).map(stream).collect() }.encode_to_vec()
}

/// The runs of consecutive lines that have the same stream.
pub(super) fn runs(lines: &[Line]) -> impl Iterator<Item = &[Line]> {
    lines.chunk_by(|one, next| one.stream == next.stream)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use grapevine_pipeline::entry::Entry;
    use grapevine_pipeline::labels::Labels;

    use super::{decode, encode};
    use crate::send::batch::Batch;

    proptest::proptest! {
        #[test]
        fn the_lines_of_a_batch_give_the_same_body_again(mut written: Vec<(bool, i32, Vec<u8>)>) {
            let mut batch = Batch::new(None);
            written.sort();
            for (stream, time, text) in &written {
                let labels = Arc::new([("a".to_owned(), stream.to_string())].into());
                let entry = Entry { labels, timestamp: i64::from(*time) << 31, line: text.clone().into(), ..Entry::default() };
                batch.add(entry, &Labels::new());
            }

            let lines = decode(batch.body().into()).unwrap();

            assert_eq!(encode(&lines), batch.body());
            for (line, (_, time, text)) in lines.iter().zip(&written) {
                assert_eq!((line.content().timestamp(), &*line.content().text), (i64::from(*time) << 31, &**text));
            }
        }
    }
}
