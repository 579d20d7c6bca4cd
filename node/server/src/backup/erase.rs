//! Removes the lines of processed delete requests from the packs of a backup, before a restore copies them, and
//! finds the matching lines that are newer than the backup.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Result;
use grapevine_base::config::Config;
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::Lane;
use grapevine_ingest::deletes::DeleteRequest;
use grapevine_ingest::deletes::matcher::{Deletion, Eraser};
use grapevine_ingest::ingester::packs::pack_name::PackName;
use grapevine_ingest::ingester::packs::records::object_key;
use grapevine_ingest::ingester::packs::spool::Spool;
use grapevine_storage::chunk_store::ChunkStore;
use grapevine_storage::index::Day;
use grapevine_storage::pack::{Level, PackReader, matches_any_entry};
use grapevine_storage::stream::StreamId;

use super::copy::{Fault, Origin, check};
use super::manifest::pack_object;

/// The bytes that are read from the backup at a time.
const PIECE_BYTES: u64 = 8 << 20;

/// What is left of a pack.
pub(super) enum Remainder {
    All,
    Nothing,
    /// A new pack with this key, in a file of the spool.
    Part(String, PathBuf),
}

impl Remainder {
    pub(super) async fn remove_file(&self, env: &Env) -> std::io::Result<()> {
        let Remainder::Part(_, path) = self else { return Ok(()) };
        let path = path.clone();

        env.exec.run(Lane::Disk, move || std::fs::remove_file(path)).await
    }
}

/// A downloaded pack that has lines to delete.
struct Matching {
    tenant: String,
    day: Day,
    pack: PackReader<File>,
    streams: BTreeSet<StreamId>,
    deletions: Vec<Arc<Deletion>>,
    spool: Spool,
}

/// The deletions of one restore, each with its tenant.
pub(super) struct Erasure(Vec<(String, Arc<Deletion>)>);

impl Erasure {
    pub(super) fn new(config: &Config, requests: &[DeleteRequest]) -> Result<Self> {
        let limits = config.tenant_limits();
        let compile = |request: &DeleteRequest| {
            let deletion = Deletion::compile(request, limits.of(&request.tenant));
            Ok((request.tenant.clone(), Arc::new(deletion.map_err(anyhow::Error::msg)?)))
        };

        Ok(Erasure(requests.iter().map(compile).collect::<Result<_>>()?))
    }

    /// Whether any of these packs of a store has a line to delete.
    pub(super) async fn matches_any(&self, env: &Env, store: &ChunkStore, keys: &[String]) -> Result<bool> {
        for key in keys {
            if self.open_if_matching(env, store, key, key).await?.is_some() {
                return Ok(true);
            }
        }

        Ok(false)
    }

    /// Downloads the pack `key` from an object, and returns it if it is intact and has a line to delete.
    async fn open_if_matching(
        &self,
        env: &Env,
        store: &ChunkStore,
        object: &str,
        key: &str,
    ) -> Result<Option<Matching>> {
        let Some(PackName { tenant, day, .. }) = PackName::parse(key) else { return Ok(None) };
        let times = day.timestamps();
        let own = self
            .0
            .iter()
            .filter(|(of, deletion)| of == tenant && deletion.overlaps(*times.start(), *times.end()));
        let deletions: Vec<Arc<Deletion>> = own.map(|(_, deletion)| deletion.clone()).collect();
        if deletions.is_empty() {
            return Ok(None);
        }

        let dir = env.data_dir.join("spool");
        let spool = env.exec.run(Lane::Disk, move || Spool::open(&dir)).await?;
        let source = spool.temporary();
        if !download(env, store, object, key, source.clone()).await? {
            return Ok(None);
        }

        let tenant = tenant.to_owned();
        let open = move || {
            let pack = PackReader::open(File::open(&source)?)?;
            std::fs::remove_file(source)?;

            let streams: BTreeSet<_> = pack.directory()?.streams.iter().map(|stream| stream.id).collect();
            let matches = matches_any_entry(&pack, &mut Eraser::new(&deletions, &streams))?;
            anyhow::Ok(matches.then_some(Matching { tenant, day, pack, streams, deletions, spool }))
        };
        env.exec.run(Lane::Disk, open).await
    }

    /// Applies the deletions to a pack of the backup. A damaged pack is left to the copy, which reports it.
    pub(super) async fn apply(&self, env: &Env, place: &ChunkStore, key: &str) -> Result<Remainder> {
        let Some(matching) = self.open_if_matching(env, place, &pack_object(key), key).await? else {
            return Ok(Remainder::All);
        };

        let rewrite = move || {
            let Matching { tenant, day, pack, streams, deletions, spool } = matching;
            let rest =
                spool.sift(&tenant, day, &pack, &mut Eraser::new(&deletions, &streams), Level::default())?;
            let key = rest.map(|summary| object_key(&tenant, day, &summary));
            anyhow::Ok(key.map_or(Remainder::Nothing, |key| Remainder::Part(key.clone(), spool.path(&key))))
        };
        env.exec.run(Lane::Disk, rewrite).await
    }
}

/// Copies a pack to a file. Returns false if the object is missing or damaged.
async fn download(env: &Env, place: &ChunkStore, object: &str, key: &str, path: PathBuf) -> Result<bool> {
    match check(env, Origin::Object(place, object), key).await {
        Ok(_) => {}
        Err(Fault::Damaged | Fault::Missing) => return Ok(false),
        Err(fault) => anyhow::bail!("pack `{key}` {fault}"),
    }

    let bytes = place.head(object).await?.bytes;
    for start in (0..bytes).step_by(PIECE_BYTES as usize) {
        let piece = place.get_range(object, start..bytes.min(start + PIECE_BYTES)).await?;
        let path = path.clone();
        env.exec
            .run(Lane::Disk, move || File::options().create(true).append(true).open(path)?.write_all(&piece))
            .await?;
    }
    Ok(true)
}
