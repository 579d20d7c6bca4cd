//! Compares the chunks with Loki's index and with the compactor's deletion marks.

use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};

use anyhow::Result;
use grapevine_storage::index::Day;

use super::catalog::{Catalog, IndexFile, Listing, Selection};
use super::store::{Store, is_outage};
use crate::config::Config;
use crate::format::codec::plain_file;
use crate::format::key::ChunkKey;
use crate::format::{bbolt, index};
use crate::report::Reporter;

/// Adds the index files on the ingester's disk to the catalog. Returns whether the ingester has written its whole index
/// to files, as it does when it stops cleanly.
pub(super) async fn add_local_files(catalog: &mut Catalog, config: &Config) -> Result<bool> {
    let directories = config.active_index_dirs();
    let mut is_complete = directories.iter().any(|path| path.is_dir()) && config.options.wal_dirs.is_empty();
    for directory in directories {
        for object in
            Store::Directory(directory).objects().await?.into_iter().filter(|object| object.bytes > 0)
        {
            let mut folders = object.name.rsplit('/').skip(1);
            if folders.clone().any(|folder| folder == "wal") {
                is_complete = false;
            } else if let Some(day) = folders.next().and_then(day_of_table) {
                catalog.index.entry(day).or_default().push(IndexFile {
                    object,
                    tenant: None,
                    listing: Listing::Local,
                });
            }
        }
    }
    Ok(is_complete)
}

fn day_of_table(name: &str) -> Option<Day> {
    let digits = name.get(name.len().checked_sub(5)?..)?;
    digits.parse::<u16>().ok().map(|day| Day(day.into()))
}

/// Flags the chunks that the compactor has removed from the index but not deleted yet.
pub(super) async fn read_marks(catalog: &Catalog, config: &Config, reporter: &Reporter) -> Result<()> {
    let files = Store::Directory(config.compactor_dir().join("retention")).objects().await?;
    for file in files.iter().filter(|file| file.name.contains("markers/") && file.bytes > 0) {
        let mark = |_: &[u8], name: &[u8]| {
            if let Some(chunk) =
                ChunkKey::parse(str::from_utf8(name)?).and_then(|(tenant, key, _)| catalog.find(&tenant, key))
            {
                chunk.is_marked.set(true);
            }
            Ok(())
        };
        if let Err(error) = file.read().await.and_then(|data| bbolt::visit(&data, mark)) {
            reporter.warn(format!("cannot read the deletion marks in `{}`: {error:#}", file.path()));
        }
    }
    Ok(())
}

/// Reads the index day by day.
#[derive(Debug, Default)]
pub(crate) struct IndexReader {
    /// The hashes of the chunks that have been reported as missing.
    missing: HashSet<u64>,
    hasher: RandomState,
}

impl IndexReader {
    /// Sets the `listing` of the day's chunks, and reports the listed chunks that do not exist. Returns whether the day
    /// has an uploaded index and all its files are intact.
    pub(crate) async fn read_day(
        &mut self,
        day: Day,
        catalog: &Catalog,
        selection: &Selection,
        reporter: &Reporter,
    ) -> Result<bool> {
        let files = catalog.index.get(&day).map_or(&[][..], Vec::as_slice);
        let times = selection.clip(day.timestamps());
        let mut is_intact = files.iter().any(|file| file.listing == Listing::Uploaded);
        for file in files
            .iter()
            .filter(|file| file.tenant.as_deref().is_none_or(|tenant| selection.has_tenant(tenant)))
        {
            let mut visit = |tenant: &str, key: ChunkKey| {
                if !selection.has_tenant(tenant) || !key.overlaps(&times) {
                    return;
                }
                if let Some(chunk) = catalog.find(tenant, key) {
                    chunk.listing.update(|listing| listing.max(file.listing));
                } else if file.listing == Listing::Uploaded
                    && self.missing.insert(self.hasher.hash_one((tenant, key)))
                {
                    reporter.error(format!(
                        "missing chunk `{}`: the index of {day} lists it",
                        catalog.path(tenant, key)
                    ));
                }
            };
            let data = file.object.read().await.and_then(plain_file);
            match data.and_then(|data| index::visit(&data, file.tenant.as_deref(), &mut visit)) {
                Ok(()) => {}
                Err(error) if is_outage(&error) => return Err(error),
                Err(error) => {
                    is_intact = false;
                    let path = file.object.path();
                    reporter.warn(format!(
                        "damaged index file `{path}`: {error:#}; importing the chunks of {day} without it"
                    ));
                }
            }
        }
        Ok(is_intact)
    }
}
