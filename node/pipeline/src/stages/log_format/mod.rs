//! The `log_format` stage, which gives lines the times that are written in them and joins multi-line events.

mod dating;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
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
}

impl Stream {
    fn due(&self, wait: i64) -> Option<i64> {
        let wait_max = wait.saturating_mul(WAITS_MAX);
        let limit = self.event.started.saturating_add(wait_max);
        let event = self.event.block.as_ref().map(|block| block.changed.saturating_add(wait).min(limit));

        self.dating.due(wait, wait_max).or(event)
    }

    fn flush(&mut self, now: &Now<'_>, next: Next<'_>) {
        self.dating.flush(now, &mut |entry, boundary| self.event.add(entry, boundary, now, next));

        if let Some(block) = self.event.block.take() {
            next(block.into_entry());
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
        for stream in &mut self.streams {
            if stream.due(self.wait).is_some_and(|due| all || due <= now.time) {
                stream.flush(now, next);
            }
        }
    }

    fn formats(&self) -> Vec<Formats> {
        vec![self.recognizer.formats.clone()]
    }

    fn due(&self) -> Option<i64> {
        self.streams.iter().filter_map(|stream| stream.due(self.wait)).min()
    }
}
