//! Finds out whether an earlier snapshot has lines that the node has lost.
//!
//! Neither the names of packs nor their numbers of lines can tell: compaction renames packs, and new lines make up for lost
//! ones. So the lines of the packs that are gone are looked up in the current packs. Those that the node has removed on
//! purpose, or that belong to other nodes now, do not count.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anyhow::Result;
use grapevine_base::config::limits::Limits;
use grapevine_base::config::limits::retention::Retention;
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::Lane;
use grapevine_cluster::token_ranges::TokenRangeSet;
use grapevine_ingest::deletes::matcher::Deletion;
use grapevine_ingest::deletes::{DeleteRequest, file};
use grapevine_ingest::ingester::packs::pack_name::PackName;
use grapevine_storage::chunk_store::ChunkStore;
use grapevine_storage::entry::EntryHash;
use grapevine_storage::index::Day;
use grapevine_storage::pack::{BlockReader, ChunkEntry, SealedBlock, StreamEntry};
use grapevine_storage::stream::{Labels, StreamId};

use super::chunks::{BackedUpPack, ChunkReader};
use super::manifest::{Manifest, Pack, Snapshot};
use super::state::{self, DELETES};
use crate::packs::removal::removed_days::RemovedDays;

/// The chunks of one tenant and day.
type Chunks = BTreeMap<StreamId, Vec<(Arc<BackedUpPack>, ChunkEntry)>>;
/// The keys and sizes of packs, by tenant and day.
type PacksByDay<'a> = BTreeMap<(&'a str, Day), Vec<(&'a str, u64)>>;

/// The new snapshot, and the reasons for which it may have less than an earlier one.
pub(super) struct Comparison<'a> {
    pub(super) env: &'a Env,
    pub(super) place: &'a ChunkStore,
    pub(super) current: &'a Manifest,
    /// The token ranges that the node is meant to have.
    pub(super) share: TokenRangeSet,
    pub(super) removed_days: RemovedDays,
    /// The days that nodes of the cluster have evicted.
    pub(super) evicted_days: &'a BTreeSet<i32>,
    pub(super) retention: Retention,
    /// The time by which days expire, in nanoseconds.
    pub(super) now: i64,
}

impl Comparison<'_> {
    /// Stops at the first lost line.
    pub(super) async fn has_lost_lines_of(&self, earlier: &Manifest) -> Result<bool> {
        let current = by_day(self.current.packs.iter());
        let gone = by_day(earlier.packs.iter().filter(|(key, _)| !self.current.packs.contains_key(*key)));
        let requests = self.requests_since(&earlier.snapshot).await?;
        let mut reader = ChunkReader::new(self.place);

        // The latest days are the most likely to have lost lines.
        for ((tenant, day), packs) in gone.into_iter().rev() {
            if self.removed_days.get(&day.0) > earlier.snapshot.removed_days.get(&day.0)
                || self.evicted_days.contains(&day.0)
                || self.retention.is_day_expired(tenant, day, self.now)
            {
                continue;
            }

            let mut stored = Chunks::new();
            for (key, bytes) in current.get(&(tenant, day)).map_or(&[][..], Vec::as_slice) {
                let (pack, streams) = reader.open(key, *bytes).await?;
                for StreamEntry { id, chunks, .. } in streams {
                    stored
                        .entry(id)
                        .or_default()
                        .extend(chunks.into_iter().map(|chunk| (pack.clone(), chunk)));
                }
            }

            let deletions = requests.get(tenant).map_or(&[][..], Vec::as_slice);
            for (key, bytes) in packs {
                let (pack, streams) = reader.open(key, bytes).await?;
                for stream in streams {
                    if self.share.holds(stream.id)
                        && !self.retention.is_expired(tenant, &stream.labels, day, self.now)
                        && self.lacks_lines(&mut reader, (&pack, &stream), &stored, deletions).await?
                    {
                        return Ok(true);
                    }
                }
            }
        }
        Ok(false)
    }

    /// Whether a stream of a pack has a line that is neither stored nor deleted.
    async fn lacks_lines(
        &self,
        reader: &mut ChunkReader<'_>,
        (pack, stream): (&BackedUpPack, &StreamEntry),
        stored: &Chunks,
        deletions: &[Deletion],
    ) -> Result<bool> {
        let others = stored.get(&stream.id).map_or(&[][..], Vec::as_slice);
        let deletions = Vec::from_iter(deletions.iter().filter(|one| one.selects(&stream.labels)).cloned());

        for chunk in &stream.chunks {
            if others.iter().any(|(_, other)| other.digest == chunk.digest) {
                continue;
            }

            let blocks = reader.blocks(pack, chunk).await?;
            let mut wanted = self.hashes(blocks, stream.labels.clone(), deletions.clone()).await?;
            for (other_pack, other) in others {
                if !wanted.is_empty() && other.first() <= chunk.last() && chunk.first() <= other.last() {
                    let blocks = reader.blocks(other_pack, other).await?;
                    let found = self.hashes(blocks, stream.labels.clone(), Vec::new()).await?;
                    wanted.retain(|hash| !found.contains(hash));
                }
            }

            if !wanted.is_empty() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The hashes of the lines that none of the deletions covers.
    async fn hashes(
        &self,
        blocks: Vec<SealedBlock>,
        labels: Labels,
        deletions: Vec<Deletion>,
    ) -> Result<BTreeSet<EntryHash>> {
        let work = move || {
            let labels: Vec<(&str, &str)> = labels.iter().collect();
            let mut deletions = Vec::from_iter(deletions.iter().map(|deletion| deletion.stream(&labels)));
            let mut reader = BlockReader::new();
            let mut hashes = BTreeSet::new();

            for block in &blocks {
                reader.open(block)?.for_each(|entry| {
                    if !deletions.iter_mut().any(|deletion| deletion.covers(&entry)) {
                        hashes.insert(entry.hash());
                    }
                });
            }
            anyhow::Ok(hashes)
        };

        self.env.exec.run(Lane::Scan, work).await
    }

    /// The delete requests that may have removed lines since a snapshot, by tenant. If one was finished by then, the matching
    /// lines of that snapshot were pushed later.
    async fn requests_since(&self, earlier: &Snapshot) -> Result<BTreeMap<String, Vec<Deletion>>> {
        let before = self.requests(earlier).await?;
        let mut deletions: BTreeMap<String, Vec<Deletion>> = BTreeMap::new();

        for request in self.requests(&self.current.snapshot).await? {
            let was_finished = before.iter().any(|old| {
                (&old.tenant, &old.id) == (&request.tenant, &request.id)
                    && (old.has_new_lines() || (*old == request && !old.processed.is_empty()))
            });

            if !was_finished && !request.is_cancelled() {
                let deletion = Deletion::compile(&request, &Limits::default());
                deletions.entry(request.tenant).or_default().push(deletion.map_err(anyhow::Error::msg)?);
            }
        }
        Ok(deletions)
    }

    async fn requests(&self, snapshot: &Snapshot) -> Result<Vec<DeleteRequest>> {
        if !snapshot.state.contains_key(DELETES) {
            return Ok(Vec::new());
        }

        file::parse_file(&state::read_from_backup(self.place, snapshot, DELETES).await?, "")
    }
}

fn by_day<'a>(packs: impl Iterator<Item = (&'a String, &'a Pack)>) -> PacksByDay<'a> {
    let mut days = PacksByDay::new();
    for (key, pack) in packs {
        if let Some(name) = PackName::parse(key) {
            days.entry((name.tenant, name.day)).or_default().push((key.as_str(), pack.bytes));
        }
    }
    days
}
