//! Splits packs into one part for each replica set. All parts of a batch are durable before one transaction swaps them in.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use anyhow::{Context, Result};
use grapevine_base::runtime::budget::Background;
use grapevine_base::runtime::exec::{Lane, lock};
use grapevine_ingest::ingester::packs::group_bloom;
use grapevine_ingest::ingester::packs::records::object_key;
use grapevine_ingest::ingester::packs::spool::Spool;
use grapevine_storage::index::{Cover, Day, DayIndex, NewPack, PackId, PackRecord, PackState};
use grapevine_storage::pack::{PackReader, StreamEntry};
use grapevine_storage::skip_index::GroupBloomFilter;

use crate::compactor::compaction::duplicate_packs::covers_of;
use crate::compactor::compaction::memory_bytes;
use crate::compactor::retention::Expiry;
use crate::packs::catalog::replacements::replaced_by;
use crate::packs::storage::DamagedInput;
use crate::replication::pack_sync::PackSync;
use crate::replication::placement::Placement;

/// The limits of a batch, unless one pack is larger. Higher values save syncs, but take more memory and disk space.
const BATCH_PACKS_MAX: usize = 64;
const BATCH_BYTES_MAX: u64 = 1 << 20;

/// A verified pack that is about to be split.
struct Source {
    id: PackId,
    record: PackRecord,
    path: PathBuf,
}

/// The first packs that form a batch.
pub(super) fn first_batch(packs: &[(PackId, PackRecord)]) -> &[(PackId, PackRecord)] {
    let mut bytes = 0;
    let fits = |(_, record): &&(PackId, PackRecord)| {
        bytes += record.bytes;
        bytes <= BATCH_BYTES_MAX.max(packs[0].1.bytes)
    };

    &packs[..packs.iter().take(BATCH_PACKS_MAX).take_while(fits).count()]
}

/// Splits packs.
#[derive(Debug)]
pub(super) struct Splitter {
    sync: Arc<PackSync>,
    expiry: Arc<Expiry>,
    /// The packs whose unindexed streams have all expired.
    partly_expired: Mutex<BTreeMap<Day, BTreeSet<PackId>>>,
}

impl Splitter {
    pub(super) fn new(sync: Arc<PackSync>, expiry: Arc<Expiry>) -> Self {
        Splitter { sync, expiry, partly_expired: Mutex::default() }
    }

    /// Indexes the streams of other nodes in these packs, so that the index shows to whom the packs belong. Returns
    /// whether it changed the index.
    pub(super) async fn complete_index(
        &self,
        index: &Arc<DayIndex>,
        packs: &[(PackId, PackRecord)],
    ) -> Result<bool> {
        let (storage, day, mut has_changed) = (&self.expiry.storage, index.day(), false);
        let (known, mut partly_expired) =
            (lock(&self.partly_expired).remove(&day).unwrap_or_default(), BTreeSet::new());
        for (id, record) in packs {
            if known.contains(id) {
                partly_expired.insert(*id);
                continue;
            }
            let (tenant, key) = (&record.tenant, &record.object_key);
            let bytes = (record.state == PackState::Shipped).then_some(record.bytes);
            // The scrub reports a pack that cannot be read.
            let Ok(Ok(summary)) = storage.footer_reader().summary(key, bytes).await else {
                lock(&self.sync.layout.damaged).insert(*id);
                continue;
            };
            let (mut pack, now) = (
                NewPack::of_summary(tenant, key, record.state, &summary, Vec::new()),
                storage.env.clock.now(),
            );
            pack.streams.retain(|stream| !self.expiry.retention.is_expired(tenant, &stream.labels, day, now));
            partly_expired.extend((pack.streams.len() < summary.directory.streams.len()).then_some(*id));
            let index = index.clone();
            storage.env.exec.run(Lane::Disk, move || index.add_streams(&pack)).await?;
            has_changed = true;
        }
        lock(&self.partly_expired).extend((!partly_expired.is_empty()).then_some((day, partly_expired)));
        Ok(has_changed)
    }

    /// Splits packs of one day, and returns their bytes. A pack that waits for its upload or for a repair is skipped.
    pub(super) async fn split(
        &self,
        index: &Arc<DayIndex>,
        batch: &[(PackId, PackRecord)],
        placement: &Arc<Placement>,
    ) -> Result<u64> {
        let storage = &self.expiry.storage;
        let chunks = batch.iter().map(|(_, record)| record.chunks as usize).sum();
        let _turn = storage.turn.lock().await;
        let _memory = storage.env.exec.budget().reserve(Background::Compaction, memory_bytes(chunks));

        let mut copies = Vec::new();
        let split = async {
            let mut sources = Vec::new();
            for (id, _) in batch {
                sources.extend(self.source(index, *id, &mut copies).await?);
            }
            if sources.is_empty() {
                return Ok(0);
            }

            let bytes = sources.iter().map(|source| source.record.bytes).sum();
            let sync = self.sync.clone();
            let expiry = self.expiry.clone();
            let index = index.clone();
            let placement = placement.clone();
            let replace = move || replace_with_parts(&sync, &expiry, &index, &sources, &placement);
            storage.env.exec.run(Lane::Disk, replace).await.map(|()| bytes)
        };
        let outcome = split.await;

        storage.remove_copies(copies).await?;
        self.sync.locator.ingester.wake_shipper();
        outcome.with_context(|| format!("failed to split the packs of {}", index.day()))
    }

    /// Returns `None` for a pack that cannot be split now. A temporary file is added to `copies`.
    async fn source(
        &self,
        index: &Arc<DayIndex>,
        id: PackId,
        copies: &mut Vec<PathBuf>,
    ) -> Result<Option<Source>> {
        let storage = &self.expiry.storage;
        let index = index.clone();
        let current =
            storage.env.exec.run(Lane::Disk, move || index.read(|snapshot| snapshot.pack(id))).await?;
        let Some(record) = current else { return Ok(None) };

        if storage.damage.is_healthy(&record.object_key) {
            if record.state != PackState::Shipped {
                return Ok(None);
            }
            match storage.local_copy(&record, copies).await {
                Err(error) if error.is::<DamagedInput>() => {}
                path => return Ok(Some(Source { id, record, path: path? })),
            }
        }

        lock(&self.sync.layout.damaged).insert(id);
        Ok(None)
    }
}

fn replace_with_parts(
    sync: &PackSync,
    expiry: &Expiry,
    index: &DayIndex,
    sources: &[Source],
    placement: &Placement,
) -> Result<()> {
    let spool = sync.locator.spool.for_batch();
    let write = |source: &Source| {
        write_parts(&spool, expiry, index, source, placement)
            .with_context(|| format!("failed to write the parts of `{}`", source.record.object_key))
    };
    let parts = sources.iter().map(write).collect::<Result<Vec<_>>>()?;
    spool.sync()?;

    let splits: Vec<_> = sources.iter().zip(&parts).map(|(source, parts)| (source.id, &parts[..])).collect();
    // Read repair finds the lines that a replica lacks through the pending announcement.
    for (_, parts) in splits.iter().filter(|(id, _)| sync.announcing.contains(index.day(), *id)) {
        parts.iter().for_each(|(part, _)| sync.announcing.on_packed(index.day(), part.id));
    }
    Ok(index.split_packs(&splits, sync.env.clock.now())?)
}

fn write_parts(
    spool: &Spool,
    expiry: &Expiry,
    index: &DayIndex,
    source: &Source,
    placement: &Placement,
) -> Result<Vec<(NewPack, Vec<GroupBloomFilter>)>> {
    let id = source.id;
    let tenant = &source.record.tenant;
    let day = index.day();
    let now = expiry.storage.env.clock.now();
    let source = PackReader::open(File::open(&source.path)?)?;

    let mut sets: BTreeMap<u64, (Vec<StreamEntry>, Vec<Cover>)> = BTreeMap::new();
    for stream in source.directory()?.streams {
        sets.entry(placement.replica_set(stream.id)).or_default().0.push(stream);
    }
    let (covered_at, covers) = covers_of(index, &[vec![id], replaced_by(&index.gone()?, id)].concat())?;
    for cover in covers {
        sets.entry(placement.replica_set(cover.stream)).and_modify(|(_, covers)| covers.push(cover));
    }

    let mut parts = Vec::new();
    for (streams, covers) in sets.into_values() {
        let summary = spool.extract(tenant, day, &source, &streams)?;
        let key = object_key(tenant, day, &summary);
        tracing::debug!(key, source = %id, "wrote a part of a pack");
        let mut part = NewPack::of_summary(tenant, &key, PackState::Spooled, &summary, Vec::new());
        // Expired streams stay in the file, so that it does not depend on the time of the split.
        part.streams.retain(|stream| !expiry.retention.is_expired(tenant, &stream.labels, day, now));
        part.covers = (covered_at, covers);
        parts.push((part, group_bloom::filters(spool, &key, &summary)));
    }
    Ok(parts)
}
