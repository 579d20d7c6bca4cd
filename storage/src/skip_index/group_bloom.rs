//! Group Bloom filters: one filter for a run of adjacent chunks that are each too small to have their own.
//!
//! If every pod, job or session has its own stream, a pack can contain a hundred thousand chunks of a few lines each,
//! and each one costs a lookup, a read and a decompression. Adjacent chunks are therefore grouped until their text
//! justifies a filter, which can prune all of them at once.
//!
//! These filters are not part of the pack format. The index stores them, and queries also work without them.

use bytes::Bytes;

use super::bloom;
use super::grams::GramSet;
use super::row::{self, Row};
use crate::pack::directory::Directory;
use crate::pack::error::PackError;
use crate::pack::limits::FILTER_TEXT_BYTES_MIN;
use crate::pack::reader::{PackReader, ReadAt};
use crate::pack::sealed::{BlockReader, TextBuffer};

/// For fewer chunks than this, testing a filter is no faster than reading them.
const SHARED_BY_MIN: usize = 8;

/// The filter of a run of chunks that have none of their own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupBloomFilter {
    /// The number of the first chunk in the pack.
    pub first: u32,
    /// The number of the last chunk.
    pub last: u32,
    /// The filter, as [`BloomFilter::parse`](super::BloomFilter::parse) reads it.
    pub filter: Bytes,
}

/// Builds the group Bloom filters of a pack. It reads and decompresses the chunks that have no filter of their own.
///
/// # Errors
/// The pack cannot be read, or a block is damaged.
pub fn group_bloom_filters<R: ReadAt>(
    pack: &PackReader<R>,
    directory: &Directory,
) -> Result<Vec<GroupBloomFilter>, PackError> {
    let (mut reader, mut buffer, mut text) = (BlockReader::new(), TextBuffer::default(), Vec::new());
    let filter = |Row { chunks, members }| {
        text.clear();
        reader
            .for_each_text(&pack.members_within(members.clone())?, &mut buffer, |own| text.extend(own))
            .map_err(|error| error.within(members.start))?;
        let mut grams = GramSet::new();
        grams.add(&text);
        let (first, last) = chunks.into_inner();
        Ok(GroupBloomFilter { first, last, filter: bloom::encode(&grams, text.len()) })
    };
    let rows = row::cut(directory, FILTER_TEXT_BYTES_MIN, |chunk| chunk.filter.is_none());
    rows.into_iter().filter(|row| row.chunks.clone().count() >= SHARED_BY_MIN).map(filter).collect()
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::group_bloom_filters;
    use crate::entry::EntryRef;
    use crate::pack::{Append, BlockText, ChunkBuilder, Level, PackReader, PackWriter, Sealer};
    use crate::skip_index::{BloomFilter, BloomQuery};
    use crate::stream::{Labels, StreamId};
    use crate::testdata::LogLines;

    /// A pack of low-volume streams with one line each, and one high-volume stream.
    fn pack(low_volume: usize) -> (Vec<String>, Bytes) {
        let labels = |n: usize| Labels::new([("pod", n.to_string())]);
        let mut streams: Vec<_> =
            (0..=low_volume).map(|n| (StreamId::of("t", &labels(n)), labels(n))).collect();
        streams.sort();
        let mut sealer = Sealer::new(Level::default());
        let mut writer = PackWriter::new(Vec::new());
        let mut lines = Vec::new();
        for (n, (id, labels)) in streams.iter().enumerate() {
            let mut text = BlockText::new();
            if n == low_volume / 2 {
                LogLines::new(3, 1).fill(&mut text);
            } else {
                let line = format!("session {:08x} opened by user-{}", n * 7_919 * 104_729, n % 50);
                let entry = EntryRef { timestamp: n as i64, line: line.as_bytes(), metadata: &[] };
                assert_eq!(text.append(&entry), Append::Taken);
                lines.push(line);
            }
            let mut chunk = ChunkBuilder::new();
            sealer.seal(*id, &text, &mut chunk).unwrap();
            writer.chunk(*id, labels, &chunk.finish().unwrap()).unwrap();
        }
        (lines, writer.finish().unwrap().1.into())
    }

    #[test]
    fn a_shared_filter_holds_every_line_of_its_chunks_and_rules_others_out() {
        let (lines, pack) = pack(6_000);
        let pack = PackReader::open(pack).unwrap();
        let directory = pack.directory().unwrap();
        let shared = group_bloom_filters(&pack, &directory).unwrap();
        assert!(shared.len() > 2 && shared.is_sorted_by(|a, b| a.last < b.first), "{}", shared.len());
        let chunks: Vec<_> = directory.chunks().collect();
        let covered = shared.iter().flat_map(|shared| shared.first..=shared.last);
        assert!(covered.clone().all(|n| chunks[n as usize].filter.is_none()));
        assert!(covered.count() >= 5_900);
        let passed = |line: &str| {
            let query = BloomQuery::of_literal(line.as_bytes());
            shared.iter().filter(|s| BloomFilter::parse(&s.filter).unwrap().may_hold(&query)).count()
        };
        assert!(lines.iter().step_by(97).all(|line| passed(line) >= 1));
        assert!(lines.iter().step_by(97).map(|line| passed(line)).sum::<usize>() < 2 * lines.len() / 97);
        assert_eq!(passed("certificate expired"), 0);
    }

    #[test]
    fn a_few_low_volume_streams_share_nothing() {
        let (_, pack) = pack(6);
        let pack = PackReader::open(pack).unwrap();
        assert_eq!(group_bloom_filters(&pack, &pack.directory().unwrap()).unwrap(), []);
    }
}
