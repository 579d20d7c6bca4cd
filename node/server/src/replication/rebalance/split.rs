//! Splits a pack into one part for each replica set. All parts are durable before one transaction swaps them in.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::Path;
use std::sync::{Arc, Mutex};

use anyhow::{Context, Result};
use grapevine_base::runtime::budget::Background;
use grapevine_base::runtime::exec::{Lane, lock};
use grapevine_ingest::ingester::packs::group_bloom;
use grapevine_ingest::ingester::packs::records::object_key;
use grapevine_storage::index::{Cover, Day, DayIndex, NewPack, PackId, PackRecord, PackState};
use grapevine_storage::pack::{PackReader, StreamEntry};

use crate::compactor::compaction::duplicate_packs::covers_of;
use crate::compactor::compaction::memory_bytes;
use crate::compactor::retention::Expiry;
use crate::packs::catalog::replacements::replaced_by;
use crate::packs::storage::DamagedInput;
use crate::replication::pack_sync::PackSync;
use crate::replication::placement::Placement;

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

    /// Splits a pack, and returns whether it did. A pack that waits for its upload or for a repair is skipped.
    pub(super) async fn split(
        &self,
        index: &Arc<DayIndex>,
        id: PackId,
        record: &PackRecord,
        placement: &Arc<Placement>,
    ) -> Result<bool> {
        let (storage, key) = (&self.expiry.storage, &record.object_key);
        if !storage.damage.is_healthy(key) {
            lock(&self.sync.layout.damaged).insert(id);
            return Ok(false);
        }
        let (_turn, mut copies) = (storage.turn.lock().await, Vec::new());
        let _memory =
            storage.env.exec.budget().reserve(Background::Compaction, memory_bytes(record.chunks as usize));
        let split = async {
            let (sync, index, placement) = (self.sync.clone(), index.clone(), placement.clone());
            let of_day = index.clone();
            let current =
                storage.env.exec.run(Lane::Disk, move || of_day.read(|snapshot| snapshot.pack(id))).await?;
            let Some(record) = current.filter(|record| record.state == PackState::Shipped) else {
                return Ok(false);
            };
            let (path, expiry) = (storage.local_copy(&record, &mut copies).await?, self.expiry.clone());
            let replace =
                move || replace_with_parts((&sync, &expiry), &index, (id, &record.tenant, &path), &placement);
            storage.env.exec.run(Lane::Disk, replace).await.map(|()| true)
        };
        let outcome: Result<bool> = split.await;
        storage.remove_copies(copies).await?;
        self.sync.locator.ingester.wake_shipper();
        match outcome {
            Err(error) if error.is::<DamagedInput>() => {
                lock(&self.sync.layout.damaged).insert(id);
                Ok(false)
            }
            outcome => outcome.with_context(|| format!("failed to split the pack `{key}`")),
        }
    }
}

fn replace_with_parts(
    (sync, expiry): (&PackSync, &Expiry),
    index: &DayIndex,
    (id, tenant, path): (PackId, &str, &Path),
    placement: &Placement,
) -> Result<()> {
    let (spool, day, now, source) = (
        &sync.locator.spool.for_batch(),
        index.day(),
        sync.env.clock.now(),
        PackReader::open(File::open(path)?)?,
    );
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
        let mut part = NewPack::of_summary(tenant, &key, PackState::Spooled, &summary, Vec::new());
        // Expired streams stay in the file, so that it does not depend on the time of the split.
        part.streams.retain(|stream| !expiry.retention.is_expired(tenant, &stream.labels, day, now));
        part.covers = (covered_at, covers);
        parts.push((part, group_bloom::filters(spool, &key, &summary)));
    }
    spool.sync()?;

    // Read repair finds the lines that a replica lacks through the pending announcement.
    if sync.announcing.contains(day, id) {
        parts.iter().for_each(|(part, _)| sync.announcing.on_packed(day, part.id));
    }
    Ok(index.split_pack(id, &parts, sync.env.clock.now())?)
}
