//! Another store of the same node as the destination of a [`handoff`](crate::packs::handoff).

use anyhow::{Result, ensure};
use grapevine_base::runtime::exec::Lane;
use grapevine_base::workers::worker::Worker;
use grapevine_ingest::ingester::damage::verify::{Condition, verify_object};
use grapevine_storage::chunk_store::ChunkStore;
use grapevine_storage::index::PackId;

use crate::packs::handoff::{Destination, IndexedPack};
use crate::packs::removal::Remover;
use crate::packs::storage::{DamagedInput, Place, Storage};

pub(super) struct OtherStore<'a> {
    storage: &'a Storage,
    worker: &'a Worker,
    from: ChunkStore,
    to: ChunkStore,
    place: Place<'a>,
    /// The packs that were uploaded. The others were verified instead, because another node had uploaded them.
    uploaded: Vec<PackId>,
    pub(super) is_source_damaged: bool,
}

impl<'a> OtherStore<'a> {
    pub(super) async fn new(
        storage: &'a Storage,
        worker: &'a Worker,
        from: Place<'_>,
        to: Place<'a>,
    ) -> Result<Self> {
        Ok(OtherStore {
            storage,
            worker,
            from: storage.readable(from).await?,
            to: storage.owned(to).await?,
            place: to,
            uploaded: Vec::new(),
            is_source_damaged: false,
        })
    }

    async fn condition(&self, pack: &IndexedPack) -> Result<Condition> {
        let object = (pack.record.object_key.as_str(), pack.id.0);
        Ok(verify_object(&self.storage.env.exec, &self.to, object, Some(self.worker)).await?)
    }

    /// Returns false if the source is damaged or missing.
    async fn upload(&self, pack: &IndexedPack, target: &Condition) -> Result<bool> {
        let key = &pack.record.object_key;
        // If the target has a bad copy, the report may be about that one.
        if *target == Condition::Missing && !self.storage.damage.is_healthy(key) {
            return Ok(false);
        }

        let mut copies = Vec::new();
        let uploaded = match self.storage.local_copy_from(&self.from, &pack.record, &mut copies).await {
            Ok(file) => self.to.put_file(key, &file).await.map(|()| true).map_err(anyhow::Error::from),
            Err(error) if error.is::<DamagedInput>() => Ok(false),
            Err(error) => Err(error),
        };
        self.storage.remove_copies(copies).await?;
        uploaded
    }

    /// Whether a pack has left the index, and its object has been deleted.
    async fn is_deleted(&self, pack: &IndexedPack) -> Result<bool> {
        let IndexedPack { index, id, record } = pack.clone();
        let look = move || {
            anyhow::Ok(
                index.is_gone(id)?
                    && index.read(|snapshot| snapshot.pack(id))?.is_none()
                    && index.marked_for_deletion()?.iter().all(|(key, _)| *key != record.object_key),
            )
        };
        let _turn = self.storage.turn.lock().await;
        self.storage.env.exec.run(Lane::Disk, look).await
    }
}

#[async_trait::async_trait]
impl Destination for OtherStore<'_> {
    async fn copy(&mut self, batch: &mut Vec<IndexedPack>) -> Result<()> {
        for pack in std::mem::take(batch) {
            let target = self.condition(&pack).await?;
            if target == Condition::Intact {
                batch.push(pack);
            } else if self.upload(&pack, &target).await? {
                self.uploaded.push(pack.id);
                batch.push(pack);
            } else if self.condition(&pack).await? != Condition::Intact && !self.is_deleted(&pack).await? {
                // Otherwise another node has moved the pack meanwhile, or this node has deleted it.
                self.is_source_damaged = true;
            }
        }
        Ok(())
    }

    async fn verify(&mut self, batch: &mut Vec<IndexedPack>) -> Result<()> {
        for pack in batch.iter() {
            if !self.uploaded.contains(&pack.id) || injected::is("deletes-before-verifying") {
                continue;
            }
            let key = &pack.record.object_key;
            let condition = self.condition(pack).await?;
            ensure!(
                condition == Condition::Intact,
                "failed to verify the copy of `{key}`: {}",
                condition.reason()
            );

            if !self.storage.damage.is_healthy(key) {
                self.storage.damage.recheck(key);
            }

            // Retention or a delete request may have removed the pack during the upload.
            if self.is_deleted(pack).await? {
                Remover::lock(self.storage).await.delete_if_obsolete(key, self.place).await?;
            }
        }
        Ok(())
    }

    async fn confirm(&mut self, batch: &mut Vec<IndexedPack>) -> Result<()> {
        for pack in batch.iter() {
            let key = &pack.record.object_key;
            let paths = [&self.from, &self.to].map(|store| store.local_path(key));
            let resolve = move || paths.map(|path| path?.canonicalize().ok());
            let [source, copy] = self.storage.env.exec.run(Lane::Disk, resolve).await;
            ensure!(
                source.is_none() || source != copy,
                "a symbolic link leads both stores to the same file `{key}`; remove the link"
            );
        }
        Ok(())
    }
}
