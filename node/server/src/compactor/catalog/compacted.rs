//! Finds the missing packs that were compacted into a stored pack. A node that was reverted to a disk image has no tombstones
//! for them.
//!
//! The index has the number of lines in each chunk of a missing pack, and the XOR of their hashes. A pack counts as compacted
//! only if one intact pack has lines with exactly these digests.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::Path;

use anyhow::Result;
use grapevine_base::runtime::exec::{Lane, lock};
use grapevine_storage::entry::{Digest, EntryHash};
use grapevine_storage::index::{
    ChunkRecord, Day, IndexError, PackId, PackRecord, PackState, Snapshot, TimeRange,
};
use grapevine_storage::pack::{BlockReader, PackReader, StreamEntry};
use grapevine_storage::stream::StreamId;

use super::reconcile::Reconciler;
use crate::packs::catalog::missing_chunks::may_be_among;
use crate::packs::storage::{DamagedInput, fingerprint, streams_of};

/// The chunks of missing packs, by stream.
type Chunks = BTreeMap<StreamId, Vec<ChunkRecord>>;

/// A stored pack that may have the lines of some missing packs, as far as the index shows.
struct Successor {
    id: PackId,
    record: PackRecord,
    sources: BTreeMap<PackId, String>,
    chunks: Chunks,
}

impl Reconciler {
    /// Records which of the missing packs of a day were compacted, and returns the others.
    pub(super) async fn forget_compacted(&self, day: Day, mut missing: Vec<String>) -> Result<Vec<String>> {
        // Two nodes with their own stores could each replace the pack that only the other one has.
        if missing.is_empty()
            || self.storage.ownership.has_own_store()
            || injected::is("reports-missing-packs-early")
        {
            return Ok(missing);
        }
        let Some(index) = self.storage.open(day).await? else { return Ok(missing) };

        let exec = &self.storage.env.exec;
        let of_day = index.clone();
        let keys = BTreeSet::from_iter(missing.clone());
        let found = exec.run(Lane::Disk, move || of_day.read(|snapshot| successors(snapshot, &keys))).await?;

        let inputs = fingerprint(Vec::from_iter(found.iter().map(|one| (one.id, &one.sources))));
        if lock(&self.rescan_days).compared.get(&day) == Some(&inputs) {
            return Ok(missing);
        }

        let mut is_conclusive = true;
        for Successor { id, record, mut sources, chunks } in found {
            let unproven = match self.unproven(&record, chunks).await {
                Ok(unproven) => unproven,
                Err(error) => {
                    is_conclusive &= error.is::<DamagedInput>();
                    tracing::info!(key = record.object_key, %error, "failed to search a pack for missing lines");
                    continue;
                }
            };
            sources.retain(|source, key| !unproven.contains(source) && missing.contains(key));
            if sources.is_empty() {
                continue;
            }

            let of_day = index.clone();
            let ids = Vec::from_iter(sources.keys().copied());
            let now = self.storage.env.clock.now();
            exec.run(Lane::Disk, move || of_day.set_replaced(&ids, id, now)).await?;

            tracing::info!(
                key = record.object_key,
                packs = sources.len(),
                "found the lines of missing packs"
            );
            missing.retain(|key| !sources.values().any(|source| source == key));
        }

        if is_conclusive {
            lock(&self.rescan_days).compared.insert(day, inputs);
        }
        Ok(missing)
    }

    /// Verifies a stored pack, and returns the packs that have a chunk whose lines it does not have.
    async fn unproven(&self, record: &PackRecord, chunks: Chunks) -> Result<BTreeSet<PackId>> {
        let mut copies = Vec::new();
        let unproven = async {
            let path = self.storage.local_copy(record, &mut copies).await?;
            self.storage.env.exec.run(Lane::Scan, move || unproven_in(&path, chunks)).await
        };

        let unproven = unproven.await;
        self.storage.remove_copies(copies).await?;
        unproven
    }
}

fn successors(snapshot: &Snapshot<'_>, missing: &BTreeSet<String>) -> Result<Vec<Successor>, IndexError> {
    let (absent, mut stored): (Vec<_>, Vec<_>) =
        snapshot.packs()?.into_iter().partition(|(_, record)| missing.contains(&record.object_key));
    stored.retain(|(_, record)| record.state == PackState::Shipped);
    let mut found: BTreeMap<PackId, Successor> = BTreeMap::new();

    for (source, PackRecord { tenant, object_key, first_ts, last_ts, entries, .. }) in absent {
        let mut candidates = Vec::from_iter(stored.iter().filter(|(_, other)| other.tenant == tenant));
        let mut own: Vec<(StreamId, ChunkRecord)> = Vec::new();

        for stream in streams_of(snapshot, source)? {
            if candidates.is_empty() {
                break;
            }

            let mut by_pack: BTreeMap<PackId, Vec<ChunkRecord>> = BTreeMap::new();
            for chunk in snapshot.chunks_of(&tenant, stream, TimeRange { first: first_ts, last: last_ts })? {
                by_pack.entry(chunk.pack).or_default().push(chunk);
            }
            for chunk in by_pack.remove(&source).unwrap_or_default() {
                candidates
                    .retain(|(id, _)| by_pack.get(id).is_some_and(|others| may_be_among(&chunk, others)));
                own.push((stream, chunk));
            }
        }

        // A node of a large cluster indexes only some of the streams.
        if own.iter().map(|(_, chunk)| chunk.digest.count).sum::<u64>() != entries {
            continue;
        }
        for (id, record) in candidates {
            let successor = found.entry(*id).or_insert_with(|| Successor {
                id: *id,
                record: record.clone(),
                sources: BTreeMap::new(),
                chunks: Chunks::new(),
            });
            successor.sources.insert(source, object_key.clone());
            for (stream, chunk) in &own {
                successor.chunks.entry(*stream).or_default().push(chunk.clone());
            }
        }
    }
    Ok(found.into_values().collect())
}

/// It blocks.
fn unproven_in(path: &Path, chunks: Chunks) -> Result<BTreeSet<PackId>> {
    let pack = PackReader::open(File::open(path)?)?;
    let streams: BTreeMap<StreamId, StreamEntry> =
        pack.directory()?.streams.into_iter().map(|stream| (stream.id, stream)).collect();
    let mut unproven = BTreeSet::new();

    for (stream, chunks) in chunks {
        for group in overlapping(chunks) {
            let hashes = match streams.get(&stream) {
                Some(stream) => hashes_within(&pack, stream, &group)?,
                None => Vec::new(),
            };

            // Compaction interleaves the lines of chunks that overlap.
            let mut all = Digest::default();
            group.iter().for_each(|chunk| all.merge(chunk.digest));
            if !has_run(&hashes, all) {
                unproven.extend(group.iter().filter(|one| !has_run(&hashes, one.digest)).map(|one| one.pack));
            }
        }
    }
    Ok(unproven)
}

/// Groups the chunks that overlap in time.
fn overlapping(mut chunks: Vec<ChunkRecord>) -> Vec<Vec<ChunkRecord>> {
    chunks.sort_by_key(|chunk| chunk.first_ts);
    let mut groups: Vec<Vec<ChunkRecord>> = Vec::new();
    let mut last = i64::MIN;

    for chunk in chunks {
        let overlaps = chunk.first_ts <= last;
        last = last.max(chunk.last_ts);

        match groups.last_mut().filter(|_| overlaps) {
            Some(group) => group.push(chunk),
            None => groups.push(vec![chunk]),
        }
    }
    groups
}

/// The hashes of a stream's lines in the time of some chunks, in stored order.
fn hashes_within(
    pack: &PackReader<File>,
    stream: &StreamEntry,
    group: &[ChunkRecord],
) -> Result<Vec<EntryHash>> {
    let first = group.iter().map(|chunk| chunk.first_ts).min().unwrap_or(i64::MAX);
    let last = group.iter().map(|chunk| chunk.last_ts).max().unwrap_or(i64::MIN);
    let mut reader = BlockReader::new();
    let mut hashes = Vec::new();

    for chunk in stream.chunks.iter().filter(|chunk| chunk.first() <= last && first <= chunk.last()) {
        for block in pack.blocks(chunk, 0..chunk.blocks.len())? {
            reader.open(&block)?.for_each(|entry| {
                hashes.extend((first..=last).contains(&entry.timestamp).then(|| entry.hash()));
            });
        }
    }
    Ok(hashes)
}

/// Whether some consecutive lines have this digest. Other lines may share the first and the last timestamp.
fn has_run(hashes: &[EntryHash], digest: Digest) -> bool {
    let count = usize::try_from(digest.count).unwrap_or(usize::MAX);
    let mut xor: u128 = 0;

    hashes.iter().enumerate().any(|(position, hash)| {
        xor ^= hash.0 ^ position.checked_sub(count).map_or(0, |leaving| hashes[leaving].0);
        position + 1 >= count && xor == digest.xor
    })
}
