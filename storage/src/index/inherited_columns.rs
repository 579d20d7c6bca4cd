//! Gives a compacted or split pack the columns of the chunks that it has taken over from its sources.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use super::{ChunkRecord, DayIndex, IndexError, NewPack, PackId, PackStatus, TimeRange};
use crate::columns::{ColumnKey, StripeReader, StripeWriter, is_striped, is_table};
use crate::stream::StreamId;

/// The column files and the chunks of packs that are about to be replaced.
#[derive(Debug, Default)]
pub(super) struct SourceColumns {
    files: Vec<(PackId, ColumnKey)>,
    /// The chunks that overlap no other. Merging the others can reorder lines with equal timestamps.
    chunks: BTreeMap<(StreamId, i64), ChunkRecord>,
}

impl DayIndex {
    /// Must be called while the sources are indexed. After an error, their columns are simply built again.
    pub(super) fn source_columns(&self, sources: &[PackId]) -> SourceColumns {
        let stored = if sources.is_empty() { Vec::new() } else { self.columns().list() };
        let mut files: Vec<_> = stored.iter().filter_map(|file| file.pack.zip(file.key())).collect();
        files.retain(|(pack, key)| sources.contains(pack) && *key != ColumnKey::PAGES && !is_table(*key));

        // The chunks of an unknown source might overlap any other.
        let is_unknown = |id: &PackId| {
            matches!(self.pack_status(*id), Ok(PackStatus::Unknown | PackStatus::Missing) | Err(_))
        };
        if files.is_empty() || sources.iter().any(is_unknown) {
            return SourceColumns::default();
        }
        SourceColumns { files, chunks: self.separate_chunks(sources).unwrap_or_default() }
    }

    fn separate_chunks(
        &self,
        sources: &[PackId],
    ) -> Result<BTreeMap<(StreamId, i64), ChunkRecord>, IndexError> {
        self.read(|snapshot| {
            let mut streams = BTreeSet::new();
            let mut tenant = String::new();
            for id in sources {
                let Some(record) = snapshot.pack(*id)? else { continue };
                streams.extend(snapshot.places(*id)?.into_iter().map(|(stream, _)| stream));
                tenant = record.tenant;
            }

            let mut separate = BTreeMap::new();
            for stream in streams {
                let mut chunks = snapshot.chunks_of(&tenant, stream, TimeRange::ALL)?;
                chunks.retain(|chunk| sources.contains(&chunk.pack));
                chunks.sort_by_key(|chunk| chunk.first_ts);

                let mut latest = None;
                for (at, chunk) in chunks.iter().enumerate() {
                    if latest < Some(chunk.first_ts)
                        && chunks.get(at + 1).is_none_or(|next| chunk.last_ts < next.first_ts)
                    {
                        separate.insert((stream, chunk.first_ts), chunk.clone());
                    }
                    latest = latest.max(Some(chunk.last_ts));
                }
            }
            Ok(separate)
        })
    }

    /// Copies the records of the chunks that are unchanged in a new pack. It stops at the first error.
    pub(super) fn inherit_columns(&self, sources: &SourceColumns, pack: &NewPack) {
        let mut unchanged: Vec<(&ChunkRecord, u32)> = Vec::new();
        for stream in &pack.streams {
            for chunk in &stream.chunks {
                let source = sources.chunks.get(&(stream.id, chunk.first_ts));
                if let Some(source) =
                    source.filter(|source| source.pack != pack.id && has_same_lines(source, chunk))
                {
                    unchanged.push((source, chunk.number));
                }
            }
        }

        let (striped, plain): (Vec<_>, Vec<_>) =
            sources.files.iter().copied().partition(|(_, key)| is_striped(*key));
        for key in BTreeSet::from_iter(striped.iter().map(|(_, key)| key.0)) {
            if self.inherit_stripes(ColumnKey(key), &unchanged, pack).is_err() {
                return;
            }
        }

        let mut by_source: BTreeMap<PackId, Vec<(&ChunkRecord, u32)>> = BTreeMap::new();
        unchanged.into_iter().for_each(|chunk| by_source.entry(chunk.0.pack).or_default().push(chunk));

        for (id, key) in &plain {
            let Some((chunks, from)) = by_source.get(id).zip(self.columns().open(*id, *key)) else {
                continue;
            };
            let Ok(to) = self.columns().create(pack.id, *key) else { return };

            for (source, number) in chunks {
                let records = from.read(source.number, 0..source.blocks.len());
                if records.is_some_and(|records| to.write(pack.record.chunks, *number, 0, &records).is_err())
                {
                    return;
                }
            }
        }
    }

    /// The chunks of all sources are written in their new order, which is that of a scan.
    fn inherit_stripes(
        &self,
        key: ColumnKey,
        unchanged: &[(&ChunkRecord, u32)],
        pack: &NewPack,
    ) -> io::Result<u64> {
        let mut writer = StripeWriter::new(self.columns().clone(), pack.id, key, pack.record.chunks);
        let mut readers: BTreeMap<PackId, Option<StripeReader>> = BTreeMap::new();

        for (source, number) in unchanged {
            let reader = readers
                .entry(source.pack)
                .or_insert_with(|| StripeReader::open(self.columns(), source.pack, key));
            if let Some(blocks) = reader.as_mut().and_then(|reader| reader.chunk(source.number)?.blocks()) {
                writer.add(*number, blocks)?;
            }
        }
        writer.flush()
    }
}

/// Whether two chunks have the same lines in each block, however they are compressed.
fn has_same_lines(one: &ChunkRecord, other: &ChunkRecord) -> bool {
    let [own, others] = [one, other]
        .map(|chunk| chunk.blocks.iter().map(|block| (block.entries, block.text_bytes, block.last_ts)));

    one.digest == other.digest && own.eq(others)
}
