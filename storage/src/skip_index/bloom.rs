//! The Bloom filter of a chunk, over its n-grams. It shows that most literals are absent without reading a block.
//!
//! ```text
//! slots u32 | ceil(slots / 8) bytes, bit n of the filter is bit n % 8 of byte n / 8 | CRC-32C of all before it u32
//! ```
//!
//! The 18-bit hash `g` maps to slot `g × slots >> 18`. There are 1.8 slots per distinct hash (43 % of them end up set),
//! at most a sixth of the size of the blocks, and fewer than 2¹⁸. A chunk with less than 64 KiB of text has no filter.
//!
//! There are two generations. The first contains only sampled n-grams (see `grams`). The second contains two hashes of
//! every n-gram. These include all hashes of the first generation, so older readers get no false negatives. A
//! second-generation filter has an odd number of slots and sets the highest bit of its last byte, which older readers
//! ignore. If a chunk has so many distinct IDs that two hashes per n-gram would be less selective than one, it gets a
//! first-generation filter, with 2.8 slots per n-gram and at most a tenth of the size of the blocks.

use bytes::Bytes;

use super::grams::{GRAM_BITS, GRAMS, GramSet, numbers, sampled_numbers};
use crate::pack::cursor::{Cursor, with_crc, without_crc};
use crate::pack::directory::ChunkEntry;
use crate::pack::error::FormatError;
use crate::pack::sealed::{BlockReader, TextBuffer};

const PART: &str = "filter";
const HEAD_BYTES: usize = 4;

/// The number of slots per distinct hash, in tenths.
const SLOTS_PER_NUMBER_TENTHS: usize = 18;
/// The filter's size is at most the chunk's compressed size divided by this.
const SHARE_OF_BLOCKS: usize = 6;
/// The same divisor for a filter of sampled n-grams.
const SHARE_OF_BLOCKS_SAMPLED: usize = 10;
/// The number of slots per distinct sampled n-gram, in tenths.
const SLOTS_PER_SAMPLED_TENTHS: usize = 28;
/// The bit in the last byte that marks a second-generation filter.
const SECOND_GENERATION: u8 = 1 << 7;

/// The Bloom filter of a chunk, with a verified CRC. It is cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BloomFilter {
    pub(super) slots: u32,
    pub(super) bits: Bytes,
    /// Whether it is a second-generation filter.
    pub(super) holds_all: bool,
}

impl BloomFilter {
    /// Reads a filter.
    ///
    /// # Errors
    /// The bytes are not a valid filter.
    pub fn parse(bytes: &Bytes) -> Result<Self, FormatError> {
        let body = without_crc(PART, bytes, 0)?;
        let slots = Cursor::new(PART, &body).u32()?;
        let bits = body.slice(HEAD_BYTES..);
        if slots == 0 || slots as usize > GRAMS || bits.len() != (slots as usize).div_ceil(8) {
            return Err(FormatError::new(PART, 0, "invalid size"));
        }
        let is_marked = bits.last().is_some_and(|last| last & SECOND_GENERATION != 0);
        Ok(BloomFilter { slots, bits, holds_all: slots % 8 != 0 && is_marked })
    }

    /// Builds a filter for a chunk that has none, from the gzip members of its blocks.
    ///
    /// # Errors
    /// A block is damaged.
    pub fn of_blocks(chunk: &ChunkEntry, members: &[u8]) -> Result<Self, FormatError> {
        let (mut reader, mut text, mut grams) = (BlockReader::new(), TextBuffer::default(), GramSet::new());
        let mut members = Cursor::new("chunk", members);
        for block in &chunk.blocks {
            reader.inflate(members.take(block.member_bytes as usize)?, &mut text)?;
            grams.add(&text);
        }
        BloomFilter::parse(&encode(&grams, GRAMS))
    }

    /// Whether a line of the chunk may contain the query's literal. There are no false negatives.
    pub(crate) fn may_hold(&self, query: &BloomQuery) -> bool {
        let numbers = if self.holds_all { &query.numbers } else { &query.sampled };
        numbers.iter().all(|number| {
            let slot = slot(*number, self.slots);
            self.bits[slot / 8] & 1 << (slot % 8) != 0
        })
    }
}

pub(super) fn slot(gram: u32, slots: u32) -> usize {
    ((u64::from(gram) * u64::from(slots)) >> GRAM_BITS) as usize
}

/// The number of slots in an unsampled filter, for a chunk whose compressed size is `block_bytes`.
fn slots_of(grams: &GramSet, block_bytes: usize) -> usize {
    let wanted = (grams.distinct() * SLOTS_PER_NUMBER_TENTHS / 10).min(block_bytes * 8 / SHARE_OF_BLOCKS);
    wanted.min(GRAMS - 1) | 1
}

/// Whether a full filter would be so dense that a sampled one is more selective. A sampled filter has about two fifths
/// of the hashes, and a word tests half as many.
pub(crate) fn is_crowded(grams: &GramSet, block_bytes: usize) -> bool {
    grams.distinct() * 3 > slots_of(grams, block_bytes) * 2
}

/// Encodes a second-generation filter for a chunk whose compressed size is `block_bytes`.
pub(crate) fn encode(grams: &GramSet, block_bytes: usize) -> Bytes {
    let mut bytes = with_slots(grams, slots_of(grams, block_bytes));
    *bytes.last_mut().expect("there is a slot at least") |= SECOND_GENERATION;
    finished(bytes)
}

/// Encodes a first-generation filter of sampled n-grams.
pub(crate) fn encode_sampled(grams: &GramSet, block_bytes: usize) -> Bytes {
    let wanted = grams.distinct() * SLOTS_PER_SAMPLED_TENTHS / 10;
    finished(with_slots(grams, wanted.min(block_bytes * 8 / SHARE_OF_BLOCKS_SAMPLED).clamp(1, GRAMS)))
}

fn with_slots(grams: &GramSet, slots: usize) -> Vec<u8> {
    let mut bytes = vec![0; HEAD_BYTES + slots.div_ceil(8)];
    bytes[..HEAD_BYTES].copy_from_slice(&(slots as u32).to_le_bytes());
    for gram in grams.iter() {
        let slot = slot(gram, slots as u32);
        bytes[HEAD_BYTES + slot / 8] |= 1 << (slot % 8);
    }
    bytes
}

fn finished(bytes: Vec<u8>) -> Bytes {
    with_crc(bytes, 0).into()
}

/// The hashes of a literal to look up in Bloom filters. It is built once per query.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BloomQuery {
    /// The hashes for first-generation filters.
    pub(super) sampled: Box<[u32]>,
    /// The hashes for second-generation filters.
    pub(super) numbers: Box<[u32]>,
}

/// Only this many bytes of a literal are used, because more would not prune further chunks.
const QUERY_BYTES_MAX: usize = 256;

impl BloomQuery {
    /// Hashes the n-grams of a literal, ignoring ASCII case. A literal shorter than 4 bytes has none, and neither does
    /// an identifier with digits that is shorter than 6 bytes.
    pub fn of_literal(literal: &[u8]) -> Self {
        let literal = &literal[..literal.len().min(QUERY_BYTES_MAX)];
        BloomQuery { sampled: sampled_numbers(literal), numbers: numbers(literal) }
    }

    /// Whether the query has no hashes, so that every filter passes it.
    pub(crate) fn asks_nothing(&self) -> bool {
        self.numbers.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::collection::vec;
    use proptest::prelude::{any, prop, prop_assert, proptest};

    use super::{BloomFilter, BloomQuery, HEAD_BYTES, encode, encode_sampled, is_crowded};
    use crate::skip_index::grams::GramSet;

    /// The filter as a first-generation reader interprets it.
    fn as_first_readers_see(filter: &BloomFilter) -> BloomFilter {
        BloomFilter { holds_all: false, ..filter.clone() }
    }

    fn filter_of(text: &[u8], block_bytes: usize) -> BloomFilter {
        let mut grams = GramSet::new();
        grams.add(text);
        BloomFilter::parse(&encode(&grams, block_bytes)).unwrap()
    }

    proptest! {
        #[test]
        fn no_substring_of_a_line_is_ever_ruled_out(
            lines in vec(vec(any::<u8>(), 0..60), 1..20), plain in "[0-9a-h./:\\- ]{8,60}",
            line in any::<prop::sample::Index>(), ends in any::<(prop::sample::Index, prop::sample::Index)>(),
            block_bytes in 0_usize..5_000, upper in any::<bool>(),
        ) {
            let mut lines = lines;
            lines.push(plain.into_bytes());
            let mut line = line.get(&lines).clone();
            line.retain(|byte| *byte != b'\n');
            lines.push(line.clone());
            let text = lines.join(&b'\n');
            let filter = filter_of(&text, block_bytes);
            let (a, b) = (ends.0.index(line.len() + 1), ends.1.index(line.len() + 1));
            let mut literal = line[a.min(b)..a.max(b)].to_vec();
            if upper {
                literal.make_ascii_uppercase();
            }
            let query = BloomQuery::of_literal(&literal);
            prop_assert!(filter.holds_all && filter.may_hold(&query));
            prop_assert!(as_first_readers_see(&filter).may_hold(&query));
            let mut sampled = GramSet::new();
            sampled.add_sampled(&text);
            let old = BloomFilter::parse(&encode_sampled(&sampled, block_bytes)).unwrap();
            prop_assert!(!old.holds_all && old.may_hold(&query));
        }

        #[test]
        fn damaged_filters_never_panic(mut bytes in vec(any::<u8>(), 0..40), query in "[a-z]{4,9}") {
            let crc = crc32c::crc32c(&bytes);
            bytes.extend_from_slice(&crc.to_le_bytes());
            if let Ok(filter) = BloomFilter::parse(&bytes.into()) {
                filter.may_hold(&BloomQuery::of_literal(query.as_bytes()));
            }
        }
    }

    #[test]
    fn absent_literals_are_ruled_out() {
        let text: Vec<u8> = (0..5_000)
            .flat_map(|n| format!("request {n} from 10.1.2.{} took {} ms\n", n % 256, n * 7).into_bytes())
            .collect();
        let filter = filter_of(&text, usize::MAX / 8);
        for absent in ["needle0", "192.168.77.14", "9918273645", "deadbeefcafe", "918273", "zebra"] {
            assert!(!filter.may_hold(&BloomQuery::of_literal(absent.as_bytes())), "{absent}");
        }
        for present in ["REQUEST 17 from", "10.1.2.255", "took"] {
            assert!(filter.may_hold(&BloomQuery::of_literal(present.as_bytes())), "{present}");
        }
    }

    #[test]
    fn a_text_of_words_does_not_crowd_its_filter() {
        let mut grams = GramSet::new();
        grams.add(&b"connection refused by the other side\n".repeat(2_000));
        assert!(!is_crowded(&grams, 4_000) && is_crowded(&grams, 10));
    }

    #[test]
    fn short_literals_ask_nothing() {
        for (literal, expected) in
            [("abc", true), ("user", false), ("12345", true), ("123456", false), ("10.0.", true), ("", true)]
        {
            assert_eq!(BloomQuery::of_literal(literal.as_bytes()).asks_nothing(), expected, "{literal}");
        }
    }

    #[test]
    fn size_keeps_to_a_sixth_of_the_blocks() {
        let text: Vec<u8> = (0..50_000_u32).flat_map(|n| n.wrapping_mul(0x9E37_79B1).to_le_bytes()).collect();
        let mut grams = GramSet::new();
        grams.add(&text);
        assert_eq!(encode(&grams, 10_000).len(), 1_667 + HEAD_BYTES + size_of::<u32>());
        assert!(is_crowded(&grams, 10_000));
        assert_eq!(encode(&grams, usize::MAX / 8).len(), (1 << 15) + HEAD_BYTES + size_of::<u32>());
    }

    #[test]
    fn any_flipped_bit_is_noticed() {
        let mut grams = GramSet::new();
        grams.add(b"a few words");
        let bytes = encode(&grams, 1_000);
        for bit in 0..bytes.len() * 8 {
            let mut bytes = bytes.to_vec();
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert!(BloomFilter::parse(&Bytes::from(bytes)).is_err(), "bit {bit}");
        }
    }
}
