//! The `cri` and `docker` stages, which unwrap the log files of container runtimes.

use std::sync::Arc;

use grapevine_logql::re2::lossy;

use super::pieces::{PIECE_WAIT, Pieces};
use super::stage::{Change, Next, Now, Stage};
use super::text::Output;
use super::time::Timestamp;
use super::{json, label};
use crate::entry::{Entry, Value};
use crate::labels::Labels;
use crate::limits::STREAMS_KEPT_MAX;
use crate::yaml::{Problem, Section};

/// The size of the pieces into which Docker splits a line.
const DOCKER_PIECE_BYTES: usize = 16 << 10;
/// How long a shorter record without a newline is held, in nanoseconds. It is usually a container's last output.
const SHORT_PIECE_WAIT: i64 = 1_000_000_000;

/// The `cri` stage: parses the log format of Kubernetes container runtimes and joins partial lines.
#[derive(Debug)]
pub(super) struct Cri {
    time: Timestamp,
    names: [Arc<str>; 4],
    pieces: Pieces,
}

impl Cri {
    pub(super) fn read(section: &Section<'_>) -> Result<Cri, Problem> {
        let bytes = section.bytes("max_partial_line_size")?.filter(|bytes| *bytes > 0);
        let truncates = section.truth("max_partial_line_size_truncate")?.unwrap_or(false);
        let streams_max = section.number("max_partial_lines")?.filter(|max| *max > 0).unwrap_or(100);
        Ok(Cri {
            time: Timestamp::of("time"),
            names: ["time", "stream", "flags", "content"].map(Arc::from),
            pieces: Pieces::new("content", streams_max, bytes.filter(|_| truncates)),
        })
    }

    /// Parses `TIME STREAM FLAGS CONTENT`. Returns whether the line is partial, or `None` if it has another format.
    fn unwrap(&mut self, entry: &mut Entry, now: &Now<'_>) -> Option<bool> {
        let line = entry.line.clone();
        let mut parts = line.splitn(4, |byte| *byte == b' ');
        let parts = [parts.next()?, parts.next()?, parts.next()?, parts.next()?];
        let is_wrapped =
            !parts[0].is_empty() && !parts[2].is_empty() && matches!(parts[1], b"stdout" | b"stderr");
        if !is_wrapped {
            return None;
        }
        for (name, part) in self.names.iter().zip(parts) {
            entry.extracted.set(name, Value::Text(lossy(part).into_owned()));
        }
        label::set(&mut entry.labels, "stream", &lossy(parts[1]));
        self.time.change(entry, now);
        entry.line = line.slice_ref(parts[3]);
        Some(parts[2] == b"P")
    }
}

impl Stage for Cri {
    fn process(&mut self, mut entry: Entry, now: &Now<'_>, next: Next<'_>) {
        entry.extracted.take_labels(&entry.labels);
        let is_piece = self.unwrap(&mut entry, now).unwrap_or_else(|| {
            self.time.change(&mut entry, now);
            false
        });
        self.pieces.add(entry, is_piece.then_some(PIECE_WAIT), now, next);
    }

    fn release(&mut self, all: bool, now: &Now<'_>, next: Next<'_>) {
        self.pieces.release(all, now, next);
    }

    fn due(&self) -> Option<i64> {
        self.pieces.due()
    }
}

/// `docker`: lines of its JSON files. Only the last piece of a line ends with a newline, and all have the same time.
#[derive(Debug)]
pub(super) struct Docker {
    names: [(Arc<str>, &'static str); 3],
    time: Timestamp,
    output: Output,
    pieces: Pieces,
    /// Stream and time of the previous record, if it was short and had no newline. Only a record that follows it
    /// directly, with the same stream and time, continues it.
    short_piece: Option<(Arc<Labels>, i64)>,
}

impl Docker {
    pub(super) fn new() -> Docker {
        let names = [("output", "log"), ("stream", "stream"), ("timestamp", "time")];
        Docker {
            names: names.map(|(name, key)| (name.into(), key)),
            time: Timestamp::of("timestamp"),
            output: Output::of("output"),
            pieces: Pieces::new("output", STREAMS_KEPT_MAX, None),
            short_piece: None,
        }
    }
}

impl Stage for Docker {
    fn process(&mut self, mut entry: Entry, now: &Now<'_>, next: Next<'_>) {
        entry.extracted.take_labels(&entry.labels);
        let (document, mut is_piece) = (json::parse_object(&lossy(&entry.line)), false);
        if let Some(document) = document {
            for (name, key) in &self.names {
                let value = document.get(*key).unwrap_or(&serde_json::Value::Null);
                entry.extracted.set(name, json::to_value(value));
            }
            is_piece =
                document.get("log").and_then(|log| log.as_str()).is_some_and(|log| !log.ends_with('\n'));
        }
        if let Some(stream) = entry.extracted.text("stream").map(str::to_owned) {
            label::set(&mut entry.labels, "stream", &stream);
        }
        self.time.change(&mut entry, now);
        self.output.change(&mut entry, now);
        if let Some((labels, time)) = self.short_piece.take()
            && (time != entry.timestamp || labels != entry.labels)
        {
            self.pieces.finish(&labels, next);
        }
        let is_short = entry.line.len() < DOCKER_PIECE_BYTES;
        self.short_piece = (is_piece && is_short).then(|| (entry.labels.clone(), entry.timestamp));
        let wait = if is_short { SHORT_PIECE_WAIT } else { PIECE_WAIT };
        self.pieces.add(entry, is_piece.then_some(wait), now, next);
    }

    fn release(&mut self, all: bool, now: &Now<'_>, next: Next<'_>) {
        if let Some((labels, _)) = self.short_piece.take_if(|_| all || self.pieces.due() <= Some(now.time)) {
            self.pieces.finish(&labels, next);
        }
        self.pieces.release(all, now, next);
    }

    fn due(&self) -> Option<i64> {
        self.pieces.due()
    }
}
