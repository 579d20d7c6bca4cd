//! Decides whether damage in a segment destroyed acknowledged records, or only writes that a crash interrupted.
//!
//! Everything below the length in the segment's [marker](super::marker) was synced, so damage there is a loss. Beyond
//! that length, a crash leaves a file that ends early or has sectors of zeros. Damage of any other shape is a loss too.

use super::marker::Marker;
use super::{Damage, SegmentNumber, WalId, segment};

/// A disk writes a sector completely or not at all.
pub(super) const SECTOR_BYTES: u64 = 512;

/// Acknowledged records of one segment that replay could not read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Loss {
    /// The segment.
    pub segment: SegmentNumber,
    /// The ID of the segment's writer, if it is still known.
    pub wal_id: Option<WalId>,
    /// The number of bytes that are damaged or missing.
    pub bytes: u64,
    /// The range that contains all timestamps of the lost entries, if it is known.
    pub timestamps: Option<(i64, i64)>,
    /// Whether the segment held a record that was acknowledged while no other node had a copy.
    pub has_sole_copy: bool,
}

/// Adds up the lost bytes of one segment during replay.
pub(super) struct LossCounter {
    marker: Option<Marker>,
    bytes: u64,
    is_beyond_marker: bool,
}

impl LossCounter {
    pub(super) fn new(marker: Option<Marker>) -> Self {
        LossCounter { marker, bytes: 0, is_beyond_marker: false }
    }

    fn synced(&self) -> u64 {
        self.marker.map_or(0, |marker| marker.bytes)
    }

    /// Counts a damaged range. `is_corrupted` says that it does not have the shape that a crash leaves.
    pub(super) fn add(&mut self, damage: Damage, is_corrupted: bool) {
        let (start, end) = (damage.offset.max(segment::HEADER_BYTES as u64), damage.offset + damage.bytes);
        let lost_end = if is_corrupted { end } else { end.min(self.synced()) };
        if lost_end > start {
            self.bytes += lost_end - start;
            self.is_beyond_marker |= lost_end > self.synced();
        }
    }

    /// Returns the loss, if any, of a segment whose file has `file_bytes`.
    pub(super) fn finish(
        self,
        segment: SegmentNumber,
        wal_id: Option<WalId>,
        file_bytes: u64,
    ) -> Option<Loss> {
        let cut_off = self.synced().saturating_sub(file_bytes.max(segment::HEADER_BYTES as u64));
        let bytes = self.bytes.saturating_add(cut_off);
        (bytes > 0).then(|| Loss {
            segment,
            wal_id: wal_id.or(self.marker.map(|marker| marker.wal_id)),
            bytes,
            timestamps: self.marker.and_then(|marker| marker.timestamps).filter(|_| !self.is_beyond_marker),
            has_sole_copy: self.marker.is_some_and(|marker| marker.has_sole_copy),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::{Path, PathBuf};

    use tempfile::TempDir;

    use super::Loss;
    use crate::wal::{Options, Replayed, SegmentNumber, WalError, WalId, Writer, marker, replay, segment};

    const HEADER: usize = 44;
    const RECORD: usize = 44 + 300;

    fn replayed(dir: &Path) -> Replayed {
        replay(dir, |_| Ok::<_, WalError>(())).unwrap()
    }

    /// One segment of five records, of which the first `synced` were synced. Record `n` has the timestamp `n`.
    fn log(synced: i64) -> (TempDir, PathBuf, Vec<u8>, Writer) {
        let dir = tempfile::tempdir().unwrap();
        let mut writer = Writer::open(dir.path(), WalId(7), Options::default(), Replayed::default()).unwrap();
        for n in 0..5 {
            drop(writer.append(0, &[&[b'x'; 300]]).unwrap());
            writer.add_timestamps(n, n);
            if n < synced {
                writer.sync().unwrap();
            }
        }
        let path = segment::path_of(dir.path(), SegmentNumber(1));
        let bytes = fs::read(&path).unwrap();
        (dir, path, bytes, writer)
    }

    fn lost_bytes(dir: &Path) -> u64 {
        replayed(dir).losses.iter().map(|loss| loss.bytes).sum()
    }

    #[test]
    fn a_cut_is_a_loss_only_within_the_synced_records_and_is_found_again_after_a_restart() {
        let (dir, path, bytes, _writer) = log(3);
        let synced = HEADER + 3 * RECORD;
        for cut in (0..=bytes.len()).step_by(7).chain([HEADER, HEADER + RECORD, synced - 1, synced]) {
            fs::write(&path, &bytes[..cut]).unwrap();
            let expected = (3 - (cut.saturating_sub(HEADER) / RECORD).min(3)) * RECORD;
            assert_eq!(
                [lost_bytes(dir.path()), lost_bytes(dir.path())],
                [expected as u64; 2],
                "cut at {cut}"
            );
        }
    }

    #[test]
    fn a_flipped_bit_in_any_synced_record_is_a_loss_with_the_time_range_of_the_segment() {
        let (dir, path, bytes, _writer) = log(5);
        let loss = Loss {
            segment: SegmentNumber(1),
            wal_id: Some(WalId(7)),
            bytes: RECORD as u64,
            timestamps: Some((0, 4)),
            has_sole_copy: false,
        };
        for at in (0..bytes.len()).step_by(5) {
            let mut damaged = bytes.clone();
            damaged[at] ^= 1 << (at % 8);
            fs::write(&path, damaged).unwrap();
            assert_eq!(
                replayed(dir.path()).losses,
                Vec::from_iter((at >= HEADER).then_some(loss)),
                "byte {at}"
            );
        }
    }

    #[test]
    fn beyond_the_marker_unwritten_sectors_are_a_crash_and_a_flipped_bit_is_a_loss() {
        let (dir, path, bytes, _writer) = log(1);
        let start = |record: usize| HEADER + record * RECORD;
        for unwritten in [start(2)..start(3), 1024..start(3), 512..1024, start(1)..bytes.len()] {
            let mut crashed = bytes.clone();
            crashed[unwritten.clone()].fill(0);
            fs::write(&path, crashed).unwrap();
            assert_eq!(lost_bytes(dir.path()), 0, "{unwritten:?}");
        }
        for at in [start(2) + 9, start(2) + 100, start(4) + 100] {
            let mut damaged = bytes.clone();
            damaged[at] ^= 1;
            fs::write(&path, damaged).unwrap();
            let losses = replayed(dir.path()).losses;
            assert_eq!((losses[0].bytes, losses[0].timestamps), (RECORD as u64, None), "byte {at}");
        }
    }

    #[test]
    fn a_deleted_segment_is_a_loss_and_a_reclaimed_one_is_not() {
        let (dir, path, _, mut writer) = log(5);
        writer.mark_sole_copy().unwrap();
        fs::remove_file(&path).unwrap();
        let found = replayed(dir.path());
        assert_eq!((found.losses[0].bytes, found.losses[0].has_sole_copy), (5 * RECORD as u64, true));
        Writer::open(dir.path(), WalId(8), Options::default(), found).unwrap().reclaim().unwrap();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);

        let (dir, _, _, mut writer) = log(5);
        writer.seal();
        writer.reclaim().unwrap();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }

    #[test]
    fn a_damaged_marker_or_that_of_another_writer_reports_nothing() {
        let (dir, path, bytes, _writer) = log(5);
        let marker_path = marker::path_of(dir.path(), SegmentNumber(1));
        let intact = fs::read(&marker_path).unwrap();
        for at in 0..intact.len() {
            let mut damaged = intact.clone();
            damaged[at] ^= 0x40;
            fs::write(&marker_path, damaged).unwrap();
            assert_eq!(lost_bytes(dir.path()), 0, "byte {at}");
        }
        // An older release reused the number of the segment.
        let stale = marker::Marker { bytes: 2 * bytes.len() as u64, ..marker::Marker::new(WalId(6)) };
        stale.write(dir.path(), SegmentNumber(1)).unwrap();
        assert!(path.is_file());
        assert_eq!(lost_bytes(dir.path()), 0);
    }
}
