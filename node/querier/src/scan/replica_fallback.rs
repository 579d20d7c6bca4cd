//! Reads the chunks of a pack from other nodes while it is damaged, or while this node cannot reach its store.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use grapevine_base::runtime::exec::{Exec, Lane, lock};
use grapevine_ingest::ingester::damage::Damage;
use grapevine_ingest::ingester::damage::replicas::Replicas;
use grapevine_storage::pack::BlockReader;
use grapevine_storage::pack::column::Column;
use tokio::time::Instant;

use super::packs::{ChunkSource, Wanted, blocks, columns, fetched};
use super::stream_parts::PackedChunk;

/// How long a pack is read from other nodes after it was last needed. Meanwhile, all queries on this node take the
/// slower path that is meant for remote packs.
const ACTIVE_FOR: Duration = Duration::from_secs(60);

/// The packs that are read from other nodes.
#[derive(Debug)]
pub(crate) struct Fallback {
    damage: Arc<Damage>,
    replicas: Arc<dyn Replicas>,
    exec: Exec,
    /// When each pack was last needed, by object key.
    packs: Mutex<BTreeMap<String, Instant>>,
}

impl Fallback {
    pub(crate) fn new(damage: Arc<Damage>, replicas: Arc<dyn Replicas>, exec: Exec) -> Self {
        Fallback { damage, replicas, exec, packs: Mutex::default() }
    }

    /// Starts reading a pack from other nodes, if any can have a copy.
    pub(crate) fn add(&self, key: &str) {
        if !self.replicas.sources().is_empty() {
            lock(&self.packs).insert(key.to_owned(), Instant::now());
        }
    }

    /// Whether any pack is read from other nodes.
    pub(crate) fn is_active(&self) -> bool {
        let mut packs = lock(&self.packs);
        // This is called for each stream of a query, so it stops at the first pack that is still needed.
        while let Some(first) = packs.first_entry() {
            if first.get().elapsed() < ACTIVE_FOR && !self.damage.is_healthy(first.key()) {
                return true;
            }
            first.remove();
        }
        false
    }

    /// Whether this pack is read from other nodes.
    pub(crate) fn covers(&self, key: &str) -> bool {
        lock(&self.packs).contains_key(key) && !self.damage.is_healthy(key)
    }

    /// Reads chunks of one pack, each from the first node that has it intact. `ranges` are those of each chunk.
    pub(crate) async fn read(
        &self,
        wanted: &[(&PackedChunk, Wanted)],
        ranges: &[Vec<Range<u64>>],
    ) -> Vec<Option<ChunkSource>> {
        wanted.iter().take(1).for_each(|(chunk, _)| self.add(&chunk.record.object_key));
        self.read_from(self.replicas.sources(), wanted, ranges).await
    }

    /// Reads all these chunks of one pack from a node that has a copy, or that can still reach the store.
    pub(crate) async fn read_in_outage(
        &self,
        wanted: &[(&PackedChunk, Wanted)],
        ranges: &[Vec<Range<u64>>],
    ) -> Option<Vec<ChunkSource>> {
        let reader = self.replicas.find_reader(&wanted.first()?.0.record.object_key).await?;
        self.read_from(vec![reader], wanted, ranges).await.into_iter().collect()
    }

    async fn read_from(
        &self,
        nodes: Vec<SocketAddr>,
        wanted: &[(&PackedChunk, Wanted)],
        ranges: &[Vec<Range<u64>>],
    ) -> Vec<Option<ChunkSource>> {
        let mut sources = vec![None; wanted.len()];
        let Some(record) = wanted.first().map(|(chunk, _)| chunk.record.clone()) else { return sources };

        for from in nodes {
            let missing: Vec<usize> = (0..wanted.len()).filter(|n| sources[*n].is_none()).collect();
            if missing.is_empty() {
                break;
            }
            let requested: Vec<Range<u64>> = missing.iter().flat_map(|n| ranges[*n].clone()).collect();
            let Some(parts) = self.replicas.read_ranges(from, &record.object_key, &requested).await else {
                continue;
            };
            let (mut parts, mut received) = (parts.into_iter(), Vec::new());
            for n in missing {
                let source =
                    fetched(&record, ranges[n].iter().map(|range| range.start).zip(&mut parts).collect());
                received.push((n, wanted[n].0.clone(), wanted[n].1.clone(), source));
            }
            let verify = move || {
                let mut reader = BlockReader::new();
                received.retain(|(_, chunk, wanted, source)| is_intact(chunk, wanted, source, &mut reader));
                received
            };
            for (n, _, _, source) in self.exec.run(Lane::Scan, verify).await {
                sources[n] = Some(source);
            }
        }
        sources
    }
}

/// Whether the wanted part of a chunk passes all its checksums.
fn is_intact(chunk: &PackedChunk, wanted: &Wanted, source: &ChunkSource, reader: &mut BlockReader) -> bool {
    if wanted.text {
        let blocks = blocks(chunk, source, wanted.blocks.clone());
        return blocks.is_ok_and(|blocks| blocks.iter().all(|block| reader.open(block).is_ok()));
    }
    let Ok((entry, columns)) = columns(chunk, source) else { return false };
    let column = |block| entry.column_range(block).and_then(|range| columns.get(range));
    wanted.blocks.clone().all(|block| column(block).is_some_and(|column| Column::parse(column).is_ok()))
}
