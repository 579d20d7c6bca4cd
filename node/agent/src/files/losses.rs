//! The ways in which the content of a file can be dropped or altered.

use std::fmt::Display;
use std::io;

use bytes::Bytes;
use grapevine_pipeline::loss::{Loss, altered, dropped};

use super::links::is_refusal;
use crate::metrics::{DROPPED_LINES, FILE_LOSSES, Metrics};

pub(crate) const UNREADABLE: Loss =
    dropped("file_unreadable", "failed to read a file or directory; retrying");
const UNSAFE_LINK: Loss =
    dropped("unsafe_link", "skipped a file that another account can have linked to but cannot read");
pub(crate) const TRUNCATED: Loss = dropped(
    "file_truncated",
    "a file was truncated or overwritten; reading it from the start, so unread lines are lost and \
     others may be duplicated",
);
pub(crate) const GONE: Loss = dropped(
    "file_gone",
    "a file was rotated and could not be found under its new name; its unread lines are lost",
);
pub(crate) const BUFFER_FULL: Loss = dropped(
    "buffer_full",
    "a file was deleted before its lines were sent, and they cannot be saved; raise `max_buffer_size`, or free disk space \
     next to the positions file",
);
pub(super) const BINARY: Loss = dropped("binary_file", "skipped a binary file");
pub(super) const NOT_A_FILE: Loss =
    dropped("not_a_file", "skipped a device, FIFO or socket that a pattern matches");
pub(crate) const DAMAGED: Loss =
    dropped("archive_damaged", "a compressed file is damaged or incomplete; read it up to the damage");
const LINE_DROPPED: Loss = dropped("line_too_long", "dropped a line longer than max_line_size");
const LINE_TRUNCATED: Loss = altered("line_truncated", "truncated a line to max_line_size");
pub(crate) const LINE_SPLIT: Loss =
    altered("line_split", "a line is longer than 4 MiB; sending it in pieces");
pub(crate) const LINE_CONTINUED: Loss = altered(
    "line_continued",
    "a line was continued after it had been sent without a newline; sending the rest as another line",
);
pub(crate) const INVALID_ENCODING: Loss = altered(
    "invalid_encoding",
    "replaced invalid bytes in a line; set the job's `encoding` to that of the source",
);
pub(crate) const NUL_BYTES: Loss = altered("nul_bytes", "skipped NUL bytes before a line");

/// The loss for a file that cannot be opened: `unreadable`, unless the cause is a link.
pub(crate) fn of_error(error: &io::Error, unreadable: &'static Loss) -> &'static Loss {
    if is_refusal(error) { &UNSAFE_LINK } else { unreadable }
}

/// Reports unread lines of the file at `path`, and counts them for its log.
pub(crate) fn report_lost(
    metrics: &Metrics,
    loss: &Loss,
    log: &str,
    path: &str,
    count: u64,
    detail: &dyn Display,
) {
    if count > 0 {
        metrics.report(loss, path, count, detail);
        metrics.add(&FILE_LOSSES, &[("path", log), ("reason", loss.reason)], count as f64);
    }
}

/// Applies `max_line_size` to a line. Returns `None` if the line is dropped.
pub(crate) fn limit_line(
    mut line: Bytes,
    bytes_max: Option<usize>,
    truncates: bool,
    metrics: &Metrics,
    source: &str,
) -> Option<Bytes> {
    let Some(most) = bytes_max.filter(|most| line.len() > *most) else { return Some(line) };
    let loss = if truncates { &LINE_TRUNCATED } else { &LINE_DROPPED };
    metrics.report(loss, source, 1, &format_args!("the line has {} bytes, the limit is {most}", line.len()));
    if !truncates {
        metrics.add(&DROPPED_LINES, &[("reason", "line_too_long")], 1.0);
        return None;
    }
    line.truncate(most);
    Some(line)
}
