//! Caches on the local disk what queries read from remote stores.
//!
//! A miss fetches the whole aligned window around it, because a request takes longer than a megabyte, and queries over
//! many streams read something from every window. The pages of a pack are records in a column file, which gives each a
//! checksum and lets the eviction of columns manage them.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::try_join_all;
use grapevine_base::runtime::exec::{Exec, Lane, lock};
use grapevine_storage::chunk_store::{ChunkStore, StoreError};
use grapevine_storage::columns::{ColumnKey, ColumnStore};
use grapevine_storage::index::{Day, Index, PackId};
use tokio::time::timeout;

use super::stream_parts::PackedChunk;

/// The key of a pack's pages among its columns.
pub const PAGES: ColumnKey = ColumnKey::PAGES;
const PAGE_BYTES: u64 = 32 << 10;
const WINDOW_BYTES: u64 = 1 << 20;
/// The maximum number of windows that are fetched at once.
const FETCHES_MAX: usize = 32;

/// The read cache of a node.
#[derive(Debug)]
pub struct ReadCache {
    index: Arc<Index>,
    exec: Exec,
    /// The bytes that may still be written.
    room: AtomicU64,
    is_enabled: AtomicBool,
    /// Each window has one of these locks, so that it is fetched once.
    fetching: [tokio::sync::Mutex<()>; FETCHES_MAX],
    writing: Mutex<()>,
}

/// A pack in the cache.
#[derive(Clone, Copy)]
struct Place {
    day: Day,
    pack: PackId,
    bytes: u64,
}

impl Place {
    fn of(chunk: &PackedChunk) -> Self {
        Place { day: Day::of(chunk.chunk.first_ts), pack: chunk.pack, bytes: chunk.record.bytes }
    }
}

impl ReadCache {
    /// Creates a cache that stores nothing until it gets room.
    pub fn new(index: Arc<Index>, exec: Exec) -> Self {
        ReadCache {
            index,
            exec,
            room: AtomicU64::new(0),
            is_enabled: AtomicBool::new(false),
            fetching: Default::default(),
            writing: Mutex::default(),
        }
    }

    /// Sets the number of bytes that may be added. Without any, the cache is empty and is not read.
    pub fn set_room(&self, bytes: u64) {
        self.room.store(bytes, Ordering::Relaxed);
        self.is_enabled.store(bytes > 0, Ordering::Relaxed);
    }

    /// Reads ranges of a chunk's pack.
    pub(super) async fn read(
        self: &Arc<Self>,
        store: &ChunkStore,
        chunk: &PackedChunk,
        ranges: &[Range<u64>],
    ) -> Result<Vec<Bytes>, StoreError> {
        let (place, key) = (Place::of(chunk), chunk.record.object_key.as_str());
        if self.is_enabled.load(Ordering::Relaxed) && ranges.iter().all(|range| range.end <= place.bytes) {
            if let Some(parts) = self.load(place, ranges).await {
                return Ok(parts);
            }
            let windows: BTreeSet<u64> = ranges
                .iter()
                .flat_map(|range| range.start / WINDOW_BYTES..range.end.div_ceil(WINDOW_BYTES))
                .collect();
            let fetches: Vec<_> =
                windows.into_iter().map(|window| self.fill(store, key, place, window)).collect();
            match try_join_all(fetches).await {
                // A truncated object may still have the ranges.
                Err(error) if error.kind != grapevine_storage::chunk_store::ErrorKind::Invalid => {
                    return Err(error);
                }
                _ => {}
            }
            if let Some(parts) = self.load(place, ranges).await {
                return Ok(parts);
            }
        }
        store.get_ranges(key, ranges).await
    }

    /// Deletes the pages of a pack, which may have come from a damaged object.
    pub(super) fn discard(&self, chunk: &PackedChunk) {
        let files = self.is_enabled.load(Ordering::Relaxed).then(|| self.files(Place::of(chunk)));
        // There usually is no file.
        files.flatten().into_iter().for_each(|files| drop(files.remove(chunk.pack, PAGES)));
    }

    fn files(&self, place: Place) -> Option<ColumnStore> {
        Some(self.index.day(place.day).ok()??.columns().clone())
    }

    async fn load(self: &Arc<Self>, place: Place, ranges: &[Range<u64>]) -> Option<Vec<Bytes>> {
        let (this, ranges) = (self.clone(), ranges.to_vec());
        let load = move || {
            let file = this.files(place)?.open(place.pack, PAGES)?;
            let part = |range: Range<u64>| {
                let mut part: Vec<u8> = Vec::new();
                for page in range.start / PAGE_BYTES..range.end.div_ceil(PAGE_BYTES) {
                    let (bytes, start) =
                        (file.read(u32::try_from(page).ok()?, 0..1)?.pop()?, page * PAGE_BYTES);
                    part.extend_from_slice(bytes.get(
                        range.start.saturating_sub(start) as usize
                            ..(range.end - start).min(PAGE_BYTES) as usize,
                    )?);
                }
                Some(Bytes::from(part))
            };
            ranges.into_iter().map(part).collect()
        };
        self.exec.run(Lane::Disk, load).await
    }

    async fn fill(
        self: &Arc<Self>,
        store: &ChunkStore,
        key: &str,
        place: Place,
        window: u64,
    ) -> Result<(), StoreError> {
        let range = window * WINDOW_BYTES..place.bytes.min((window + 1) * WINDOW_BYTES);
        // A query whose worker is not being polled, or a store that hangs, must not hold up other queries for long.
        let turn = self.fetching[(place.pack.0 as u64).wrapping_add(window) as usize % FETCHES_MAX].lock();
        let Ok(_turn) = timeout(Duration::from_secs(2), turn).await else { return Ok(()) };
        if self.room.load(Ordering::Relaxed) < range.end - range.start
            || self.load(place, std::slice::from_ref(&range)).await.is_some()
        {
            return Ok(());
        }
        let (this, first, bytes) =
            (self.clone(), range.start / PAGE_BYTES, store.get_range(key, range).await?);
        let write = move || {
            let _writing = lock(&this.writing);
            let written = this.files(place).and_then(|files| {
                let (file, pages) = (
                    files.create(place.pack, PAGES).ok()?,
                    u32::try_from(place.bytes.div_ceil(PAGE_BYTES)).ok()?,
                );
                let numbered = (first as u32..).zip(bytes.chunks(PAGE_BYTES as usize));
                numbered
                    .map(|(number, page)| file.write(pages, number, 0, &[bytes.slice_ref(page)]).ok())
                    .sum::<Option<u64>>()
            });
            // After a failure, nothing is stored until the room has been measured again.
            this.room.store(
                this.room.load(Ordering::Relaxed).saturating_sub(written.unwrap_or(u64::MAX)),
                Ordering::Relaxed,
            );
        };
        self.exec.run(Lane::Disk, write).await;
        Ok(())
    }
}
