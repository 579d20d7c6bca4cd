//! The `log_format` stage, which gives lines the times that are written in them and joins multi-line events.

mod dating;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::mem::replace;
use std::sync::Arc;
use std::time::Duration;

use grapevine_logql::formats::Formats;
use jiff::tz::TimeZone;

use self::dating::{Dating, Line};
use super::join::{Block, SPLIT};
use super::stage::{Next, Now, Stage};
use crate::entry::Entry;
use crate::events::{Boundaries, Boundary, Recognizer, service_of_path};
use crate::labels::{FILENAME, Labels};
use crate::limits::STREAMS_KEPT_MAX;
use crate::timestamp::format::TimeFormat;
use crate::timestamp::{LineClock, Timestamp};
use crate::yaml::{Problem, Section};

/// An event that keeps growing is sent after this multiple of `max_wait_time`.
const WAITS_MAX: i64 = 10;
/// Maximum number of a stream's events that wait while another process writes. Beyond it, the oldest is sent.
const INTERRUPTED_MAX: usize = 64;

#[derive(Debug)]
pub(super) struct LogFormat {
    recognizer: Recognizer,
    /// The zone that the user has named.
    zone: Option<TimeZone>,
    time_format: Option<TimeFormat>,
    sets_time: bool,
    sets_service: bool,
    joins: bool,
    wait: i64,
    streams: Vec<Stream>,
    /// The position of each stream, by the labels of its input.
    positions: BTreeMap<Arc<Labels>, usize>,
    /// The same for the previous line. The lines of one read share their labels.
    previous: Option<(Arc<Labels>, usize)>,
}

#[derive(Debug)]
struct Stream {
    /// The labels of its output.
    labels: Arc<Labels>,
    clock: LineClock,
    boundaries: Boundaries,
    dating: Dating,
    /// Whether the previous line was history.
    is_history: bool,
    event: Unfinished,
    /// The writer of the previous line, to which `boundaries` and `event` belong.
    writer: u32,
    /// The events of the other writers, oldest first.
    interrupted: Vec<Interrupted>,
}

/// An event that a line of another writer has followed.
#[derive(Debug, Default)]
struct Interrupted {
    writer: u32,
    boundaries: Boundaries,
    event: Unfinished,
}

/// The event that the next line may continue.
#[derive(Debug, Default)]
struct Unfinished {
    /// It holds the receipts of its lines, so the position stays before them.
    block: Option<Block>,
    /// When its first line arrived.
    started: i64,
}

impl LogFormat {
    pub(super) fn read(section: &Section<'_>) -> Result<LogFormat, Problem> {
        let problem = |message: String| Problem::new(section.line, message);
        let zone = match section.text("location")?.as_deref() {
            None => None,
            Some("Local") => Some(TimeZone::system()),
            Some(name) => Some(TimeZone::get(name).map_err(|_| {
                problem(format!("unknown `location` `{name}`; expected a time zone such as Europe/Berlin"))
            })?),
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
            streams: Vec::new(),
            positions: BTreeMap::new(),
            previous: None,
        })
    }

    fn position(&mut self, entry: &Entry, now: &Now<'_>, next: Next<'_>) -> usize {
        if let Some((labels, position)) = &self.previous
            && Arc::ptr_eq(labels, &entry.labels)
        {
            return *position;
        }

        let position =
            self.positions.get(&entry.labels).copied().unwrap_or_else(|| self.add_stream(entry, now, next));
        self.previous = Some((entry.labels.clone(), position));
        position
    }

    fn add_stream(&mut self, entry: &Entry, now: &Now<'_>, next: Next<'_>) -> usize {
        if self.streams.len() >= STREAMS_KEPT_MAX {
            now.report(&SPLIT, entry, &"too many streams");
            self.release(true, now, next);
            self.streams.clear();
            self.positions.clear();
        }

        let mut labels = entry.labels.clone();
        if let Some(path) = entry.labels.get(FILENAME).filter(|_| self.sets_service) {
            let service = service_of_path(path).to_owned();
            Arc::make_mut(&mut labels).entry("service_name".to_owned()).or_insert(service);
        }

        let zone = self.zone.clone().unwrap_or_else(TimeZone::system);
        let clock = LineClock::new(now.time, zone).for_agent(self.time_format.clone());
        self.streams.push(Stream {
            labels,
            clock: clock.with_named_zone(self.zone.is_some()),
            boundaries: Boundaries::default(),
            dating: Dating::default(),
            is_history: false,
            event: Unfinished::default(),
            writer: entry.extracted.writer,
            interrupted: Vec::new(),
        });
        self.positions.insert(entry.labels.clone(), self.streams.len() - 1);
        self.streams.len() - 1
    }
}

impl Unfinished {
    fn add(&mut self, entry: Entry, boundary: Option<Boundary>, now: &Now<'_>, next: Next<'_>) {
        match (boundary, &mut self.block) {
            (None, _) => return next(entry),
            (Some(Boundary::Continuation), Some(block)) => {
                // An event is not skipped as too old if a part of it may be new.
                if !entry.extracted.is_history {
                    block.clear_history_mark();
                }
                return block.append(entry, now.time);
            }
            (Some(Boundary::Start), _) => {}
            _ => now.report(&SPLIT, &entry, &"it reached max_wait_time or 128 KiB"),
        }

        self.started = now.time;
        match &mut self.block {
            Some(block) => next(block.restart(entry, now.time)),
            None => self.block = Some(Block::new(entry, now.time)),
        }
    }

    fn due(&self, wait: i64) -> Option<i64> {
        let limit = self.started.saturating_add(wait.saturating_mul(WAITS_MAX));

        self.block.as_ref().map(|block| block.changed.saturating_add(wait).min(limit))
    }

    fn flush(&mut self, next: Next<'_>) {
        if let Some(block) = self.block.take() {
            next(block.into_entry());
        }
    }
}

impl Stream {
    /// When the lines of the current writer are due.
    fn due(&self, wait: i64) -> Option<i64> {
        self.dating.due(wait, wait.saturating_mul(WAITS_MAX)).or(self.event.due(wait))
    }

    fn flush(&mut self, now: &Now<'_>, next: Next<'_>) {
        self.flush_dating(now, next);
        self.event.flush(next);
    }

    fn flush_dating(&mut self, now: &Now<'_>, next: Next<'_>) {
        self.dating.flush(now, &mut |entry, boundary| self.event.add(entry, boundary, now, next));
    }

    /// Sets the current event aside, and resumes that of another writer.
    fn switch_to(&mut self, writer: u32, now: &Now<'_>, next: Next<'_>) {
        self.flush_dating(now, next);

        let at = self.interrupted.iter().position(|other| other.writer == writer);
        let resumed = at.map(|at| self.interrupted.remove(at)).unwrap_or_default();
        let current = Interrupted {
            writer: replace(&mut self.writer, writer),
            boundaries: replace(&mut self.boundaries, resumed.boundaries),
            event: replace(&mut self.event, resumed.event),
        };

        if current.event.block.is_some() {
            self.interrupted.push(current);
        }
        if self.interrupted.len() > INTERRUPTED_MAX {
            self.interrupted.remove(0).event.flush(next);
        }
    }
}

impl Stage for LogFormat {
    fn process(&mut self, mut entry: Entry, now: &Now<'_>, next: Next<'_>) {
        let position = self.position(&entry, now, next);
        let stream = &mut self.streams[position];
        if !Arc::ptr_eq(&entry.labels, &stream.labels) {
            entry.labels = stream.labels.clone();
        }

        if stream.writer != entry.extracted.writer {
            stream.switch_to(entry.extracted.writer, now, next);
        }

        // A later line takes neither the time of history nor a place in its last event.
        if self.sets_time && stream.is_history != entry.extracted.is_history {
            stream.flush(now, next);
            stream.is_history = entry.extracted.is_history;
            stream.dating = Dating::default();
            stream.boundaries = Boundaries::default();
        }

        let (written, ends_write) = dating::write_of(&entry, now.time);
        stream.clock.set_now(now.time);
        stream.clock.handle_written(written);

        let event = self.recognizer.read(&entry.line);
        let stated = stream.clock.stated(&entry.line, event);
        let timestamp = stated.map_or(Timestamp::Missing, |stated| Timestamp::Usable(stated.time));
        let boundary = self.joins.then(|| stream.boundaries.classify(&entry.line, event, timestamp));
        if !self.sets_time {
            return stream.event.add(entry, boundary, now, next);
        }

        let line = Line { entry, boundary, stated, written, read: now.time };
        stream
            .dating
            .add(line, ends_write, now, &mut |entry, boundary| stream.event.add(entry, boundary, now, next));
    }

    fn release(&mut self, all: bool, now: &Now<'_>, next: Next<'_>) {
        let is_due = |due: Option<i64>| due.is_some_and(|due| all || due <= now.time);

        for stream in &mut self.streams {
            for mut other in stream.interrupted.extract_if(.., |other| is_due(other.event.due(self.wait))) {
                other.event.flush(next);
            }
            if is_due(stream.due(self.wait)) {
                stream.flush(now, next);
            }
        }
    }

    fn formats(&self) -> Vec<Formats> {
        vec![self.recognizer.formats.clone()]
    }

    fn due(&self) -> Option<i64> {
        let interrupted = self.streams.iter().flat_map(|stream| &stream.interrupted);
        let current = self.streams.iter().filter_map(|stream| stream.due(self.wait));

        interrupted.filter_map(|other| other.event.due(self.wait)).chain(current).min()
    }
}
