//! Finds the packs in a store that may also hold the files of other programs, and folders such as `lost+found`.
//!
//! A folder is searched only if it has the layout of packs: `<tenant>/<day>/<tokens>/`.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use grapevine_ingest::ingester::packs::pack_name::PackName;
use grapevine_ingest::tenant::{AUDIT_TENANT, SINGLE_TENANT, check_stored_name};
use grapevine_macros::compile_once;
use grapevine_storage::chunk_store::{ChunkStore, StoreError, StoredObject, TierUnavailable};
use grapevine_storage::index::Day;

/// The days of which a store has packs.
pub(crate) async fn days(store: &ChunkStore) -> Result<BTreeSet<Day>, StoreError> {
    let mut days = BTreeSet::new();
    for folder in candidates(store).await? {
        days.extend(days_of(store, &folder).await?);
    }
    Ok(days)
}

/// All packs of a store, with their sizes.
pub(crate) async fn sizes(store: &ChunkStore) -> Result<BTreeMap<String, u64>, StoreError> {
    let mut sizes = BTreeMap::new();
    for folder in candidates(store).await? {
        if is_built_in(&folder) || !days_of(store, &folder).await?.is_empty() {
            sizes.extend(
                objects_below(store, folder).await?.into_iter().map(|object| (object.key, object.bytes)),
            );
        }
    }

    sizes.retain(|key, _| PackName::parse(key).is_some());
    Ok(sizes)
}

/// The objects in the tenants' folders of one day.
///
/// # Errors
/// The store is unavailable.
#[compile_once]
pub async fn objects_of(store: &ChunkStore, day: Day) -> Result<Vec<StoredObject>, StoreError> {
    let mut objects = Vec::new();
    for folder in candidates(store).await? {
        if has_layout(store, &folder, day).await? {
            objects.extend(objects_below(store, format!("{folder}/{day}")).await?);
        }
    }
    Ok(objects)
}

/// The objects in the folder of a tenant or a day. If something in it cannot be listed, only the folders of packs are.
async fn objects_below(store: &ChunkStore, folder: String) -> Result<Vec<StoredObject>, StoreError> {
    let mut objects = Vec::new();
    let mut pending = vec![folder];

    while let Some(folder) = pending.pop() {
        let can_hold_packs = |key: &String| {
            if folder.contains('/') {
                is_token_range(last_segment(key))
            } else {
                last_segment(key).parse::<Day>().is_ok()
            }
        };
        match store.list(&folder).await {
            Err(error) if may_be_about_one_entry(&error) && folder.matches('/').count() < 2 => {
                pending.extend(store.folders(&folder).await?.into_iter().rev().filter(can_hold_packs))
            }
            listed => objects.extend(listed?),
        }
    }
    Ok(objects)
}

/// A tier reports a missing permission as being unavailable.
fn may_be_about_one_entry(error: &StoreError) -> bool {
    !error.kind.is_retryable() || error.source.is::<TierUnavailable>()
}

fn is_token_range(name: &str) -> bool {
    let is_token = |text: &str| text.len() == 4 && text.bytes().all(|digit| digit.is_ascii_hexdigit());
    name.split_once('-').is_some_and(|(first, last)| is_token(first) && is_token(last))
}

/// The folders in the root whose names a tenant can have.
pub(crate) async fn candidates(store: &ChunkStore) -> Result<Vec<String>, StoreError> {
    let mut folders = store.folders("").await?;
    folders.retain(|folder| is_built_in(folder) || check_stored_name(folder).is_ok());
    Ok(folders)
}

/// Whether a folder is a tenant's whatever it holds, so that it is an error if it cannot be read.
fn is_built_in(folder: &str) -> bool {
    [SINGLE_TENANT, AUDIT_TENANT].contains(&folder)
        || injected::is("lists-foreign-folders")
        || injected::is("deletes-foreign-files")
}

/// The days in a folder, or none if it is not a tenant's.
async fn days_of(store: &ChunkStore, folder: &str) -> Result<Vec<Day>, StoreError> {
    let folders = match is_built_in(folder) {
        true => store.folders(folder).await?,
        false => store.readable_folders(folder).await?,
    };
    let days: Vec<Day> = folders.iter().filter_map(|key| last_segment(key).parse().ok()).collect();

    for day in days.iter().rev() {
        if has_layout(store, folder, *day).await? {
            return Ok(days);
        }
    }
    Ok(Vec::new())
}

async fn has_layout(store: &ChunkStore, folder: &str, day: Day) -> Result<bool, StoreError> {
    Ok(is_built_in(folder)
        || store
            .readable_folders(&format!("{folder}/{day}"))
            .await?
            .iter()
            .any(|key| is_token_range(last_segment(key))))
}

fn last_segment(key: &str) -> &str {
    key.rsplit('/').next().unwrap_or(key)
}
