//! Finds the packs in a store that may also hold the files of other programs, and folders such as `lost+found`.
//!
//! A folder is searched only if it has the layout of packs: `<tenant>/<day>/<tokens>/`.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use grapevine_base::planted;
use grapevine_base::planted::Mutation;
use grapevine_ingest::ingester::packs::pack_name::PackName;
use grapevine_ingest::tenant::{AUDIT_TENANT, SINGLE_TENANT, check_stored_name};
use grapevine_macros::compile_once;
use grapevine_storage::chunk_store::{ChunkStore, StoreError, StoredObject};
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
            sizes.extend(store.list(&folder).await?.into_iter().map(|object| (object.key, object.bytes)));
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
            objects.extend(store.list(&format!("{folder}/{day}")).await?);
        }
    }
    Ok(objects)
}

/// The folders in the root whose names a tenant can have.
async fn candidates(store: &ChunkStore) -> Result<Vec<String>, StoreError> {
    let mut folders = store.folders("").await?;
    folders.retain(|folder| is_built_in(folder) || check_stored_name(folder).is_ok());
    Ok(folders)
}

/// Whether a folder is a tenant's whatever it holds, so that it is an error if it cannot be read.
fn is_built_in(folder: &str) -> bool {
    [SINGLE_TENANT, AUDIT_TENANT].contains(&folder)
        || planted::is(Mutation::ListsForeignFolders)
        || planted::is(Mutation::DeletesForeignFiles)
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
    let is_token = |text: &str| text.len() == 4 && text.bytes().all(|digit| digit.is_ascii_hexdigit());
    let is_range = |key: &String| {
        last_segment(key).split_once('-').is_some_and(|(first, last)| is_token(first) && is_token(last))
    };

    Ok(is_built_in(folder) || store.readable_folders(&format!("{folder}/{day}")).await?.iter().any(is_range))
}

fn last_segment(key: &str) -> &str {
    key.rsplit('/').next().unwrap_or(key)
}
