//! Joins the pieces into which container runtimes split long lines.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::BytesMut;
use grapevine_logql::re2::lossy;

use super::stage::{Next, Now};
use crate::entry::{Entry, Value};
use crate::labels::Labels;
use crate::limits::LINE_BYTES_MAX;
use crate::loss::{Effect, Loss};

/// How long a piece waits for the rest of its line, in nanoseconds.
pub(super) const PIECE_WAIT: i64 = 10_000_000_000;

const INCOMPLETE: Loss = Loss {
    effect: Effect::Altered,
    reason: "partial_line_incomplete",
    message: "sent the beginning of a container's line without its last piece",
};
const TRUNCATED: Loss = Loss {
    effect: Effect::Altered,
    reason: "partial_line_truncated",
    message: "truncated a container's line to max_partial_line_size",
};

/// The pieces of one line that have arrived.
#[derive(Debug)]
struct Partial {
    /// The latest piece, with the receipts of all.
    entry: Entry,
    text: BytesMut,
    is_truncated: bool,
    due: i64,
}

/// Unfinished lines by stream.
#[derive(Debug)]
pub(super) struct Pieces {
    /// The extracted value that holds the text of the line.
    value: Arc<str>,
    streams_max: usize,
    truncates_at: Option<usize>,
    partials: BTreeMap<Arc<Labels>, Partial>,
}

impl Pieces {
    pub(super) fn new(value: &str, streams_max: usize, truncates_at: Option<usize>) -> Pieces {
        Pieces { value: value.into(), streams_max, truncates_at, partials: BTreeMap::new() }
    }

    /// Takes a line or a piece of one. `wait` is how long to wait for the next piece, or `None` for the last one.
    pub(super) fn add(&mut self, mut entry: Entry, wait: Option<i64>, now: &Now<'_>, next: Next<'_>) {
        let before = self.partials.remove(&entry.labels);
        if before.is_none() && wait.is_none() {
            return next(entry);
        }
        let (mut text, mut is_truncated) = (BytesMut::new(), false);
        if let Some(mut before) = before {
            before.entry.receipts.join(std::mem::take(&mut entry.receipts));
            (text, is_truncated, entry.receipts) = (before.text, before.is_truncated, before.entry.receipts);
        }
        text.extend_from_slice(&std::mem::take(&mut entry.line));
        if let Some(most) = self.truncates_at.filter(|most| text.len() > *most) {
            text.truncate(most);
            if !std::mem::replace(&mut is_truncated, true) {
                now.report(&TRUNCATED, &entry, &"");
            }
        }
        let partial = Partial { entry, text, is_truncated, due: now.time.saturating_add(wait.unwrap_or(0)) };
        if wait.is_none() {
            return next(self.join(partial));
        }
        if partial.text.len() >= LINE_BYTES_MAX {
            now.report(&INCOMPLETE, &partial.entry, &"the line is longer than 4 MiB");
            return next(self.join(partial));
        }
        if self.partials.len() >= self.streams_max {
            self.release_where(|_| true, "too many streams have an unfinished line", now, next);
        }
        self.partials.insert(partial.entry.labels.clone(), partial);
    }

    /// Sends a stream's unfinished line, which is known to be all there is of it.
    pub(super) fn finish(&mut self, labels: &Arc<Labels>, next: Next<'_>) {
        if let Some(partial) = self.partials.remove(labels) {
            next(self.join(partial));
        }
    }

    /// Sends the lines that have waited long enough, or all of them.
    pub(super) fn release(&mut self, all: bool, now: &Now<'_>, next: Next<'_>) {
        self.release_where(|due| all || due <= now.time, "the next piece did not arrive in time", now, next);
    }

    pub(super) fn due(&self) -> Option<i64> {
        self.partials.values().map(|partial| partial.due).min()
    }

    fn release_where(&mut self, is_due: impl Fn(i64) -> bool, why: &str, now: &Now<'_>, next: Next<'_>) {
        for (labels, partial) in std::mem::take(&mut self.partials) {
            if is_due(partial.due) {
                now.report(&INCOMPLETE, &partial.entry, &why);
                next(self.join(partial));
            } else {
                self.partials.insert(labels, partial);
            }
        }
    }

    fn join(&self, Partial { mut entry, text, .. }: Partial) -> Entry {
        entry.extracted.set(&self.value, Value::Text(lossy(&text).into_owned()));
        entry.line = text.freeze();
        entry
    }
}
