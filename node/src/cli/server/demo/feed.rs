//! Batches records from a blocking source and pushes them to the demo node over HTTP.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anyhow::Result;
use grapevine_base::runtime::env::{SystemClock, WallClock};
use serde_json::json;
use tokio::sync::mpsc;

use crate::cli::client::Client;
use crate::cli::output::LabelMap;

/// Limits on what the demo reads: at worst a minute of work, and less than 200 MB on disk.
pub(super) const LINES_MAX: usize = 500_000;
pub(super) const BYTES_MAX: usize = 128 << 20;
/// Maximum number of distinct UTC days. Each day has its own index.
const DAYS_MAX: usize = 400;
/// Maximum number of days that one file adds, so that a file of several years leaves room for the others.
const FILE_DAYS_MAX: usize = 60;
/// Maximum size of a line. Longer lines are truncated.
pub(super) const LINE_BYTES_MAX: usize = 64 << 10;
/// Maximum number of lines in a push, and in the queue.
const BATCH_LINES_MAX: usize = 5_000;
/// Maximum size of the lines in a push.
const BATCH_BYTES_MAX: usize = 2 << 20;
const DAY_NS: i64 = 86_400_000_000_000;

/// One line of a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Record {
    /// The stream labels.
    pub labels: Arc<LabelMap>,
    /// Nanoseconds since the Unix epoch.
    pub timestamp: i64,
    /// The text.
    pub line: String,
}

/// A bounded channel for the records of a source. The source waits when it is full.
#[derive(Debug)]
pub(crate) struct Outlet {
    records: mpsc::Sender<Record>,
    days: BTreeSet<i64>,
    lines: usize,
    bytes: usize,
    endless: bool,
    is_incomplete: bool,
}

/// The source has reached its limit, or the receiver is gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Enough;

/// Creates a channel for existing logs, with limits on lines and bytes.
pub(crate) fn channel() -> (Outlet, mpsc::Receiver<Record>) {
    let (records, receiver) = mpsc::channel(BATCH_LINES_MAX);
    (
        Outlet { records, days: BTreeSet::new(), lines: 0, bytes: 0, endless: false, is_incomplete: false },
        receiver,
    )
}

/// Creates a channel for new logs, without limits on total lines or bytes.
pub(crate) fn endless_channel() -> (Outlet, mpsc::Receiver<Record>) {
    let (outlet, receiver) = channel();
    (Outlet { endless: true, ..outlet }, receiver)
}

impl Outlet {
    /// Sends a record, or drops it if it would exceed the limit on days. Blocks while the node is busy.
    ///
    /// # Errors
    /// [`Enough`]: stop reading.
    pub(crate) fn put(&mut self, record: Record) -> Result<(), Enough> {
        let Some(record) = self.admit(record)? else { return Ok(()) };
        self.records.blocking_send(record).map_err(|_| Enough)
    }

    /// Sends the records of a file. If they have too many days, the oldest ones are dropped.
    pub(super) fn put_file(&mut self, records: Vec<Record>) -> Result<(), Enough> {
        let day_of = |record: &Record| record.timestamp.div_euclid(DAY_NS);
        let new_days: BTreeSet<i64> =
            records.iter().map(day_of).filter(|day| !self.days.contains(day)).collect();
        let room = FILE_DAYS_MAX.min(DAYS_MAX - self.days.len());

        self.is_incomplete |= new_days.len() > room;
        self.days.extend(new_days.into_iter().rev().take(room));

        for record in records {
            if self.days.contains(&day_of(&record)) {
                self.put(record)?;
            }
        }
        Ok(())
    }

    /// Like `put`, for async callers.
    ///
    /// # Errors
    /// [`Enough`]: stop reading.
    pub(crate) async fn put_async(&mut self, record: Record) -> Result<(), Enough> {
        let Some(record) = self.admit(record)? else { return Ok(()) };
        self.records.send(record).await.map_err(|_| Enough)
    }

    /// The number of lines sent.
    pub(crate) fn lines(&self) -> usize {
        self.lines
    }

    /// Records that a source omits lines because of a limit.
    pub(super) fn mark_incomplete(&mut self) {
        self.is_incomplete = true;
    }

    /// The message for the user if lines were omitted because of a limit.
    pub(super) fn limit_notice(&self) -> Option<String> {
        self.is_incomplete.then(|| {
            format!(
                "Some lines were skipped. The demo reads at most {LINES_MAX} lines and {} MiB from {DAYS_MAX} different \
                 days, and only a part of a file that is large or has more than {FILE_DAYS_MAX} days. \
                 Use `grapevine agent` or `grapevine push` to ingest everything.\n",
                BYTES_MAX >> 20
            )
        })
    }

    fn admit(&mut self, mut record: Record) -> Result<Option<Record>, Enough> {
        if !self.endless && (self.lines >= LINES_MAX || self.bytes >= BYTES_MAX) {
            self.mark_incomplete();
            return Err(Enough);
        }
        let day = record.timestamp.div_euclid(DAY_NS);
        if !self.days.contains(&day) {
            if self.days.len() >= DAYS_MAX {
                self.mark_incomplete();
                return Ok(None);
            }
            self.days.insert(day);
        }
        record.line.truncate(record.line.floor_char_boundary(LINE_BYTES_MAX));
        self.lines += 1;
        self.bytes += record.line.len();
        Ok(Some(record))
    }
}

/// A summary of what has been pushed.
#[derive(Clone, Debug, Default)]
pub(crate) struct Fed {
    /// The number of lines.
    pub lines: usize,
    /// The total size of the lines in bytes.
    pub bytes: usize,
    /// Their streams.
    pub streams: BTreeSet<Arc<LabelMap>>,
    /// The oldest and the newest timestamp.
    pub span: Option<(i64, i64)>,
    /// A line from somewhere in the middle.
    pub sample: String,
}

impl Fed {
    fn note(&mut self, record: &Record) {
        self.lines += 1;
        self.bytes += record.line.len();
        if !self.streams.contains(&record.labels) {
            self.streams.insert(record.labels.clone());
        }
        let (oldest, newest) = self.span.unwrap_or((record.timestamp, record.timestamp));
        self.span = Some((oldest.min(record.timestamp), newest.max(record.timestamp)));
        if self.lines.is_power_of_two() {
            self.sample.clone_from(&record.line);
        }
    }
}

/// Pushes records until there are no more.
///
/// # Errors
/// A request to the node fails.
pub(crate) async fn pump(client: &Client, mut records: mpsc::Receiver<Record>, fed: &mut Fed) -> Result<()> {
    let mut batch = Vec::new();
    while records.recv_many(&mut batch, BATCH_LINES_MAX).await > 0 {
        for record in &batch {
            fed.note(record);
        }
        for part in parts(&batch) {
            client.post("/loki/api/v1/push", "application/json", body(part)).await?;
        }
        batch.clear();
    }
    Ok(())
}

/// Splits a batch so that no push is too large.
fn parts(batch: &[Record]) -> impl Iterator<Item = &[Record]> {
    let mut bytes = 0;
    batch.chunk_by(move |record, _| {
        bytes += record.line.len();
        let fits = bytes < BATCH_BYTES_MAX;
        if !fits {
            bytes = 0;
        }
        fits
    })
}

/// Encodes records in Loki's JSON push format. Timestamps in the future are clamped to now.
fn body(records: &[Record]) -> Vec<u8> {
    let now = SystemClock.now();
    let mut streams: BTreeMap<&LabelMap, Vec<serde_json::Value>> = BTreeMap::new();
    for record in records {
        let value = json!([record.timestamp.min(now).to_string(), record.line]);
        streams.entry(&record.labels).or_default().push(value);
    }
    let streams: Vec<_> =
        streams.iter().map(|(labels, values)| json!({"stream": labels, "values": values})).collect();
    json!({ "streams": streams }).to_string().into_bytes()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::{
        BATCH_BYTES_MAX, DAY_NS, DAYS_MAX, Enough, FILE_DAYS_MAX, LINE_BYTES_MAX, LINES_MAX, Record, channel,
        parts,
    };
    use crate::cli::output::LabelMap;

    fn record(timestamp: i64, line: String) -> Record {
        Record { labels: Arc::new(LabelMap::new()), timestamp, line }
    }

    #[test]
    fn lines_days_and_lengths_are_bounded() {
        let (mut outlet, _records) = channel();
        for day in 0..DAYS_MAX as i64 {
            assert!(outlet.admit(record(day * DAY_NS, String::new())).unwrap().is_some());
        }
        assert_eq!(outlet.limit_notice(), None);
        assert_eq!(outlet.admit(record(-1, String::new())), Ok(None), "a day too many");
        assert!(outlet.limit_notice().is_some());
        let long = outlet.admit(record(0, "é".repeat(LINE_BYTES_MAX))).unwrap().unwrap();
        assert_eq!(long.line.len(), LINE_BYTES_MAX);
        outlet.lines = LINES_MAX;
        assert_eq!(outlet.admit(record(0, String::new())), Err(Enough));
    }

    #[test]
    fn a_file_of_many_years_keeps_its_newest_days_and_leaves_room() {
        let (mut outlet, mut records) = channel();
        for days in [0..1000, 1000..1001] {
            outlet.put_file(days.map(|day| record(day * DAY_NS, String::new())).collect()).unwrap();
        }

        let days = std::iter::from_fn(|| records.try_recv().ok()).map(|record| record.timestamp / DAY_NS);
        assert!(days.eq(1000 - FILE_DAYS_MAX as i64..1001));
        assert!(outlet.limit_notice().is_some());
    }

    #[test]
    fn a_source_is_told_when_nobody_listens() {
        let (mut outlet, records) = channel();
        drop(records);
        assert_eq!(outlet.put(record(0, String::new())), Err(Enough));
    }

    #[test]
    fn batches_are_cut_and_nothing_is_lost() {
        let batch: Vec<_> = (0..7).map(|n| record(n, "x".repeat(BATCH_BYTES_MAX / 3))).collect();
        let cut: Vec<_> = parts(&batch).collect();
        assert!(cut.len() > 1 && cut.iter().all(|part| part.len() <= 4));
        assert_eq!(cut.concat(), batch);
    }
}
