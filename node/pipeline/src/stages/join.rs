//! Stages that put lines together or wrap them: `multiline` and `pack`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use grapevine_logql::re2::{Re2, lossy};

use super::json::push_text;
use super::stage::{Change, Next, Now, Stage, missing};
use crate::clock::Stamps;
use crate::entry::Entry;
use crate::labels::Labels;
use crate::limits::{LINE_BYTES_MAX, STREAMS_KEPT_MAX};
use crate::loss::{Effect, Loss};
use crate::yaml::{Problem, Section};

pub(super) const SPLIT: Loss = Loss {
    effect: Effect::Altered,
    reason: "multiline_split",
    message: "a multiline block was sent in several parts",
};

/// Lines that belong together and may not be complete.
#[derive(Debug)]
pub(super) struct Block {
    first: Entry,
    /// The text, once a second line has come.
    text: Option<BytesMut>,
    /// Whether the last line ended with a newline.
    has_newline: bool,
    lines: u64,
    /// When the last of them came, ns.
    pub(super) changed: i64,
}

impl Block {
    pub(super) fn new(first: Entry, now: i64) -> Block {
        Block { has_newline: first.line.ends_with(b"\n"), first, text: None, lines: 1, changed: now }
    }

    pub(super) fn append(&mut self, entry: Entry, now: i64) {
        let text = self.text.get_or_insert_with(|| BytesMut::from(&self.first.line[..]));
        // The `docker` stage leaves the newline at the end of each line.
        if !self.has_newline {
            text.extend_from_slice(b"\n");
        }
        self.has_newline = entry.line.ends_with(b"\n");
        text.extend_from_slice(&entry.line);
        self.first.receipts.join(entry.receipts);
        self.lines += 1;
        self.changed = now;
    }

    fn bytes(&self) -> usize {
        self.text.as_ref().map_or(self.first.line.len(), BytesMut::len)
    }

    /// Prevents the block from being skipped if the server rejects it as too old.
    pub(super) fn clear_history_mark(&mut self) {
        self.first.extracted.is_history = false;
    }

    /// Starts the next block in this one's place, which copies far less than a new one. Returns the finished entry.
    #[inline]
    pub(super) fn restart(&mut self, first: Entry, now: i64) -> Entry {
        self.finish_line();
        (self.has_newline, self.lines, self.changed) = (first.line.ends_with(b"\n"), 1, now);

        std::mem::replace(&mut self.first, first)
    }

    pub(super) fn into_entry(mut self) -> Entry {
        self.finish_line();
        self.first
    }

    fn finish_line(&mut self) {
        if let Some(text) = self.text.take() {
            self.first.line = text.freeze();
        }
    }
}

/// The `multiline` stage: joins a first line with the lines that follow it, as in a stack trace.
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
        let first = first.ok_or_else(|| {
            missing(section, "`firstline`, a regular expression that matches the first line of a block")
        })?;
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
    fn process(&mut self, entry: Entry, now: &Now<'_>, next: Next<'_>) {
        let begins = self.first_line.is_match(&entry.line);
        let Some(block) = self.blocks.get_mut(&entry.labels) else {
            if !begins {
                return next(entry);
            }
            if self.blocks.len() >= STREAMS_KEPT_MAX {
                now.report(&SPLIT, &entry, &"too many streams");
                self.release(true, now, next);
                self.blocks.clear();
            }
            self.blocks.insert(entry.labels.clone(), Some(Block::new(entry, now.time)));
            return;
        };
        if begins {
            block.take().into_iter().for_each(|block| next(block.into_entry()));
        }
        let block = match block {
            Some(block) => {
                block.append(entry, now.time);
                block
            }
            empty => {
                if !begins {
                    now.report(&SPLIT, &entry, &"it reached max_lines, max_wait_time or 4 MiB");
                }
                empty.insert(Block::new(entry, now.time))
            }
        };
        if block.lines == self.lines_max || block.bytes() >= LINE_BYTES_MAX {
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

/// The `pack` stage: embeds labels in the line, for LogQL's `unpack`.
#[derive(Debug)]
pub(super) struct Pack {
    labels: Vec<String>,
    takes_time: bool,
    /// Lines that are read together keep their order.
    stamps: Stamps,
}

impl Pack {
    pub(super) fn read(section: &Section<'_>) -> Result<Pack, Problem> {
        let mut labels = section.texts("labels")?;
        labels.sort_unstable();
        Ok(Pack {
            labels,
            takes_time: section.truth("ingest_timestamp")?.unwrap_or(true),
            stamps: Stamps::default(),
        })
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
            entry.stamp(self.stamps.take(now.time, 1));
        }
    }
}
