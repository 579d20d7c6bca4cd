//! Finds the packs that a node has lost and that its backup lacks too. A restore discards the only index that knows them.

use std::collections::BTreeSet;

use grapevine_cluster::token_ranges::TokenRangeSet;
use grapevine_ingest::ingester::packs::pack_name::PackName;
use grapevine_storage::index::{ChunkRecord, Day, Index, IndexError, PackId, PackStatus, TimeRange};
use grapevine_storage::stream::StreamId;

use crate::packs::catalog::missing_chunks::may_be_among;
use crate::packs::storage::streams_of;

/// A pack that was in no store before the index of its day was rebuilt.
pub(super) struct MissingPack {
    id: PackId,
    key: String,
    /// Its tenant and its chunks, if it was indexed.
    contents: Option<(String, Vec<(StreamId, ChunkRecord)>)>,
}

/// The packs of a day's former index whose keys are not among the `stored` ones. Only the streams in the node's `share`
/// count, because it is not told when other packs are deleted. Without an index of the day, they are the packs that were
/// `lost_before` the backup. It blocks.
pub(super) fn find(
    index: &Index,
    day: Day,
    stored: &BTreeSet<String>,
    share: &TokenRangeSet,
    lost_before: BTreeSet<String>,
) -> Result<Vec<MissingPack>, IndexError> {
    let Some(day) = index.day(day)? else {
        let named = |key: String| {
            Some(MissingPack { id: PackId(PackName::parse(&key)?.content_hash), key, contents: None })
        };
        return Ok(lost_before.into_iter().filter_map(named).collect());
    };

    let mut missing =
        Vec::from_iter(day.lost()?.into_iter().map(|(id, key)| MissingPack { id, key, contents: None }));

    for (id, record) in day.read(|snapshot| snapshot.packs())? {
        if stored.contains(&record.object_key) {
            continue;
        }

        let mut chunks = Vec::new();
        let streams = day.read(|snapshot| streams_of(snapshot, id))?;
        for stream in streams.into_iter().filter(|stream| share.holds(*stream)) {
            let range = TimeRange { first: record.first_ts, last: record.last_ts };
            let all = day.read(|snapshot| snapshot.chunks_of(&record.tenant, stream, range))?;
            chunks.extend(all.into_iter().filter(|chunk| chunk.pack == id).map(|chunk| (stream, chunk)));
        }
        missing.push(MissingPack { id, key: record.object_key, contents: Some((record.tenant, chunks)) });
    }
    Ok(missing)
}

/// Records the packs whose lines the rebuilt day still lacks, so that queries warn about them. Returns their keys. It blocks.
pub(super) fn record(index: &Index, day: Day, missing: Vec<MissingPack>) -> Result<Vec<String>, IndexError> {
    let day = index.day_or_create(day)?;
    let mut keys = Vec::new();

    for MissingPack { id, key, contents } in missing {
        // The backup may have the packs from which this one was compacted or split.
        let mut is_restored = contents.is_some();
        let (tenant, chunks) = contents.unwrap_or_default();
        for (stream, chunk) in chunks {
            let range = TimeRange { first: chunk.first_ts, last: chunk.last_ts };
            is_restored &=
                may_be_among(&chunk, &day.read(|snapshot| snapshot.chunks_of(&tenant, stream, range))?);
        }

        if !is_restored && day.pack_status(id)? == PackStatus::Unknown && day.note_lost(id, &key)? {
            keys.push(key);
        }
    }
    Ok(keys)
}
