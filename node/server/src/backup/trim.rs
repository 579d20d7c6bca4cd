//! Removes the streams of other nodes from a restored pack, those that this node already has, and copies without room.
//!
//! Under a different ring nearly every pack has some streams of every node, so whole packs would fill each disk with
//! the whole backup. Rebalancing later splits the trimmed packs into parts that are identical on all replicas.

use std::collections::BTreeMap;
use std::fs::File;
use std::sync::Arc;

use anyhow::{Context, Result};
use grapevine_base::config::sections::server::Disk;
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::Lane;
use grapevine_cluster::token_ranges::TokenRangeSet;
use grapevine_ingest::ingester::packs::pack_name::PackName;
use grapevine_ingest::ingester::packs::records::object_key;
use grapevine_ingest::ingester::packs::spool::Spool;
use grapevine_storage::chunk_store::ChunkStore;
use grapevine_storage::pack::{PackReader, StreamEntry};

use super::stored_lines::StoredLines;
use crate::metadata::nodes::WaitingCopies;
use crate::metadata::nodes::holding::{FILE, Holding};
use crate::packs::disk_budget::budget::Budget;
use crate::packs::room;

/// Trims the packs of one restore, in the order of their keys.
pub(super) struct Trimmer<'a> {
    env: &'a Env,
    store: &'a ChunkStore,
    share: &'a TokenRangeSet,
    /// The packs that the node had before the restore, with their sizes.
    existing: &'a BTreeMap<String, u64>,
    /// The folder of the current tenant and day, and the lines of its existing packs.
    current: (String, Arc<StoredLines>),
    /// The copies for which the node had no room when it last ran, and the bytes that are left for them.
    waiting: WaitingCopies,
    room: u64,
    /// The lines of those that still do not fit.
    pub(super) lines_without_room: u64,
}

impl<'a> Trimmer<'a> {
    pub(super) async fn new(
        env: &'a Env,
        disk: &Disk,
        store: &'a ChunkStore,
        share: &'a TokenRangeSet,
        existing: &'a BTreeMap<String, u64>,
    ) -> Result<Self> {
        let waiting = Holding::load(FILE.read(env).await.ok().flatten().unwrap_or_default()).waiting();
        let measured = (env.clone(), store.clone());
        let usage = env.exec.run(Lane::Disk, move || room::store_usage(&measured.0, &measured.1)).await?;
        let room = Budget::without_eviction(disk, usage).copy_bytes_max(
            disk.size_max.0,
            existing.values().sum(),
            store.tiers().is_empty(),
        );

        Ok(Trimmer {
            env,
            store,
            share,
            existing,
            current: Default::default(),
            waiting,
            room,
            lines_without_room: 0,
        })
    }

    /// Replaces a new, verified pack in a local store with the streams that the node needs. Returns the number of lines in
    /// its share, or `None` if the pack stays as it is.
    pub(super) async fn trim(&mut self, key: &str) -> Result<Option<u64>> {
        assert!(!self.existing.contains_key(key), "a pack must not be compared with itself");
        let Trimmer { env, store, .. } = *self;
        let Some(path) = store.local_path(key) else { return Ok(None) };
        let name = PackName::parse(key).context("invalid pack name")?;

        let stored = self.stored_lines(&format!("{}/{}/", name.tenant, name.day)).await;
        let share = self.share.clone();
        let select = move || {
            let source = PackReader::open(File::open(path)?)?;
            let mut streams = source.directory()?.streams;
            let count = streams.len();

            streams.retain(|stream| share.holds(stream.id));
            let lines = lines_of(&streams);
            streams.retain(|stream| !stored.has_stream(&source, stream));
            anyhow::Ok((source, streams, count, lines))
        };
        let (source, mut streams, count, mut lines) = env.exec.run(Lane::Disk, select).await?;

        if self.waiting.days.contains(&name.day.0) && bytes_of(&streams) > self.room {
            let ranges = self.waiting.ranges();
            let left_out =
                lines_of(&Vec::from_iter(streams.extract_if(.., |stream| ranges.holds(stream.id))));
            self.lines_without_room += left_out;
            lines -= left_out;
        }
        self.room = self.room.saturating_sub(bytes_of(&streams));
        if streams.len() == count {
            return Ok(None);
        }

        if !streams.is_empty() {
            let tenant = name.tenant.to_owned();
            let day = name.day;
            let dir = env.data_dir.join("spool");
            let extract = move || {
                let spool = Spool::open(&dir)?;
                let key = object_key(&tenant, day, &spool.extract(&tenant, day, &source, &streams)?);
                anyhow::Ok((spool.path(&key), key))
            };

            let (spooled, part) = env.exec.run(Lane::Disk, extract).await?;
            store.put_file(&part, &spooled).await?;
            env.exec.run(Lane::Disk, move || std::fs::remove_file(spooled)).await?;
        }

        #[expect(clippy::disallowed_methods, reason = "the restore has just written this file")]
        store.delete(key).await?;
        Ok(Some(lines))
    }

    async fn stored_lines(&mut self, folder: &str) -> Arc<StoredLines> {
        if self.current.0 != folder
            && !injected::is("evicts-for-copies")
            && !injected::is("restores-stored-lines")
        {
            let keys: Vec<String> = self
                .existing
                .range(folder.to_owned()..)
                .map(|(key, _)| key.clone())
                .take_while(|key| key.starts_with(folder))
                .collect();
            self.current = (folder.to_owned(), Arc::new(StoredLines::read(self.env, self.store, keys).await));
        }
        self.current.1.clone()
    }
}

fn lines_of(streams: &[StreamEntry]) -> u64 {
    streams.iter().flat_map(|stream| &stream.chunks).map(|chunk| chunk.digest.count).sum()
}

/// The compressed text, with a quarter more for columns, filters and the index.
fn bytes_of(streams: &[StreamEntry]) -> u64 {
    let text: u64 = streams
        .iter()
        .flat_map(|stream| &stream.chunks)
        .map(|chunk| chunk.file_range().end - chunk.start)
        .sum();

    text + text / 4
}
