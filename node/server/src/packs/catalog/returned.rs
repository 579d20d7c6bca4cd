//! Applies processed delete requests to packs that turn up in a store, for example from an old backup.
//!
//! Lines that were pushed after a request was processed must stay, so it is applied only to packs from outside.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::Path;
use std::sync::Arc;

use anyhow::Result;
use grapevine_base::runtime::exec::Lane;
use grapevine_ingest::deletes::Deletes;
use grapevine_ingest::deletes::matcher::{Deletion, Eraser};
use grapevine_ingest::ingester::packs::group_bloom;
use grapevine_ingest::ingester::packs::pack_name::PackName;
use grapevine_ingest::ingester::packs::records::object_key;
use grapevine_ingest::ingester::packs::spool::Spool;
use grapevine_storage::index::{
    Day, DayIndex, IndexError, NewPack, PackId, PackRecord, PackState, Whereabouts,
};
use grapevine_storage::pack::{Level, PackReader, matches_any_entry};
use grapevine_storage::stream::StreamId;

use crate::packs::removal;
use crate::packs::storage::Storage;

/// Indexes a pack without its deleted lines, and marks the original for deletion. Returns false if it has none, or if a node
/// may have written it after the request.
pub(super) async fn index_without_deleted_lines(
    storage: &Storage,
    deletes: &Deletes,
    day: Day,
    found: &NewPack,
) -> Result<bool> {
    let deletions = deletes.processed(&found.record.tenant, day).map_err(anyhow::Error::msg)?;
    let ownership = &storage.ownership;
    let is_sole_writer =
        ownership.sees_all() || (ownership.has_own_store() && !storage.store.may_be_in_tier(day));
    if deletions.is_empty() || !is_sole_writer {
        return Ok(false);
    }

    // An index that did not take part in the request does not know all packs that were written since.
    let Some(index) = storage.open(day).await? else { return Ok(false) };
    let of_day = index.clone();
    let tenant = found.record.tenant.clone();
    let knows_all = move || anyhow::Ok(!of_day.is_incomplete()? && of_day.was_erased(&tenant)?);
    if !storage.env.exec.run(Lane::Disk, knows_all).await? {
        return Ok(false);
    }

    let mut copies = Vec::new();
    let rewritten = async {
        let path = storage.local_copy(&found.record, &mut copies).await?;
        let spool = storage.spool.clone();
        let found = found.clone();
        let now = storage.env.clock.now();
        storage
            .env
            .exec
            .run(Lane::Disk, move || rewrite(&index, &spool, (&found, &path), &deletions, now))
            .await
    };
    let rewritten = rewritten.await;
    storage.remove_copies(copies).await?;
    rewritten
}

fn rewrite(
    index: &DayIndex,
    spool: &Spool,
    (found, path): (&NewPack, &Path),
    deletions: &[Arc<Deletion>],
    now: i64,
) -> Result<bool> {
    let PackRecord { tenant, object_key: source, .. } = &found.record;
    let pack = PackReader::open(File::open(path)?)?;
    let streams: BTreeSet<StreamId> = pack.directory()?.streams.iter().map(|stream| stream.id).collect();
    if !matches_any_entry(&pack, &mut Eraser::new(deletions, &streams))? {
        return Ok(false);
    }

    match spool.sift(tenant, index.day(), &pack, &mut Eraser::new(deletions, &streams), Level::default())? {
        None => removal::mark_deleted(index, &[found.id], "a delete request", now)?,
        Some(summary) => {
            let key = object_key(tenant, index.day(), &summary);
            let rest = NewPack::of_summary(tenant, &key, PackState::Spooled, &summary, Vec::new());
            index.put_pack(&[found.id], &rest, &group_bloom::filters(spool, &key, &summary), now)?;
        }
    }
    tracing::info!(key = source, "applied delete requests to a pack that has turned up");
    removal::mark_objects(index, std::slice::from_ref(source), now)?;
    Ok(true)
}

/// Marks the files of replaced and deleted packs that are back in a store, if they may hold deleted lines. The caller has
/// found no pack of the day missing, so they are no last copies.
pub(super) fn mark_obsolete(index: &DayIndex, keys: Vec<String>, now: i64) -> Result<(), IndexError> {
    if index.is_incomplete()? || !index.lost()?.is_empty() {
        return Ok(());
    }

    let marked: BTreeSet<String> = index.marked_for_deletion()?.into_iter().map(|(key, _)| key).collect();
    let mut obsolete = Vec::new();
    for key in keys.into_iter().filter(|key| !marked.contains(key) && PackName::is_own(key)) {
        let Some(name) = PackName::parse(&key) else { continue };
        if index.was_erased(name.tenant)?
            && index.whereabouts(&[PackId(name.content_hash)])? != [Whereabouts::Absent]
        {
            obsolete.push(key);
        }
    }
    if obsolete.is_empty() { Ok(()) } else { removal::mark_objects(index, &obsolete, now) }
}
