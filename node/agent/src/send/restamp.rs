//! Gives a plausible time to lines whose own time the server rejects.
//!
//! If the offset of the host's clock explains a time, the line is moved by that offset. Any other line gets the current time,
//! in a stream of its own. In its original stream, it would make Loki reject the rest of a backlog as too far behind.
//!
//! A node replaces a time in the future instead of rejecting it, but knows no offset. If the host's clock is known to be that far
//! ahead, new lines are therefore moved before they are sent.
//!
//! History is the exception: old lines that a source had before its first read are skipped, or they would become today's.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use grapevine_pipeline::clock::{SECOND, Stamps, TOLERANCE};
use grapevine_pipeline::entry::Entry;
use grapevine_pipeline::limits::STREAMS_KEPT_MAX;
use grapevine_pipeline::syslog::record::ORIGINAL_TIMESTAMP;
use tokio::time::Instant;

use super::body::{Line, Pair};

/// The end of the selector of lines that got the current time.
const REPLACED: &str = r#", timestamp_replaced="true"}"#;
/// How far a timestamp may be in the future by default, in Loki and in Grapevine.
const AHEAD_MAX: i64 = 600 * SECOND;
/// How long a limit is applied to new lines. With a longer time, a change at the server is noticed later. With a shorter
/// one, more batches are sent twice.
const LIMITS_KEPT: Duration = Duration::from_secs(600);
/// A line that is younger when it is read is never history. If it is rejected, the host's clock was wrong.
const HISTORY_AGE_MIN: i64 = 3600 * SECOND;
/// Clocks without a battery start at fixed dates. A line is from such a clock if it is so much older than its file, or from
/// before 2002.
const HISTORY_AGE_MAX: i64 = 10 * 365 * 86_400 * SECOND;
const HISTORY_START: i64 = 1_009_843_200 * SECOND;

/// Whether the source has marked a line as history, and its time is plausible for that.
pub(super) fn is_history(entry: &Entry, now: i64) -> bool {
    let written = entry.extracted.modified.map_or(now, |modified| modified.get().min(now));
    let plausible =
        written.saturating_sub(HISTORY_AGE_MAX).max(HISTORY_START)..now.saturating_sub(HISTORY_AGE_MIN);

    entry.extracted.is_history && plausible.contains(&entry.timestamp)
}

/// The server's time, and by how much it is ahead of the host's, in nanoseconds.
#[derive(Clone, Copy, Debug)]
pub(super) struct ServerTime {
    pub(super) now: i64,
    pub(super) offset: i64,
}

impl ServerTime {
    /// Whether the server would not keep the current time of the host's clock.
    pub(super) fn is_host_far_ahead(self) -> bool {
        self.offset < -AHEAD_MAX
    }
}

/// The limits on timestamps that a server has named recently for one tenant.
#[derive(Debug)]
pub(super) struct TimeLimits {
    /// Lines that are at least so far in the future are rejected.
    ahead: Option<i64>,
    /// Earlier lines of these streams are rejected.
    oldest: BTreeMap<Arc<str>, i64>,
    learned: Instant,
}

impl TimeLimits {
    pub(super) fn new(now: Instant) -> TimeLimits {
        TimeLimits { ahead: None, oldest: BTreeMap::new(), learned: now }
    }

    pub(super) fn is_current(&self, now: Instant) -> bool {
        now < self.learned + LIMITS_KEPT && self.oldest.len() < STREAMS_KEPT_MAX
    }

    pub(super) fn handle_too_new(&mut self, timestamp: i64, time: ServerTime) {
        self.ahead = Some(timestamp.saturating_sub(time.now).clamp(TOLERANCE, AHEAD_MAX));
    }

    /// Assumes the default limit, unless the server has named another.
    pub(super) fn expect_too_new(&mut self) {
        self.ahead.get_or_insert(AHEAD_MAX);
    }

    pub(super) fn handle_too_old(&mut self, stream: Arc<str>, oldest: i64) {
        self.oldest.insert(stream, oldest);
    }

    /// Removes the history that is too old even with the offset of the host's clock. Returns the number for each stream.
    pub(super) fn skip_history(&self, lines: &mut Vec<Line>, time: ServerTime) -> BTreeMap<Arc<str>, u64> {
        let is_expired = |line: &mut Line| {
            // A limit in the future shows that the host's clock is wrong by an unknown offset.
            let oldest = self.oldest.get(&line.stream).filter(|oldest| **oldest < time.now);

            oldest.is_some_and(|oldest| {
                let content = line.content();
                content.is_history && content.timestamp().saturating_add(time.offset.max(0)) < *oldest
            })
        };

        let mut counts = BTreeMap::new();
        for line in lines.extract_if(.., is_expired) {
            *counts.entry(line.stream).or_default() += 1;
        }
        counts
    }

    /// Changes the lines that are beyond the limits, and returns their number for each stream.
    pub(super) fn apply(
        &self,
        lines: &mut [Line],
        time: ServerTime,
        stamps: &Stamps,
    ) -> BTreeMap<Arc<str>, u64> {
        let end = self.ahead.map_or(i64::MAX, |ahead| time.now.saturating_add(ahead));
        let mut counts = BTreeMap::new();

        for run in lines.chunk_by_mut(|one, next| one.stream == next.stream) {
            let stream = run[0].stream.clone();
            let replaced: Arc<str> = format!("{}{REPLACED}", original_stream(&stream)).into();
            let oldest = self.oldest.get(&stream).copied().unwrap_or(i64::MIN);

            for line in run {
                let mut content = line.content();
                let original = content.timestamp();
                if (oldest..end).contains(&original) {
                    continue;
                }

                let is_first = content.metadata.iter().all(|pair| pair.name != ORIGINAL_TIMESTAMP);
                if is_first {
                    let value = jiff::Timestamp::from_nanosecond(original.into()).unwrap_or_default();
                    content.metadata.push(Pair { name: ORIGINAL_TIMESTAMP.into(), value: value.to_string() });
                }

                let moved = original.saturating_add(time.offset);
                if is_first && (oldest..time.now.saturating_add(TOLERANCE)).contains(&moved) {
                    content.set_timestamp(moved);
                } else {
                    content.set_timestamp(stamps.take(time.now, 1));
                    line.stream = replaced.clone();
                }
                line.set_content(&content);
                *counts.entry(stream.clone()).or_default() += 1;
            }
        }
        counts
    }
}

/// A selector without its closing brace, and without the label that this module adds.
pub(super) fn original_stream(selector: &str) -> &str {
    selector.strip_suffix(REPLACED).or(selector.strip_suffix('}')).unwrap_or(selector)
}

/// Whether the lines of this stream have got the current time.
pub(super) fn is_replaced(selector: &str) -> bool {
    selector.ends_with(REPLACED)
}

/// Removes the original timestamps, for a server without structured metadata. Returns whether there were any.
pub(super) fn remove_metadata(lines: &mut [Line]) -> bool {
    let mut has_removed = false;
    for line in lines {
        let mut content = line.content();
        if content.metadata.pop_if(|pair| pair.name == ORIGINAL_TIMESTAMP).is_some() {
            line.set_content(&content);
            has_removed = true;
        }
    }

    has_removed
}

/// Removes the added label, for a stream that has the maximum number of labels. Returns whether any line had it.
pub(super) fn remove_label(lines: &mut [Line]) -> bool {
    let mut has_removed = false;
    for line in lines.iter_mut().filter(|line| is_replaced(&line.stream)) {
        line.stream = format!("{}}}", original_stream(&line.stream)).into();
        has_removed = true;
    }

    has_removed
}
