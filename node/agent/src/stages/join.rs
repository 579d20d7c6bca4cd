//! Stages that put lines together or wrap them: `multiline`, `cri`, `pack`; and `docker`, which unwraps.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use grapevine_logql::re2::{Re2, lossy};

use super::extract::push_text;
use super::label;
use super::stage::{Change, Next, Now, Stage, missing};
use super::text::Output;
use super::time::Timestamp;
use crate::entry::{Entry, Value};
use crate::labels::Labels;
use crate::limits::{LINE_BYTES_MAX, STREAMS_KEPT_MAX};
use crate::yaml::{Problem, Section};

/// Lines that belong together and may not be complete.
#[derive(Debug)]
struct Block {
    first: Entry,
    text: BytesMut,
    lines: u64,
    /// When the last of them came, ns.
    changed: i64,
}

impl Block {
    fn into_entry(self) -> Entry {
        let mut entry = self.first;
        entry.line = self.text.freeze();
        entry
    }
}

/// `multiline`: what follows a first line belongs to it, as of a stack trace.
#[derive(Debug)]
pub(super) struct Multiline {
    first_line: Re2,
    wait: i64,
    lines_max: u64,
    /// By stream. One that has had a first line stays here without a block until the next one.
    blocks: BTreeMap<Arc<Labels>, Option<Block>>,
}

impl Multiline {
    pub(super) fn read(section: &Section<'_>) -> Result<Multiline, Problem> {
        let first = section.text("firstline")?;
        let first =
            first.ok_or_else(|| missing(section, "`firstline`, an expression that first lines match"))?;
        let wait = section.duration("max_wait_time")?.unwrap_or(Duration::from_secs(3));
        Ok(Multiline {
            first_line: Re2::new(&first).map_err(|error| Problem::new(section.line, error.to_string()))?,
            wait: i64::try_from(wait.as_nanos()).unwrap_or(i64::MAX),
            lines_max: section.number("max_lines")?.unwrap_or(128),
            blocks: BTreeMap::new(),
        })
    }
}

impl Stage for Multiline {
    fn process(&mut self, mut entry: Entry, now: &Now<'_>, next: Next<'_>) {
        let begins = self.first_line.is_match(&entry.line);
        let Some(block) = self.blocks.get_mut(&entry.labels) else {
            if !begins {
                return next(entry);
            }
            if self.blocks.len() >= STREAMS_KEPT_MAX {
                self.release(true, now, next);
                self.blocks.clear();
            }
            let (labels, text) = (entry.labels.clone(), BytesMut::from(&entry.line[..]));
            self.blocks.insert(labels, Some(Block { first: entry, text, lines: 1, changed: now.time }));
            return;
        };
        if begins {
            block.take().into_iter().for_each(|block| next(block.into_entry()));
        }
        let block = match block {
            Some(block) => {
                block.text.extend_from_slice(b"\n");
                block.text.extend_from_slice(&entry.line);
                block.first.receipts.join(std::mem::take(&mut entry.receipts));
                block.lines += 1;
                block.changed = now.time;
                block
            }
            empty => {
                let text = BytesMut::from(&entry.line[..]);
                empty.insert(Block { first: entry, text, lines: 1, changed: now.time })
            }
        };
        if block.lines == self.lines_max || block.text.len() >= LINE_BYTES_MAX {
            let labels = block.first.labels.clone();
            let full = self.blocks.get_mut(&labels).and_then(Option::take);
            full.into_iter().for_each(|block| next(block.into_entry()));
        }
    }

    fn release(&mut self, all: bool, now: &Now<'_>, next: Next<'_>) {
        for block in self.blocks.values_mut() {
            if block.as_ref().is_some_and(|block| all || now.time - block.changed >= self.wait) {
                block.take().into_iter().for_each(|block| next(block.into_entry()));
            }
        }
    }

    fn due(&self) -> Option<i64> {
        let changed = self.blocks.values().flatten().map(|block| block.changed).min();
        changed.map(|changed| changed.saturating_add(self.wait))
    }
}

/// `cri`: lines as container runtimes of Kubernetes write them, long ones in pieces.
#[derive(Debug)]
pub(super) struct Cri {
    time: Timestamp,
    names: [Arc<str>; 4],
    pieces_max: usize,
    bytes_max: Option<usize>,
    /// By stream.
    pieces: BTreeMap<Arc<Labels>, Entry>,
}

impl Cri {
    pub(super) fn read(section: &Section<'_>) -> Result<Cri, Problem> {
        let bytes = section.bytes("max_partial_line_size")?.unwrap_or(0);
        let truncates = section.truth("max_partial_line_size_truncate")?.unwrap_or(false);
        Ok(Cri {
            time: Timestamp::of("time"),
            names: ["time", "stream", "flags", "content"].map(Arc::from),
            pieces_max: section.number("max_partial_lines")?.filter(|max| *max > 0).unwrap_or(100),
            bytes_max: truncates.then_some(bytes),
            pieces: BTreeMap::new(),
        })
    }

    /// Takes the line apart: `TIME STREAM FLAGS CONTENT`. Whether it is a piece; none if it is something else.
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

    fn cut(&self, entry: &mut Entry) {
        let most = self.bytes_max.unwrap_or(LINE_BYTES_MAX);
        entry.line.truncate(most);
    }
}

impl Stage for Cri {
    fn process(&mut self, mut entry: Entry, now: &Now<'_>, next: Next<'_>) {
        entry.extracted.take_labels(&entry.labels);
        let is_piece = self.unwrap(&mut entry, now).unwrap_or_else(|| {
            self.time.change(&mut entry, now);
            false
        });
        if let Some(before) = self.pieces.remove(&entry.labels) {
            entry.line = Bytes::from([&before.line[..], &entry.line].concat());
            entry.receipts.join(before.receipts);
            self.cut(&mut entry);
        }
        if !is_piece {
            return next(entry);
        }
        if self.pieces.len() >= self.pieces_max {
            self.release(true, now, next);
        }
        self.cut(&mut entry);
        self.pieces.insert(entry.labels.clone(), entry);
    }

    fn release(&mut self, all: bool, _: &Now<'_>, next: Next<'_>) {
        if all {
            std::mem::take(&mut self.pieces).into_values().for_each(next);
        }
    }
}

/// `docker`: lines of its JSON files.
#[derive(Debug)]
pub(super) struct Docker {
    names: [(Arc<str>, &'static str); 3],
    time: Timestamp,
    output: Output,
}

pub(super) fn docker() -> Docker {
    let names = [("output", "log"), ("stream", "stream"), ("timestamp", "time")];
    Docker {
        names: names.map(|(name, key)| (name.into(), key)),
        time: Timestamp::of("timestamp"),
        output: Output::of("output"),
    }
}

impl Change for Docker {
    fn change(&mut self, entry: &mut Entry, now: &Now<'_>) {
        entry.extracted.take_labels(&entry.labels);
        let document = serde_json::from_str::<serde_json::Map<_, _>>(&lossy(&entry.line));
        if let Ok(document) = document {
            for (name, key) in &self.names {
                let value = document.get(*key).unwrap_or(&serde_json::Value::Null);
                entry.extracted.set(name, super::extract::to_value(value));
            }
        }
        if let Some(stream) = entry.extracted.text("stream").map(str::to_owned) {
            label::set(&mut entry.labels, "stream", &stream);
        }
        self.time.change(entry, now);
        self.output.change(entry, now);
    }
}

/// `pack`: labels put into the line, for the `unpack` of a query.
#[derive(Debug)]
pub(super) struct Pack {
    labels: Vec<String>,
    takes_time: bool,
}

impl Pack {
    pub(super) fn read(section: &Section<'_>) -> Result<Pack, Problem> {
        let mut labels = section.texts("labels")?;
        labels.sort_unstable();
        Ok(Pack { labels, takes_time: section.truth("ingest_timestamp")?.unwrap_or(true) })
    }
}

impl Change for Pack {
    fn change(&mut self, entry: &mut Entry, now: &Now<'_>) {
        let mut out = String::from("{");
        for name in &self.labels {
            let Some(value) = entry.extracted.text(name) else { continue };
            push_text(&mut out, name);
            out.push(':');
            push_text(&mut out, value);
            out.push(',');
            if entry.labels.contains_key(name) {
                Arc::make_mut(&mut entry.labels).remove(name);
            }
        }
        out.push_str("\"_entry\":");
        push_text(&mut out, &lossy(&entry.line));
        out.push('}');
        entry.line = Bytes::from(out);
        if self.takes_time {
            entry.timestamp = now.time;
        }
    }
}
