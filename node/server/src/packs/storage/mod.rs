//! The maintenance workers' access to a node's packs: the index, the spool, the chunk store and pack
//! ownership.

mod places;
mod unchanged;

use std::fs::File;
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context;
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::Lane;
use grapevine_base::telemetry::metrics::Metrics;
use grapevine_ingest::ingester::damage::Damage;
use grapevine_ingest::ingester::damage::replicas::Replicas;
use grapevine_ingest::ingester::damage::verify::{Condition, verify_file};
use grapevine_ingest::ingester::packs::pack_name::PackName;
use grapevine_ingest::ingester::packs::spool::{Spool, SpoolError};
use grapevine_macros::compile_once;
use grapevine_storage::chunk_store::{ChunkStore, ErrorKind as StoreErrorKind, StoreError};
use grapevine_storage::index::{Day, DayIndex, Index, IndexError, PackId, PackRecord, Snapshot};
use grapevine_storage::stream::StreamId;

pub(crate) use self::places::Place;
pub(crate) use self::unchanged::{Memo, fingerprint};
use super::catalog::pack_footer::FooterReader;
use super::ownership::Ownership;
use crate::packs::claims::Claims;
use crate::packs::pending_scans::PendingScans;

/// The bytes that are fetched at a time from a remote chunk store.
const FETCH_BYTES: u64 = 8 << 20;

/// A pack failed its verification, so it must not be rewritten.
#[derive(Debug, thiserror::Error)]
#[error("the pack {id} cannot be used: {reason}")]
pub(crate) struct DamagedInput {
    pub(crate) id: PackId,
    reason: String,
}

/// The storage that all maintenance workers operate on.
#[derive(Debug)]
pub struct Storage {
    pub env: Env,
    pub index: Arc<Index>,
    pub store: ChunkStore,
    pub spool: Spool,
    pub ownership: Arc<dyn Ownership>,
    /// Where damaged packs are reported.
    pub(crate) damage: Arc<Damage>,
    /// Where intact copies come from; `None` on a single node.
    pub(crate) replicas: Option<Arc<dyn Replicas>>,
    /// Held by the worker that is modifying a day.
    pub(crate) turn: tokio::sync::Mutex<()>,
    /// The name of the chunk store, unless it is in the data directory.
    shared_name: Option<String>,
    /// `None` without such a store, and in commands that work on a stopped node.
    claims: Option<Claims>,
    pub(crate) scans: Arc<PendingScans>,
    pub(crate) metrics: Arc<Metrics>,
}

impl Storage {
    /// `store` is where packs are uploaded, and `spool` is where they wait. `ownership` decides which ones this node
    /// maintains.
    pub fn new(
        env: Env,
        index: Arc<Index>,
        store: ChunkStore,
        spool: Spool,
        ownership: Arc<dyn Ownership>,
    ) -> Self {
        Storage {
            env,
            index,
            store,
            spool,
            ownership,
            turn: tokio::sync::Mutex::default(),
            damage: Arc::default(),
            replicas: None,
            shared_name: None,
            claims: None,
            scans: Arc::default(),
            metrics: Metrics::new(),
        }
    }

    /// Reports damage to a node's registry, and repairs it from `replicas`.
    pub(crate) fn with_damage(self, damage: Arc<Damage>, replicas: Option<Arc<dyn Replicas>>) -> Self {
        Storage { damage, replicas, ..self }
    }

    /// Runs `work` with exclusive access to modify days.
    pub(crate) async fn alone<T>(&self, work: impl Future<Output = T>) -> T {
        let _turn = self.turn.lock().await;
        work.await
    }

    /// The days of the index, oldest first.
    pub(crate) async fn days(&self) -> anyhow::Result<Vec<Day>> {
        let index = self.index.clone();
        Ok(self.env.exec.run(Lane::Disk, move || index.days()).await?)
    }

    /// Opens the index of a day, if it has one.
    pub(crate) async fn open(&self, day: Day) -> Result<Option<Arc<DayIndex>>, IndexError> {
        let index = self.index.clone();
        self.env.exec.run(Lane::Disk, move || Index::day(&index, day)).await
    }

    /// Whether this node compacts and rewrites an indexed pack.
    pub(crate) async fn is_primary_of(
        &self,
        day: Day,
        id: PackId,
        object_key: &str,
    ) -> Result<bool, IndexError> {
        let (index, ownership, key) = (self.index.clone(), self.ownership.clone(), object_key.to_owned());
        if !ownership.has_own_store() {
            return Ok(ownership.maintains(&key));
        }
        let look = move || {
            let Some(day) = index.day(day)? else { return Ok(false) };
            day.read(|snapshot| {
                Ok(snapshot.pack(id)?.is_some()
                    && ownership.role(&key, &streams_of(snapshot, id)?).is_primary)
            })
        };
        self.env.exec.run(Lane::Disk, look).await
    }

    /// Returns a reader for pack footers and directories.
    pub(crate) fn footer_reader(&self) -> FooterReader {
        FooterReader { exec: self.env.exec.clone(), spool: self.spool.clone(), store: self.store.clone() }
    }

    /// A verified pack as a file. If that is a temporary copy, it is added to `copies`, for the caller to remove.
    ///
    /// A rewrite copies blocks without decompressing them. Without the verification, damage would get a new and valid
    /// content hash, and the result would replace the intact copies on other nodes.
    pub(crate) async fn local_copy(
        &self,
        record: &PackRecord,
        copies: &mut Vec<PathBuf>,
    ) -> anyhow::Result<PathBuf> {
        self.local_copy_from(&self.store, record, copies).await
    }

    /// Like [`Self::local_copy`], from one of the stores.
    #[compile_once]
    pub(crate) async fn local_copy_from(
        &self,
        store: &ChunkStore,
        record: &PackRecord,
        copies: &mut Vec<PathBuf>,
    ) -> anyhow::Result<PathBuf> {
        let key = &record.object_key;
        let id = PackId(PackName::parse(key).context("invalid pack name")?.content_hash);
        let is_of_object =
            |error: &StoreError| matches!(error.kind, StoreErrorKind::NotFound | StoreErrorKind::Invalid);
        let reason = match self.unverified_copy(store, record, copies).await {
            Ok(path) => match verify_file(&self.env.exec, path.clone(), id.0, None).await {
                Condition::Intact => return Ok(path),
                condition => condition.reason(),
            },
            Err(error) if error.downcast_ref().is_some_and(is_of_object) => format!("{error:#}"),
            Err(error) => return Err(error),
        };
        self.damage.suspect(key);
        Err(DamagedInput { id, reason }.into())
    }

    async fn unverified_copy(
        &self,
        store: &ChunkStore,
        record: &PackRecord,
        copies: &mut Vec<PathBuf>,
    ) -> anyhow::Result<PathBuf> {
        if let Some(path) = store.local_file(&record.object_key) {
            return Ok(path);
        }
        let path = self.spool.temporary();
        copies.push(path.clone());
        let mut at = 0;
        while at < record.bytes {
            let range = at..record.bytes.min(at + FETCH_BYTES);
            let bytes = store.get_range(&record.object_key, range).await?;
            at += bytes.len() as u64;
            let target = path.clone();
            let append = move || {
                let file = File::options().create(true).append(true).open(&target);
                let failed = |source| SpoolError::Io { action: "copy a pack to", path: target, source };
                file.and_then(|mut file| file.write_all(&bytes)).map_err(failed)
            };
            self.env.exec.run(Lane::Disk, append).await?;
        }
        Ok(path)
    }

    /// Removes the temporary copies that [`Self::local_copy`] created.
    pub(crate) async fn remove_copies(&self, copies: Vec<PathBuf>) -> anyhow::Result<()> {
        let remove = move || copies.iter().try_for_each(|path| remove(path));
        self.env.exec.run(Lane::Disk, remove).await.context("failed to remove temporary copies of packs")
    }
}

/// The indexed streams of a pack, sorted.
pub(crate) fn streams_of(snapshot: &Snapshot<'_>, id: PackId) -> Result<Vec<StreamId>, IndexError> {
    Ok(snapshot.places(id)?.chunk_by(|a, b| a.0 == b.0).map(|run| run[0].0).collect())
}

fn remove(path: &Path) -> std::io::Result<()> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// The indexed data of a day that a node holds only until other nodes return or take it over.
#[derive(Debug, Default, bincode::Encode, bincode::Decode)]
pub(crate) struct Temporary {
    pub(crate) bytes: u64,
    /// The packs that have nothing else.
    pub(crate) packs: Vec<PackId>,
}
