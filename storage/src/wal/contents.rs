//! Locates pushes in a live WAL, so that a few can be found without reading all of it.
//!
//! Nothing is recorded when records are written. A lookup first indexes the part that no earlier lookup has read.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Range, RangeInclusive};
use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};

use super::replay::{Record, scan_segment};
use super::{SegmentNumber, WalError, segment};
use crate::push_id::PushId;

/// The size of a stretch: a run of records that is indexed and read as a unit.
const STRETCH_BYTES: u64 = 256 << 10;

/// A table of contents of one WAL.
#[derive(Debug)]
pub struct Contents {
    dir: PathBuf,
    name: fn(&Record<'_>) -> Option<PushId>,
    segments: Mutex<BTreeMap<SegmentNumber, Segment>>,
}

#[derive(Debug, Default)]
struct Segment {
    stretches: Vec<Stretch>,
    /// The segment was indexed after a later one was created, so it will not grow.
    is_whole: bool,
}

#[derive(Debug)]
struct Stretch {
    bytes: Range<u64>,
    /// The range of push IDs from each origin.
    pushes: Vec<RangeInclusive<PushId>>,
}

impl Segment {
    fn end(&self) -> u64 {
        self.stretches.last().map_or(0, |last| last.bytes.end)
    }

    /// Indexes the next record, which ends at offset `end`.
    fn note(&mut self, push: Option<PushId>, end: u64) {
        if self.stretches.last().is_none_or(|last| last.bytes.end - last.bytes.start >= STRETCH_BYTES) {
            self.stretches.push(Stretch { bytes: self.end()..end, pushes: Vec::new() });
        }
        let last = self.stretches.last_mut().expect("one was begun");
        last.bytes.end = end;
        let Some(push) = push else { return };
        match last.pushes.iter_mut().find(|known| known.start().origin == push.origin) {
            Some(known) => *known = push.min(*known.start())..=push.max(*known.end()),
            None => last.pushes.push(push..=push),
        }
    }
}

impl Contents {
    /// Creates an empty table for the WAL in `dir`. `name` extracts the push ID from a record.
    pub fn new(dir: PathBuf, name: fn(&Record<'_>) -> Option<PushId>) -> Self {
        Contents { dir, name, segments: Mutex::default() }
    }

    /// Like [`scan`](super::scan), but visits only the stretches of records that may contain the wanted pushes.
    ///
    /// # Errors
    /// A file cannot be read, or was written by a newer release.
    pub fn scan(
        &self,
        wanted: &BTreeSet<PushId>,
        mut on_record: impl FnMut(Record<'_>) -> bool,
    ) -> Result<(), WalError> {
        for (number, bytes) in self.places(wanted)? {
            if !scan_segment(&self.dir, number, bytes, &mut |record, _| on_record(record))? {
                break;
            }
        }
        Ok(())
    }

    fn places(&self, wanted: &BTreeSet<PushId>) -> Result<Vec<(SegmentNumber, Range<u64>)>, WalError> {
        let mut segments = self.segments.lock().unwrap_or_else(PoisonError::into_inner);
        let numbers = segment::list(&self.dir)?;
        segments.retain(|number, _| numbers.binary_search(number).is_ok());
        let mut places: Vec<(SegmentNumber, Range<u64>)> = Vec::new();
        for &number in &numbers {
            let segment = segments.entry(number).or_default();
            if !segment.is_whole {
                scan_segment(&self.dir, number, segment.end()..u64::MAX, &mut |record, end| {
                    segment.note((self.name)(&record), end);
                    true
                })?;
                segment.is_whole = numbers.last() != Some(&number);
            }
            let is_wanted = |pushes: &RangeInclusive<PushId>| wanted.range(pushes.clone()).next().is_some();
            for Stretch { bytes, .. } in
                segment.stretches.iter().filter(|one| one.pushes.iter().any(is_wanted))
            {
                match places.last_mut() {
                    Some((of, last)) if *of == number && last.end == bytes.start => last.end = bytes.end,
                    _ => places.push((number, bytes.clone())),
                }
            }
        }
        Ok(places)
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::{ProptestConfig, proptest};

    use super::Contents;
    use crate::push_id::PushId;
    use crate::wal::{Options, Record, Replayed, WalId, Writer, segment};

    fn push(kind: u8) -> PushId {
        PushId { origin: u64::from(kind % 2), sequence: kind.into() }
    }

    fn log() -> (tempfile::TempDir, Writer, Contents) {
        let (dir, options) = (tempfile::tempdir().unwrap(), Options { segment_bytes: 1 << 20 });
        let writer = Writer::open(dir.path(), WalId(1), options, Replayed::default()).unwrap();
        let contents = Contents::new(dir.path().into(), |record: &Record<'_>| Some(push(record.kind)));
        (dir, writer, contents)
    }

    fn read_for(contents: &Contents, kind: u8) -> Vec<u8> {
        let mut read = Vec::new();
        let note = |record: Record<'_>| {
            read.push(record.kind);
            true
        };
        contents.scan(&[push(kind)].into(), note).unwrap();
        read
    }

    #[test]
    fn a_push_is_read_with_few_neighbours_until_its_segment_is_gone() {
        let (_dir, mut writer, contents) = log();
        (0..60).for_each(|kind| drop(writer.append(kind, &[&[0; 100_000]]).unwrap()));
        assert_eq!(read_for(&contents, 34), [33, 34, 35]);
        writer.reclaim().unwrap();
        assert!(read_for(&contents, 34).is_empty());
    }

    #[test]
    fn a_push_is_found_behind_a_damaged_header_or_record() {
        for (offset, expected) in [(1, &[0, 1, 2][..]), (500, &[1, 2])] {
            let (dir, mut writer, contents) = log();
            (0..3).for_each(|kind| drop(writer.append(kind, &[&[0; 1000]]).unwrap()));

            let path = segment::path_of(dir.path(), segment::list(dir.path()).unwrap()[0]);
            let mut bytes = std::fs::read(&path).unwrap();
            bytes[offset] ^= 1;
            std::fs::write(&path, bytes).unwrap();

            assert_eq!(read_for(&contents, 2), expected);
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(20))]
        #[test]
        fn every_record_of_a_push_is_found_while_the_log_grows(steps in vec((0..20u8, 0..150_000usize, 0..40u8), 1..50)) {
            let ((_dir, mut writer, contents), mut written) = (log(), [0; 20]);
            for (kind, bytes, sought) in steps {
                drop(writer.append(kind, &[&vec![0; bytes]]).unwrap());
                written[usize::from(kind)] += 1;
                if let Some(times) = written.get(usize::from(sought)) {
                    assert_eq!(read_for(&contents, sought).iter().filter(|kind| **kind == sought).count(), *times);
                }
            }
        }
    }
}
