//! Replays a WAL in order and in bounded memory, skipping damage.
//!
//! At an invalid record, the reader searches for the next magic number with valid header and payload checksums. If it
//! finds one, it reports the bytes in between as damage and skips them. Otherwise the rest of the segment is a torn
//! write, such as a crash leaves behind; it is reported, and truncated if the segment is the newest. Neither case
//! prevents a node from starting. [`Loss`] reports any part of them that had been acknowledged.

use std::collections::BTreeSet;
use std::fs::OpenOptions;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use super::loss::{Loss, LossCounter, SECTOR_BYTES};
use super::marker::{self, Marker};
use super::record::{self, Header, HeaderError};
use super::segment::{self, SegmentHeader};
use super::window::Window;
use super::{SegmentNumber, SegmentRef, Sequence, WalError, WalId};
use crate::durable;

/// The maximum number of damaged ranges that are listed. Further ones are only counted and logged.
pub const MAX_DAMAGES: usize = 1000;

/// A record as it was appended.
#[derive(Debug)]
pub struct Record<'a> {
    /// The WAL that the record belongs to. Only the flush marks of that WAL apply to it.
    pub wal_id: WalId,
    /// The record's position in that WAL.
    pub sequence: Sequence,
    /// The record type, as passed to the writer.
    pub kind: u8,
    /// The concatenated parts of the payload.
    pub payload: &'a [u8],
    /// The record's segment. Hold a clone until the record is durable elsewhere.
    pub segment: &'a SegmentRef,
}

/// A range of a segment that contains no valid record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Damage {
    /// The segment.
    pub segment: SegmentNumber,
    /// The offset of the range in the file.
    pub offset: u64,
    /// The length of the range.
    pub bytes: u64,
    /// Whether the range extends to the end of the segment, as after a crash. Otherwise valid records follow it, and
    /// acknowledged records may have been lost.
    pub torn: bool,
}

/// The result of a replay. Pass it to [`Writer::open`](super::Writer::open).
#[derive(Debug, Default)]
pub struct Replayed {
    /// The number of records passed to the caller.
    pub records: u64,
    /// The total size of their payloads.
    pub payload_bytes: u64,
    /// The total size of the damaged ranges, including torn writes.
    pub skipped_bytes: u64,
    /// The first [`MAX_DAMAGES`] damaged ranges.
    pub damages: Vec<Damage>,
    /// The segments in which acknowledged records are damaged or missing.
    pub losses: Vec<Loss>,
    pub(super) segments: Vec<(SegmentRef, u64)>,
    pub(super) wal_ids: BTreeSet<WalId>,
}

/// Calls `on_record` for every record in the directory, oldest segment first, holding one record in memory at a time.
/// Creates the directory if it does not exist.
///
/// # Errors
/// `on_record` fails, or a file cannot be read or was written by a newer release. Damage is not an error.
pub fn replay<E: From<WalError>>(
    dir: &Path,
    on_record: impl FnMut(Record<'_>) -> Result<(), E>,
) -> Result<Replayed, E> {
    durable::create_dir_all(dir).map_err(|error| WalError::io("create directory", dir, error))?;
    read_all(dir, true, on_record)
}

/// The losses that [`replay`] would find. It changes no file.
///
/// # Errors
/// A file cannot be read, or was written by a newer release.
pub fn find_losses(dir: &Path) -> Result<Vec<Loss>, WalError> {
    if !dir.exists() {
        return Ok(Vec::new());
    }
    Ok(read_all(dir, false, |_| Ok::<_, WalError>(()))?.losses)
}

fn read_all<E: From<WalError>>(
    dir: &Path,
    cuts_torn_end: bool,
    mut on_record: impl FnMut(Record<'_>) -> Result<(), E>,
) -> Result<Replayed, E> {
    let numbers = segment::list(dir)?;
    let mut replayed = Replayed::default();
    let mut payload = Vec::new();
    for &number in &numbers {
        let mut reader = SegmentReader::open(dir, number)?;
        let guard = SegmentRef::new(number);
        // A release without markers may have deleted a segment and used its number again.
        let is_current = |marker: &Marker| reader.wal_id.is_none_or(|id| id == marker.wal_id);
        let mut lost = LossCounter::new(Marker::read(dir, number).filter(is_current));
        while let Some(found) = reader.next(&mut payload)? {
            if let Some(damage) = found.damage {
                lost.add(damage, reader.is_corrupted(&found)?);
                replayed.note(damage);
            }
            let Some(header) = found.record else { break };
            replayed.records += 1;
            replayed.payload_bytes += payload.len() as u64;
            let Header { kind, sequence, wal_id, .. } = header;
            on_record(Record { wal_id, sequence, kind, payload: &payload, segment: &guard })?;
        }
        replayed.wal_ids.extend(reader.wal_id);
        replayed.losses.extend(lost.finish(number, reader.wal_id, reader.window.file_bytes));
        let is_youngest = Some(&number) == numbers.last();
        let bytes =
            if is_youngest && cuts_torn_end { reader.cut_torn_end()? } else { reader.window.file_bytes };
        replayed.segments.push((guard, bytes));
    }
    for number in segment::list_files(dir, marker::EXTENSION)? {
        if numbers.binary_search(&number).is_err() {
            replayed.losses.extend(LossCounter::new(Marker::read(dir, number)).finish(number, None, 0));
            // The writer deletes the marker like that of any other segment.
            replayed.segments.push((SegmentRef::new(number), 0));
        }
    }
    Ok(replayed)
}

/// Calls `on_record` for the records of a live WAL, oldest segment first, until it returns false. No file is changed.
/// Damage is skipped as in a replay, and so is a segment that is deleted during the scan.
/// The records' segment references do not prevent deletion.
///
/// # Errors
/// A file cannot be read, or was written by a newer release.
pub fn scan(dir: &Path, mut on_record: impl FnMut(Record<'_>) -> bool) -> Result<(), WalError> {
    for number in segment::list(dir)? {
        if !scan_segment(dir, number, 0..u64::MAX, &mut |record, _| on_record(record))? {
            break;
        }
    }
    Ok(())
}

/// Scans the records that start within a byte range of one segment, passing each with its end offset. Returns false if
/// `on_record` stopped the scan.
///
/// # Errors
/// The file cannot be read, or was written by a newer release.
pub fn scan_segment(
    dir: &Path,
    number: SegmentNumber,
    bytes: Range<u64>,
    on_record: &mut dyn FnMut(Record<'_>, u64) -> bool,
) -> Result<bool, WalError> {
    let mut reader = match SegmentReader::open(dir, number) {
        Err(WalError::Io { source, .. }) if source.kind() == io::ErrorKind::NotFound => return Ok(true),
        opened => opened?,
    };
    reader.offset = reader.offset.max(bytes.start);
    let (guard, mut payload) = (SegmentRef::new(number), Vec::new());
    while reader.offset < bytes.end
        && let Some(Found { record: Some(header), .. }) = reader.next(&mut payload)?
    {
        let Header { kind, sequence, wal_id, .. } = header;
        if !on_record(Record { wal_id, sequence, kind, payload: &payload, segment: &guard }, reader.offset) {
            return Ok(false);
        }
    }
    Ok(true)
}

impl Replayed {
    /// The segments with their sizes, oldest first.
    pub fn segments(&self) -> &[(SegmentRef, u64)] {
        &self.segments
    }

    fn note(&mut self, damage: Damage) {
        let Damage { segment, offset, bytes, torn } = damage;
        let segment = segment.0;
        if torn {
            tracing::warn!(
                segment,
                offset,
                bytes,
                "WAL segment ends with an incomplete record, which is normal after a crash"
            );
        } else {
            tracing::error!(
                segment,
                offset,
                bytes,
                "WAL segment is damaged; skipped to the next intact record"
            );
        }
        self.skipped_bytes += bytes;
        if self.damages.len() < MAX_DAMAGES {
            self.damages.push(damage);
        }
    }
}

/// The next item in a segment: an optional damaged range, followed by an optional record.
struct Found {
    damage: Option<Damage>,
    record: Option<Header>,
    /// The part of the damaged range that is fully present. It excludes a record cut off by the end of the file.
    complete: Range<u64>,
}

struct SegmentReader {
    number: SegmentNumber,
    path: PathBuf,
    window: Window,
    /// The expected offset of the next record.
    offset: u64,
    /// Taken from the segment header or, if that is damaged, from the first valid record.
    wal_id: Option<WalId>,
    /// The last sequence number read. Later records must have larger ones.
    last: Sequence,
    torn_at: Option<u64>,
}

/// The result of trying to read a record at an offset.
enum Tried {
    Record(Header),
    /// The header is intact, so the next record should start at `end`.
    BadPayload {
        end: u64,
    },
    BadHeader,
}

impl SegmentReader {
    fn open(dir: &Path, number: SegmentNumber) -> Result<Self, WalError> {
        let path = segment::path_of(dir, number);
        let mut window = Window::open(&path).map_err(|error| WalError::io("open segment", &path, error))?;
        let view = window.view(0).map_err(|error| WalError::io("read segment", &path, error))?;
        let header = match view.first_chunk().map_or(Ok(None), SegmentHeader::decode) {
            Ok(header) => header,
            Err(version) => return Err(WalError::UnknownVersion { path, version }),
        };
        Ok(SegmentReader {
            number,
            path,
            window,
            offset: header.map_or(0, |_| segment::HEADER_BYTES as u64),
            wal_id: header.map(|header| header.wal_id),
            last: header.map_or(Sequence::ZERO, |header| Sequence(header.first.0.saturating_sub(1))),
            torn_at: None,
        })
    }

    /// Reads the next record, with its payload into the buffer. Returns `None` at the end of the segment.
    fn next(&mut self, payload: &mut Vec<u8>) -> Result<Option<Found>, WalError> {
        let offset = self.offset;
        if offset >= self.window.file_bytes {
            return Ok(None);
        }
        let first = self.try_record(offset, payload)?;
        let (at, record) = match first {
            Tried::Record(header) => (offset, Some(header)),
            Tried::BadPayload { end } => self.resync(end, payload)?,
            Tried::BadHeader => self.resync(offset + 1, payload)?,
        };
        let damage = (at > offset).then_some(Damage {
            segment: self.number,
            offset,
            bytes: at - offset,
            torn: record.is_none(),
        });
        let complete = match first {
            Tried::BadPayload { end } => offset..end,
            Tried::BadHeader if record.is_some() => offset..at,
            Tried::BadHeader | Tried::Record(_) => offset..offset,
        };
        match &record {
            Some(header) => {
                self.offset = at + (record::HEADER_BYTES + payload.len()) as u64;
                self.last = header.sequence;
                self.wal_id = Some(header.wal_id);
            }
            None => {
                self.offset = at;
                self.torn_at = Some(offset);
            }
        }
        Ok(Some(Found { damage, record, complete }))
    }

    /// Whether the damage cannot be the result of a crash: all of its bytes are present, and no sector is all zeros.
    fn is_corrupted(&self, found: &Found) -> Result<bool, WalError> {
        let (mut at, mut sector) = (found.complete.start, Vec::new());
        while at < found.complete.end {
            let end = found.complete.end.min((at / SECTOR_BYTES + 1) * SECTOR_BYTES);
            self.window.read(at, (end - at) as usize, &mut sector).map_err(|error| self.unreadable(error))?;
            if sector.iter().all(|byte| *byte == 0) {
                return Ok(false);
            }
            at = end;
        }
        Ok(!found.complete.is_empty())
    }

    /// Finds the first valid record at or after `from`, and its offset. Without one, the offset is the end of the file.
    fn resync(&mut self, from: u64, payload: &mut Vec<u8>) -> Result<(u64, Option<Header>), WalError> {
        let mut from = from;
        while let Some(at) = self.window.find_magic(from).map_err(|error| self.unreadable(error))? {
            from = match self.try_record(at, payload)? {
                Tried::Record(header) => return Ok((at, Some(header))),
                Tried::BadPayload { end } => end,
                Tried::BadHeader => at + 1,
            };
        }
        Ok((self.window.file_bytes, None))
    }

    fn try_record(&mut self, at: u64, payload: &mut Vec<u8>) -> Result<Tried, WalError> {
        let path = &self.path;
        let unreadable = |error| WalError::io("read segment", path, error);
        let Some(bytes) = self.window.view(at).map_err(unreadable)?.first_chunk() else {
            return Ok(Tried::BadHeader);
        };
        let header = match Header::decode(bytes) {
            Ok(header) => header,
            Err(HeaderError::Damaged) => return Ok(Tried::BadHeader),
            Err(HeaderError::UnknownVersion(version)) => {
                return Err(WalError::UnknownVersion { path: path.clone(), version });
            }
        };
        let body = at + record::HEADER_BYTES as u64;
        let end = body + u64::from(header.length);
        let is_ours = self.wal_id.is_none_or(|id| id == header.wal_id) && header.sequence > self.last;
        // This bounds the allocation below: a record is never larger than its file.
        if !is_ours || end > self.window.file_bytes {
            return Ok(Tried::BadHeader);
        }
        self.window.read(body, header.length as usize, payload).map_err(unreadable)?;
        match record::payload_crc(&[payload]) == header.payload_crc {
            true => Ok(Tried::Record(header)),
            false => Ok(Tried::BadPayload { end }),
        }
    }

    /// Truncates a torn write at the end of the file, so that it is reported only once. Returns the new file size.
    fn cut_torn_end(&self) -> Result<u64, WalError> {
        let Some(torn_at) = self.torn_at else { return Ok(self.window.file_bytes) };
        let cut = OpenOptions::new().write(true).open(&self.path).and_then(|file| {
            file.set_len(torn_at)?;
            file.sync_all()
        });
        cut.map_err(|error| WalError::io("truncate the incomplete end of", &self.path, error))?;
        Ok(torn_at)
    }

    fn unreadable(&self, error: io::Error) -> WalError {
        WalError::io("read segment", &self.path, error)
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;
    use std::path::Path;

    use proptest::collection::vec;
    use proptest::prelude::{ProptestConfig, any, prop_assert, prop_assert_eq, proptest};
    use tempfile::TempDir;

    use super::{Damage, Replayed, replay};
    use crate::wal::window::READ_BUFFER_BYTES;
    use crate::wal::{Options, SegmentNumber, WalError, WalId, Writer, record, segment};

    fn read(dir: &Path) -> (Vec<Vec<u8>>, Replayed) {
        let mut payloads = Vec::new();
        let replayed = replay(dir, |record| {
            payloads.push(record.payload.to_vec());
            Ok::<_, WalError>(())
        });
        (payloads, replayed.unwrap())
    }

    /// Writes one segment with these payloads. Returns its bytes and the range of each record.
    fn segment_of(payloads: &[Vec<u8>]) -> (Vec<u8>, Vec<Range<usize>>) {
        let dir = tempfile::tempdir().unwrap();
        let options = Options { segment_bytes: u64::MAX };
        let mut writer = Writer::open(dir.path(), WalId(1), options, Replayed::default()).unwrap();
        let mut ranges = Vec::new();
        let mut end = segment::HEADER_BYTES;
        for payload in payloads {
            let _kept = writer.append(0, &[payload]).unwrap();
            ranges.push(end..end + record::HEADER_BYTES + payload.len());
            end = ranges.last().unwrap().end;
        }
        (std::fs::read(segment::path_of(dir.path(), SegmentNumber(1))).unwrap_or_default(), ranges)
    }

    fn dir_with(segments: &[&[u8]]) -> TempDir {
        let dir = tempfile::tempdir().unwrap();
        for (number, bytes) in (1..).zip(segments) {
            std::fs::write(segment::path_of(dir.path(), SegmentNumber(number)), bytes).unwrap();
        }
        dir
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(12))]

        #[test]
        fn log_torn_at_any_byte_gives_back_every_whole_record(payloads in vec(vec(any::<u8>(), 0..40), 1..6)) {
            let (bytes, ranges) = segment_of(&payloads);
            for cut in 0..bytes.len() {
                let dir = dir_with(&[&bytes[..cut]]);
                let whole = ranges.iter().filter(|range| range.end <= cut).count();
                let (seen, replayed) = read(dir.path());
                prop_assert_eq!(&seen, &payloads[..whole]);
                let kept = match cut {
                    0..segment::HEADER_BYTES => 0,
                    _ => ranges[..whole].last().map_or(segment::HEADER_BYTES, |range| range.end),
                };
                prop_assert_eq!(replayed.skipped_bytes as usize, cut - kept);
                prop_assert!(replayed.damages.iter().all(|damage| damage.torn));
                let (again, replayed) = read(dir.path());
                prop_assert_eq!((&again, replayed.damages.len()), (&seen, 0), "the torn end was cut off");
            }
        }

        #[test]
        fn any_damaged_byte_costs_no_record_but_its_own(payloads in vec(vec(any::<u8>(), 0..40), 1..5)) {
            let (bytes, ranges) = segment_of(&payloads);
            for at in 0..bytes.len() {
                let mut damaged = bytes.clone();
                damaged[at] ^= 0x55;
                let (seen, replayed) = read(dir_with(&[&damaged, &[]]).path());
                let hit = ranges.iter().position(|range| range.contains(&at));
                let mut expected = payloads.clone();
                let lost = hit.map(|hit| (expected.remove(hit), ranges[hit].clone()).1);
                prop_assert_eq!(seen, expected);
                let lost = lost.unwrap_or(0..segment::HEADER_BYTES);
                prop_assert_eq!(replayed.damages, [Damage {
                    segment: SegmentNumber(1),
                    offset: lost.start as u64,
                    bytes: lost.len() as u64,
                    torn: lost.end == bytes.len(),
                }]);
            }
        }

        #[test]
        fn arbitrary_files_neither_panic_nor_give_records(junk in vec(any::<u8>(), 0..3000), header: bool) {
            let (mut bytes, _) = segment_of(&[vec![]]);
            bytes.truncate(if header { segment::HEADER_BYTES } else { 0 });
            bytes.extend(junk);
            let (seen, _) = read(dir_with(&[&bytes]).path());
            prop_assert!(seen.is_empty());
        }
    }

    #[test]
    fn records_larger_than_the_window_are_found_after_damage_before_them() {
        let payloads = [vec![1; 10], vec![2; 3 * READ_BUFFER_BYTES], vec![3; READ_BUFFER_BYTES], vec![4]];
        let (mut bytes, ranges) = segment_of(&payloads);
        assert_eq!(read(dir_with(&[&bytes]).path()).0, payloads);
        bytes[ranges[1].start + READ_BUFFER_BYTES] ^= 1;
        bytes[ranges[0].start] ^= 1;
        assert_eq!(read(dir_with(&[&bytes]).path()).0, payloads[2..]);
    }

    #[test]
    fn payload_that_quotes_a_log_is_not_taken_apart() {
        let dir = tempfile::tempdir().unwrap();
        let (quoted, ranges) = segment_of(&[b"quoted".to_vec()]);
        let mut writer = Writer::open(dir.path(), WalId(2), Options::default(), Replayed::default()).unwrap();
        let _kept = [writer.append(0, &[&quoted]).unwrap(), writer.append(0, &[b"after"]).unwrap()];
        let path = segment::path_of(dir.path(), SegmentNumber(1));
        let mut bytes = std::fs::read(&path).unwrap();
        bytes[ranges[0].start] ^= 1; // The outer record's header.
        std::fs::write(&path, bytes).unwrap();
        assert_eq!(read(dir.path()).0, [b"after"]);
    }

    #[test]
    fn false_magics_without_end_are_passed_over_in_linear_time() {
        let (mut bytes, _) = segment_of(&[vec![]]);
        bytes.truncate(segment::HEADER_BYTES);
        bytes.extend(record::MAGIC.repeat(500_000));
        let (seen, replayed) = read(dir_with(&[&bytes]).path());
        assert_eq!((seen.len(), replayed.skipped_bytes), (0, 2_000_000));
    }

    #[test]
    fn torn_end_of_an_older_segment_stays_for_inspection() {
        let (bytes, _) = segment_of(&[b"a".to_vec(), b"b".to_vec()]);
        let dir = dir_with(&[&bytes[..bytes.len() - 1], &[]]);
        for _ in 0..2 {
            let (seen, replayed) = read(dir.path());
            assert_eq!((seen, replayed.damages.len()), (vec![b"a".to_vec()], 1));
        }
    }

    #[test]
    fn segment_of_a_newer_release_is_refused_and_not_cut() {
        let (mut bytes, _) = segment_of(&[b"a".to_vec()]);
        bytes[4] = 9;
        let crc = crc32c::crc32c(&bytes[..40]);
        bytes[40..44].copy_from_slice(&crc.to_le_bytes());
        let dir = dir_with(&[&bytes]);
        let error = replay(dir.path(), |_| Ok::<_, WalError>(())).unwrap_err();
        assert!(matches!(error, WalError::UnknownVersion { version: 9, .. }));
        assert_eq!(std::fs::read(segment::path_of(dir.path(), SegmentNumber(1))).unwrap(), bytes);
    }

    #[test]
    fn error_of_the_caller_ends_the_replay() {
        let (bytes, _) = segment_of(&[b"a".to_vec(), b"b".to_vec()]);
        let mut calls = 0;
        let stopped = replay(dir_with(&[&bytes]).path(), |_| {
            calls += 1;
            Err(WalError::WalIdReused(WalId(0)))
        });
        assert!(stopped.is_err());
        assert_eq!(calls, 1);
    }
}
