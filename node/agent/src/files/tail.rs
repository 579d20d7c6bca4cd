//! Reads one file line by line, from the saved position to its current end.
//!
//! An unfinished line is not buffered; the next read starts at its beginning. Each read also compares the file's beginning
//! and the bytes just before the position, which detects a file that was truncated and has grown again, whatever its size.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE};
use grapevine_pipeline::limits::LINE_BYTES_MAX;
use grapevine_pipeline::receipt::{Ledger, Origin, Receipts};
use grapevine_tls::encoding::{Decoded, decode};
use memchr::memchr;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::disk::{OpenFile, Stat, read_full};
use super::summary::{LOG_BYTES_MAX, LineHash, Summary, hash_lines};
use super::unchanged::{self, Span};
use super::{binary, dated, inflate, losses};
use crate::limits::READ_BYTES;
use crate::metrics::Metrics;

/// Number of leading bytes in a file's fingerprint.
const HEAD_BYTES: usize = 1024;
/// Number of leading bytes in a file's fingerprint while lines in that range are being sent. Many programs begin every
/// file with the same header. After a crash, lines that were already sent are skipped by line number, which must not
/// happen in a later file with that header.
const LONG_HEAD_BYTES: usize = 16 << 10;
/// Number of bytes before a position that are compared. Many lines end alike, so it spans several.
const OVERLAP_BYTES: usize = 1024;
/// Maximum size of the text that [`Tail::lines_before`] returns.
const CONTEXT_BYTES: u64 = 64 << 10;

/// A fingerprint: the length and hash of a byte range.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Print {
    /// The number of bytes.
    pub length: u64,
    /// The hash of the bytes.
    pub hash: u64,
}

impl Print {
    fn of(bytes: &[u8]) -> Print {
        if bytes.is_empty() {
            Print::default()
        } else {
            Print { length: bytes.len() as u64, hash: xxh3_64(bytes) }
        }
    }

    /// Fingerprints up to `length` bytes of a file, starting at `offset`.
    fn at(file: &mut dyn OpenFile, offset: u64, length: u64) -> io::Result<Print> {
        let mut bytes = vec![0; usize::try_from(length).unwrap_or(0).min(LONG_HEAD_BYTES)];
        let read = read_full(file, &mut bytes, offset)?;
        Ok(Print::of(&bytes[..read]))
    }

    /// Whether the fingerprint covers the full head length.
    pub fn is_whole(self) -> bool {
        // A UTF-16 character may end in a zero byte, which is trimmed.
        self.length + 1 >= HEAD_BYTES as u64
    }
}

/// How far a file has been read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// The byte offset.
    pub offset: u64,
    /// The number of lines read.
    pub lines: u64,
    /// The fingerprint of the bytes just before the offset.
    pub before: Print,
}

/// The result of comparing a file with one that was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Likeness {
    /// The file contains what was read.
    Same,
    /// The file has the same beginning but ends before the position.
    Shorter,
    /// The file has different content.
    Other,
}

/// Compares a file with the fingerprints of a known file: its beginning, and the bytes before a position.
///
/// # Errors
/// Returns file system errors.
pub fn compare(file: &mut dyn OpenFile, head: Print, position: Position) -> io::Result<Likeness> {
    if Print::at(file, 0, head.length)? != head {
        return Ok(Likeness::Other);
    }
    let length = position.before.length;
    Ok(match Print::at(file, position.offset.saturating_sub(length), length)? {
        before if before == position.before => Likeness::Same,
        before if before.length < length && head.is_whole() => Likeness::Shorter,
        _ => Likeness::Other,
    })
}

/// The fingerprint of a file's beginning.
pub(super) fn head_of(file: &mut dyn OpenFile) -> io::Result<Print> {
    Ok(Print::of(&read_head(file)?))
}

/// The position at the end of a file. A compressed file is read through, and only then are lines counted.
pub(super) fn end_of(file: &mut dyn OpenFile, is_compressed: bool) -> io::Result<Position> {
    if !is_compressed {
        let offset = file.stat()?.size;
        let length = offset.min(HEAD_BYTES as u64);
        return Ok(Position { offset, lines: 0, before: Print::at(file, offset - length, length)? });
    }
    let (mut end, mut buffer, mut last) = (Position::default(), vec![0; READ_BYTES], Vec::new());
    loop {
        let read = read_full(file, &mut buffer, end.offset)?;
        if read == 0 {
            return Ok(Position { before: Print::of(&last), ..end });
        }
        end.offset += read as u64;
        end.lines += memchr::memchr_iter(b'\n', &buffer[..read]).count() as u64;
        last.extend_from_slice(&buffer[read.saturating_sub(HEAD_BYTES)..read]);
        last.drain(..last.len().saturating_sub(HEAD_BYTES));
    }
}

/// Whether a file has any text at or after this offset.
pub(super) fn continues_at(file: &mut dyn OpenFile, offset: u64) -> io::Result<bool> {
    Ok(read_full(file, &mut [0], offset)? > 0)
}

/// Replaces a file whose descriptor was released.
#[derive(Debug)]
struct Released(Stat);

impl OpenFile for Released {
    fn stat(&self) -> io::Result<Stat> {
        Ok(self.0)
    }

    fn read_at(&mut self, _: &mut [u8], _: u64) -> io::Result<usize> {
        Err(io::Error::other("the file is closed"))
    }
}

/// Counts the changes to the text that have not been reported yet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Alterations {
    split: u64,
    continued: u64,
    invalid: u64,
    nul_runs: u64,
}

/// The lines returned by one read.
#[derive(Debug)]
pub struct Lines {
    /// The lines in UTF-8. They may be invalid if the file is configured as UTF-8 but is not.
    pub texts: Vec<Bytes>,
    /// The number of the first line, counting from 1. It is 0 for a single line that may still be continued.
    pub first: u64,
    /// The reader's receipt. Settle it once each line has its own.
    pub receipts: Receipts,
}

/// The result of a read.
#[derive(Debug)]
pub enum Read {
    /// Lines; there may be more.
    Lines(Lines),
    /// Nothing new.
    Nothing,
    /// The file was truncated or overwritten.
    Emptied,
}

/// A reader that follows one file.
#[derive(Debug)]
pub struct Tail {
    file: Box<dyn OpenFile>,
    head: Print,
    /// The fingerprint of what was read, up to [`LONG_HEAD_BYTES`].
    long_head: Print,
    next: Position,
    /// The bytes just before the position.
    overlap: Vec<u8>,
    /// Of the text before the position.
    summary: Summary,
    /// The lines that are not returned.
    unchanged: Vec<Span>,
    settled: (Position, Summary),
    ledger: Ledger<(Position, Summary)>,
    encoding: &'static Encoding,
    /// The size and modification time when a read last found nothing new. Reads are skipped until they change.
    seen: Option<(u64, i64)>,
    is_compressed: bool,
    /// The file was opened as text before its first bytes showed that it is compressed.
    must_reopen: bool,
    /// A read with `ends` found nothing more, and the file has not changed since.
    is_finished: bool,
    /// The last read ended inside a line that is too long.
    was_split: bool,
    has_skipped_binary: bool,
    damage: Option<String>,
    alterations: Alterations,
}

impl Tail {
    /// Creates a reader that starts at `from`. `origin` identifies its lines.
    ///
    /// # Errors
    /// Returns file system errors.
    pub fn new(
        mut file: Box<dyn OpenFile>,
        is_compressed: bool,
        from: Position,
        encoding: &'static Encoding,
        origin: Arc<Origin>,
    ) -> io::Result<Tail> {
        let head = read_head(&mut *file)?;
        // A byte order mark overrides the configured encoding.
        let encoding = Encoding::for_bom(&head).map_or(encoding, |(marked, _)| marked);
        let mut overlap = Vec::new();
        let mut next = from;
        if !is_compressed {
            let back = from.offset.min(OVERLAP_BYTES as u64);
            overlap.resize(usize::try_from(back).unwrap_or(0), 0);
            let read = read_full(&mut *file, &mut overlap, from.offset - back)?;
            overlap.truncate(read);
            next.before = Print::of(&overlap);
        }
        Ok(Tail {
            file,
            head: Print::of(&head),
            long_head: Print::default(),
            next,
            overlap,
            summary: Summary::default(),
            unchanged: Vec::new(),
            settled: (next, Summary::default()),
            ledger: Ledger::new(origin),
            encoding,
            seen: None,
            is_compressed,
            must_reopen: false,
            is_finished: false,
            was_split: false,
            has_skipped_binary: from.offset > 0 && from.lines == 0 && binary::is_binary(&head),
            damage: None,
            alterations: Alterations::default(),
        })
    }

    /// Closes the file but keeps the position and the receipts. Returns whether it has changed since the last read.
    pub(super) fn release_file(&mut self) -> bool {
        let stat = self.file.stat().unwrap_or_default();
        self.file = Box::new(Released(stat));
        self.seen.is_some_and(|seen| seen != (stat.size, stat.modified))
    }

    /// Continues in the reopened file after [`Self::release_file`]. Returns false if it no longer holds what was read.
    pub(super) fn resume(&mut self, file: Box<dyn OpenFile>) -> io::Result<bool> {
        let (mut file, is_compressed) = inflate::open(file)?;
        let is_same = is_compressed == self.is_compressed
            && compare(&mut *file, self.head, self.next)? == Likeness::Same;
        if is_same {
            self.file = file;
        }
        Ok(is_same)
    }

    pub(super) fn must_reopen(&self) -> bool {
        self.must_reopen
    }

    pub(super) fn has_skipped_binary(&self) -> bool {
        self.has_skipped_binary
    }

    pub(super) fn is_linked(&self) -> bool {
        self.file.is_linked()
    }

    pub(super) fn may_be_touched(&self) -> bool {
        self.file.may_be_touched()
    }

    /// Why the text of a compressed file ended early.
    pub(crate) fn damage(&self) -> Option<&str> {
        self.damage.as_deref()
    }

    /// Size and modification time of the file when a read last found nothing new.
    pub(super) fn seen(&self) -> Option<(u64, i64)> {
        self.seen
    }

    /// Whether a read with `ends` may still return a last line.
    pub(super) fn has_unfinished_line(&self) -> bool {
        !self.is_finished && self.end().is_none()
    }

    /// Reports how the text was altered since the last call.
    pub(crate) fn report(&mut self, metrics: &Metrics, source: &str) {
        let Alterations { split, continued, invalid, nul_runs } = std::mem::take(&mut self.alterations);
        for (loss, count, detail) in [
            (&losses::LINE_SPLIT, split, ""),
            (&losses::LINE_CONTINUED, continued, ""),
            (&losses::INVALID_ENCODING, invalid, self.encoding.name()),
            (&losses::NUL_BYTES, nul_runs, ""),
        ] {
            if count > 0 {
                metrics.report(loss, source, count, &detail);
            }
        }
    }

    /// The last complete lines before an offset, which was the position earlier. Empty for a compressed file.
    pub(super) fn lines_before(&mut self, offset: u64) -> io::Result<Vec<Bytes>> {
        if self.is_compressed {
            return Ok(Vec::new());
        }
        let start = offset.saturating_sub(CONTEXT_BYTES);
        let mut buffer = vec![0; (offset - start) as usize];
        let read = read_full(&mut *self.file, &mut buffer, start)?;
        buffer.truncate(read);
        let alterations = self.alterations;
        let mut texts = self.split(&Bytes::from(buffer), start == 0);
        self.alterations = alterations;
        texts.drain(..usize::from(start > 0).min(texts.len()));
        Ok(texts)
    }

    /// Returns the file's current metadata.
    ///
    /// # Errors
    /// Returns file system errors.
    pub fn stat(&self) -> io::Result<Stat> {
        self.file.stat()
    }

    /// The fingerprint of the file's beginning.
    pub fn head(&self) -> Print {
        self.head
    }

    /// The fingerprint that identifies the file together with `position`. It covers the lines after the position that may
    /// have been sent, unless the position is far enough into the file to identify it.
    pub(super) fn head_for(&self, position: Position) -> Print {
        if self.long_head.length > position.offset.max(self.head.length) { self.long_head } else { self.head }
    }

    /// Keeps the fingerprint under which the file was recognized, for the lines that have not been read again yet.
    pub(super) fn keep_head(&mut self, head: Print) {
        self.long_head = head;
    }

    /// Continues the summary of the text before the position, or makes one if that text is unknown.
    pub(super) fn keep_summary(&mut self, mut summary: Summary) -> io::Result<()> {
        let is_known = summary.checksum.is_some() || !summary.lines.is_empty();
        if !is_known && !self.is_compressed && self.unit().0 == 1 || self.next.offset == 0 {
            summary.recall(&mut *self.file, self.next.offset)?;
        }

        (self.settled.1, self.summary) = (summary.clone(), summary);
        Ok(())
    }

    /// Leaves out the lines that were sent before the file was edited.
    pub(super) fn skip(&mut self, unchanged: Vec<Span>) {
        self.unchanged = unchanged;
    }

    /// The hashes of all lines before an offset.
    pub(super) fn hash_lines(&mut self, end: u64) -> io::Result<Vec<LineHash>> {
        hash_lines(&mut *self.file, end)
    }

    /// The summary of the text before the read position.
    pub(super) fn summary(&self) -> &Summary {
        &self.summary
    }

    /// The summary of the text before the position that [`Self::settled`] has last returned.
    pub(super) fn settled_summary(&self) -> &Summary {
        &self.settled.1
    }

    /// Whether the file can be the output of a job that prints the same text at each run.
    pub(super) fn may_be_repeated(&self, modified: i64) -> bool {
        self.next.offset < HEAD_BYTES as u64
            || !self.summary.has_grown && !dated::is_log(&self.overlap, modified)
    }

    /// Whether a compressed file is complete, and its text is a prefix of this file.
    pub(super) fn begins_with(&mut self, archive: &mut dyn OpenFile) -> io::Result<bool> {
        let head = head_of(archive)?;
        if head.length == 0 || compare(&mut *self.file, head, Position::default())? != Likeness::Same {
            return Ok(false);
        }

        let end = end_of(archive, true)?;
        Ok(archive.damage().is_none() && compare(&mut *self.file, head, end)? == Likeness::Same)
    }

    /// Extends the long fingerprint over the lines that were just read, and has the positions saved before they are sent.
    fn extend_long_head(&mut self) {
        let length = self.next.offset.min(LONG_HEAD_BYTES as u64);
        if length > self.long_head.length.max(self.head.length)
            && self.settled.0.offset < length
            && let Ok(print) = Print::at(&mut *self.file, 0, length)
        {
            self.long_head = print;
            self.ledger.origin().is_written.store(false, Ordering::Relaxed);
        }
    }

    /// The read position.
    pub fn position(&self) -> Position {
        self.next
    }

    /// Whether the file is compressed, in which case its size is unrelated to the read offset.
    pub fn is_compressed(&self) -> bool {
        self.is_compressed
    }

    /// The position up to which lines are acknowledged.
    pub fn settled(&mut self) -> Position {
        if let Some(settled) = self.ledger.settled() {
            self.settled = settled;
        }
        if injected::is("moves-positions-early") { self.next } else { self.settled.0 }
    }

    /// The size and modification time of the file, if it was read to its end.
    pub fn end(&self) -> Option<(u64, i64)> {
        let is_decoded = self.damage.is_none() || self.is_finished;
        self.seen.filter(|(size, _)| if self.is_compressed { is_decoded } else { *size == self.next.offset })
    }

    /// Whether the file still contains what was read from it.
    ///
    /// # Errors
    /// Returns file system errors.
    pub fn is_intact(&mut self) -> io::Result<bool> {
        Ok(self.is_compressed
            || compare(&mut *self.file, Print::default(), self.next)? == Likeness::Same
                && self.begins_as_before()?
                && !self.is_overwritten(self.file.stat()?)?)
    }

    /// Whether the file's beginning is unchanged. Also extends the fingerprint if the file has grown.
    fn begins_as_before(&mut self) -> io::Result<bool> {
        if self.is_compressed {
            return Ok(true);
        }
        let head = read_head(&mut *self.file)?;
        if head.get(..self.head.length as usize).map(Print::of) != Some(self.head) {
            return Ok(false);
        }
        if head.len() as u64 > self.head.length {
            self.head = Print::of(&head);
            // The saved fingerprint may be so short that other files match it too.
            self.ledger.origin().is_written.store(false, Ordering::Relaxed);
        }
        Ok(true)
    }

    /// Whether the text between the fingerprints has changed since the file was idle. A log that grows further is not examined.
    fn is_overwritten(&mut self, stat: Stat) -> io::Result<bool> {
        let is_suspect = self.seen.is_some_and(|(size, modified)| {
            modified != stat.modified && (size == stat.size || !self.summary.has_grown)
        });
        if !is_suspect || self.is_compressed {
            return Ok(false);
        }

        let differs = self.summary.differs_from(&mut *self.file, self.next.offset)?;
        // On a full disk, each failed write changes the time.
        self.summary.has_grown |= !differs && self.next.offset > LOG_BYTES_MAX;
        Ok(differs)
    }

    /// Whether all lines that were read are acknowledged.
    pub fn is_settled(&mut self) -> bool {
        self.settled();
        self.ledger.is_settled()
    }

    /// Takes over the unacknowledged lines of the file that this one is a copy of.
    pub(crate) fn continue_for(&mut self, original: Tail) {
        self.ledger = original.ledger;
        self.settled = original.settled;
        self.ledger.origin().is_written.store(false, Ordering::Relaxed);
    }

    /// Reads newly written lines. If `ends` is set, no more data is expected, and text after the last newline is
    /// returned as a line. This always applies to a complete compressed file.
    ///
    /// # Errors
    /// Returns file system errors. The position is then unchanged.
    pub fn read(&mut self, ends: bool) -> io::Result<Read> {
        let stat = self.file.stat()?;
        if !self.is_compressed && stat.size < self.next.offset {
            return Ok(Read::Emptied);
        }
        let now = (stat.size, stat.modified);
        if !ends && self.seen == Some(now) {
            return Ok(Read::Nothing);
        }
        if self.is_overwritten(stat)? {
            return Ok(Read::Emptied);
        }
        self.is_finished = ends;
        // Request one extra byte, so that a short read signals the end of the file.
        let left = usize::try_from(stat.size.saturating_sub(self.next.offset)).unwrap_or(READ_BYTES);
        let most = unchanged::read_length(&self.unchanged, self.next.offset);
        let mut wanted = if self.is_compressed { most } else { most.min(left + 1) };
        loop {
            let back = self.overlap.len();
            let mut buffer = vec![0; back + wanted];
            let read = read_full(&mut *self.file, &mut buffer, self.next.offset - back as u64)?;
            let is_full = read == buffer.len();
            buffer.truncate(read);
            if read < back || buffer[..back] != self.overlap || !self.begins_as_before()? {
                return Ok(Read::Emptied);
            }
            if self.next.offset == 0 && !self.detect_format(&buffer) {
                self.seen = Some(now);
                return Ok(Read::Nothing);
            }
            if read > back && self.seen.is_none_or(|(size, _)| size != stat.size) {
                self.summary.add_write(stat.modified);
            }
            self.damage = self.file.damage().map(str::to_owned);
            let ends = ends || self.is_compressed && self.damage.is_none();
            if let Some(skip) = buffer[back..].iter().position(|byte| *byte != 0).filter(|skip| *skip > 0)
                && self.unit().0 == 1
            {
                // Skip the hole that a writer leaves when its file is truncated while open.
                self.advance(&buffer, back + skip, 0);
                self.alterations.nul_runs += 1;
                continue;
            }
            let is_hole = !buffer[back..].is_empty() && buffer[back..].iter().all(|byte| *byte == 0);
            if is_hole && is_full && self.unit().0 == 1 {
                return self.skip_hole(now, ends);
            }
            // Once a file has had a line, all of it is read.
            if self.next.lines == 0 && self.unit().0 == 1 && self.is_binary(&buffer[back..], is_full) {
                self.advance(&buffer, self.text_end(&buffer), 0);
                self.has_skipped_binary = true;
                let lines = Lines { texts: Vec::new(), first: 1, receipts: Receipts::default() };
                return Ok(Read::Lines(self.with_receipts(lines)));
            }
            let end = if is_hole { None } else { self.last_line_end(&buffer[back..]) };
            let end = match end {
                Some(end) => back + end,
                None if is_full && wanted < LINE_BYTES_MAX => {
                    wanted = (wanted * 4).min(LINE_BYTES_MAX);
                    continue;
                }
                None if is_full => {
                    self.alterations.split += 1;
                    let end = self.split_point(&buffer);
                    let lines = self.take(buffer, back, end);
                    self.was_split = true;
                    return Ok(Read::Lines(self.with_receipts(lines)));
                }
                None if ends && read > back && !is_hole => {
                    let (end, counted) = (self.text_end(&buffer), self.next.lines);
                    let mut lines = self.take(buffer, back, end);
                    // After a crash, lines are recognized by their numbers. If this one had a number and was completed
                    // by then, its rest would be skipped and all later numbers would shift.
                    if !self.is_compressed || self.damage.is_some() {
                        (lines.first, self.next.lines) = (0, counted);
                    }
                    return Ok(Read::Lines(self.with_receipts(lines)));
                }
                None => {
                    // Preallocated space can be written without changing the size, and within one tick of the
                    // modification time.
                    self.seen = (!is_hole || self.is_compressed).then_some(now);
                    return Ok(Read::Nothing);
                }
            };
            let lines = self.take(buffer, back, end);
            return Ok(Read::Lines(self.with_receipts(lines)));
        }
    }

    /// Examines the first bytes of the file, whenever they arrive. Returns whether they can be read as text.
    fn detect_format(&mut self, start: &[u8]) -> bool {
        if let Some((marked, _)) = Encoding::for_bom(start) {
            self.encoding = marked;
            return true;
        }
        if self.is_compressed {
            return true;
        }
        self.must_reopen = inflate::is_compressed(start);
        let is_part_of_mark = matches!(start, [0xff | 0xfe | 0xef] | [0xef, 0xbb]);
        let is_undecided = inflate::may_be_compressed(start) && !start.iter().all(u8::is_ascii_graphic);
        !(self.must_reopen || is_part_of_mark || is_undecided)
    }

    /// After binary data, only plain text at the end of the file counts as the beginning of a log.
    fn is_binary(&self, bytes: &[u8], is_full: bool) -> bool {
        if !self.has_skipped_binary {
            return binary::is_binary(bytes);
        }

        bytes.iter().any(|byte| *byte != 0) && (is_full || !binary::is_plain(bytes))
    }

    /// Where the text ends. Zeros after it are reserved space, in which the line may be continued.
    fn text_end(&self, buffer: &[u8]) -> usize {
        let last = buffer.iter().rposition(|byte| *byte != 0).filter(|_| self.unit().0 == 1);
        last.map_or(buffer.len(), |last| last + 1)
    }

    /// Where to split a line that fills the buffer, so that no UTF-8 or UTF-16 character is cut in two.
    fn split_point(&self, buffer: &[u8]) -> usize {
        let end = self.text_end(buffer);
        match self.unit() {
            (1, _) if end < buffer.len() => end,
            (1, _) => end - incomplete_utf8(buffer),
            (_, low) if buffer[end - 1 - low] & 0xfc == 0xd8 => end - 2,
            _ => end,
        }
    }

    /// Whether the text before the position was sent as a line although it had no line end.
    fn is_inside_line(&self) -> bool {
        let Some(start) = self.overlap.len().checked_sub(self.unit().0) else { return false };
        let last = &self.overlap[start..];
        let is_mark =
            Encoding::for_bom(&self.overlap).is_some_and(|(_, length)| length == self.overlap.len());
        self.line_end(last).is_none() && last != [0] && !is_mark
    }

    /// Skips a run of zeros that is followed by text. Zeros at the end of the file are preallocated space that may
    /// still be written.
    fn skip_hole(&mut self, now: (u64, i64), ends: bool) -> io::Result<Read> {
        let mut buffer = vec![0; READ_BYTES];
        let mut offset = self.next.offset;
        loop {
            let read = read_full(&mut *self.file, &mut buffer, offset)?;
            if read == 0 {
                self.seen = Some(now);
                return Ok(Read::Nothing);
            }
            if let Some(text) = buffer[..read].iter().position(|byte| *byte != 0) {
                let zeros = offset + text as u64 - self.next.offset;
                self.next.offset += zeros;
                self.summary.checksum = None;
                self.overlap = vec![0; OVERLAP_BYTES.min(usize::try_from(zeros).unwrap_or(OVERLAP_BYTES))];
                self.next.before = Print::of(&self.overlap);
                self.alterations.nul_runs += 1;
                return self.read(ends);
            }
            offset += read as u64;
        }
    }

    /// Advances the position to `end` in a buffer that begins with the overlap.
    fn advance(&mut self, buffer: &[u8], end: usize, lines: u64) {
        self.summary.add_bytes(&buffer[self.overlap.len()..end]);
        self.next.offset += (end - self.overlap.len()) as u64;
        self.next.lines += lines;
        self.overlap = buffer[end.saturating_sub(OVERLAP_BYTES)..end].to_vec();
        self.next.before = Print::of(&self.overlap);
        (self.seen, self.is_finished) = (None, false);
    }

    fn take(&mut self, buffer: Vec<u8>, start: usize, end: usize) -> Lines {
        let (mut first, whole) = (self.next.lines + 1, Bytes::from(buffer));
        let mut texts = self.split(&whole.slice(start..end), self.next.offset == 0);
        let count = texts.len() as u64;
        if self.is_inside_line() {
            if texts.first().is_some_and(Bytes::is_empty) {
                // Only the line end was missing.
                texts.remove(0);
                first += 1;
            } else if !self.was_split {
                self.alterations.continued += 1;
            }
        }
        if unchanged::contains(&self.unchanged, self.next.offset, &whole[start..end]) {
            first += texts.len() as u64;
            texts.clear();
        }
        if self.unit().0 == 1 && !self.is_compressed {
            self.summary.add_lines(&whole[start..end]);
        }
        self.was_split = false;
        self.advance(&whole, end, count);
        Lines { texts, first, receipts: Receipts::default() }
    }

    /// Ties lines to the current position, which is saved once they are acknowledged.
    fn with_receipts(&mut self, lines: Lines) -> Lines {
        self.extend_long_head();
        Lines { receipts: self.ledger.open((self.next, self.summary.clone())), ..lines }
    }

    /// Returns the width of a code unit, and the index of the newline byte within it.
    fn unit(&self) -> (usize, usize) {
        match self.encoding {
            encoding if encoding == UTF_16LE => (2, 0),
            encoding if encoding == UTF_16BE => (2, 1),
            _ => (1, 0),
        }
    }

    /// Where the first line ends, its line end included.
    fn line_end(&self, bytes: &[u8]) -> Option<usize> {
        let (width, place) = self.unit();
        if width == 1 {
            return memchr(b'\n', bytes).map(|at| at + 1);
        }
        let is_end = |unit: &[u8]| unit[place] == b'\n' && unit[1 - place] == 0;
        bytes.chunks_exact(width).position(is_end).map(|at| (at + 1) * width)
    }

    fn last_line_end(&self, bytes: &[u8]) -> Option<usize> {
        let (width, place) = self.unit();
        if width == 1 {
            return memchr::memrchr(b'\n', bytes).map(|at| at + 1);
        }
        let is_end = |unit: &[u8]| unit[place] == b'\n' && unit[1 - place] == 0;
        bytes.chunks_exact(width).rposition(is_end).map(|at| (at + 1) * width)
    }

    fn split(&mut self, bytes: &Bytes, is_first: bool) -> Vec<Bytes> {
        let mut texts = Vec::with_capacity(bytes.len() / 128 + 1);
        let mut rest = bytes.clone();
        if is_first {
            let mark = Encoding::for_bom(&rest).map_or(0, |(_, length)| length);
            rest = rest.slice(mark..);
        }
        while !rest.is_empty() {
            let end = self.line_end(&rest).unwrap_or(rest.len());
            let line = rest.split_to(end);
            texts.push(self.text(line));
        }
        // One check of the whole chunk is much faster than one for each line.
        if self.encoding == UTF_8 && Encoding::utf8_valid_up_to(bytes) < bytes.len() {
            for text in texts.iter_mut().filter(|text| str::from_utf8(text).is_err()) {
                *text = decode(text, UTF_8).text.into_owned().into();
                self.alterations.invalid += 1;
            }
        }
        texts
    }

    /// Strips the line ending and converts the line to UTF-8.
    fn text(&mut self, line: Bytes) -> Bytes {
        if self.encoding != UTF_8 {
            let Decoded { text, has_replacements, .. } = decode(&line, self.encoding);
            self.alterations.invalid += u64::from(has_replacements);
            return Bytes::copy_from_slice(text.trim_end_matches('\n').trim_end_matches('\r').as_bytes());
        }
        let mut end = line.len();
        if line.ends_with(b"\n") {
            end -= 1;
            end -= usize::from(line[..end].ends_with(b"\r"));
        } else {
            end -= line.iter().rev().take_while(|byte| **byte == 0).count();
        }
        // Leading zeros are left by a power failure in place of a line that was never written.
        let start = if line.first() == Some(&0) {
            line[..end].iter().take_while(|byte| **byte == 0).count()
        } else {
            0
        };
        self.alterations.nul_runs += u64::from(start > 0);
        line.slice(start..end)
    }
}

/// The number of bytes at the end that begin a UTF-8 character without completing it.
pub(crate) fn incomplete_utf8(bytes: &[u8]) -> usize {
    let lead = bytes.iter().rev().take(3).enumerate().find(|(_, byte)| **byte & 0xc0 != 0x80);
    lead.filter(|(after, byte)| byte.leading_ones() as usize > after + 1).map_or(0, |(after, _)| after + 1)
}

/// Reads the file's beginning, without trailing zeros, which may still be overwritten. Returns nothing if the file may
/// be compressed.
fn read_head(file: &mut dyn OpenFile) -> io::Result<Vec<u8>> {
    let mut head = vec![0; HEAD_BYTES];
    let read = read_full(file, &mut head, 0)?;
    head.truncate(head[..read].iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1));
    if inflate::may_be_compressed(&head) {
        head.clear();
    }
    Ok(head)
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::io::{Seek, SeekFrom, Write};
    use std::sync::Arc;

    use encoding_rs::{Encoding, UTF_8, UTF_16LE, WINDOWS_1252};
    use grapevine_pipeline::limits::LINE_BYTES_MAX;

    use super::{Likeness, Position, Read, Tail, compare};

    struct Written {
        file: File,
        tail: Tail,
    }

    fn written(encoding: &'static Encoding) -> Written {
        let file = tempfile::NamedTempFile::new().unwrap();
        let (writer, reader) = (file.reopen().unwrap(), file.reopen().unwrap());
        Written {
            file: writer,
            tail: Tail::new(Box::new(reader), false, Position::default(), encoding, Arc::default()).unwrap(),
        }
    }

    impl Written {
        #[track_caller]
        fn check(&mut self, ends: bool, expected: &[&str]) {
            match self.tail.read(ends).unwrap() {
                Read::Lines(lines) => {
                    let texts: Vec<_> =
                        lines.texts.iter().map(|text| String::from_utf8_lossy(text)).collect();
                    assert_eq!(texts, expected);
                    lines.receipts.settle();
                }
                Read::Nothing => assert!(expected.is_empty(), "nothing read"),
                Read::Emptied => assert_eq!(expected, ["emptied"]),
            }
        }
    }

    #[test]
    fn lines_come_when_they_are_finished() {
        let mut written = written(UTF_8);
        written.check(false, &[]);
        written.file.write_all(b"one\r\ntwo\n\nthr").unwrap();
        written.check(false, &["one", "two", ""]);
        written.check(false, &[]);
        written.file.write_all(b"ee\n").unwrap();
        written.check(false, &["three"]);
        written.file.write_all(b"half").unwrap();
        written.check(false, &[]);
        written.check(true, &["half"]);
        // A line has the same number whether or not its beginning was sent early.
        assert_eq!(written.tail.settled().lines, 4);
        written.file.write_all(b"\nnext\n").unwrap();
        let Read::Lines(lines) = written.tail.read(false).unwrap() else { panic!("a line") };
        assert_eq!((lines.first, lines.texts.len()), (6, 1));
    }

    #[test]
    fn a_file_that_was_emptied_is_noticed_whatever_its_size() {
        for again in ["x\n", "first\nother and longer than before\n"] {
            let mut written = written(UTF_8);
            written.file.write_all(b"first\nsecond\n").unwrap();
            written.check(false, &["first", "second"]);
            written.file.set_len(0).unwrap();
            written.file.seek(SeekFrom::Start(0)).unwrap();
            written.file.write_all(again.as_bytes()).unwrap();
            written.check(false, &["emptied"]);
        }
    }

    #[test]
    fn zeros_are_no_text() {
        let mut written = written(UTF_8);
        written.file.write_all(b"a\n\0\0\0\0").unwrap();
        written.check(false, &["a"]);
        written.check(false, &[]);
        written.file.seek(SeekFrom::Start(2)).unwrap();
        written.file.write_all(b"b\n").unwrap();
        written.check(false, &["b"]);
        // A writer that keeps its offset leaves a hole when the file is truncated.
        written.file.seek(SeekFrom::Start(3 << 20)).unwrap();
        written.file.write_all(b"c\n").unwrap();
        written.check(false, &["c"]);
    }

    #[test]
    fn a_line_without_end_comes_in_pieces() {
        let mut written = written(UTF_8);
        written.file.write_all(&vec![b'x'; LINE_BYTES_MAX + 10]).unwrap();
        written.file.write_all(b"\ny\n").unwrap();
        let Read::Lines(lines) = written.tail.read(false).unwrap() else { panic!("a piece") };
        assert_eq!((lines.texts.len(), lines.texts[0].len()), (1, LINE_BYTES_MAX));
        written.check(false, &["xxxxxxxxxx", "y"]);
    }

    #[test]
    fn other_encodings_become_utf_8() {
        let mut western = written(WINDOWS_1252);
        western.file.write_all(b"caf\xe9\r\n").unwrap();
        western.check(false, &["café"]);
        let mut wide = written(UTF_16LE);
        let units: Vec<u8> = "\u{feff}Ċ1\r\n2\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        wide.file.write_all(&units).unwrap();
        wide.check(false, &["Ċ1", "2"]);
    }

    #[test]
    fn a_position_is_known_by_what_stands_before_it() {
        let mut written = written(UTF_8);
        written.file.write_all(b"first\nsecond\n").unwrap();
        written.check(false, &["first", "second"]);
        let (head, position) = (written.tail.head(), written.tail.settled());
        let other = |text: &[u8]| {
            let mut file = tempfile::tempfile().unwrap();
            file.write_all(text).unwrap();
            compare(&mut file, head, position).unwrap() == Likeness::Same
        };
        assert!(other(b"first\nsecond\nthird\n"));
        assert!(!other(b"first\nsecunda\nthird\n") && !other(b"first\n"));
    }
}
