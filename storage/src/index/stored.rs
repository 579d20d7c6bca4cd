//! The old stored form of this crate: an index without a checksum. It gets one only if its tables agree with each other.
//!
//! Labels are covered by the stream's ID, postings by the labels, and most of a chunk by its blocks, its stream, its pack and
//! the table `contents`. Offsets are not covered; a wrong one fails the pack's own checksums when it is read.

use std::collections::BTreeMap;

use heed::RoTxn;

use super::catalog::{tombstone_file, tombstones};
use super::checksum::KeyHash;
use super::chunks::{self, BlockRecord, ChunkRecord};
use super::keys::Key;
use super::packs::{self, PackRecord, Place};
use super::streams::{self, StreamValue};
use super::table::{Table, Tables};
use super::{IndexError, codec, covers, flushed, indexed_ranges, postings};
use crate::stream::StreamId;

/// The keys of the table `meta` begin with one of these, unless they are tombstones.
const META_KEYS: [&[u8]; 6] = [b"checksum", b"incomplete", b"orphan/", b"reach", b"schema", b"shared/"];

/// Returns [`IndexError::Corrupt`] for the first contradiction.
pub(super) fn check(tables: &Tables, txn: &RoTxn<'_>) -> Result<(), IndexError> {
    for entry in tables.meta.iter(txn)? {
        let key = entry?.0;
        let is_known =
            tombstone_file::is_tombstone(key) || META_KEYS.iter().any(|known| key.starts_with(known));
        ensure(is_known, "meta", "a key is unknown")?;
    }
    tombstones::all(tables, txn)?;
    indexed_ranges::get(tables, txn)?;
    covers::each(tables.covers, txn, None, drop)?;
    for entry in tables.flushed.iter(txn)? {
        flushed::decode(entry?.1)?;
    }
    check_streams(tables, txn)?;
    check_chunks(tables, txn)
}

fn check_streams(tables: &Tables, txn: &RoTxn<'_>) -> Result<(), IndexError> {
    let mut expected = 0_u64;
    for entry in tables.streams.iter(txn)? {
        let (key, value) = entry?;
        let (tenant, id) = tenant_and_stream(key)?;
        let labels = codec::decode::<StreamValue<'_>>(value)?.into_record(id).labels;
        let is_valid = StreamId::of(tenant, &labels) == id && Key::of(tenant)?.stream(id).as_bytes() == key;
        ensure(is_valid, "stream", "its ID does not match its labels")?;
        for key in postings::keys(tenant, &labels) {
            expected = expected.wrapping_add(KeyHash::of(0, key?.as_bytes()).entry(&id.0.to_be_bytes()));
        }
    }
    ensure(sum(tables.postings, txn)? == expected, "postings", "they do not match the streams")
}

fn check_chunks(tables: &Tables, txn: &RoTxn<'_>) -> Result<(), IndexError> {
    let mut packs = BTreeMap::new();
    packs::each(tables.packs, txn, |id, record| drop(packs.insert(id, record)))?;
    let mut expected = 0_u64;
    for entry in tables.chunks.iter(txn)? {
        let (key, value) = entry?;
        let ((tenant, stream), chunk) = (tenant_and_stream(key)?, chunks::decode(key, value)?);
        ensure(matches_blocks(&chunk), "chunk", "it does not match its blocks")?;
        let is_within = |first, last| first <= chunk.first_ts && chunk.last_ts <= last;
        let of_stream = streams::get(tables.streams, txn, tenant, stream)?;
        let is_valid = of_stream.is_some_and(|stream| is_within(stream.first_ts, stream.last_ts));
        ensure(is_valid, "chunk", "it does not match its stream")?;
        let holds = |pack: &PackRecord| {
            pack.tenant == tenant && chunk.number < pack.chunks && is_within(pack.first_ts, pack.last_ts)
        };
        ensure(packs.get(&chunk.pack).is_some_and(holds), "chunk", "it does not match its pack")?;
        let place = Place { stream, first_ts: chunk.first_ts, number: chunk.number };
        expected = expected.wrapping_add(KeyHash::of(0, &chunk.pack.0.to_be_bytes()).entry(&place.encode()));
    }
    ensure(sum(tables.contents, txn)? == expected, "pack contents", "they do not match the chunks")
}

fn matches_blocks(chunk: &ChunkRecord) -> bool {
    let blocks = || chunk.blocks.iter();
    let total = |of: fn(&BlockRecord) -> u32| blocks().map(|block| u64::from(of(block))).sum::<u64>();
    total(|block| block.member_bytes) == chunk.text.length
        && total(|block| block.text_bytes) == chunk.text_bytes
        && total(|block| block.column_bytes) == chunk.columns.length
        && total(|block| block.entries) == chunk.digest.count
        && blocks().map(|block| block.first_ts).min() == Some(chunk.first_ts)
        && blocks().map(|block| block.last_ts).max() == Some(chunk.last_ts)
}

fn sum(table: Table, txn: &RoTxn<'_>) -> Result<u64, IndexError> {
    table.iter(txn)?.try_fold(0_u64, |sum, entry| {
        let (key, value) = entry?;
        Ok(sum.wrapping_add(KeyHash::of(0, key).entry(value)))
    })
}

fn tenant_and_stream(key: &[u8]) -> Result<(&str, StreamId), IndexError> {
    let split = || {
        let (length, rest) = key.split_first()?;
        let (tenant, rest) = rest.split_at_checked(usize::from(*length))?;
        let tenant = std::str::from_utf8(tenant).ok().filter(|name| name.len() <= super::MAX_TENANT_BYTES)?;
        Some((tenant, StreamId(u128::from_be_bytes(*rest.first_chunk()?))))
    };
    split().ok_or_else(|| IndexError::Corrupt { what: "key", reason: "it refers to no stream".to_owned() })
}

fn ensure(holds: bool, what: &'static str, reason: &str) -> Result<(), IndexError> {
    if holds { Ok(()) } else { Err(IndexError::Corrupt { what, reason: reason.to_owned() }) }
}
