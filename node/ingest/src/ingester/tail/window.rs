//! Keeps the recent segments of the WAL, flushed or not, so that a live tail can resume in the order of arrival.
//!
//! The window opens with the first tail that has a position, and closes [`KEPT_FOR`] after the last one. A file in the WAL's
//! directory lists its segments, so that it survives a restart. Without that file, they are ordinary flushed segments.

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use grapevine_base::runtime::exec::lock;
use grapevine_storage::durable;
use grapevine_storage::wal::{Appended, Replayed, SegmentRef, WalId};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::backlog::Backlog;
use super::cursor::{Cursor, Runs, run_of};

const FILE: &str = "tail-window.json";
const FILE_BYTES_MAX: u64 = 1 << 20;
/// How long a tail can be disconnected without a gap. Flushed lines stay in the WAL for as long.
pub(super) const KEPT_FOR: Duration = Duration::from_mins(15);
/// The maximum numbers of segments and of restarts in the window. Each requested flush ends a segment.
const SEGMENTS_MAX: usize = 256;
const RUNS_MAX: usize = 64;
/// The maximum number of remembered ranges of repaired pushes. A tail that resumes before them gets those pushes too.
const REPAIRS_MAX: usize = 4096;

/// Keeps the window open.
#[derive(Debug)]
pub struct Lease(Arc<Mutex<Instant>>);

impl Drop for Lease {
    fn drop(&mut self) {
        *lock(&self.0) = Instant::now();
    }
}

/// What a tail with a position gets at its start.
#[derive(Debug)]
pub struct TailStart {
    pub lease: Lease,
    /// The cursor of the latest push.
    pub latest: Cursor,
    /// The pushes from the tail's cursor up to `latest`, unless it has no cursor in the window.
    pub backlog: Option<Backlog>,
}

/// The content of the file.
#[derive(Debug, Serialize, Deserialize)]
struct Stored {
    runs: Runs,
    floor: Cursor,
    /// The number of each segment, and its last record when the file was written.
    segments: Vec<(u64, Cursor)>,
}

#[derive(Debug)]
struct KeptSegment {
    segment: SegmentRef,
    last: Cursor,
    bytes: u64,
    written: Instant,
}

#[derive(Debug)]
struct OpenWindow {
    runs: Runs,
    /// All records after this are in `segments`.
    floor: Cursor,
    segments: VecDeque<KeptSegment>,
}

/// The part of the WAL from which tails can resume. Its methods block.
#[derive(Debug)]
pub(in crate::ingester) struct TailWindow {
    dir: PathBuf,
    bytes_max: u64,
    latest: Cursor,
    open: Option<OpenWindow>,
    /// The records of this run that tails do not get.
    repairs: VecDeque<RangeInclusive<u64>>,
    /// When a lease last ended. Each lease has a reference.
    released: Arc<Mutex<Instant>>,
}

impl TailWindow {
    /// Continues the window of the previous run, if that has left one and it is intact.
    pub(in crate::ingester) fn load(dir: &Path, wal: WalId, replayed: &Replayed, bytes_max: u64) -> Self {
        let latest = Cursor { run: run_of(wal), sequence: 0 };
        let (repairs, released) = (VecDeque::new(), Arc::new(Mutex::new(Instant::now())));
        let mut window = TailWindow { dir: dir.to_owned(), bytes_max, latest, open: None, repairs, released };

        let content = durable::read(&dir.join(FILE), FILE_BYTES_MAX);
        if !matches!(content, Ok(None)) {
            let stored = content.ok().flatten().and_then(|content| serde_json::from_slice(&content).ok());
            window.open = stored.and_then(|stored| OpenWindow::restored(stored, replayed, latest));
            window.save();
        }
        window
    }

    /// The cursor of the latest record.
    pub(in crate::ingester) fn latest(&self) -> Cursor {
        self.latest
    }

    /// Takes a durable record of so many bytes. Tails get it if it `is_news`.
    pub(in crate::ingester) fn on_record(&mut self, appended: &Appended, bytes: usize, is_news: bool) {
        let (last, bytes) = (Cursor { sequence: appended.sequence.0, ..self.latest }, bytes as u64);
        self.latest = last;
        let Some(open) = &mut self.open else { return };

        if !is_news {
            let joined = self.repairs.pop_back_if(|range| range.end() + 1 == last.sequence);
            self.repairs.push_back(joined.map_or(last.sequence, |range| *range.start())..=last.sequence);
            self.repairs.drain(..self.repairs.len().saturating_sub(REPAIRS_MAX));
        }

        let written = Instant::now();
        match open.segments.back_mut().filter(|kept| kept.segment.number() == appended.segment.number()) {
            Some(kept) => (kept.last, kept.bytes, kept.written) = (last, kept.bytes + bytes, written),
            None => {
                open.segments.push_back(KeptSegment {
                    segment: appended.segment.clone(),
                    last,
                    bytes,
                    written,
                });
                self.save();
            }
        }
    }

    /// Starts a tail, and opens the window for it.
    pub(in crate::ingester) fn start_tail(&mut self, from: Option<Cursor>) -> TailStart {
        self.expire(Instant::now());
        let latest = self.latest;
        if self.open.is_none() {
            self.open =
                Some(OpenWindow { runs: Runs(vec![latest.run]), floor: latest, segments: VecDeque::new() });
            self.save();
        }

        let backlog =
            from.zip(self.open.as_ref()).and_then(|(from, OpenWindow { runs, floor, segments })| {
                let later = segments.iter().filter(|kept| runs.rank(kept.last) > runs.rank(from));
                let later = later.map(|kept| kept.segment.clone()).collect();

                (runs.rank(*floor)..=runs.rank(latest)).contains(&runs.rank(from)).then(|| {
                    Backlog::new(self.dir.clone(), later, runs.clone(), self.repairs.clone(), (from, latest))
                })
            });
        TailStart { lease: Lease(self.released.clone()), latest, backlog }
    }

    /// Releases the segments that are too old or too many, and closes a window that no tail uses.
    pub(in crate::ingester) fn expire(&mut self, now: Instant) {
        let Some(open) = &self.open else { return };
        if Arc::strong_count(&self.released) == 1 && now > *lock(&self.released) + KEPT_FOR {
            (self.open, self.repairs) = (None, VecDeque::new());
            return self.save();
        }

        let mut bytes: u64 = 0;
        let fits = |kept: &&KeptSegment| {
            bytes += kept.bytes;
            bytes <= self.bytes_max && now <= kept.written + KEPT_FOR
        };
        let kept: usize = open.segments.iter().rev().take(SEGMENTS_MAX).take_while(fits).count();
        self.release_first(open.segments.len() - kept);
    }

    /// Releases the segments up to this number. Returns whether there were any.
    pub(in crate::ingester) fn release_up_to(&mut self, number: u64) -> bool {
        let segments = self.open.iter().flat_map(|open| &open.segments);
        let count: usize = segments.filter(|kept| kept.segment.number().0 <= number).count();

        self.release_first(count);
        count > 0
    }

    fn release_first(&mut self, count: usize) {
        let Some(open) = &mut self.open else { return };
        let Some(floor) = open.segments.drain(..count).next_back().map(|kept| kept.last) else { return };

        open.floor = floor;
        open.runs.0.drain(..open.runs.rank(floor).map_or(0, |(earlier, _)| earlier));
        self.save();
    }

    /// Makes the file describe the window, or else removes it.
    fn save(&self) {
        let path = self.dir.join(FILE);

        if let Some(OpenWindow { runs, floor, segments }) = &self.open {
            let segments = segments.iter().map(|kept| (kept.segment.number().0, kept.last)).collect();
            let stored = Stored { runs: runs.clone(), floor: *floor, segments };
            let Err(error) =
                durable::replace(&path, &serde_json::to_vec(&stored).expect("it has only numbers"))
            else {
                return;
            };
            tracing::warn!(%error, "failed to save the positions of live tails; they may report a gap after a restart");
        }
        // If this fails too, the disk accepts no pushes that a tail could miss.
        drop(std::fs::remove_file(path));
    }
}

impl OpenWindow {
    fn restored(
        Stored { mut runs, floor, segments }: Stored,
        replayed: &Replayed,
        start: Cursor,
    ) -> Option<Self> {
        let kept = |(number, last): (u64, Cursor)| {
            let (segment, bytes) =
                replayed.segments().iter().find(|(segment, _)| segment.number().0 == number)?;
            Some(KeptSegment { segment: segment.clone(), last, bytes: *bytes, written: Instant::now() })
        };
        let mut segments: VecDeque<KeptSegment> = segments.into_iter().map(kept).collect::<Option<_>>()?;

        // The last segment has grown since the file was written.
        segments.back_mut().into_iter().for_each(|kept| kept.last = start);
        runs.0.push(start.run);

        let is_intact = replayed.losses.is_empty() && runs.rank(floor).is_some() && runs.0.len() <= RUNS_MAX;
        (is_intact && !injected::is("forgets-tail-window")).then_some(OpenWindow { runs, floor, segments })
    }
}
