//! The state files in a backup: rule groups, saved searches, dashboards, log formats, sites, hosts, delete requests,
//! silences and alert state.
//!
//! Other files of a data directory describe the node itself, such as its place in a cluster, and must not be restored.

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::Lane;
use grapevine_base::state_file;
use grapevine_storage::chunk_store::ChunkStore;
use serde::de::IgnoredAny;

use super::copy::{SMALL_BYTES_MAX, read_small};
use super::manifest::{STATE, Snapshot, state_object};
use crate::metadata::dashboards::Revision;
use crate::metadata::formats::SavedFormat;
use crate::metadata::hosts::profile::ProfileRecord;
use crate::metadata::hosts::record::HostRecord;
use crate::metadata::hosts::sighting;
use crate::metadata::saved::sites::Registration;
use crate::metadata::saved::{Entry, Store};
use crate::metadata::{rules, searches};
use crate::stored::backup_list::file_key;

pub(super) const RULES: &str = rules::file::FILE.name;
/// The names of the rule groups that came from `rules.directory`.
pub(super) const RULES_FROM_FILES: &str = rules::file::FROM_DIRECTORY.name;
pub(super) const SEARCHES: &str = searches::Kept::FILE_NAME;
pub(super) const DASHBOARDS: &str = Revision::FILE_NAME;
pub(super) const FORMATS: &str = SavedFormat::FILE_NAME;
pub(super) const SITES: &str = Registration::FILE_NAME;
pub(super) const HOSTS: &str = HostRecord::FILE_NAME;
pub(super) const PROFILES: &str = ProfileRecord::FILE_NAME;
pub(super) const SIGHTINGS: &str = sighting::FILE.name;
pub(super) const DELETES: &str = grapevine_ingest::deletes::FILE_NAME;
pub(super) const ALERTS: &str = rules::alerts::FILE.name;
pub(super) const FILE_NAMES: [&str; 11] = [
    DELETES,
    RULES,
    RULES_FROM_FILES,
    SEARCHES,
    DASHBOARDS,
    FORMATS,
    SITES,
    ALERTS,
    HOSTS,
    PROFILES,
    SIGHTINGS,
];

/// Reads a state file of the node without writing anything. Returns `None` if there is none.
pub(super) async fn read_from_node(env: &Env, name: &'static str) -> Result<Option<Bytes>> {
    let data_dir = env.data_dir.clone();
    let parse = move |content: &[u8]| check_syntax(name, content).map(|()| content.to_vec());
    let read = move || match name {
        HOSTS => Store::<HostRecord>::export_blocking(&data_dir),
        PROFILES => Store::<ProfileRecord>::export_blocking(&data_dir),
        _ => Ok(state_file::read(&data_dir.join(name), SMALL_BYTES_MAX, parse)?),
    };

    Ok(env.exec.run(Lane::Disk, read).await?.map(Bytes::from))
}

/// Reads a state file of a snapshot. If its object is damaged, the repair copy may still be identical.
pub(super) async fn read_from_backup(place: &ChunkStore, snapshot: &Snapshot, name: &str) -> Result<Bytes> {
    let key = snapshot.state.get(name).context("the snapshot has no such file")?;
    let first = read_object(place, key, name).await;
    if first.is_err()
        && let Ok(Some(content)) = read_small(place, &file_key(&snapshot.host, name)).await
        && state_object(&content) == *key
    {
        return Ok(content);
    }
    first
}

/// Reads the object of a state file, and checks its hash if its key has one.
pub(super) async fn read_object(place: &ChunkStore, key: &str, name: &str) -> Result<Bytes> {
    let content =
        read_small(place, key).await?.with_context(|| format!("`{key}` is missing from the backup"))?;
    let is_intact = match key.starts_with(STATE) {
        true => state_object(&content) == key,
        false => check_syntax(name, &content).is_ok(),
    };
    ensure!(is_intact, "`{key}` is damaged in the backup");
    Ok(content)
}

/// Older releases wrote no checksum, so this is all that can be checked in their files.
fn check_syntax(name: &str, content: &[u8]) -> Result<()> {
    if name != ALERTS {
        serde_json::from_slice::<IgnoredAny>(content)?;
    }
    Ok(())
}
