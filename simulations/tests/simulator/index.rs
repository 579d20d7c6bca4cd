//! Isolated regression tests for bugs that `lone-node` found in the index on a failing disk.

use std::io::Write;

use grapevine_simulations::disk::Disk;
use grapevine_storage::entry::EntryRef;
use grapevine_storage::index::{Day, Index, IndexOptions, PackId};
use grapevine_storage::pack::{Append, BlockText, ChunkBuilder, Level, Sealer};
use grapevine_storage::scan::{LineFilter, Needle, Predicate};
use grapevine_storage::skip_index::ngram::InvertedWriter;
use grapevine_storage::skip_index::{BloomFilter, RemainingChunks, SidecarKind, bit_sliced};
use grapevine_storage::stream::StreamId;

const OPTIONS: IndexOptions = IndexOptions { map_bytes: 1 << 20 };
const SOUGHT: &str = "a needle with grams in many bands, 917283";

#[test]
fn a_day_created_after_a_failed_attempt_survives_a_power_loss() {
    let day = Day::of(0);
    for seed in 0..8 {
        let dir = tempfile::tempdir().unwrap();
        let disk = Disk::create(dir.path(), 0, seed).unwrap();
        let root = disk.data_dir().join("index");
        disk.during(|| {
            let index = Index::open(&root, OPTIONS).unwrap();
            disk.set(|faults| faults.failing_syncs = 1);
            assert!(index.day_or_create(day).is_err(), "the first sync of a new day fails");
            index.day_or_create(day).unwrap();
        });
        disk.lose_power(0).unwrap();
        assert_eq!(Index::open(&root, OPTIONS).unwrap().days().unwrap(), [day], "seed {seed}");
    }
}

#[test]
fn a_day_truncated_by_a_full_disk_is_recreated_and_not_reported_as_corrupt() {
    let day = Day::of(0);
    let mut failed = 0;
    for room in (0..64 << 10).step_by(1000) {
        let dir = tempfile::tempdir().unwrap();
        let disk = Disk::create(dir.path(), 0, 0).unwrap();
        disk.during(|| {
            let index = Index::open(&disk.data_dir().join("index"), OPTIONS).unwrap();
            disk.set(|faults| faults.room = Some(room));
            failed += u32::from(index.day_or_create(day).is_err());
            disk.set(|faults| faults.room = None);
            index.day_or_create(day).unwrap();
            assert_eq!(index.take_set_aside(), [], "with room for {room} bytes");
        });
    }
    assert!(failed > 0, "there was always room");
}

/// Sidecars are not synced, so a power loss can leave any part of them. Every chunk here contains the search term.
fn torn_by_a_power_cut(kind: SidecarKind, chunks: u32, whole: &[u8]) {
    let sought =
        LineFilter::new(&[Predicate { negated: false, any_of: vec![Needle::Literal(SOUGHT.into())] }])
            .unwrap();
    let mut torn = 0;
    for seed in 0..24 {
        let dir = tempfile::tempdir().unwrap();
        let disk = Disk::create(dir.path(), 0, seed).unwrap();
        let index = Index::open(&disk.data_dir(), OPTIONS).unwrap();
        let sidecars = index.day_or_create(Day::of(0)).unwrap().sidecars().clone();
        disk.during(|| {
            let mut file = sidecars.of_kind(kind).create(PackId(1))?;
            whole.chunks(1 << 16).try_for_each(|part| file.write_all(part).and_then(|()| file.flush()))?;
            file.keep()
        })
        .unwrap();
        disk.lose_power(600).unwrap();
        let (kept, mut remaining) = (sidecars.of_kind(kind).list().len(), RemainingChunks::all(chunks));
        sidecars.rule_out(PackId(1), &sought, &mut remaining);
        assert_eq!(remaining.count(), chunks, "seed {seed}");
        torn += kept - sidecars.of_kind(kind).list().len();
    }
    assert!(torn > 0, "none was torn");
}

#[test]
fn torn_bit_sliced_filters_prune_no_matching_chunk() {
    // A Bloom filter with all bits set, which matches every search term.
    let mut full = [&(1_u32 << 16).to_le_bytes()[..], &[0xff; 1 << 13]].concat();
    full.extend(crc32c::crc32c(&full).to_le_bytes());
    let (filter, mut whole) = (BloomFilter::parse(&full.into()).unwrap(), Vec::new());
    bit_sliced::write(&(0..400).map(|number| (number, filter.clone())).collect(), &mut whole).unwrap();
    torn_by_a_power_cut(SidecarKind::Sliced, 400, &whole);
}

#[test]
fn a_torn_inverted_index_prunes_no_matching_chunk() {
    let mut text = BlockText::new();
    assert_eq!(
        text.append(&EntryRef { timestamp: 0, line: SOUGHT.as_bytes(), metadata: &[] }),
        Append::Taken
    );
    let block = Sealer::new(Level::default()).seal(StreamId(1), &text, &mut ChunkBuilder::new()).unwrap();
    let mut writer = InvertedWriter::new(Vec::new());
    (0..1_500).for_each(|number| writer.row(number..=number, block.member()).unwrap().unwrap());
    torn_by_a_power_cut(SidecarKind::Inverted, 1_500, &writer.finish().unwrap());
}
