//! Verifies one copy of a pack. The name of a pack contains the hash of all its bytes, so every change is detected.

use std::fs::File;
use std::io::{self, Read};
use std::path::PathBuf;

use grapevine_base::runtime::exec::{Exec, Lane};
use grapevine_base::telemetry::error_text::PACK_MISSING;
use grapevine_base::workers::worker::Worker;
use grapevine_storage::chunk_store::{ChunkStore, ErrorKind, StoreError};
use xxhash_rust::xxh3::Xxh3;

/// Bytes that are read from a file at a time.
const FILE_PIECE_BYTES: u64 = 1 << 20;
/// Bytes that are downloaded in one request.
const OBJECT_PIECE_BYTES: u64 = 4 << 20;

/// The condition of one copy of a pack.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Condition {
    /// Its bytes have the expected hash.
    Intact,
    /// It does not exist.
    Missing,
    /// Its bytes have another hash.
    Corrupted,
    /// Reading it failed with this error, which may be temporary.
    Unreadable(String),
    /// The provider of the bucket has archived it.
    Archived,
}

impl Condition {
    fn of_hash(hash: &Xxh3, expected: u128) -> Self {
        if hash.digest128() == expected { Condition::Intact } else { Condition::Corrupted }
    }

    /// What is wrong with the copy, for messages.
    pub fn reason(&self) -> String {
        match self {
            Condition::Intact => "it is intact".to_owned(),
            Condition::Missing => format!("it {PACK_MISSING}"),
            Condition::Corrupted => "its checksum does not match".to_owned(),
            Condition::Archived => "it is archived".to_owned(),
            Condition::Unreadable(error) => format!("it cannot be read: {error}"),
        }
    }
}

/// Verifies a file, at the rate of `worker` if there is one.
pub async fn verify_file(exec: &Exec, path: PathBuf, expected: u128, worker: Option<&Worker>) -> Condition {
    let verify = async {
        let mut state = (exec.run(Lane::Disk, move || File::open(path)).await?, Box::<Xxh3>::default());
        loop {
            let read = move || {
                let mut piece = Vec::with_capacity(FILE_PIECE_BYTES as usize);
                (&state.0).take(FILE_PIECE_BYTES).read_to_end(&mut piece)?;
                state.1.update(&piece);
                Ok::<_, io::Error>((state, piece.len() as u64))
            };
            let bytes;
            (state, bytes) = exec.run(Lane::Disk, read).await?;
            if let Some(worker) = worker {
                worker.spend(bytes).await;
            }
            if bytes < FILE_PIECE_BYTES {
                return Ok::<_, io::Error>(Condition::of_hash(&state.1, expected));
            }
        }
    };
    verify.await.unwrap_or_else(|error| match error.kind() {
        io::ErrorKind::NotFound => Condition::Missing,
        _ => Condition::Unreadable(error.to_string()),
    })
}

/// Verifies an object in the chunk store, at the rate of `worker` if there is one.
///
/// # Errors
/// The chunk store is unavailable, so the condition of the object is unknown.
pub async fn verify_object(
    exec: &Exec,
    store: &ChunkStore,
    (key, expected): (&str, u128),
    worker: Option<&Worker>,
) -> Result<Condition, StoreError> {
    if let Some(path) = store.local_file(key) {
        let condition = verify_file(exec, path, expected, worker).await;
        // The store can tell a missing file from a share that is no longer mounted.
        if condition != Condition::Missing {
            return Ok(condition);
        }
    }
    let bytes = match store.head(key).await {
        Err(error) if error.kind == ErrorKind::NotFound => return Ok(Condition::Missing),
        object => object?.bytes,
    };
    let mut hash = Box::<Xxh3>::default();
    for start in (0..bytes).step_by(OBJECT_PIECE_BYTES as usize) {
        let piece = match store.get_range(key, start..bytes.min(start + OBJECT_PIECE_BYTES)).await {
            Ok(piece) => piece,
            Err(error) if error.kind == ErrorKind::NotFound => return Ok(Condition::Missing),
            Err(error) if error.is_archived() => return Ok(Condition::Archived),
            // The object is at fault only if the store still responds to other requests.
            Err(error) => return store.head(key).await.map(|_| Condition::Unreadable(error.to_string())),
        };
        if let Some(worker) = worker {
            worker.spend(piece.len() as u64).await;
        }
        let update = move || {
            hash.update(&piece);
            hash
        };
        hash = exec.run(Lane::Disk, update).await;
    }
    Ok(Condition::of_hash(&hash, expected))
}
