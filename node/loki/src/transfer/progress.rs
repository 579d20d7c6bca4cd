//! Measures the progress of an import and estimates the remaining time.

use std::time::Duration;

use grapevine_storage::index::Day;
use tokio::time::Instant;

use crate::report::{Event, Progress, Reporter};
use crate::source::Source;
use crate::source::catalog::Chunk;
use crate::source::spool::Run;

const INTERVAL: Duration = Duration::from_secs(1);
/// The work of opening a chunk, in compressed bytes.
const OVERHEAD: u64 = 1000;
/// The typical ratio between the sizes of entries and of their chunks.
const COMPRESSION_RATIO: u64 = 6;

/// The work for one day of a chunk, in compressed bytes.
pub(super) fn chunk_work(chunk: &Chunk) -> u64 {
    let days = Day::of(chunk.key.last()).0.abs_diff(Day::of(chunk.key.first()).0) + 1;
    u64::from(chunk.bytes / days) + OVERHEAD
}

pub(super) fn run_work(run: &Run) -> u64 {
    run.bytes / COMPRESSION_RATIO + 1
}

#[derive(Debug)]
pub(super) struct Meter {
    total: u64,
    done: u64,
    /// Work that took no time, and says nothing about the speed.
    pub(super) skipped: u64,
    started: Instant,
    next_report: Instant,
}

impl Meter {
    pub(super) fn new(source: &Source) -> Meter {
        let of_chunks = source.catalog.chunks.values().flatten().map(|chunk| {
            let (first, last) = source.selection.days(chunk.key);
            chunk_work(chunk) * u64::from(last.0.abs_diff(first.0) + 1)
        });
        let of_runs =
            source.spool.runs.keys().flat_map(|tenant| source.spool.of_tenant(tenant)).map(run_work);
        let started = Instant::now();
        Meter {
            total: of_chunks.chain(of_runs).sum(),
            done: 0,
            skipped: 0,
            started,
            next_report: started + INTERVAL,
        }
    }

    pub(super) fn advance(&mut self, work: u64, day: Day, reporter: &Reporter) {
        self.done += work;
        let now = Instant::now();
        if now >= self.next_report {
            self.next_report = now + INTERVAL;
            let finished = self.done + self.skipped;
            let remaining =
                (now - self.started).mul_f64(self.total.saturating_sub(finished) as f64 / self.done as f64);
            reporter.send(Event::Progress(Progress { day, percent: finished * 100 / self.total, remaining }));
        }
    }
}
