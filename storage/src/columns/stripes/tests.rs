//! Tests that stripes return what was written, read only the wanted columns, and never return damaged records.

use proptest::prelude::{ProptestConfig, any, prop, proptest};

use super::*;

const PACK: PackId = PackId(7);
const CHUNKS: u32 = 300;

fn written(chunks: &[(u32, Vec<BlockColumns>)]) -> (tempfile::TempDir, ColumnStore) {
    let folder = tempfile::tempdir().unwrap();
    let store = ColumnStore::of_day(folder.path());
    let mut writer = StripeWriter::new(store.clone(), PACK, striped_key(1), CHUNKS);

    let added: u64 = chunks.iter().map(|(chunk, blocks)| writer.add(*chunk, blocks.clone()).unwrap()).sum();
    assert_eq!(added + writer.flush().unwrap(), store.list().iter().map(|file| file.bytes).sum::<u64>());
    (folder, store)
}

fn reader(store: &ColumnStore) -> StripeReader {
    StripeReader::open(store, PACK, striped_key(1)).unwrap()
}

/// Each block has a small column 1 and a large column 2.
fn two_columns() -> Vec<(u32, Vec<BlockColumns>)> {
    let block =
        |chunk: u32| vec![(ColumnKey(1), chunk.to_string().into()), (ColumnKey(2), vec![0; 5000].into())];

    (0..CHUNKS).map(|chunk| (chunk, vec![block(chunk); 4])).collect()
}

/// The bytes and the system calls that this thread has used for reading.
fn reads() -> [u64; 2] {
    let text = std::fs::read_to_string("/proc/thread-self/io").unwrap();

    ["rchar: ", "syscr: "]
        .map(|name| text.lines().find_map(|line| line.strip_prefix(name)).unwrap().parse().unwrap())
}

#[test]
fn a_scan_reads_only_its_column_and_in_few_reads() {
    let (_folder, store) = written(&two_columns());
    let mut reader = reader(&store);

    let before = reads();
    for number in 0..CHUNKS {
        let chunk = reader.chunk(number).unwrap();
        let chunk = if reader.is_sequential() { chunk.read_ahead() } else { chunk };
        (0..4).for_each(|block| assert_eq!(chunk.get(block, ColumnKey(1)).unwrap(), number.to_string()));
    }
    let after = reads();

    assert!(store.list()[0].bytes > 6_000_000);
    assert!(after[0] - before[0] < 30_000 && after[1] - before[1] < 20, "{before:?} {after:?}");
}

#[test]
fn scattered_lookups_are_not_sequential() {
    let (_folder, store) = written(&two_columns());
    let mut reader = reader(&store);

    for number in [0, 150, 299, 1, 151, 298] {
        assert!(reader.chunk(number).is_some() && !reader.is_sequential());
    }
}

#[test]
fn a_file_with_a_damaged_record_is_deleted() {
    let (_folder, store) = written(&two_columns()[..1]);
    let file = &store.list()[0];
    std::fs::OpenOptions::new().write(true).open(&file.path).unwrap().set_len(file.bytes - 1).unwrap();
    let chunk = reader(&store).chunk(0).unwrap();

    assert!(chunk.get(3, ColumnKey(1)).is_some() && chunk.get(3, ColumnKey(3)).is_none());
    assert_eq!(store.list().len(), 1);
    assert!(chunk.get(3, ColumnKey(2)).is_none() && store.list().is_empty());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn a_record_is_returned_unchanged_or_after_damage_not_at_all(
        chunks in prop::collection::btree_map(
            0..8_u32,
            prop::collection::vec(prop::collection::btree_map(0..4_u128, prop::collection::vec(any::<u8>(), 0..40), 0..4), 1..5),
            1..6,
        ),
        damage in prop::option::of((any::<prop::sample::Index>(), 1..=u8::MAX, any::<bool>())),
        reads_ahead in any::<bool>(),
    ) {
        let block = |columns: BTreeMap<u128, Vec<u8>>| columns.into_iter().map(|(key, record)| (ColumnKey(key), record.into()));
        let blocks = |blocks: Vec<_>| Vec::from_iter(blocks.into_iter().map(|one| BlockColumns::from_iter(block(one))));
        let chunks = Vec::from_iter(chunks.into_iter().rev().map(|(chunk, own)| (chunk, blocks(own))));
        let (_folder, store) = written(&chunks);

        if let Some((at, bits, is_in_slots)) = damage {
            let path = &store.list()[0].path;
            let mut bytes = std::fs::read(path).unwrap();
            let part = if is_in_slots { &mut bytes[..64] } else { &mut bytes[slot_offset(CHUNKS) as usize..] };
            *at.get_mut(part) ^= bits;
            std::fs::write(path, bytes).unwrap();
        }

        let mut reader = reader(&store);
        assert!(reader.chunk(8).is_none());
        for (number, blocks) in chunks {
            let found = reader.chunk(number).and_then(|chunk| if reads_ahead { chunk.read_ahead() } else { chunk }.blocks());
            assert!(found == Some(blocks) || found.is_none() && damage.is_some());
        }
    }
}
