//! Summarizes the text that was read from a file in constant space, so that it is recognized after the file has changed.
//!
//! The fingerprints cover only both ends of that text. The checksum shows whether anything between them differs, and the
//! hashes of the last lines show where reading continues after an edit.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read};
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use grapevine_pipeline::clock::SECOND;
use grapevine_pipeline::limits::LINE_BYTES_MAX;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use xxhash_rust::xxh3::xxh3_64;

use super::disk::{OpenFile, read_full};
use crate::limits::READ_BYTES;

/// The number of line hashes in memory. An edit that removes all of those lines is not recognized, and each takes 8 bytes.
pub(super) const LINES_MAX: usize = 1024;
/// The number of line hashes in the positions file, which is rewritten at each checkpoint.
const SAVED_LINES_MAX: usize = 128;
/// The size up to which the checksum of a growing log is verified. That can happen at each poll.
pub(super) const LOG_BYTES_MAX: u64 = 1 << 20;
/// The same for a file that was written all at once, which is verified once.
pub(super) const OUTPUT_BYTES_MAX: u64 = 64 << 20;
/// Writes within this time count as one. A job that takes longer is seen to truncate its output.
const BURST: u64 = SECOND.unsigned_abs();
/// A file that grows for longer than this is seen by several scans before it is complete.
const LONG_LIFE: u64 = 60 * BURST;

/// The hash of a line. Its lowest bits depend only on the line's end, which `tail -c` leaves of a first line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LineHash(u64);

impl LineHash {
    const BYTES: usize = 6;
    const END_BYTES: usize = 4;
    const END_MASK: u64 = 0xfff;

    pub(super) fn of(line: &[u8]) -> LineHash {
        let end = &line[line.len().saturating_sub(Self::END_BYTES)..];
        let whole = xxh3_64(line) >> (64 - 8 * Self::BYTES);

        LineHash(whole & !Self::END_MASK | xxh3_64(end) & Self::END_MASK)
    }

    /// Whether the line with this hash ends as `part` does.
    pub(super) fn ends_like(self, part: &[u8]) -> bool {
        part.len() < Self::END_BYTES || (self.0 ^ Self::of(part).0) & Self::END_MASK == 0
    }
}

/// What is known about the text before a position.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Summary {
    /// The last lines, oldest first.
    #[serde(serialize_with = "save_lines", deserialize_with = "load_lines")]
    pub(super) lines: Arc<[LineHash]>,
    /// The CRC-32C of all bytes, unless some of them were not read.
    pub(super) checksum: Option<u32>,
    /// The file's modification time at the first read.
    pub(super) first_write: Option<i64>,
    /// Lines were appended later, so the file is a log and not the output of a job.
    pub(super) has_grown: bool,
    /// It has grown for so long that it cannot be replaced by a job's complete next output while the agent watches.
    pub(super) is_long_lived: bool,
}

impl Summary {
    pub(super) fn is_empty(&self) -> bool {
        *self == Summary::default()
    }

    /// Fills in the last lines from a file whose text before `offset` was not summarized.
    pub(super) fn recall(&mut self, file: &mut dyn OpenFile, offset: u64) -> io::Result<()> {
        let start = offset.saturating_sub(READ_BYTES as u64);
        let mut text = vec![0; (offset - start) as usize];
        let read = read_full(file, &mut text, start)?;
        let text = &text[..read];

        if start == 0 {
            self.checksum = Some(crc32c::crc32c(text));
            self.add_lines(text);
        } else if let Some(end) = memchr::memchr(b'\n', text) {
            self.add_lines(&text[end + 1..]);
        }
        Ok(())
    }

    pub(super) fn add_bytes(&mut self, bytes: &[u8]) {
        self.checksum = self.checksum.map(|checksum| crc32c::crc32c_append(checksum, bytes));
    }

    /// Adds the complete lines of a text.
    pub(super) fn add_lines(&mut self, text: &[u8]) {
        let mut ends = memchr::memrchr_iter(b'\n', text).map(|at| at + 1);
        let Some(mut end) = ends.next() else { return };
        let starts = ends.chain([0]).take(LINES_MAX);
        let new: Vec<LineHash> =
            starts.map(|start| LineHash::of(&text[start..std::mem::replace(&mut end, start)])).collect();

        let kept = &self.lines[self.lines.len().saturating_sub(LINES_MAX - new.len())..];
        self.lines = kept.iter().chain(new.iter().rev()).copied().collect();
    }

    /// Records the file's modification time at a read that has found text.
    pub(super) fn add_write(&mut self, modified: i64) {
        let age = self.first_write.get_or_insert(modified).abs_diff(modified);

        self.has_grown |= age > BURST;
        self.is_long_lived |= age > LONG_LIFE;
    }

    /// Whether a file is known to have other text before `offset`. One that is too long for a comparison is not.
    pub(super) fn differs_from(&self, file: &mut dyn OpenFile, offset: u64) -> io::Result<bool> {
        let bytes_max = if self.has_grown { LOG_BYTES_MAX } else { OUTPUT_BYTES_MAX };
        let is_compared = offset <= bytes_max && !injected::is("ignores-checksums");
        let Some(expected) = self.checksum.filter(|_| is_compared) else { return Ok(false) };

        let mut buffer = vec![0; READ_BYTES.min(offset as usize)];
        let mut checksum = 0;
        for start in (0..offset).step_by(READ_BYTES) {
            let wanted = READ_BYTES.min((offset - start) as usize);
            let read = read_full(file, &mut buffer[..wanted], start)?;
            checksum = crc32c::crc32c_append(checksum, &buffer[..read]);
        }
        Ok(checksum != expected)
    }
}

/// The first index of each line, and whether that is the only one.
pub(super) fn first_indexes(lines: &[LineHash]) -> BTreeMap<LineHash, (usize, bool)> {
    let mut indexes = BTreeMap::<_, (usize, bool)>::new();
    for (index, hash) in lines.iter().enumerate() {
        indexes.entry(*hash).and_modify(|(_, is_unique)| *is_unique = false).or_insert((index, true));
    }
    indexes
}

/// Passes the complete lines of a file to `take`, until that returns false.
pub(super) fn for_each_line(file: &mut dyn OpenFile, mut take: impl FnMut(&[u8]) -> bool) -> io::Result<()> {
    let mut reader = BufReader::with_capacity(READ_BYTES, Sequential { file, offset: 0 });
    let mut line = Vec::new();

    loop {
        line.clear();
        reader.by_ref().take(LINE_BYTES_MAX as u64).read_until(b'\n', &mut line)?;

        let is_complete = line.ends_with(b"\n") || line.len() == LINE_BYTES_MAX;
        if !is_complete || !take(&line) {
            return Ok(());
        }
    }
}

/// The hashes of the lines that end at or before an offset.
pub(super) fn hash_lines(file: &mut dyn OpenFile, end: u64) -> io::Result<Vec<LineHash>> {
    let (mut hashes, mut offset) = (Vec::new(), 0);

    for_each_line(file, |line| {
        offset += line.len() as u64;
        hashes.extend((offset <= end).then(|| LineHash::of(line)));
        offset < end
    })?;
    Ok(hashes)
}

struct Sequential<'a> {
    file: &'a mut dyn OpenFile,
    offset: u64,
}

impl Read for Sequential<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.file.read_at(buffer, self.offset)?;

        self.offset += read as u64;
        Ok(read)
    }
}

fn save_lines<S: Serializer>(lines: &[LineHash], serializer: S) -> Result<S::Ok, S::Error> {
    let last = lines[lines.len().saturating_sub(SAVED_LINES_MAX)..].iter();
    let bytes: Vec<u8> =
        last.flat_map(|hash| hash.0.to_le_bytes().into_iter().take(LineHash::BYTES)).collect();

    serializer.serialize_str(&STANDARD_NO_PAD.encode(bytes))
}

/// Invalid text counts as no lines, because the position is of use without them.
fn load_lines<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Arc<[LineHash]>, D::Error> {
    let bytes = STANDARD_NO_PAD.decode(String::deserialize(deserializer)?).unwrap_or_default();
    let hash = |bytes: &[u8; LineHash::BYTES]| {
        LineHash(bytes.iter().rfold(0, |hash, byte| hash << 8 | u64::from(*byte)))
    };

    Ok(bytes.as_chunks().0.iter().map(hash).collect())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::proptest;

    use super::{LINES_MAX, LineHash, SAVED_LINES_MAX, Summary};

    proptest! {
        #[test]
        fn the_last_lines_are_kept_and_saved_however_they_were_read(count in 0..2500_usize, step in 50..1500_usize) {
            let lines: Vec<String> = (0..count).map(|number| format!("{number}\n")).collect();
            let last = |most: usize| -> Vec<LineHash> {
                lines[count.saturating_sub(most)..].iter().map(|line| LineHash::of(line.as_bytes())).collect()
            };

            let mut summary = Summary::default();
            lines.chunks(step).for_each(|chunk| summary.add_lines(chunk.concat().as_bytes()));
            let loaded: Summary = serde_json::from_str(&serde_json::to_string(&summary).unwrap()).unwrap();

            assert_eq!(*summary.lines, last(LINES_MAX));
            assert_eq!(*loaded.lines, last(SAVED_LINES_MAX));
        }
    }
}
