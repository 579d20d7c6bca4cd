//! Chooses the text files that the demo ingests, and reads them with the agent's file tracker.
//!
//! The agent would read all files from their start, in turns. The demo gives each file its own tracker instead, so that
//! it can read the newest files first and stop at its limits. Files that it has no permission to read are skipped.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::Arc;

use encoding_rs::UTF_8;
use grapevine_agent::files::disk::{Disk, OpenFile, SystemDisk, read_full};
use grapevine_agent::files::{Chunk, Target, Tracker, inflate};
use grapevine_base::runtime::env::{SystemClock, WallClock};
use grapevine_pipeline::events::{Boundaries, Boundary, Recognizer, service_of_path};
use grapevine_pipeline::timestamp::LineClock;
use jiff::tz::TimeZone;

use super::feed::{BYTES_MAX, Enough, LINE_BYTES_MAX, LINES_MAX, Outlet, Record};
use crate::cli::output::LabelMap;

/// Maximum directory depth, and maximum number of files.
const DEPTH_MAX: usize = 4;
const FILES_MAX: usize = 500;
/// Maximum bytes of existing text from one file: the end of a plain file, or the beginning of a compressed one.
const FILE_BYTES_MAX: usize = 16 << 20;
/// Number of leading bytes that are checked to detect a binary file.
const PROBE_BYTES: usize = 512;
/// Maximum number of reads from one file in a poll, so that a busy file does not hold up the others.
const POLL_READS_MAX: usize = 16;
const JOB: &str = "varlogs";

/// How much existing text may still be read. Lines that are not stored also count, because reading them takes time.
#[derive(Clone, Copy, Debug)]
struct Budget {
    lines: usize,
    bytes: usize,
}

/// A file that is or may become a text log.
#[derive(Debug)]
pub(super) struct LogFile {
    path: String,
    host: String,
    clock: LineClock,
    boundaries: Boundaries,
    /// The events that are not sent yet. The next chunk may continue the last one.
    events: Vec<Record>,
    /// `None` until the file is known to contain text.
    tracker: Option<Tracker>,
}

/// Reads the text files below a directory, newest first, and returns those that can be tailed.
pub(super) fn read(root: &Path, host: &str, outlet: &mut Outlet) -> Vec<LogFile> {
    let mut found = Vec::new();
    if let Ok(root) = std::path::absolute(root) {
        search(root.to_string_lossy().trim_end_matches('/'), DEPTH_MAX, &mut found);
    }
    if found.len() > FILES_MAX {
        outlet.mark_incomplete();
    }
    keep_newest(&mut found, FILES_MAX);
    let paths: BTreeSet<&str> = found.iter().map(|(_, path)| path.as_str()).collect();
    let mut budget = Budget { lines: LINES_MAX.saturating_sub(outlet.lines()), bytes: BYTES_MAX };
    let mut tailed = Vec::new();
    for (Reverse(modified), path) in &found {
        let clock = LineClock::new(*modified, TimeZone::system());
        let mut file = LogFile {
            path: path.clone(),
            host: host.to_owned(),
            clock,
            boundaries: Boundaries::default(),
            events: Vec::new(),
            tracker: None,
        };
        let can_grow = file.read_existing(&mut budget, outlet).unwrap_or(false);
        // The tracker of the original follows it through rotations. Tailing both would read those lines twice.
        let original = original_path(path);
        if can_grow && (original == path || !paths.contains(original)) {
            tailed.push(file);
        }
    }
    tailed
}

/// Collects the modification times and paths of regular files. Symbolic links are skipped, because their targets could
/// be anywhere.
fn search(directory: &str, depth: usize, found: &mut Vec<(Reverse<i64>, String)>) {
    for name in SystemDisk.list(&format!("{directory}/")).unwrap_or_default() {
        let path = format!("{directory}/{name}");
        let Some(stat) = SystemDisk.stat(&path).ok().filter(|_| SystemDisk.link(&path).is_none()) else {
            continue;
        };
        if stat.is_dir && depth > 1 {
            search(&path, depth - 1, found);
        } else if stat.is_file {
            found.push((Reverse(stat.modified), path));
        }
        if found.len() >= 2 * FILES_MAX {
            // The extra file shows the caller that there are too many.
            keep_newest(found, FILES_MAX + 1);
        }
    }
}

fn keep_newest(found: &mut Vec<(Reverse<i64>, String)>, count: usize) {
    found.sort_unstable();
    found.truncate(count);
}

/// `/var/log/syslog` for `/var/log/syslog.2.gz`, `/var/log/syslog.1` and `/var/log/syslog-20260922`.
fn original_path(path: &str) -> &str {
    let name = [".gz", ".bz2", ".xz", ".zst"].iter().find_map(|end| path.strip_suffix(end)).unwrap_or(path);
    let digits = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    name.rsplit_once(['.', '-']).filter(|(_, number)| digits(number)).map_or(name, |(name, _)| name)
}

/// What the first bytes of a file contain, after decompression.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Content {
    Empty,
    Binary,
    Text,
    CompressedText,
}

fn probe(path: &str) -> io::Result<Content> {
    let (mut file, is_compressed) = inflate::open(SystemDisk.open(path)?)?;
    let mut start = [0; PROBE_BYTES];
    let length = read_full(&mut *file, &mut start, 0)?;
    Ok(match &start[..length] {
        [] => Content::Empty,
        start if start.contains(&0) => Content::Binary,
        _ if is_compressed => Content::CompressedText,
        _ => Content::Text,
    })
}

/// The offset of the first of the file's last lines that fit into `limit`.
fn tail_offset(file: &mut dyn OpenFile, size: u64, limit: Budget) -> io::Result<u64> {
    let from = size.saturating_sub(limit.bytes as u64);
    let mut text = vec![0; (size - from) as usize];
    read_full(file, &mut text, from)?;
    let line_end = match memchr::memrchr_iter(b'\n', &text).nth(limit.lines) {
        None if from == 0 => return Ok(0),
        None => memchr::memchr(b'\n', &text),
        found => found,
    };
    Ok(line_end.map_or(size, |at| from + at as u64 + 1))
}

/// A glob pattern that matches only this path.
fn literal_pattern(path: &str) -> String {
    let escape = |c: char| r"\*?[]{}".contains(c).then_some('\\').into_iter().chain([c]);
    path.chars().flat_map(escape).collect()
}

impl LogFile {
    /// Reads as much of the file as the budget allows. Returns whether new lines can be expected in it.
    fn read_existing(&mut self, budget: &mut Budget, outlet: &mut Outlet) -> io::Result<bool> {
        let bytes = if budget.lines == 0 { 0 } else { budget.bytes.min(FILE_BYTES_MAX) };
        let content = probe(&self.path)?;
        let (mut offset, end) = match content {
            Content::Empty => return Ok(true),
            Content::Binary => return Ok(false),
            Content::CompressedText => (0, bytes as u64),
            Content::Text => {
                let mut file = SystemDisk.open(&self.path)?;
                let size = file.stat()?.size;
                (tail_offset(&mut *file, size, Budget { bytes, ..*budget })?, size)
            }
        };
        if offset > 0 {
            outlet.mark_incomplete();
        }
        self.track_from(offset);
        self.scan();
        while offset < end
            && self.events.len() <= LINES_MAX
            && let Some(chunk) = self.next_chunk()
        {
            budget.lines = budget.lines.saturating_sub(chunk.lines.texts.len());
            budget.bytes = budget.bytes.saturating_sub(chunk.offset.saturating_sub(offset) as usize);
            offset = chunk.offset;
            self.add_events(chunk);
        }
        if self.flush(outlet) == Err(Enough) {
            budget.lines = 0;
        }
        if content == Content::CompressedText && self.next_chunk().is_some() {
            outlet.mark_incomplete();
        }
        Ok(content == Content::Text)
    }

    /// Reads new lines, also from a new file at the same path.
    pub(super) fn poll(&mut self, outlet: &mut Outlet) -> Result<(), Enough> {
        if self.tracker.is_none() && probe(&self.path).is_ok_and(|content| content == Content::Text) {
            self.track_from(0);
        }
        self.scan();
        for _ in 0..POLL_READS_MAX {
            let Some(chunk) = self.next_chunk() else { break };
            let modified = SystemDisk.stat(&self.path).map(|stat| stat.modified);
            self.clock.handle_written(modified.unwrap_or_else(|_| SystemClock.now()));
            self.add_events(chunk);
        }
        self.flush(outlet)
    }

    fn flush(&mut self, outlet: &mut Outlet) -> Result<(), Enough> {
        outlet.put_file(std::mem::take(&mut self.events))
    }

    fn track_from(&mut self, offset: u64) {
        let positions = BTreeMap::from([(self.path.clone(), offset.to_string())]);
        let mut tracker = Tracker::new(JOB.to_owned(), UTF_8, String::new(), Vec::new(), positions);
        let labels = LabelMap::from([("job".into(), JOB.into()), ("host".into(), self.host.clone())]);
        let target = Target { path: literal_pattern(&self.path), exclude: String::new(), labels };
        if let Err(error) = tracker.set_targets(vec![target]) {
            tracing::warn!(error, "failed to read a log file; skipping it");
        }
        self.tracker = Some(tracker);
    }

    /// Detects rotation and truncation. A file that cannot be opened is tried again in the next scan.
    fn scan(&mut self) {
        if let Some(tracker) = &mut self.tracker {
            tracker.look(SystemClock.now(), &SystemDisk);
        }
    }

    fn next_chunk(&mut self) -> Option<Chunk> {
        self.tracker.as_mut()?.read(SystemClock.now())
    }

    /// Adds the events with the times that are written in them. Long ones are split, and blank lines are skipped.
    fn add_events(&mut self, chunk: Chunk) {
        // The demo saves no positions. The next run reads the lines again, and the node deduplicates them.
        chunk.lines.receipts.settle();
        let mut labels = LabelMap::clone(&chunk.labels);
        labels.insert("filename".to_owned(), original_path(&chunk.path).to_owned());
        labels.insert("service_name".to_owned(), service_of_path(&chunk.path).to_owned());
        let labels = Arc::new(labels);

        let mut recognizer = Recognizer::default();
        for text in chunk.lines.texts {
            let text = String::from_utf8_lossy(text.trim_ascii_end());
            let mut rest: &str = &text;
            while !rest.is_empty() {
                let (line, after) = rest.split_at(rest.floor_char_boundary(LINE_BYTES_MAX));
                let event = recognizer.read(line.as_bytes());
                let (timestamp, found) = self.clock.read_event(line.as_bytes(), event);

                match (self.boundaries.classify(line.as_bytes(), event, found), self.events.last_mut()) {
                    (Boundary::Continuation, Some(record))
                        if record.line.len() + line.len() < LINE_BYTES_MAX =>
                    {
                        record.line.extend(["\n", line])
                    }
                    _ => {
                        self.events.push(Record { labels: labels.clone(), timestamp, line: line.to_owned() })
                    }
                }
                rest = after;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::{Budget, original_path, tail_offset};

    #[test]
    fn a_rotated_file_has_the_path_of_its_original() {
        for (path, original) in [
            ("/v/syslog", "/v/syslog"),
            ("/v/syslog.1", "/v/syslog"),
            ("/v/syslog.12.gz", "/v/syslog"),
            ("/v/syslog-20260922.zst", "/v/syslog"),
            ("/v/postgresql-15-main.log", "/v/postgresql-15-main.log"),
            ("/v/a.log.xz", "/v/a.log"),
        ] {
            assert_eq!(original_path(path), original);
        }
    }

    #[test]
    fn reading_starts_at_the_first_whole_line_that_fits() {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(b"one\ntwo\nsix\nte").unwrap();
        for (lines, bytes, offset) in [(9, 99, 0), (3, 99, 0), (2, 99, 4), (9, 8, 8), (1, 13, 8), (0, 0, 14)]
        {
            let found = tail_offset(&mut file, 14, Budget { lines, bytes }).unwrap();
            assert_eq!(found, offset, "{lines} lines, {bytes} bytes");
        }
    }
}
