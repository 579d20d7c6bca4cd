//! Recovers a missing compacted pack from its source packs, for example after the chunk store was rolled
//! back.
//!
//! The source packs cannot be indexed under their own names, because the other nodes have tombstones for them
//! and would delete them again. They are compacted into a new pack instead. If that pack holds as much as the
//! missing one, it replaces it. If it holds less, it is indexed in addition, queries still warn about the
//! missing pack, and the sources are kept so that they can be compacted again when more of them are restored.
//! A single source waits for a second one, because compacting it alone would produce the same pack.
//!
//! If a delete request has affected the tenant's day, older packs may contain deleted entries. Then the
//! result is accepted only if it holds exactly as much as the missing pack; with a deleted entry it would
//! hold more.

use std::collections::BTreeSet;
use std::sync::Arc;

use grapevine_base::config::limits::retention::Retention;
use grapevine_base::runtime::exec::Lane;
use grapevine_ingest::deletes::Deletes;
use grapevine_ingest::ingester::packs::pack_name::PackName;
use grapevine_storage::index::{
    Day, DayIndex, IndexError, NewPack, PackId, PackRecord, PackState, RecoveryAttempt,
};

use crate::compactor::compaction::{Batch, Candidate, Merged, PackCompaction, is_retryable};
use crate::packs::catalog::decision::{Action, Observation, decide};
use crate::packs::catalog::replacements::replaced_by;
use crate::packs::removal;
use crate::packs::storage::Storage;

/// A missing pack, with those of its source packs that are in the chunk store.
struct LostPack {
    id: PackId,
    record: PackRecord,
    made_of: Vec<(String, u64)>,
    /// The previous recovery attempt.
    before: RecoveryAttempt,
}

impl LostPack {
    /// The record of an attempt with all available source packs. `into` is the resulting pack, if there is one.
    fn tried(&self, into: Option<PackId>) -> RecoveryAttempt {
        let of = self.made_of.iter().filter_map(|(key, _)| id_of(key)).collect();
        RecoveryAttempt { into: into.or(self.before.into), of }
    }
}

/// Rebuilds packs that are missing from the chunk store from their source packs.
#[derive(Debug)]
pub(crate) struct Restorer {
    pub(crate) storage: Arc<Storage>,
    pub(crate) retention: Arc<Retention>,
    pub(crate) deletes: Arc<Deletes>,
    pub(crate) merger: Arc<PackCompaction>,
}

impl Restorer {
    /// Rebuilds the missing packs whose source packs are in the chunk store. Returns those that are still
    /// missing.
    pub(crate) async fn recover_missing(
        &self,
        day: Day,
        mut missing: Vec<String>,
        replaced: &[(String, u64)],
    ) -> anyhow::Result<Vec<String>> {
        if missing.is_empty() || replaced.is_empty() {
            return Ok(missing);
        }
        let Some(index) = self.storage.open(day).await? else { return Ok(missing) };
        let (of_day, spool, replaced) = (index.clone(), self.storage.spool.clone(), replaced.to_vec());
        let wanted: Vec<String> =
            missing.iter().filter(|key| self.storage.ownership.maintains(key)).cloned().collect();
        let look = move || {
            let spooled = |key: &String| spool.path(key).is_file();
            let wanted: Vec<String> = wanted.into_iter().filter(|key| !spooled(key)).collect();
            lost(&of_day, &wanted, &replaced)
        };
        for lost in self.storage.env.exec.run(Lane::Disk, look).await? {
            let key = lost.record.object_key.clone();
            let (id, tried) = (lost.id, lost.tried(None));
            match self.rebuild_from_sources(day, lost).await {
                Err(error) if !is_retryable(&error) => {
                    let error = format!("{error:#}");
                    tracing::error!(key, error, "failed to rebuild a missing pack from its source packs");
                    let index = index.clone();
                    let note = move || index.note_made_anew(id, &tried);
                    self.storage.env.exec.run(Lane::Disk, note).await?;
                }
                made => made?,
            }
            if !self.is_missing(day, &key).await? {
                tracing::warn!(
                    key,
                    "rebuilt a pack that was missing from the chunk store from its source packs"
                );
                missing.retain(|other| *other != key);
            }
        }
        Ok(missing)
    }

    async fn rebuild_from_sources(&self, day: Day, lost: LostPack) -> anyhow::Result<()> {
        let (mut batch, now) = (Batch::new(), self.storage.env.clock.now());
        let mut expired = Size::default();
        for (key, bytes) in &lost.made_of {
            // Skip an unreadable source and recover the rest. The damage is reported elsewhere.
            let Ok(summary) = self.storage.footer_reader().summary(key, Some(*bytes)).await? else {
                continue;
            };
            let tenant = &lost.record.tenant;
            let pack = NewPack::of_summary(tenant, key, PackState::Shipped, &summary, Vec::new());
            let mut streams = BTreeSet::new();
            for stream in &pack.streams {
                match self.retention.is_expired(tenant, &stream.labels, day, now) {
                    true => stream
                        .chunks
                        .iter()
                        .for_each(|chunk| expired.add(chunk.digest.count, chunk.text_bytes)),
                    false => drop(streams.insert(stream.id)),
                }
            }
            let live_bytes = pack.record.text_bytes;
            batch.push(Candidate { id: pack.id, record: pack.record, streams, live_bytes });
        }
        if batch.iter().all(|pack| pack.streams.is_empty()) {
            let Some(index) = self.storage.open(day).await? else { return Ok(()) };
            let note = move || index.note_made_anew(lost.id, &lost.tried(None));
            return Ok(self.storage.env.exec.run(Lane::Disk, note).await?);
        }
        // Use the order of the original compaction, as far as it is known.
        batch.sort_by_key(|pack| (pack.record.first_ts, pack.id));
        let (spool, deletes) = (self.storage.spool.clone(), self.deletes.clone());
        self.merger
            .merge_into(day, batch, false, move |index, merged| {
                let tenant = &lost.record.tenant;
                // A node that joined after a delete request was processed has no record of it in its index, so check
                // the requests too.
                let was_erased = index.was_erased(tenant)? || deletes.concern(tenant, day);
                let left_out = AllowedOmissions { expired, was_erased };
                let is_new = commit(index, &lost, merged, left_out, now)?;
                if !is_new {
                    removal::discard(&spool, &merged.pack.record.object_key)?;
                }
                Ok(is_new)
            })
            .await
    }

    /// Whether the index still records a pack as uploaded.
    async fn is_missing(&self, day: Day, key: &str) -> anyhow::Result<bool> {
        let Some((index, name)) = self.storage.open(day).await?.zip(PackName::parse(key)) else {
            return Ok(true);
        };
        let id = PackId(name.content_hash);
        let look = move || index.read(|snapshot| snapshot.pack(id));
        let record = self.storage.env.exec.run(Lane::Disk, look).await?;
        Ok(record.is_some_and(|record| record.state == PackState::Shipped))
    }
}

/// An amount of log data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Size {
    entries: u64,
    text_bytes: u64,
}

impl Size {
    fn of(pack: &PackRecord) -> Self {
        Size { entries: pack.entries, text_bytes: pack.text_bytes }
    }

    fn add(&mut self, entries: u64, text_bytes: u64) {
        self.entries = self.entries.saturating_add(entries);
        self.text_bytes = self.text_bytes.saturating_add(text_bytes);
    }
}

fn id_of(object_key: &str) -> Option<PackId> {
    PackName::parse(object_key).map(|name| PackId(name.content_hash))
}

/// The packs in `wanted` that have a source pack in `replaced` that has not been tried yet.
fn lost(
    index: &DayIndex,
    wanted: &[String],
    replaced: &[(String, u64)],
) -> Result<Vec<LostPack>, IndexError> {
    let gone = index.gone()?;
    let wanted: BTreeSet<PackId> = wanted.iter().filter_map(|key| id_of(key)).collect();
    let mut found = Vec::new();
    for &id in &wanted {
        let Some(record) = index.read(|snapshot| snapshot.pack(id))? else { continue };
        let parts = replaced_by(&gone, id);
        let is_part = |key: &str| id_of(key).is_some_and(|id| parts.contains(&id));
        let made_of: Vec<_> = replaced.iter().filter(|(key, _)| is_part(key)).cloned().collect();
        let mut before = index.made_anew(id)?;
        if before.into.is_some_and(|into| wanted.contains(&into)) {
            // The result of the previous attempt is missing too.
            before = RecoveryAttempt::default();
        }
        if made_of.iter().any(|(key, _)| id_of(key).is_some_and(|id| !before.of.contains(&id))) {
            found.push(LostPack { id, record, made_of, before });
        }
    }
    Ok(found)
}

/// The data that a rebuilt pack may omit.
struct AllowedOmissions {
    /// The data in the source packs that is past its retention period.
    expired: Size,
    /// Whether lines of the tenant's day were deleted.
    was_erased: bool,
}

/// Indexes a recompacted pack in place of the missing one, or in addition to it if it holds less. Returns false if the
/// pack was rejected.
fn commit(
    index: &DayIndex,
    lost: &LostPack,
    Merged { old, pack, shared }: &Merged,
    AllowedOmissions { expired, was_erased }: AllowedOmissions,
    now: i64,
) -> anyhow::Result<bool> {
    let beside = beside(index, lost, old)?;
    if index.mark_spooled(pack.id)? {
        // The result is identical to a known pack, usually the missing one, so it is uploaded again.
        if pack.id == lost.id {
            index.set_replaced(beside.as_slice(), pack.id, now)?;
            removal::mark_objects(index, &keys_of(lost, old), now)?;
        } else {
            index.note_made_anew(lost.id, &lost.tried(Some(pack.id)))?;
        }
        return Ok(true);
    }
    let mut size = Size::of(&pack.record);
    size.add(expired.entries, expired.text_bytes);
    let is_complete = size == Size::of(&lost.record);
    match decide(index.pack_status(pack.id)?, Observation::Recompacted { is_complete, was_erased }) {
        Action::ReplaceMissing => {
            let replaced: Vec<PackId> = old.iter().copied().chain([lost.id]).chain(beside).collect();
            index.put_pack(&replaced, pack, shared, now)?;
            removal::mark_objects(index, &keys_of(lost, old), now)?;
        }
        Action::Index => {
            index.put_pack(beside.as_slice(), pack, shared, now)?;
            index.note_made_anew(lost.id, &lost.tried(Some(pack.id)))?;
        }
        _ => {
            index.note_made_anew(lost.id, &lost.tried(None))?;
            return Ok(false);
        }
    }
    Ok(true)
}

/// The partial result of the previous attempt, if it is indexed and all of its source packs are in `old`.
fn beside(index: &DayIndex, lost: &LostPack, old: &[PackId]) -> Result<Option<PackId>, IndexError> {
    let RecoveryAttempt { into: Some(beside), of } = &lost.before else { return Ok(None) };
    let is_known = index.read(|snapshot| snapshot.pack(*beside))?.is_some();
    Ok((is_known && of.iter().all(|id| old.contains(id))).then_some(*beside))
}

/// The object keys of the packs in `old`.
fn keys_of(lost: &LostPack, old: &[PackId]) -> Vec<String> {
    let keys = lost.made_of.iter().map(|(key, _)| key);
    keys.filter(|key| id_of(key).is_some_and(|id| old.contains(&id))).cloned().collect()
}
