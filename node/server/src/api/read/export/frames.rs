//! Encodes the lines of a window as *frames*: JSON objects, after each of which an export can resume.

use core::fmt::NumBuffer;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use foldhash::fast::RandomState;
use grapevine_base::runtime::budget;
use grapevine_logql::line_summary::LineSummary;
use grapevine_logql::reservation::MemoryExhausted;
use grapevine_logql::series::SeriesLabels;
use grapevine_querier::response::result::{LineLabels, LogLine};
use grapevine_querier::response::warnings::{Warning, WarningFields};
use serde::{Serialize, Serializer};

use crate::api::codec::params::{Bounds, Direction};
use crate::api::read::cursor::{self, Cursor};

/// A frame ends with the timestamp at which its lines reach this size. A slow client keeps one frame in memory.
const FRAME_BYTES: injected::Limit<usize> = injected::Limit { real: 192 << 10, simulated: 2 << 10 };
/// The bytes of an entry besides its line.
const ENTRY_BYTES: usize = 32;
/// The list of label sets starts again at this length, which limits the client's memory.
const LABEL_SETS_MAX: usize = if cfg!(test) { 100 } else { 32_768 };

/// One line of the response.
#[derive(Debug)]
pub(super) struct Frame {
    pub(super) json: Vec<u8>,
    pub(super) lines: usize,
    /// The part of the export's range that is left after it.
    pub(super) rest: Option<Bounds>,
}

/// The result of a window.
#[derive(Debug)]
pub(super) struct WindowLines {
    /// They include all lines of their timestamps.
    pub(super) lines: Vec<LogLine>,
    /// It is empty, or has one for each line.
    pub(super) summaries: Vec<LineSummary>,
    pub(super) warnings: Vec<Warning>,
    /// The part of the export's range that is left before and after the window.
    pub(super) before: Bounds,
    pub(super) after: Option<Bounds>,
}

/// What all frames of an export have in common.
#[derive(Debug)]
pub(super) struct Encoder {
    pub(super) cursor: Cursor,
    pub(super) direction: Direction,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct FrameJson<'a> {
    #[serde(flatten)]
    warnings: WarningFields,
    labels_from: usize,
    labels: Vec<LabelsJson<'a>>,
    entries: Vec<Entry<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct LabelsJson<'a> {
    stream: Object<'a>,
    #[serde(skip_serializing_if = "Object::is_empty")]
    structured_metadata: Object<'a>,
    #[serde(skip_serializing_if = "Object::is_empty")]
    parsed: Object<'a>,
}

impl<'a> LabelsJson<'a> {
    fn of(LineLabels { stream, metadata, parsed, .. }: &'a LineLabels) -> Self {
        LabelsJson { stream: Object(stream), structured_metadata: Object(metadata), parsed: Object(parsed) }
    }
}

struct Object<'a>(&'a SeriesLabels);

impl Object<'_> {
    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Serialize for Object<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_map(self.0.iter())
    }
}

/// A line, the index of its labels, and its summary.
struct Entry<'a>(&'a LogLine, usize, Option<&'a LineSummary>);

impl Serialize for Entry<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let Entry(LogLine { timestamp, line, .. }, labels, summary) = self;
        let text = str::from_utf8(line).map_or_else(|_| String::from_utf8_lossy(line), Into::into);
        let mut digits = NumBuffer::new();
        let time: &str = timestamp.format_into(&mut digits);

        match summary {
            Some(summary) => (time, text, labels, summary).serialize(to),
            None => (time, text, labels).serialize(to),
        }
    }
}

impl Encoder {
    /// Returns at least one frame. The first has the warnings, so that a client that has any line has them too.
    pub(super) fn encode(&self, window: &WindowLines) -> Result<VecDeque<Frame>, MemoryExhausted> {
        let mut frames: VecDeque<Frame> = VecDeque::new();
        let mut memory = budget::reservation();
        // It is never iterated, so its random seed affects no result.
        let mut indexes: HashMap<*const LineLabels, usize, RandomState> = HashMap::default();
        let mut summaries = window.summaries.iter();
        let mut unsent: &[LogLine] = &window.lines;

        while frames.is_empty() || !unsent.is_empty() {
            let (lines, later) = unsent.split_at(frame_length(unsent));
            unsent = later;
            if indexes.len() >= LABEL_SETS_MAX {
                indexes.clear();
            }

            let labels_from: usize = indexes.len();
            let mut labels: Vec<LabelsJson<'_>> = Vec::new();
            let entries = Vec::from_iter(lines.iter().map(|line| {
                let index = indexes.entry(Arc::as_ptr(&line.labels)).or_insert_with(|| {
                    labels.push(LabelsJson::of(&line.labels));
                    labels_from + labels.len() - 1
                });
                Entry(line, *index, summaries.next())
            }));

            let rest: Option<Bounds> = match lines.last().filter(|_| !unsent.is_empty()) {
                Some(last) => cursor::rest(window.before, self.direction, last.timestamp, true),
                None => window.after,
            };
            let has_warnings: bool = frames.is_empty() && !injected::is("hides-export-warnings");
            let warnings = WarningFields::of(if has_warnings { &window.warnings } else { &[] });
            let next: Option<String> = rest.map(|rest| self.cursor.at(rest).to_string());

            let mut json: Vec<u8> = Vec::with_capacity(FRAME_BYTES.get() / 2 * 3);
            serde_json::to_writer(&mut json, &FrameJson { warnings, labels_from, labels, entries, next })
                .expect("maps with text keys can be written as JSON");
            json.push(b'\n');
            json.shrink_to_fit();

            memory.grow(json.len())?;
            frames.push_back(Frame { json, lines: lines.len(), rest });
        }
        Ok(frames)
    }
}

/// The number of lines in the next frame.
fn frame_length(lines: &[LogLine]) -> usize {
    let mut bytes: usize = 0;
    let moments = lines.chunk_by(|line, next| line.timestamp == next.timestamp).take_while(|moment| {
        let has_room: bool = bytes < FRAME_BYTES.get();
        bytes += moment.iter().map(|line| ENTRY_BYTES + line.line.len()).sum::<usize>();
        has_room
    });

    moments.map(<[LogLine]>::len).sum()
}
