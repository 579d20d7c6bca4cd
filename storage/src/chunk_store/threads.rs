//! Limits the threads that one directory store can occupy.
//!
//! A system call on a hard NFS mount blocks until the server returns, and no timeout frees its thread. An operation therefore
//! keeps its slot until it really ends. One whose caller gives up before it has a slot never starts.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::{BoxFuture, Either, select};
use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt, StreamExt, TryStreamExt};
use object_store::path::Path as Key;
use object_store::{
    CopyOptions, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore, ObjectStoreExt,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use tokio::sync::{Semaphore, oneshot};

/// The concurrent operations of one store. A small node has 32 threads for all its stores and its other work.
pub(super) const THREADS_MAX: usize = 6;
/// The entries of a listing that one operation reads.
const PAGE_ENTRIES: usize = 1000;

/// The slots of one store. Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct Threads(Arc<Semaphore>);

impl Default for Threads {
    fn default() -> Self {
        Threads(Arc::new(Semaphore::new(THREADS_MAX)))
    }
}

impl Threads {
    pub(super) async fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T> {
        self.run(async { Ok(tokio::task::spawn_blocking(work).await?) }.boxed()).await
    }

    /// Runs an operation in its own task, so that a caller which is not polled holds no slot.
    async fn run<T: Send + 'static>(&self, operation: BoxFuture<'static, Result<T>>) -> Result<T> {
        let (mut sender, receiver) = oneshot::channel();
        let slots = self.0.clone();
        let task = async move {
            let Either::Right((_slot, _)) = select(sender.closed().boxed(), slots.acquire().boxed()).await
            else {
                return;
            };
            // The caller may have given up meanwhile.
            let _ = sender.send(operation.await);
        };

        tokio::spawn(task.boxed());
        receiver
            .await
            .map_err(|error| object_store::Error::Generic { store: "directory", source: error.into() })?
    }
}

/// A store whose operations take slots.
#[derive(Clone, Debug)]
pub(super) struct Limited {
    pub(super) store: Arc<dyn ObjectStore>,
    pub(super) threads: Threads,
}

impl fmt::Display for Limited {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.store.fmt(f)
    }
}

impl Limited {
    async fn send<T: Send + 'static, F: Future<Output = Result<T>> + Send + 'static>(
        &self,
        key: &Key,
        request: impl FnOnce(Arc<dyn ObjectStore>, Key) -> F,
    ) -> Result<T> {
        self.threads.run(request(self.store.clone(), key.clone()).boxed()).await
    }
}

#[async_trait::async_trait]
impl ObjectStore for Limited {
    async fn put_opts(&self, key: &Key, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        self.send(key, |store, key| async move { store.put_opts(&key, payload, options).await }).await
    }

    async fn put_multipart_opts(
        &self,
        key: &Key,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.send(key, |store, key| async move { store.put_multipart_opts(&key, options).await }).await
    }

    async fn get_opts(&self, key: &Key, options: GetOptions) -> Result<GetResult> {
        self.send(key, |store, key| async move { store.get_opts(&key, options).await }).await
    }

    async fn get_ranges(&self, key: &Key, ranges: &[Range<u64>]) -> Result<Vec<Bytes>> {
        let ranges = ranges.to_vec();
        self.send(key, |store, key| async move { store.get_ranges(&key, &ranges).await }).await
    }

    fn delete_stream(&self, keys: BoxStream<'static, Result<Key>>) -> BoxStream<'static, Result<Key>> {
        let this = self.clone();
        let delete = move |key: Key| {
            let this = this.clone();
            async move {
                this.send(&key, |store, key| async move { store.delete(&key).await.map(|()| key) }).await
            }
        };
        keys.and_then(delete).boxed()
    }

    fn list(&self, prefix: Option<&Key>) -> BoxStream<'static, Result<ObjectMeta>> {
        let threads = self.threads.clone();
        let pages = stream::try_unfold(self.store.list(prefix).chunks(PAGE_ENTRIES), move |mut rest| {
            let threads = threads.clone();
            let read = async move { Ok(rest.next().await.map(|page| (stream::iter(page), rest))) };
            async move { threads.run(read.boxed()).await }
        });
        pages.try_flatten().boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Key>) -> Result<ListResult> {
        self.send(prefix.unwrap_or(&Key::default()), |store, key| async move {
            store.list_with_delimiter(Some(&key)).await
        })
        .await
    }

    async fn copy_opts(&self, from: &Key, to: &Key, options: CopyOptions) -> Result<()> {
        let to = to.clone();
        self.send(from, |store, from| async move { store.copy_opts(&from, &to, options).await }).await
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustix::fs::{CWD, Mode, mkfifoat};
    use tokio::time::timeout;

    use super::THREADS_MAX;
    use crate::chunk_store::{ChunkStore, StoreLocation, StoreOptions};

    #[test]
    fn a_hung_store_leaves_threads_for_other_work_and_recovers() {
        let dir = tempfile::tempdir().unwrap();
        // Opening a pipe blocks until it has a writer.
        mkfifoat(CWD, dir.path().join("hung"), Mode::RWXU).unwrap();
        std::fs::write(dir.path().join("pack"), "text").unwrap();
        let store =
            ChunkStore::open(&StoreLocation::Directory(dir.path().to_owned()), StoreOptions::default())
                .unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .max_blocking_threads(THREADS_MAX + 1)
            .build()
            .unwrap();

        let has_thread = runtime.block_on(async {
            for _ in 0..4 * THREADS_MAX {
                assert!(timeout(Duration::from_millis(20), store.get_range("hung", 0..1)).await.is_err());
            }
            timeout(Duration::from_secs(30), tokio::task::spawn_blocking(|| ())).await.is_ok()
        });
        let _writer = std::fs::File::options().read(true).write(true).open(dir.path().join("hung")).unwrap();

        assert!(has_thread);
        assert_eq!(runtime.block_on(store.get_range("pack", 0..4)).unwrap(), "text");
        runtime.shutdown_background();
    }
}
