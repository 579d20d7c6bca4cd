//! Collects the entries of one tenant and day in batches, and pushes each while the next one is filled.

use std::collections::BTreeMap;

use anyhow::Result;
use grapevine_storage::entry::EntryRef;
use grapevine_storage::stream::Labels;
use prost::length_delimiter_len;
use tokio::task::JoinSet;

use super::journal::DayRecord;
use super::limits::Limits;
use super::push::push;
use super::stream::Stream;
use super::target::Target;
use super::verify::{SERVICE_NAME, STREAMS_MAX};
use crate::format::reader::{put_string, put_uvar};

const SECOND: i64 = 1_000_000_000;

#[derive(Debug)]
pub(super) struct Sender<'a> {
    target: &'a Target,
    limits: &'a Limits,
    bytes_max: usize,
    streams_max: usize,
    truncates_at: usize,
    increments_timestamps: bool,
    /// The finished streams of the batch as a protobuf `PushRequest`, and their number.
    request: Vec<u8>,
    streams: usize,
    /// The fields of the open stream.
    stream: Vec<u8>,
    /// Its labels and number of entries.
    open: (Labels, u64),
    /// The number of entries of each stream in the finished batches.
    pub(super) sent: BTreeMap<Labels, u64>,
    /// The ID and last timestamp of the open stream.
    previous: Option<(u128, i64)>,
    /// At most one push is in flight, so that the entries of a stream arrive in order.
    in_flight: JoinSet<Result<Option<String>>>,
    pub(super) record: DayRecord,
    /// The first reason why the node rejected or changed entries.
    pub(super) rejection: Option<String>,
}

impl<'a> Sender<'a> {
    pub(super) fn new(target: &'a Target, limits: &'a Limits) -> Self {
        Sender {
            target,
            limits,
            bytes_max: limits.batch_bytes(),
            streams_max: limits.batch_streams(),
            truncates_at: limits.truncates_at(),
            increments_timestamps: limits.increments_timestamps(),
            request: Vec::new(),
            streams: 0,
            stream: Vec::new(),
            previous: None,
            in_flight: JoinSet::new(),
            open: Default::default(),
            sent: BTreeMap::new(),
            record: DayRecord { labels: vec![SERVICE_NAME.to_owned()], ..DayRecord::default() },
            rejection: None,
        }
    }

    pub(super) fn add(&mut self, stream: &Stream, entry: EntryRef<'_>) {
        let time = entry.timestamp;
        // The node increments equal timestamps only within one stream element of a push.
        if self
            .previous
            .is_none_or(|(id, last)| id != stream.id || self.increments_timestamps && last == time)
        {
            self.start_stream(stream);
        }
        self.previous = Some((stream.id, time));
        put_entry(&mut self.stream, entry);
        self.open.1 += 1;
        let DayRecord { counts, times, .. } = &mut self.record;
        (counts.entries, counts.bytes) = (counts.entries + 1, counts.bytes + entry.line.len() as u64);
        *times = Some(times.map_or((time, time), |(first, last)| (first.min(time), last.max(time))));
        if entry.line.len() > self.truncates_at {
            self.rejection.get_or_insert_with(|| {
                format!("the node truncated lines of {} to `limits.max_line_size`", stream.labels)
            });
        }
    }

    fn start_stream(&mut self, stream: &Stream) {
        self.finish_stream();
        self.open = (stream.labels.clone(), 0);
        put_field(&mut self.stream, 1, stream.text.as_bytes());
        if !self.record.labels.iter().any(|name| stream.labels.get(name).is_some()) {
            self.record.labels.extend(stream.labels.iter().next().map(|(name, _)| name.to_owned()));
        }
    }

    fn finish_stream(&mut self) {
        if self.previous.take().is_some() {
            put_field(&mut self.request, 1, &self.stream);
            self.stream.clear();
            self.streams += 1;
            if self.sent.len() < STREAMS_MAX {
                *self.sent.entry(self.open.0.clone()).or_default() += self.open.1;
            }
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.request.len() + self.stream.len() >= self.bytes_max || self.streams >= self.streams_max
    }

    /// Waits for the previous push, and starts to push the batch.
    pub(super) async fn send(&mut self) -> Result<()> {
        self.finish_stream();
        if std::mem::take(&mut self.streams) == 0 {
            return Ok(());
        }
        let request = std::mem::take(&mut self.request);
        let refill_time = self.limits.stream_refill_time(request.len());
        self.wait().await?;
        self.in_flight.spawn(push(self.target.clone(), request, refill_time));
        Ok(())
    }

    /// Waits for the push in flight.
    pub(super) async fn wait(&mut self) -> Result<()> {
        if let Some(pushed) = self.in_flight.join_next().await {
            self.rejection = self.rejection.take().or(pushed??);
        }
        Ok(())
    }
}

fn put_field(out: &mut Vec<u8>, number: u8, bytes: &[u8]) {
    out.push(number << 3 | 2);
    put_string(out, bytes);
}

/// Appends a nested message whose fields `fill` writes.
fn put_message(out: &mut Vec<u8>, number: u8, fill: impl FnOnce(&mut Vec<u8>)) {
    out.push(number << 3 | 2);
    let start = out.len();
    fill(out);
    let length = out.len() - start;
    put_uvar(out, length);
    out[start..].rotate_right(length_delimiter_len(length));
}

fn put_entry(out: &mut Vec<u8>, entry: EntryRef<'_>) {
    put_message(out, 2, |out| {
        put_message(out, 1, |out| {
            for (number, value) in
                [(1, entry.timestamp.div_euclid(SECOND)), (2, entry.timestamp.rem_euclid(SECOND))]
            {
                out.push(number << 3);
                put_uvar(out, value as usize);
            }
        });
        put_field(out, 2, entry.line);
        for (name, value) in entry.metadata {
            put_message(out, 3, |out| {
                put_field(out, 1, name.as_bytes());
                put_field(out, 2, value.as_bytes());
            });
        }
    });
}
