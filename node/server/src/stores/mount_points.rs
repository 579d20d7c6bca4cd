//! Finds the store directories that a node has used and that have become empty, as an unmounted volume does.
//!
//! It writes nothing, so a restore can stop before it fills a mount point.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use grapevine_base::config::Config;
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::Lane;
use grapevine_macros::compile_once;
use grapevine_storage::chunk_store::{ChunkStore, StoreLocation, StoreOptions};
use grapevine_storage::durable;
use tokio::time::timeout;

use super::buckets::Variables;
use super::cold::{MARKER, is_generated};
use super::known::{Address, KNOWN, KnownStores};
use super::open::all_locations;
use crate::backup::source::has_indexed_days;
use crate::packs::claims::guard_from_outside;
use crate::packs::{listing, marker};

/// How long a directory has to respond. A network share can hang.
const CHECK_TIMEOUT: Duration = Duration::from_secs(30);

/// The directory of a chunk store or a cold store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreDirectory {
    pub path: PathBuf,
    pub is_cold: bool,
}

impl StoreDirectory {
    /// The configured stores that are directories outside the data directory.
    pub fn configured(config: &Config, variable: Variables<'_>) -> Result<Vec<Self>> {
        let is_set = [&config.server.chunk_store, &config.cold.store].map(|store| !store.is_empty());
        let locations = all_locations(config, variable)?.into_iter().zip(is_set).enumerate();

        let directories = locations.filter_map(|(position, location)| match location {
            (StoreLocation::Directory(path), true) => Some(StoreDirectory { path, is_cold: position == 1 }),
            _ => None,
        });
        Ok(directories.collect())
    }

    /// Whether the node has used the directory, and its contents are gone.
    #[compile_once]
    pub async fn seems_unmounted(&self, env: &Env) -> Result<bool> {
        let checked = timeout(CHECK_TIMEOUT, self.check(env)).await.context("it does not respond");

        checked
            .and_then(|checked| checked)
            .with_context(|| format!("check the store `{}`", self.path.display()))
    }

    async fn check(&self, env: &Env) -> Result<bool> {
        let known = KNOWN.read(env).await?.unwrap_or_default();
        let address = Address::Directory(self.path.clone());
        let name = address.name(&env.data_dir);
        let is_known = if self.is_cold { known.marked == name } else { known.current.contains(&address) };
        if !is_known {
            return Ok(false);
        }

        let path = self.path.clone();
        let Some(store) = env.exec.run(Lane::Disk, move || open_existing(&path)).await? else {
            return Ok(true);
        };
        if self.is_cold {
            return has_lost_marker(&store, &known).await;
        }

        // Single nodes of release 0.3.0 wrote no marker, so the index is evidence too.
        guard_from_outside(&env.data_dir, &name, &store);
        match store.folders("").await {
            Err(error) if error.is_empty_store() => Ok(true),
            folders => Ok(folders?.iter().all(|folder| folder == "lost+found")
                && store.list("").await.is_ok_and(|objects| objects.is_empty())
                && has_indexed_days(env).await),
        }
    }

    /// Lets the node use the directory again after its contents were lost. The directory must exist. It blocks.
    pub fn accept_loss(&self) -> io::Result<()> {
        if !self.is_cold {
            return Ok(());
        }

        durable::replace(&self.path.join(MARKER), b"replaced by a restore\n")
    }
}

fn open_existing(path: &Path) -> Result<Option<ChunkStore>> {
    if !path.try_exists()? {
        return Ok(None);
    }

    Ok(Some(ChunkStore::open(&StoreLocation::Directory(path.to_owned()), StoreOptions::default())?))
}

/// A node with a new disk may have written another marker to the mount point.
async fn has_lost_marker(store: &ChunkStore, known: &KnownStores) -> Result<bool> {
    let Some(id) = marker::read(store, MARKER).await? else { return Ok(true) };
    let is_replaced = is_generated(&id) && known.used_id.as_ref().is_some_and(|used| *used != id);

    Ok(is_replaced && listing::days(store).await?.is_empty())
}
