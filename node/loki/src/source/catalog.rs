//! The list of all chunks, index files and delete request databases in the object stores.

use std::cell::Cell;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::path::Path;

use anyhow::{Context, Result};
use futures_util::future::BoxFuture;
use grapevine_storage::chunk_store::StoreLocation;
use grapevine_storage::index::Day;

use super::store::{Object, Store};
use super::tls::warn_if_unverified;
use crate::config::Config;
use crate::config::stores::Candidate;
use crate::format::key::{ChunkKey, Naming};
use crate::report::{Event, Reporter};

/// The number of objects between two progress events.
const LISTED_STEP: u64 = 10_000;

/// The part of a store to import.
#[derive(Clone, Debug)]
pub struct Selection {
    /// The tenants. An empty set selects all.
    pub tenants: BTreeSet<String>,
    /// The times of the entries, in nanoseconds.
    pub times: RangeInclusive<i64>,
}

impl Selection {
    pub(crate) fn has_tenant(&self, tenant: &str) -> bool {
        self.tenants.is_empty() || self.tenants.contains(tenant)
    }

    /// The selected part of a time range.
    pub(crate) fn clip(&self, times: RangeInclusive<i64>) -> RangeInclusive<i64> {
        *times.start().max(self.times.start())..=*times.end().min(self.times.end())
    }

    /// The first and last selected day of a chunk.
    pub(crate) fn days(&self, key: ChunkKey) -> (Day, Day) {
        let (first, last) = self.clip(key.first()..=key.last()).into_inner();
        (Day::of(first), Day::of(last))
    }
}

/// Which index lists a chunk on the day that is being imported.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Listing {
    #[default]
    None,
    /// Only a file on the ingester's disk, which may be outdated.
    Local,
    Uploaded,
}

#[derive(Debug)]
pub(crate) struct Chunk {
    pub(crate) key: ChunkKey,
    pub(crate) bytes: u32,
    store: u8,
    naming: Naming,
    pub(crate) listing: Cell<Listing>,
    /// Whether the compactor has marked it for deletion.
    pub(crate) is_marked: Cell<bool>,
    /// Whether it has been reported as unreadable.
    pub(crate) is_damaged: Cell<bool>,
    /// Whether it has been counted as missing from the index.
    pub(crate) is_counted: Cell<bool>,
}

// This size decides how much memory a large store needs.
const _: () = assert!(size_of::<Chunk>() == 40);

#[derive(Debug)]
pub(crate) struct IndexFile {
    pub(crate) object: Object,
    /// The tenant whose folder contains the file.
    pub(crate) tenant: Option<String>,
    pub(crate) listing: Listing,
}

#[derive(Debug, Default)]
pub(crate) struct Catalog {
    /// The stores that contain any of the objects.
    pub(crate) stores: Vec<Store>,
    /// The selected chunks of each tenant, sorted by key. Tenants that are not selected have an empty list.
    pub(crate) chunks: BTreeMap<String, Vec<Chunk>>,
    /// The first and last day of all chunks, whether or not they are selected.
    pub(crate) days: Option<(Day, Day)>,
    pub(crate) index: BTreeMap<Day, Vec<IndexFile>>,
    pub(crate) delete_requests: Vec<Object>,
}

impl Catalog {
    pub(crate) async fn list(config: &Config, selection: &Selection, reporter: &Reporter) -> Result<Catalog> {
        let mut catalog = Catalog::default();
        let mut listed: Vec<(StoreLocation, bool)> = Vec::new();
        for candidates in config.stores()? {
            for candidate in &candidates {
                if !listed.iter().any(|(location, _)| *location == candidate.location) {
                    listed.push((
                        candidate.location.clone(),
                        catalog.add(candidate, config, selection, reporter).await?,
                    ));
                }
            }
            if !candidates.iter().any(|candidate| listed.contains(&(candidate.location.clone(), true))) {
                report_empty(&candidates, reporter)?;
            }
        }
        for chunks in catalog.chunks.values_mut() {
            // Of two copies, the shorter one is truncated.
            chunks.sort_unstable_by_key(|chunk| (chunk.key, Reverse(chunk.bytes)));
            chunks.dedup_by_key(|chunk| chunk.key);
            chunks.shrink_to_fit();
        }
        Ok(catalog)
    }

    /// Lists one store, and returns whether it has any of Loki's objects.
    async fn add(
        &mut self,
        candidate: &Candidate,
        config: &Config,
        selection: &Selection,
        reporter: &Reporter,
    ) -> Result<bool> {
        let store = Store::open(&candidate.location, &candidate.trust)?;
        warn_if_unverified(&candidate.trust, &store.path(""), reporter);
        let number = u8::try_from(self.stores.len()).context("there are more than 256 stores")?;
        let (tables, requests) = (config.index_prefixes(), config.delete_requests_prefix());
        let enter = |folder: &str| {
            let is_index = tables
                .iter()
                .chain([&requests])
                .any(|prefix| prefix.starts_with(folder) || folder.starts_with(prefix));
            let is_foreign = || candidate.is_guess && std::fs::read_dir(store.path(folder)).is_err();
            is_index || may_have_chunks(folder) && !is_foreign()
        };
        let mut found = 0;
        let mut visit = |name: &str, bytes: u64| {
            if let Some((tenant, key, naming)) = ChunkKey::parse(name) {
                let (first, last) = (Day::of(key.first()), Day::of(key.last()));
                self.days =
                    Some(self.days.map_or((first, last), |days| (days.0.min(first), days.1.max(last))));
                let is_selected = selection.has_tenant(&tenant) && key.overlaps(&selection.times);
                let (listing, is_marked, is_damaged, is_counted) = Default::default();
                let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
                let chunk =
                    Chunk { key, bytes, store: number, naming, listing, is_marked, is_damaged, is_counted };
                self.chunks.entry(tenant).or_default().extend(is_selected.then_some(chunk));
            } else if name.starts_with(&requests) {
                self.delete_requests.push(store.object(name, bytes));
            } else if let Some((day, tenant)) =
                tables.iter().find_map(|prefix| parse_table(name.strip_prefix(prefix)?))
            {
                let file =
                    IndexFile { object: store.object(name, bytes), tenant, listing: Listing::Uploaded };
                self.index.entry(day).or_default().push(file);
            } else {
                return;
            }
            found += 1;
            if found % LISTED_STEP == 0 {
                reporter.send(Event::Listed(found));
            }
        };
        store.list(&enter, &mut visit).await?;
        self.stores.extend((found > 0).then_some(store));
        Ok(found > 0)
    }

    pub(crate) fn of_tenant(&self, tenant: &str) -> &[Chunk] {
        self.chunks.get(tenant).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn of_fingerprint(&self, tenant: &str, fingerprint: u64) -> &[Chunk] {
        let chunks = self.of_tenant(tenant);
        let chunks = &chunks[chunks.partition_point(|chunk| fingerprint > chunk.key.fingerprint)..];
        &chunks[..chunks.partition_point(|chunk| fingerprint == chunk.key.fingerprint)]
    }

    pub(crate) fn find(&self, tenant: &str, key: ChunkKey) -> Option<&Chunk> {
        let chunks = self.of_tenant(tenant);
        chunks.binary_search_by_key(&key, |chunk| chunk.key).ok().map(|at| &chunks[at])
    }

    /// The full name of a chunk. A missing chunk is named like its neighbor.
    pub(crate) fn path(&self, tenant: &str, key: ChunkKey) -> String {
        let chunks = self.of_tenant(tenant);
        match chunks.get(chunks.partition_point(|chunk| chunk.key < key)).or(chunks.last()) {
            Some(like) => self.stores[usize::from(like.store)].path(&key.name(tenant, like.naming)),
            None => key.name(tenant, Naming { nested: true, base64: false, delimiter: b':' }),
        }
    }

    /// Reads up to `limit` bytes from the start of a chunk.
    pub(crate) fn read(
        &self,
        tenant: &str,
        chunk: &Chunk,
        limit: u32,
    ) -> BoxFuture<'static, Result<Vec<u8>>> {
        self.stores[usize::from(chunk.store)]
            .read(&chunk.key.name(tenant, chunk.naming), chunk.bytes.min(limit).into())
    }
}

/// Whether a folder is `TENANT/` or `TENANT/FINGERPRINT/`.
fn may_have_chunks(folder: &str) -> bool {
    let below = folder.trim_end_matches('/').split_once('/');
    below.is_none_or(|(_, fingerprint)| u64::from_str_radix(fingerprint, 16).is_ok())
}

/// Parses `DAY/FILE` or `DAY/TENANT/FILE`.
fn parse_table(name: &str) -> Option<(Day, Option<String>)> {
    let (day, rest) = name.split_once('/')?;
    Some((Day(day.parse::<u16>().ok()?.into()), rest.split_once('/').map(|(tenant, _)| tenant.to_owned())))
}

/// Reports a store without objects. That is normal if Loki has not flushed yet, but not if its directory is missing.
fn report_empty(candidates: &[Candidate], reporter: &Reporter) -> Result<()> {
    let has_guess = candidates.iter().any(|candidate| candidate.is_guess);
    let is_missing = |candidate: &Candidate| match &candidate.location {
        // A Loki that wrote to its working directory has not created the configured one.
        StoreLocation::Directory(path) if has_guess => {
            candidate.is_guess || !path.parent().is_some_and(Path::exists)
        }
        StoreLocation::Directory(path) => !path.exists(),
        StoreLocation::S3(_) => false,
    };
    let paths: Result<Vec<String>> =
        candidates.iter().map(|store| Ok(Store::open(&store.location, &store.trust)?.path(""))).collect();
    let message = format!("found no chunks in `{}`", paths?.join("` or `"));
    match candidates.iter().all(is_missing) {
        true => reporter.error(message),
        false => reporter.warn(message),
    }
    Ok(())
}
