//! Applies processed delete requests and past compactions to packs that turn up in a store, for example from an old backup.
//!
//! Lines that were pushed after a request was processed must stay, so it is applied only to packs from outside.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::Path;
use std::sync::Arc;

use anyhow::Result;
use grapevine_base::runtime::exec::Lane;
use grapevine_ingest::deletes::Deletes;
use grapevine_ingest::deletes::matcher::{Deletion, Eraser};
use grapevine_ingest::deletes::request::Name;
use grapevine_ingest::ingester::damage::verify::{Condition, verify_object};
use grapevine_ingest::ingester::packs::group_bloom;
use grapevine_ingest::ingester::packs::pack_name::PackName;
use grapevine_ingest::ingester::packs::records::object_key;
use grapevine_ingest::ingester::packs::spool::Spool;
use grapevine_storage::index::{
    Day, DayIndex, IndexError, NewPack, PackId, PackRecord, PackState, Whereabouts,
};
use grapevine_storage::pack::{Level, PackReader, matches_any_entry};
use grapevine_storage::stream::StreamId;

use crate::packs::claims::NotOwned;
use crate::packs::removal;
use crate::packs::storage::{Place, Storage};

/// Indexes a pack without its deleted lines, and marks the original for deletion. Returns false if it has none, or if a node
/// may have written it after the request. In that case, the request decides whether it runs again or asks the operator.
pub(super) async fn index_without_deleted_lines(
    storage: &Storage,
    deletes: &Deletes,
    day: Day,
    found: &NewPack,
) -> Result<bool> {
    let deletions = deletes.processed_by_name(&found.record.tenant, day).map_err(anyhow::Error::msg)?;
    let ownership = &storage.ownership;
    let is_sole_writer =
        ownership.sees_all() || (ownership.has_own_store() && !storage.store.may_be_in_tier(day));
    if deletions.is_empty() || (!is_sole_writer && injected::is("trusts-returned-packs")) {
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

    // After a revert of the data directory, the store has the packs that the node wrote since.
    let is_owner = !storage.check_owner().await.is_err_and(|error| error.is::<NotOwned>());
    let mut copies = Vec::new();
    let rewritten = async {
        let path = storage.local_copy(&found.record, &mut copies).await?;
        if !is_sole_writer || !is_owner {
            let names = storage.env.exec.run(Lane::Disk, move || matching(&path, deletions)).await?;
            deletes
                .reopen_for_pack(&names, is_owner && ownership.is_informed() && !ownership.has_absent_nodes())
                .await?;
            return Ok(false);
        }

        let spool = storage.spool.clone();
        let found = found.clone();
        let deletions = Vec::from_iter(deletions.into_values());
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

/// The requests that match a line of a pack.
fn matching(path: &Path, deletions: BTreeMap<Name, Arc<Deletion>>) -> Result<Vec<Name>> {
    let pack = PackReader::open(File::open(path)?)?;
    let streams: BTreeSet<StreamId> = pack.directory()?.streams.iter().map(|stream| stream.id).collect();

    let mut names = Vec::new();
    for (name, deletion) in deletions {
        if matches_any_entry(&pack, &mut Eraser::new(&[deletion], &streams))? {
            names.push(name);
        }
    }
    Ok(names)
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

/// The files of replaced and deleted packs that are back in a store.
#[derive(Default)]
struct Obsolete {
    with_deleted_lines: Vec<String>,
    /// The others, by the ID and the key of the uploaded pack that has their lines.
    compacted: BTreeMap<(PackId, String), Vec<String>>,
}

/// Marks such files if they may hold deleted lines, or if a restore on another host may have left them and their successor is
/// intact. The caller has found no pack of the day missing, so they are no last copies.
pub(super) async fn mark_obsolete(storage: &Storage, index: Arc<DayIndex>, keys: Vec<String>) -> Result<()> {
    let Storage { env, store, ownership, .. } = storage;
    let day = index.clone();
    let Obsolete { with_deleted_lines: mut keys, compacted } =
        env.exec.run(Lane::Disk, move || unmarked(&day, keys)).await?;

    let is_shared = storage.shared_name(Place::Primary).is_some() && ownership.is_informed();
    for ((id, successor), sources) in compacted {
        if is_shared
            && ownership.maintains(&successor)
            && matches!(
                verify_object(&env.exec, store, (&successor, id.0), None).await,
                Ok(Condition::Intact)
            )
        {
            keys.extend(sources);
        }
    }

    if !keys.is_empty() {
        let now = env.clock.now();
        env.exec.run(Lane::Disk, move || removal::mark_objects(&index, &keys, now)).await?;
    }
    Ok(())
}

fn unmarked(index: &DayIndex, keys: Vec<String>) -> Result<Obsolete, IndexError> {
    let mut found = Obsolete::default();
    if index.is_incomplete()? || !index.lost()?.is_empty() {
        return Ok(found);
    }

    let marked: BTreeSet<String> = index.marked_for_deletion()?.into_iter().map(|(key, _)| key).collect();
    let keys = keys.iter().filter(|key| !marked.contains(*key) && PackName::is_own(key));
    let names: Vec<_> = keys.filter_map(|key| Some((key, PackName::parse(key)?))).collect();
    let ids: Vec<PackId> = names.iter().map(|(_, name)| PackId(name.content_hash)).collect();

    for ((key, name), whereabouts) in names.into_iter().zip(index.whereabouts(&ids)?) {
        match whereabouts {
            Whereabouts::Absent => {}
            _ if index.was_erased(name.tenant)? => found.with_deleted_lines.push(key.clone()),
            Whereabouts::In(id, successor)
                if successor.state == PackState::Shipped && successor.object_key != *key =>
            {
                found.compacted.entry((id, successor.object_key)).or_default().push(key.clone());
            }
            _ => {}
        }
    }
    Ok(found)
}
