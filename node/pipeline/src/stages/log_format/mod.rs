//! The `log_format` stage, which gives lines the times that are written in them and joins multi-line events.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use grapevine_logql::formats::Formats;
use jiff::tz::TimeZone;

use super::join::{Block, SPLIT};
use super::stage::{Next, Now, Stage};
use crate::clock::SECOND;
use crate::entry::Entry;
use crate::events::{Boundaries, Boundary, Recognizer, service_of_path};
use crate::labels::{FILENAME, Labels};
use crate::limits::STREAMS_KEPT_MAX;
use crate::loss::{Effect, Loss};
use crate::timestamp::format::TimeFormat;
use crate::timestamp::{LineClock, Timestamp};
use crate::yaml::{Problem, Section};

const FUTURE: Loss = Loss {
    effect: Effect::Altered,
    reason: "timestamp_future",
    message: "a timestamp is in the future; treating the line as if it had none",
};

/// Writes that are at most this far apart count as simultaneous, in nanoseconds.
const SAME_WRITE_NS: u64 = 10_000_000_000;
/// An event that keeps growing is sent after this multiple of `max_wait_time`.
const WAITS_MAX: i64 = 10;
/// If a file was written so long after a timestamp, the lines at its end may be newer than that timestamp.
const LATER_WRITE_NS: i64 = 3600 * SECOND;
/// The end of a file that was not written for so long is history like the rest.
const RECENT_WRITE_NS: i64 = 7 * 86_400 * SECOND;
/// Maximum memory for [`Undated`]. Any more lines are treated like the end of the file, so they are kept.
const UNDATED_BYTES_MAX: usize = 1 << 20;

#[derive(Debug)]
pub(super) struct LogFormat {
    recognizer: Recognizer,
    zone: TimeZone,
    time_format: Option<TimeFormat>,
    sets_time: bool,
    sets_service: bool,
    joins: bool,
    wait: i64,
    streams: BTreeMap<Arc<Labels>, Stream>,
}

#[derive(Debug)]
struct Stream {
    /// The labels of its output.
    labels: Arc<Labels>,
    clock: LineClock,
    boundaries: Boundaries,
    /// The latest timestamp, and the file's modification time when it was read.
    latest: Option<(i64, i64)>,
    /// The file's modification time when a line was last read promptly.
    prompt_write: Option<i64>,
    /// The unfinished event. It holds the receipts of its lines, so the position stays before them.
    block: Option<Block>,
    /// When the first line of that event arrived.
    started: i64,
    /// Whether the previous line was history.
    is_history: bool,
    undated: Option<Undated>,
}

/// Lines of history that follow an old timestamp in a recently written file. They are old if another timestamp follows, and
/// may be as new as the file otherwise.
#[derive(Debug, Default)]
struct Undated {
    /// The boundaries are missing if lines are not joined.
    lines: Vec<(Entry, Option<Boundary>)>,
    bytes: usize,
    /// The file's modification time.
    written: i64,
    /// When the last line arrived.
    changed: i64,
}

impl LogFormat {
    pub(super) fn read(section: &Section<'_>) -> Result<LogFormat, Problem> {
        let problem = |message: String| Problem::new(section.line, message);
        let zone = match section.text("location")?.as_deref() {
            None | Some("Local") => TimeZone::system(),
            Some(name) => TimeZone::get(name).map_err(|_| {
                problem(format!("unknown `location` `{name}`; expected a time zone such as Europe/Berlin"))
            })?,
        };
        let time_format = section.text("time_format")?.map(|format| TimeFormat::parse(&format)).transpose();
        let wait = section.duration("max_wait_time")?.unwrap_or(Duration::from_secs(1));

        Ok(LogFormat {
            recognizer: Recognizer::load(&section.files("format_files")?).map_err(problem)?,
            zone,
            time_format: time_format.map_err(|error| problem(format!("invalid `time_format`: {error}")))?,
            sets_time: section.truth("timestamp")?.unwrap_or(true),
            sets_service: section.truth("service_from_path")?.unwrap_or(false),
            joins: section.truth("multiline")?.unwrap_or(true),
            wait: i64::try_from(wait.as_nanos()).unwrap_or(i64::MAX),
            streams: BTreeMap::new(),
        })
    }

    fn add_stream(&mut self, entry: &Entry, now: &Now<'_>, next: Next<'_>) {
        if self.streams.len() >= STREAMS_KEPT_MAX {
            now.report(&SPLIT, entry, &"too many streams");
            self.release(true, now, next);
            self.streams.clear();
        }

        let mut labels = entry.labels.clone();
        if let Some(path) = entry.labels.get(FILENAME).filter(|_| self.sets_service) {
            let service = service_of_path(path).to_owned();
            Arc::make_mut(&mut labels).entry("service_name".to_owned()).or_insert(service);
        }

        let clock = LineClock::new(now.time, self.zone.clone()).for_agent(self.time_format.clone());
        let stream = Stream {
            labels,
            clock,
            boundaries: Boundaries::default(),
            latest: None,
            prompt_write: None,
            block: None,
            started: 0,
            is_history: false,
            undated: None,
        };
        self.streams.insert(entry.labels.clone(), stream);
    }
}

impl Stream {
    /// A new line without a timestamp keeps the time that its source gave it.
    fn set_time(&mut self, entry: &mut Entry, timestamp: Timestamp, written: i64, now: i64) {
        if let Timestamp::Usable(time) = timestamp {
            self.latest = Some((time, written));
        }

        match self.latest {
            Some((time, then)) if then.abs_diff(written) <= SAME_WRITE_NS => entry.set_own_time(time),
            _ if written.abs_diff(now) <= SAME_WRITE_NS => self.prompt_write = Some(written),
            // With the file's time, the rest of a delayed burst would sort before its beginning.
            _ if self.prompt_write.is_some_and(|then| then.abs_diff(written) <= SAME_WRITE_NS) => {}
            _ => entry.stamp(written),
        }
    }

    /// Whether a line of history without a timestamp may be much newer than the latest timestamp.
    fn may_be_newer(&self, written: i64, now: i64) -> bool {
        now.saturating_sub(written) < RECENT_WRITE_NS
            && self.latest.is_some_and(|(time, _)| written.saturating_sub(time) > LATER_WRITE_NS)
    }

    fn hold_undated(
        &mut self,
        entry: Entry,
        boundary: Option<Boundary>,
        written: i64,
        now: &Now<'_>,
        next: Next<'_>,
    ) {
        let undated = self.undated.get_or_insert_with(Undated::default);
        undated.bytes += size_of::<Entry>() + entry.line.len();
        undated.lines.push((entry, boundary));
        undated.written = written;
        undated.changed = now.time;

        if undated.bytes > UNDATED_BYTES_MAX {
            self.release_undated(true, now, next);
        }
    }

    /// At the end of a file, the lines get its modification time, and an event that they continue is no longer history.
    fn release_undated(&mut self, is_end: bool, now: &Now<'_>, next: Next<'_>) {
        let Some(undated) = self.undated.take() else { return };

        for (mut entry, boundary) in undated.lines {
            if is_end {
                entry.stamp(undated.written);
                if let (Some(Boundary::Continuation), Some(block)) = (boundary, &mut self.block) {
                    block.clear_history_mark();
                }
            }
            self.add(entry, boundary, now, next);
        }
    }

    fn add(&mut self, entry: Entry, boundary: Option<Boundary>, now: &Now<'_>, next: Next<'_>) {
        match (boundary, &mut self.block) {
            (None, _) => return next(entry),
            (Some(Boundary::Continuation), Some(block)) => return block.append(entry, now.time),
            (Some(Boundary::Start), _) => {}
            _ => now.report(&SPLIT, &entry, &"it reached max_wait_time or 128 KiB"),
        }

        self.flush(now, next);
        self.block = Some(Block::new(entry, now.time));
        self.started = now.time;
    }

    fn due(&self, wait: i64) -> Option<i64> {
        if let Some(undated) = &self.undated {
            return Some(undated.changed.saturating_add(wait));
        }

        let limit = self.started.saturating_add(wait.saturating_mul(WAITS_MAX));

        self.block.as_ref().map(|block| block.changed.saturating_add(wait).min(limit))
    }

    fn flush(&mut self, now: &Now<'_>, next: Next<'_>) {
        self.release_undated(true, now, next);

        if let Some(block) = self.block.take() {
            next(block.into_entry());
        }
    }
}

impl Stage for LogFormat {
    fn process(&mut self, mut entry: Entry, now: &Now<'_>, next: Next<'_>) {
        if !self.streams.contains_key(&entry.labels) {
            self.add_stream(&entry, now, next);
        }
        let stream = self.streams.get_mut(&entry.labels).expect("the stream was added");
        entry.labels = stream.labels.clone();

        // A later line takes neither the time of history nor a place in its last event.
        if self.sets_time && stream.is_history != entry.extracted.is_history {
            stream.flush(now, next);
            stream.is_history = entry.extracted.is_history;
            stream.latest = None;
            stream.boundaries = Boundaries::default();
        }

        let written = entry.extracted.modified.map_or(now.time, |modified| modified.get().min(now.time));
        stream.clock.set_now(now.time);
        stream.clock.handle_written(written);

        let event = self.recognizer.read(&entry.line);
        let timestamp = stream.clock.timestamp(&entry.line, event);
        if self.sets_time {
            if timestamp == Timestamp::Future {
                now.report(&FUTURE, &entry, &"check the `location` of the log_format stage");
            }
            stream.set_time(&mut entry, timestamp, written, now.time);
        }

        let boundary = self.joins.then(|| stream.boundaries.classify(&entry.line, event, timestamp));
        let is_undated = timestamp == Timestamp::Missing;
        if is_undated && stream.is_history && stream.may_be_newer(written, now.time) {
            return stream.hold_undated(entry, boundary, written, now, next);
        }

        stream.release_undated(is_undated, now, next);
        stream.add(entry, boundary, now, next);
    }

    fn release(&mut self, all: bool, now: &Now<'_>, next: Next<'_>) {
        for stream in self.streams.values_mut() {
            if stream.due(self.wait).is_some_and(|due| all || due <= now.time) {
                stream.flush(now, next);
            }
        }
    }

    fn formats(&self) -> Vec<Formats> {
        vec![self.recognizer.formats.clone()]
    }

    fn due(&self) -> Option<i64> {
        self.streams.values().filter_map(|stream| stream.due(self.wait)).min()
    }
}
