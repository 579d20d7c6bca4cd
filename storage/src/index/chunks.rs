//! The chunks of a day: the position of each in its pack, and the data that lets a query skip it.

use std::collections::BTreeMap;

use bincode::de::Decoder;
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};
use bincode::{Decode, Encode};
use heed::RoTxn;
use smallvec::SmallVec;

use super::keys::{Key, unordered};
use super::packs::PackId;
use super::table::{Table, WriteTxn};
use super::{IndexError, codec};
use crate::entry::Digest;
use crate::stream::StreamId;

/// A byte range.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Extent {
    /// The start offset.
    pub offset: u64,
    /// The length in bytes.
    pub length: u64,
}

/// A chunk of one stream in one pack.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChunkRecord {
    /// The pack that contains the chunk.
    pub pack: PackId,
    /// The chunk's index within the pack.
    pub number: u32,
    /// Its smallest timestamp.
    pub first_ts: i64,
    /// Its largest timestamp.
    pub last_ts: i64,
    /// The range of the blocks' contiguous gzip members in the pack.
    pub text: Extent,
    /// The blocks, in the order in which they are stored. Most chunks have one, which then needs no allocation.
    pub blocks: SmallVec<BlockRecord, 1>,
    /// The range of the chunk's columns in the columns area.
    pub columns: Extent,
    /// The range of the chunk's Bloom filter in the filters area. The length is 0 if there is no filter.
    pub filter: Extent,
    /// The number of entries and the XOR of their hashes.
    pub digest: Digest,
    /// The uncompressed size of the text.
    pub text_bytes: u64,
}

/// A block of a chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct BlockRecord {
    /// The size of the gzip member.
    pub member_bytes: u32,
    /// The uncompressed size of the text.
    pub text_bytes: u32,
    /// The size of the column.
    pub column_bytes: u32,
    /// The number of entries.
    pub entries: u32,
    /// Its smallest timestamp.
    pub first_ts: i64,
    /// Its largest timestamp.
    pub last_ts: i64,
}

/// The stored value. The other fields of a [`ChunkRecord`] are in the key.
#[derive(Debug, PartialEq, Encode, Decode)]
struct ChunkValue {
    last_ts: i64,
    text: Extent,
    blocks: StoredBlocks,
    columns: Extent,
    filter: Extent,
    entries: u64,
    xor: u128,
    text_bytes: u64,
}

/// It is encoded like a `Vec`.
#[derive(Debug, PartialEq)]
struct StoredBlocks(SmallVec<BlockRecord, 1>);

impl Encode for StoredBlocks {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        self.0[..].encode(encoder)
    }
}

impl<C> Decode<C> for StoredBlocks {
    fn decode<D: Decoder<Context = C>>(decoder: &mut D) -> Result<Self, DecodeError> {
        let mut blocks = SmallVec::new();

        for _ in 0..u64::decode(decoder)? {
            blocks.push(BlockRecord::decode(decoder)?);
        }
        Ok(StoredBlocks(blocks))
    }
}

bincode::impl_borrow_decode!(StoredBlocks);

impl codec::Value for ChunkValue {
    const NAME: &'static str = "chunk";
    const VERSION: u8 = 1;
}

/// The size of the timestamp, pack ID and chunk number, which follow the tenant and stream in a key.
const KEY_TAIL_BYTES: usize = 8 + 16 + 4;

fn key(tenant: &str, stream: StreamId, first_ts: i64, pack: PackId, number: u32) -> Result<Key, IndexError> {
    let key = Key::of(tenant)?.stream(stream).time(first_ts);
    Ok(key.bytes(&pack.0.to_be_bytes()).bytes(&number.to_be_bytes()))
}

pub(super) fn put(
    table: Table,
    txn: &mut WriteTxn<'_>,
    tenant: &str,
    stream: StreamId,
    chunk: &ChunkRecord,
) -> Result<(), IndexError> {
    let ChunkRecord { pack, number, first_ts, .. } = *chunk;
    let value = ChunkValue {
        last_ts: chunk.last_ts,
        text: chunk.text,
        blocks: StoredBlocks(chunk.blocks.clone()),
        columns: chunk.columns,
        filter: chunk.filter,
        entries: chunk.digest.count,
        xor: chunk.digest.xor,
        text_bytes: chunk.text_bytes,
    };
    let key = key(tenant, stream, first_ts, pack, number)?;
    Ok(table.put(txn, key.as_bytes(), &codec::encode(&value)?)?)
}

pub(super) fn delete(
    table: Table,
    txn: &mut WriteTxn<'_>,
    tenant: &str,
    pack: PackId,
    place: &super::packs::Place,
) -> Result<(), IndexError> {
    let key = key(tenant, place.stream, place.first_ts, pack, place.number)?;
    table.delete(txn, key.as_bytes())?;
    Ok(())
}

/// Looks up a chunk of a pack.
pub(super) fn get(
    table: Table,
    txn: &RoTxn<'_>,
    tenant: &str,
    pack: PackId,
    place: &super::packs::Place,
) -> Result<Option<ChunkRecord>, IndexError> {
    let key = key(tenant, place.stream, place.first_ts, pack, place.number)?;
    table.get(txn, key.as_bytes())?.map(|value| decode(key.as_bytes(), value)).transpose()
}

/// Whether a stream has any chunk.
pub(super) fn has_any(
    table: Table,
    txn: &RoTxn<'_>,
    tenant: &str,
    stream: StreamId,
) -> Result<bool, IndexError> {
    let prefix = Key::of(tenant)?.stream(stream);
    Ok(table.prefix_iter(txn, prefix.as_bytes())?.next().transpose()?.is_some())
}

/// The chunks of a stream that overlap an inclusive time range, sorted by first timestamp.
pub(super) fn of_stream(
    table: Table,
    txn: &RoTxn<'_>,
    tenant: &str,
    stream: StreamId,
    first_ts: i64,
    last_ts: i64,
) -> Result<Vec<ChunkRecord>, IndexError> {
    let prefix = Key::of(tenant)?.stream(stream);
    let mut chunks = Vec::new();
    for entry in table.prefix_iter(txn, prefix.as_bytes())? {
        let (key, value) = entry?;
        let chunk = decode(key, value)?;
        if chunk.first_ts > last_ts {
            break;
        }
        if chunk.last_ts >= first_ts {
            chunks.push(chunk);
        }
    }
    Ok(chunks)
}

/// The pairs of packs that contain the same chunk, each with a stream in which they do.
pub(super) fn duplicates(
    table: Table,
    txn: &RoTxn<'_>,
) -> Result<BTreeMap<[PackId; 2], StreamId>, IndexError> {
    /// The tenant, the stream and the first timestamp. Chunks that agree in them are adjacent.
    fn start(key: &[u8]) -> &[u8] {
        &key[..key.len().saturating_sub(KEY_TAIL_BYTES - 8)]
    }
    let (mut pairs, mut previous) = (BTreeMap::new(), None);
    for entry in table.iter(txn)? {
        let (key, value) = entry?;
        let Some(before) = previous.replace((key, value)).filter(|before| start(before.0) == start(key))
        else {
            continue;
        };
        let (one, other) = (decode(before.0, before.1)?, decode(key, value)?);
        if one.pack != other.pack
            && one.digest == other.digest
            && let Some(stream) = key[..key.len() - KEY_TAIL_BYTES].last_chunk()
        {
            pairs.insert([one.pack, other.pack], StreamId(u128::from_be_bytes(*stream)));
        }
    }
    Ok(pairs)
}

/// Pairs of packs, each with a stream in which a chunk of the first lies within the time of a chunk of the second.
pub(super) fn enclosed(table: Table, txn: &RoTxn<'_>) -> Result<BTreeMap<[PackId; 2], StreamId>, IndexError> {
    let is_within = |inner: &ChunkRecord, outer: &ChunkRecord| {
        inner.pack != outer.pack && outer.first_ts <= inner.first_ts && inner.last_ts <= outer.last_ts
    };
    let mut pairs = BTreeMap::new();
    // The chunk of the current stream that ends last.
    let mut latest: Option<(&[u8], ChunkRecord)> = None;

    for entry in table.iter(txn)? {
        let (key, value) = entry?;
        let mut chunk = decode(key, value)?;
        let prefix = &key[..key.len() - KEY_TAIL_BYTES];

        if let Some((_, before)) = latest.take().filter(|(other, _)| *other == prefix)
            && let Some(stream) = prefix.last_chunk()
        {
            for (inner, outer) in [(&chunk, &before), (&before, &chunk)] {
                if is_within(inner, outer) {
                    pairs.insert([inner.pack, outer.pack], StreamId(u128::from_be_bytes(*stream)));
                }
            }
            chunk = std::cmp::max_by_key(chunk, before, |chunk| chunk.last_ts);
        }
        latest = Some((prefix, chunk));
    }
    Ok(pairs)
}

pub(super) fn decode(key: &[u8], value: &[u8]) -> Result<ChunkRecord, IndexError> {
    let tail: &[u8; KEY_TAIL_BYTES] = key.last_chunk().ok_or_else(|| IndexError::Corrupt {
        what: "chunk key",
        reason: format!("invalid length {}", key.len()),
    })?;
    let value: ChunkValue = codec::decode(value)?;
    Ok(ChunkRecord {
        first_ts: unordered(std::array::from_fn(|n| tail[n])),
        pack: PackId(u128::from_be_bytes(std::array::from_fn(|n| tail[8 + n]))),
        number: u32::from_be_bytes(std::array::from_fn(|n| tail[24 + n])),
        last_ts: value.last_ts,
        text: value.text,
        blocks: value.blocks.0,
        columns: value.columns,
        filter: value.filter,
        digest: Digest { count: value.entries, xor: value.xor },
        text_bytes: value.text_bytes,
    })
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::{any, prop_assert_eq, proptest};

    use super::{BlockRecord, ChunkRecord, ChunkValue, Extent, StoredBlocks, decode, of_stream, put};
    use crate::entry::Digest;
    use crate::index::codec::tests::{check, check_junk};
    use crate::index::env::Env;
    use crate::index::packs::PackId;
    use crate::index::{ChunkWalk, TimeRange};
    use crate::stream::StreamId;

    proptest! {
        #[test]
        fn value_survives_a_round_trip(
            last_ts: i64, numbers: [u64; 8], xor: u128, blocks in vec(any::<([u32; 4], i64, i64)>(), 0..7),
        ) {
            let extent = |at: usize| Extent { offset: numbers[at], length: numbers[at + 1] };
            let blocks = blocks.into_iter().map(|(counts, first_ts, last_ts)| {
                let [member_bytes, text_bytes, column_bytes, entries] = counts;
                BlockRecord { member_bytes, text_bytes, column_bytes, entries, first_ts, last_ts }
            });
            let (config, blocks) = (bincode::config::standard(), StoredBlocks(blocks.collect()));
            let as_vector = bincode::encode_to_vec(blocks.0.to_vec(), config).unwrap();

            prop_assert_eq!(bincode::encode_to_vec(&blocks, config).unwrap(), as_vector);
            check(&ChunkValue {
                last_ts, text: extent(0), blocks, columns: extent(2), filter: extent(4),
                entries: numbers[6], xor, text_bytes: numbers[7],
            });
        }

        #[test]
        fn arbitrary_bytes_never_panic(key in vec(any::<u8>(), 0..80), mut junk in vec(any::<u8>(), 0..200)) {
            let _ = decode(&key, &junk);
            check_junk::<ChunkValue>(&mut junk);
        }

        #[test]
        fn chunks_are_found_by_overlap_in_order(
            spans in vec((-50i64..50, 0i64..30), 0..12), from in -60i64..60, span in 0i64..40,
        ) {
            let dir = tempfile::tempdir().unwrap();
            let env = Env::open(dir.path(), 1 << 20).unwrap();
            let mut chunks: Vec<_> =
                (0..).zip(&spans).map(|(number, &(first, length))| chunk(number, first, first + length)).collect();
            env.write(|tables, txn| {
                for stream in [1, 2] {
                    chunks.iter().try_for_each(|chunk| put(tables.chunks, txn, "t", StreamId(stream), chunk))?;
                }
                Ok(())
            }).unwrap();
            let to = from + span;
            let found =
                env.read(|tables, txn| of_stream(tables.chunks, txn, "t", StreamId(1), from, to)).unwrap();
            chunks.retain(|chunk| chunk.first_ts <= to && chunk.last_ts >= from);
            chunks.sort_by_key(|chunk| (chunk.first_ts, chunk.number));
            prop_assert_eq!(found, chunks);
        }

        #[test]
        fn each_chunk_within_another_one_of_its_stream_is_found(spans in vec((0..2u128, 0i64..9, 0i64..5), 0..8)) {
            let dir = tempfile::tempdir().unwrap();
            let env = Env::open(dir.path(), 1 << 20).unwrap();
            env.write(|tables, txn| {
                (0..).zip(&spans).try_for_each(|(pack, &(stream, first, length))| {
                    let chunk = ChunkRecord { pack: PackId(pack), ..chunk(0, first, first + length) };
                    put(tables.chunks, txn, "t", StreamId(stream), &chunk)
                })
            }).unwrap();
            let is_within = |inner: usize, outer: usize| {
                let [a, b] = [spans[inner], spans[outer]];
                inner != outer && a.0 == b.0 && b.1 <= a.1 && a.1 + a.2 <= b.1 + b.2
            };

            let pairs = env.read(|tables, txn| super::enclosed(tables.chunks, txn)).unwrap();
            for inner in 0..spans.len() {
                let found = pairs.keys().find(|[pack, _]| pack.0 == inner as u128);
                let expected = (0..spans.len()).any(|outer| is_within(inner, outer)).then_some(true);
                prop_assert_eq!(found.map(|[_, outer]| is_within(inner, outer.0 as usize)), expected);
            }
        }

        #[test]
        fn one_walk_finds_what_a_look_at_each_stream_does(
            streams in vec((any::<bool>(), vec((-50i64..50, 0i64..30), 0..4)), 0..80), from in -60i64..60, span in 0i64..40,
        ) {
            let dir = tempfile::tempdir().unwrap();
            let env = Env::open(dir.path(), 1 << 20).unwrap();
            env.write(|tables, txn| {
                for (stream, (_, spans)) in (0..).zip(&streams) {
                    for (number, &(first, length)) in (0..).zip(spans) {
                        let chunk = chunk(number, first, first + length);
                        put(tables.chunks, txn, "t", StreamId(stream), &chunk)?;
                        put(tables.chunks, txn, "tt", StreamId(stream), &chunk)?;
                    }
                }
                Ok(())
            }).unwrap();
            let wanted = (0..).zip(&streams).filter(|(_, (wanted, _))| *wanted);
            let ids: Vec<StreamId> = wanted.map(|(id, _)| StreamId(id)).collect();
            let to = from + span;
            let (walked, each) = env.read(|tables, txn| {
                let (mut walked, mut each) = (Vec::new(), Vec::new());
                let mut walk = ChunkWalk::new(tables.chunks, txn, "t", TimeRange { first: from, last: to }, None);
                for (at, id) in ids.iter().enumerate() {
                    walked.extend(walk.of(*id)?.map(|chunk| (at, chunk)));
                    let chunks = of_stream(tables.chunks, txn, "t", *id, from, to)?;
                    each.extend(chunks.into_iter().map(|chunk| (at, chunk)));
                }
                Ok((walked, each))
            }).unwrap();
            prop_assert_eq!(walked, each);
        }
    }

    fn chunk(number: u32, first_ts: i64, last_ts: i64) -> ChunkRecord {
        ChunkRecord {
            pack: PackId(7),
            number,
            first_ts,
            last_ts,
            text: Extent { offset: 1, length: 2 },
            blocks: [BlockRecord {
                member_bytes: 1,
                text_bytes: 5,
                column_bytes: 3,
                entries: 2,
                first_ts,
                last_ts,
            }]
            .into(),
            columns: Extent { offset: 3, length: 4 },
            filter: Extent::default(),
            digest: Digest { count: 2, xor: 9 },
            text_bytes: 10,
        }
    }
}
