//! Uploads files to a remote store, possibly over a slow link. A request's timeout follows from its size and a minimum
//! rate. If one part of a multipart upload fails, the completed parts are kept.

use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError};

use object_store::multipart::{MultipartStore, PartId};
use object_store::path::Path as Key;
use object_store::{Attribute, Attributes, MultipartId, ObjectStoreExt};

use super::ChunkStore;
use super::error::{Answer, ErrorKind, Failure, of_file};

/// Larger files are uploaded in parts of this size, which is also an upload's memory use. S3 allows 10,000 parts.
pub(super) const PART_BYTES: u64 = 8 << 20;

/// An interrupted multipart upload. Only the latest is remembered, because packs are uploaded one at a time.
#[derive(Debug)]
pub(super) struct Unfinished {
    location: Key,
    bytes: u64,
    id: MultipartId,
    /// The completed parts, in order from the first.
    parts: Vec<PartId>,
}

/// What only an S3 bucket has.
pub(super) struct Bucket {
    /// The same store, for resumable multipart uploads.
    pub(super) parts: Arc<dyn MultipartStore>,
    /// Like `parts`, with the encryption headers on each part. Amazon S3 rejects those, but MinIO needs them if a policy
    /// requires encryption.
    pub(super) repeating_encryption: Option<Arc<dyn MultipartStore>>,
    /// Whether the last upload succeeded that way.
    pub(super) needs_repeating: AtomicBool,
    /// The server-side encryption that uploads request.
    pub(super) encryption: Option<String>,
    pub(super) storage_class: Option<String>,
}

impl ChunkStore {
    /// Uploads a file, in parts if it is large, with at most one part in memory. Reading a part blocks the task, but
    /// only briefly, because the file was just written and is in the page cache.
    pub(super) async fn upload(&self, location: &Key, file: &Path) -> Result<(), Failure> {
        let file = File::open(file).map_err(of_file)?;
        let bytes = file.metadata().map_err(of_file)?.len();
        if bytes <= PART_BYTES {
            let payload = read_part(&file, 0..bytes)?;
            let put = self.inner.store.put_opts(location, payload.into(), self.attributes().into());
            return self.bounded_for(bytes, put).await.map(drop);
        }
        match &self.inner.bucket {
            Some(bucket) => self.upload_parts(bucket, location, &file, bytes).await,
            None => self.upload_at_once(location, &file, bytes).await,
        }
    }

    async fn upload_parts(
        &self,
        bucket: &Bucket,
        location: &Key,
        file: &File,
        bytes: u64,
    ) -> Result<(), Failure> {
        let store = bucket.parts.as_ref();
        let mut upload = match self.take_unfinished() {
            Some(upload) if upload.location == *location && upload.bytes == bytes => upload,
            other => {
                if let Some(other) = other {
                    // Free its parts. If this fails, the bucket's lifecycle rule for incomplete uploads does it.
                    let _ = self.bounded(store.abort_multipart(&other.location, &other.id)).await;
                }
                let id =
                    self.bounded(store.create_multipart_opts(location, self.attributes().into())).await?;
                Unfinished { location: location.clone(), bytes, id, parts: Vec::new() }
            }
        };
        let sent = self.send_with_required_headers(bucket, &mut upload, file).await;
        if let Err((_, error)) = &sent {
            match Answer::of(error.as_ref()).is_some_and(|answer| answer.ends_upload()) {
                true => drop(self.bounded(store.abort_multipart(location, &upload.id)).await),
                false => *self.inner.unfinished.lock().unwrap_or_else(PoisonError::into_inner) = Some(upload),
            }
        }
        sent
    }

    async fn send_with_required_headers(
        &self,
        bucket: &Bucket,
        upload: &mut Unfinished,
        file: &File,
    ) -> Result<(), Failure> {
        let Some(repeating) = &bucket.repeating_encryption else {
            return self.send_parts(bucket.parts.as_ref(), upload, file).await;
        };

        let mut denial = None;
        if !bucket.needs_repeating.load(Ordering::Relaxed) {
            match self.send_parts(bucket.parts.as_ref(), upload, file).await {
                Err(failure) if failure.0 == ErrorKind::Denied => denial = Some(failure),
                sent => return sent,
            }
        }

        let sent = self.send_parts(repeating.as_ref(), upload, file).await;
        bucket.needs_repeating.store(sent.is_ok(), Ordering::Relaxed);

        // If the store rejects the headers, the denial had another cause.
        sent.map_err(|failure| {
            let is_rejected =
                Answer::of(failure.1.as_ref()).is_some_and(|answer| answer.code() == Some("InvalidArgument"));
            denial.filter(|_| is_rejected).unwrap_or(failure)
        })
    }

    async fn send_parts(
        &self,
        store: &dyn MultipartStore,
        upload: &mut Unfinished,
        file: &File,
    ) -> Result<(), Failure> {
        let (location, id, bytes) = (&upload.location, &upload.id, upload.bytes);
        for start in (0..bytes).step_by(PART_BYTES as usize).skip(upload.parts.len()) {
            let range = start..bytes.min(start + PART_BYTES);
            let (number, length) = (upload.parts.len(), range.end - range.start);
            let part = read_part(file, range)?;
            let sent = self.bounded_for(length, store.put_part(location, id, number, part.into())).await?;
            upload.parts.push(sent);
        }
        let completed = self.bounded(store.complete_multipart(location, id, upload.parts.clone())).await;
        if completed.is_err() {
            // The upload may have completed although the response was lost.
            let stored = self.bounded(self.inner.store.head(location)).await;
            if stored.is_ok_and(|stored| stored.size == bytes) {
                return Ok(());
            }
        }
        completed.map(drop)
    }

    /// Uploads in parts to a store that cannot resume an upload.
    async fn upload_at_once(&self, location: &Key, file: &File, bytes: u64) -> Result<(), Failure> {
        let mut upload = self.bounded(self.inner.store.put_multipart(location)).await?;
        let mut sent = Ok(());
        for start in (0..bytes).step_by(PART_BYTES as usize) {
            let part = read_part(file, start..bytes.min(start + PART_BYTES))?;
            sent = self.bounded_for(PART_BYTES, upload.put_part(part.into())).await;
            if sent.is_err() {
                break;
            }
        }
        if sent.is_ok() {
            sent = self.bounded(upload.complete()).await.map(drop);
        }
        if sent.is_err() {
            let _ = self.bounded(upload.abort()).await;
        }
        sent
    }

    /// The attributes of a new object.
    fn attributes(&self) -> Attributes {
        let class = self.inner.bucket.as_ref().and_then(|bucket| bucket.storage_class.clone());

        Attributes::from_iter(class.map(|class| (Attribute::StorageClass, class)))
    }

    fn take_unfinished(&self) -> Option<Unfinished> {
        self.inner.unfinished.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

fn read_part(file: &File, range: Range<u64>) -> Result<Vec<u8>, Failure> {
    let mut part = vec![0; (range.end - range.start) as usize];
    file.read_exact_at(&mut part, range.start).map_err(of_file)?;
    Ok(part)
}
