//! Every byte of a pack and of its sidecars is verified, and no offset or length from an index causes a panic.

use std::collections::BTreeMap;

use bytes::Bytes;
use proptest::prelude::{Just, Strategy, any, prop_assert_eq, prop_oneof, proptest};

use super::verify::content_hash;
use super::{
    Append, BlockHeader, BlockReader, BlockText, ChunkBuilder, Level, PackError, PackReader, PackSummary,
    PackWriter, Sealer, verify,
};
use crate::entry::EntryRef;
use crate::pack::Footer;
use crate::skip_index::BloomFilter;
use crate::skip_index::bit_sliced::{self, BitSlicedFilters};
use crate::skip_index::metadata_names::{self, MetadataNamesWriter};
use crate::skip_index::ngram::{self, InvertedIndex, InvertedWriter};
use crate::stream::{Labels, StreamId};

/// A small pack with one chunk of two blocks.
fn pack() -> (PackSummary, Bytes) {
    let labels = Labels::new([("app", "a")]);
    let id = StreamId::of("t", &labels);
    let (mut sealer, mut chunk) = (Sealer::new(Level::default()), ChunkBuilder::new());
    for block in 0..2 {
        let mut text = BlockText::new();
        for n in 0..20 {
            let line = format!("order {} was shipped", 100_000 + 37 * n);
            let entry = EntryRef { timestamp: 100 * block + n, line: line.as_bytes(), metadata: &[] };
            assert_eq!(text.append(&entry), Append::Taken);
        }
        sealer.seal(id, &text, &mut chunk).unwrap();
    }
    let mut writer = PackWriter::new(Vec::new());
    writer.chunk(id, &labels, &chunk.finish().unwrap()).unwrap();
    let (summary, bytes) = writer.finish().unwrap();
    (summary, bytes.into())
}

/// Checks that `check` accepts a file, and rejects it after a bit flip or truncation at every `step`-th byte.
fn assert_covered(file: &[u8], step: usize, check: impl Fn(Bytes) -> Result<(), PackError>) {
    check(Bytes::copy_from_slice(file)).unwrap();
    let ends = (0..file.len().min(32)).chain(file.len().saturating_sub(32)..file.len());
    for at in (0..file.len()).step_by(step).chain(ends) {
        let mut damaged = file.to_vec();
        damaged[at] ^= 1 << (at % 8);
        assert!(check(damaged.into()).is_err(), "flip at {at} of {}", file.len());
        assert!(check(Bytes::copy_from_slice(&file[..at])).is_err(), "cut at {at} of {}", file.len());
    }
}

#[test]
fn a_flipped_bit_in_a_pack_changes_its_hash_and_outside_the_deflate_stream_also_fails_a_check_of_the_format()
{
    let (summary, bytes) = pack();
    let chunk = summary.directory.chunks().next().unwrap();
    let blocks = [0, 1].map(|n| chunk.block_range(n).unwrap());
    for (at, bit) in (0..bytes.len()).flat_map(|at| (0..8).map(move |bit| (at, bit))) {
        let mut damaged = bytes.to_vec();
        damaged[at] ^= 1 << bit;
        let damaged = Bytes::from(damaged);
        assert_ne!(content_hash(&damaged).unwrap(), summary.content_hash);
        // Some bits of a deflate stream, such as its padding, do not change the text.
        let is_deflate = blocks.iter().any(|block| (block.start + 64..block.end - 8).contains(&(at as u64)));
        assert!(is_deflate || !verify(damaged).is_whole(), "byte {at}, bit {bit}");
    }
}

#[test]
fn damage_anywhere_in_a_sidecar_is_detected() {
    let (summary, bytes) = pack();
    let chunk = summary.directory.chunks().next().unwrap();
    let members = &bytes[..chunk.file_range().end as usize];

    let mut file = Vec::new();
    bit_sliced::write(&BTreeMap::from([(0, BloomFilter::of_blocks(chunk, members).unwrap())]), &mut file)
        .unwrap();
    assert_covered(&file, 211, |file| BitSlicedFilters::open(file)?.verify());

    let mut writer = InvertedWriter::new(Vec::new());
    writer.row(ngram::rows(&summary.directory).remove(0).chunks, members).unwrap().unwrap();
    assert_covered(&writer.finish().unwrap(), 53, |file| InvertedIndex::open(file)?.verify());

    let mut writer = MetadataNamesWriter::default();
    writer.chunk(0, chunk, &[]);
    assert_covered(&writer.finish(), 1, |file| metadata_names::chunks_with(&file, "").map(drop));
}

#[test]
fn an_impossible_entry_count_is_rejected_before_memory_is_reserved() {
    let (summary, bytes) = pack();
    let chunk = summary.directory.chunks().next().unwrap();
    let block = PackReader::open(bytes).unwrap().blocks(chunk, 0..1).unwrap().remove(0);
    let (header, mut out) = (BlockHeader { entries: 1 << 24, ..*block.header() }, Vec::new());
    BlockReader::new().timestamps(&header, &block.column().unwrap(), &mut out).unwrap_err();
    assert_eq!(out.capacity(), 0);
}

fn number() -> impl Strategy<Value = u64> {
    prop_oneof![0..2000_u64, any::<u64>(), u64::MAX - 2000..u64::MAX, Just(u64::MAX)]
}

proptest! {
    #[test]
    fn wrong_offsets_and_lengths_give_an_error_or_the_right_text(
        changes in proptest::collection::vec((0..11_u8, number()), 1..4),
    ) {
        let (summary, bytes) = pack();
        let intact = summary.directory.chunks().next().unwrap();
        let (mut footer, mut chunk) = (summary.footer, intact.clone());
        for (field, value) in changes {
            match field {
                0 => footer.columns_start = value,
                1 => footer.columns_bytes = value,
                2 => footer.filters_bytes = value,
                3 => chunk.start = value,
                4 => chunk.columns.offset = value,
                5 => chunk.columns.length = value as u32,
                6 => chunk.filter = Some(super::AreaRange { offset: value, length: value as u32 }),
                7 | 8 => chunk.blocks[usize::from(field) - 7].member_bytes = value as u32,
                _ => chunk.blocks[usize::from(field) - 9].column_bytes = value as u32,
            }
        }
        let expected = PackReader::open(bytes.clone()).unwrap().chunk(intact).unwrap();
        let reader = PackReader::with_footer(bytes, footer);
        let _ = (footer.pack_bytes(), chunk.size(), reader.directory(), reader.filter(&chunk));
        for (block, expected) in reader.blocks(&chunk, 0..2).unwrap_or_default().iter().zip(&expected.blocks) {
            prop_assert_eq!(block.member(), expected.member());
            if BlockReader::new().open(block).is_ok() {
                prop_assert_eq!(block.column_bytes(), expected.column_bytes());
            }
        }
    }
}

#[test]
fn the_footer_is_recovered_exactly_if_the_directory_is_intact() {
    let (summary, bytes) = pack();
    let directory = summary.footer.directory().file_range();
    for at in 0..bytes.len() {
        let mut flipped = bytes.to_vec();
        flipped[at] ^= 4;
        let expected = |is_intact: bool| is_intact.then(|| (summary.footer, summary.directory.clone()));
        assert_eq!(Footer::recover(&flipped[9..], 9), expected(!directory.contains(&(at as u64))), "{at}");
        assert_eq!(Footer::recover(&bytes[..at], 0), expected(at as u64 >= directory.end), "{at}");
    }
}
