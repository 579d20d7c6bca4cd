//! Finds out whether a node already has the lines of a restored stream, although they were split or compacted since the backup.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::Path;
use std::sync::Arc;

use anyhow::Result;
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::Lane;
use grapevine_ingest::ingester::seal::with_sealer;
use grapevine_storage::chunk_store::ChunkStore;
use grapevine_storage::entry::Digest;
use grapevine_storage::pack::seal::SealedChunk;
use grapevine_storage::pack::{ChunkEntry, Level, PackReader, StreamEntry, dedup_merge};
use grapevine_storage::stream::StreamId;

use super::copy::{Origin, check};

/// A chunk that overlaps more stored ones counts as new. This limits the memory of a comparison.
const OVERLAPS_MAX: usize = 32;

/// The chunks in some packs of one tenant and day.
#[derive(Debug, Default)]
pub(super) struct StoredLines(BTreeMap<StreamId, Vec<(Arc<Path>, ChunkEntry)>>);

impl StoredLines {
    /// Reads the directories of those packs that are on a local disk and intact.
    pub(super) async fn read(env: &Env, store: &ChunkStore, keys: Vec<String>) -> Self {
        let store = store.primary();
        let mut stored = StoredLines::default();

        for key in keys {
            let Some(path) = store.local_file(&key).map(Arc::<Path>::from) else { continue };
            if check(env, Origin::Object(&store, &key), &key).await.is_err() {
                continue;
            }

            let file = path.clone();
            let streams =
                env.exec.run(Lane::Disk, move || anyhow::Ok(open(&file)?.directory()?.streams)).await;
            for StreamEntry { id, chunks, .. } in streams.unwrap_or_default() {
                stored.0.entry(id).or_default().extend(chunks.into_iter().map(|chunk| (path.clone(), chunk)));
            }
        }
        stored
    }

    /// Whether every line of a pack is among them. It blocks.
    pub(super) fn has_pack(&self, path: &Path) -> bool {
        open(path).is_ok_and(|pack| {
            pack.directory()
                .is_ok_and(|directory| directory.streams.iter().all(|stream| self.has_stream(&pack, stream)))
        })
    }

    /// The same for one stream. After an error, the lines count as new.
    pub(super) fn has_stream(&self, pack: &PackReader<File>, stream: &StreamEntry) -> bool {
        stream.chunks.iter().all(|chunk| self.has_chunk(pack, stream.id, chunk).unwrap_or(false))
    }

    fn has_chunk(&self, pack: &PackReader<File>, stream: StreamId, chunk: &ChunkEntry) -> Result<bool> {
        let of_stream = self.0.get(&stream).into_iter().flatten();
        let overlapping: Vec<_> = of_stream
            .filter(|(_, other)| other.first() <= chunk.last() && chunk.first() <= other.last())
            .collect();
        if overlapping.iter().any(|(_, other)| other.digest == chunk.digest) {
            return Ok(true);
        }
        if !(1..=OVERLAPS_MAX).contains(&overlapping.len()) {
            return Ok(false);
        }

        let merge = |chunks| with_sealer(Level::default(), |sealer| dedup_merge(stream, chunks, sealer));
        let stored = overlapping.iter().map(|(path, other)| Ok(open(path)?.chunk(other)?));
        let mut chunks = merge(stored.collect::<Result<_>>()?)?;
        let before = digest_of(&chunks);

        chunks.push(pack.chunk(chunk)?);
        Ok(digest_of(&merge(chunks)?) == before)
    }
}

fn open(path: &Path) -> Result<PackReader<File>> {
    Ok(PackReader::open(File::open(path)?)?)
}

fn digest_of(chunks: &[SealedChunk]) -> Digest {
    let mut all = Digest::default();
    chunks.iter().for_each(|chunk| all.merge(chunk.digest));
    all
}
