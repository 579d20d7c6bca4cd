//! Copies objects between stores. A pack is checked before it is stored, so a damaged one never replaces a good one.
//!
//! A copy is staged in the destination directory, and a local pack is uploaded from where it is, so that a backup needs no
//! space on the node's disk. A pack is never linked: damage to one name would reach the other.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::Lane;
use grapevine_base::telemetry::error_text::PACK_MISSING;
use grapevine_ingest::ingester::packs::pack_name::PackName;
use grapevine_storage::chunk_store::{ChunkStore, ErrorKind, StoreError};
use grapevine_storage::pack::verify::verify;
use xxhash_rust::xxh3::Xxh3;

use super::manifest::Pack;

/// Bytes read at a time.
const PIECE_BYTES: u64 = 8 << 20;
/// The largest object that is staged in memory on its way from one bucket to another.
const IN_MEMORY_BYTES_MAX: u64 = 32 << 20;
/// The largest manifest or state file: enough for a million packs.
pub(super) const SMALL_BYTES_MAX: u64 = 256 << 20;

/// Where a pack is read from.
#[derive(Clone, Copy, Debug)]
pub(super) enum Origin<'a> {
    Object(&'a ChunkStore, &'a str),
    File(&'a Path),
}

/// Why a pack cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Fault {
    #[error("{PACK_MISSING}")]
    Missing,
    #[error("is damaged")]
    Damaged,
    #[error("cannot be read ({0})")]
    Unreadable(String),
}

impl From<StoreError> for Fault {
    fn from(error: StoreError) -> Self {
        match error.kind {
            ErrorKind::NotFound => Fault::Missing,
            _ => Fault::Unreadable(format!("{:#}", anyhow::Error::from(error))),
        }
    }
}

impl From<io::Error> for Fault {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::NotFound => Fault::Missing,
            _ => Fault::Unreadable(error.to_string()),
        }
    }
}

/// Ends a run whose store is down, where every further pack would wait for the store's retries.
#[derive(Debug, Default)]
pub(super) struct ReadFailures(usize);

impl ReadFailures {
    const IN_A_ROW_MAX: usize = 10;

    pub(super) fn record(&mut self, fault: Option<&Fault>) -> Result<()> {
        let Some(Fault::Unreadable(why)) = fault else {
            self.0 = 0;
            return Ok(());
        };
        self.0 += 1;
        ensure!(self.0 < Self::IN_A_ROW_MAX, "{} packs in a row could not be read: {why}", self.0);
        Ok(())
    }
}

/// Reads a manifest or a state file. Returns `None` if there is no such object.
pub(super) async fn read_small(store: &ChunkStore, key: &str) -> Result<Option<Bytes>> {
    let read = async {
        let bytes = store.head(key).await?.bytes;
        // The checksum or the parser rejects an object that is cut off here.
        store.get_range(key, 0..bytes.min(SMALL_BYTES_MAX)).await
    };
    match read.await {
        Err(error) if error.kind == ErrorKind::NotFound => Ok(None),
        read => Ok(Some(read?)),
    }
}

/// Checks that the bytes of the pack `key` have the hash in its name, and returns its size.
pub(super) async fn check(env: &Env, origin: Origin<'_>, key: &str) -> Result<u64, Fault> {
    let bytes = origin.size(env).await?;
    let read = read_pack(env, origin, key, bytes, None).await;
    read.unwrap_or_else(|error| Err(error.into())).map(|()| bytes)
}

/// Reads a pack and checks its hash. The outer error is a failure to write to `copy`.
async fn read_pack(
    env: &Env,
    origin: Origin<'_>,
    key: &str,
    bytes: u64,
    copy: Option<&Staged>,
) -> io::Result<Result<(), Fault>> {
    let (mut at, mut hasher) = (0, Box::<Xxh3>::default());
    while at < bytes {
        let end = bytes.min(at + PIECE_BYTES);
        let piece = match origin.read(env, at, end).await {
            Ok(piece) => piece,
            Err(fault) => return Ok(Err(fault)),
        };
        let file = copy.map(|staged| staged.file.clone());
        let consume = move || {
            hasher.update(&piece);
            file.map_or(Ok(()), |file| (&*file).write_all(&piece)).map(|()| hasher)
        };
        hasher = env.exec.run(Lane::Disk, consume).await?;
        at = end;
    }
    let is_intact = PackName::parse(key).is_some_and(|name| name.content_hash == hasher.digest128());
    Ok(if is_intact { Ok(()) } else { Err(Fault::Damaged) })
}

/// Checks every block of a pack, and counts its lines.
async fn count_lines(env: &Env, path: PathBuf) -> Result<u64, Fault> {
    let verified = env.exec.run(Lane::Scan, move || File::open(path).map(verify)).await?;
    if verified.is_whole() { Ok(verified.entries) } else { Err(Fault::Damaged) }
}

impl Origin<'_> {
    fn path(self) -> Option<PathBuf> {
        match self {
            Origin::Object(store, key) => store.local_path(key),
            Origin::File(path) => Some(path.to_owned()),
        }
    }

    async fn size(self, env: &Env) -> Result<u64, Fault> {
        match self {
            Origin::Object(store, key) => Ok(store.head(key).await?.bytes),
            Origin::File(path) => {
                let path = path.to_owned();
                Ok(env.exec.run(Lane::Disk, move || fs::metadata(path)).await?.len())
            }
        }
    }

    async fn read(self, env: &Env, start: u64, end: u64) -> Result<Bytes, Fault> {
        match self {
            Origin::Object(store, key) => Ok(store.get_range(key, start..end).await?),
            Origin::File(path) => {
                let (path, mut piece) = (path.to_owned(), vec![0; (end - start) as usize]);
                let read = move || File::open(path)?.read_exact_at(&mut piece, start).map(|()| piece);
                Ok(env.exec.run(Lane::Disk, read).await?.into())
            }
        }
    }
}

/// Writes objects into one store.
#[derive(Debug)]
pub(super) struct Writer<'a> {
    env: &'a Env,
    to: &'a ChunkStore,
    /// The beginning of the names of staged files.
    prefix: String,
    staged: AtomicU64,
}

impl<'a> Writer<'a> {
    /// Also removes the files that an interrupted writer of the same `name` had staged.
    pub(super) async fn new(env: &'a Env, to: &'a ChunkStore, name: &str) -> Self {
        let writer = Writer { env, to, prefix: format!("staged@{name}@"), staged: AtomicU64::new(0) };
        let (folder, prefix) =
            (writer.directory().unwrap_or_else(|| env.data_dir.clone()), writer.prefix.clone());
        let clean = move || {
            let entries = fs::read_dir(folder).into_iter().flatten().flatten();
            for entry in entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(&prefix)) {
                // A file that stays only wastes space.
                let _ = fs::remove_file(entry.path());
            }
        };
        env.exec.run(Lane::Disk, clean).await;
        writer
    }

    /// Copies the pack `key` to `object` if it is intact. If its `lines` are not known, every block is checked too.
    ///
    /// The outer error is a failure of the destination.
    pub(super) async fn copy_pack(
        &self,
        origin: Origin<'_>,
        key: &str,
        object: &str,
        lines: Option<u64>,
    ) -> Result<Result<Pack, Fault>> {
        let bytes = match origin.size(self.env).await {
            Ok(bytes) => bytes,
            Err(fault) => return Ok(Err(fault)),
        };
        let (path, staged) = match origin.path().filter(|_| !self.to.is_directory()) {
            Some(path) => (path, None),
            None => self.stage(bytes).await.map(|staged| (staged.path.clone(), Some(staged)))?,
        };
        let read = read_pack(self.env, origin, key, bytes, staged.as_ref()).await;
        let lines = match (read.with_context(|| format!("write `{}`", path.display()))?, lines) {
            (Err(fault), _) => Err(fault),
            (Ok(()), Some(lines)) => Ok(lines),
            (Ok(()), None) => count_lines(self.env, path.clone()).await,
        };
        let lines = match lines {
            Ok(lines) => lines,
            Err(fault) => return Ok(Err(fault)),
        };
        match self.to.put_file(object, &path).await {
            Err(_) if staged.is_none() && origin.size(self.env).await == Err(Fault::Missing) => {
                Ok(Err(Fault::Missing))
            }
            put => Ok(put.map(|()| Ok(Pack { bytes, lines }))?),
        }
    }

    /// Stores a manifest or a state file.
    pub(super) async fn put(&self, key: &str, content: Bytes) -> Result<()> {
        let bytes = content.len() as u64;
        ensure!(bytes <= SMALL_BYTES_MAX, "`{key}` has {bytes} bytes; the limit is {SMALL_BYTES_MAX}");
        let staged = self.stage(bytes).await?;
        let file = staged.file.clone();
        let written = self.env.exec.run(Lane::Disk, move || (&*file).write_all(&content)).await;
        written.with_context(|| format!("write `{}`", staged.path.display()))?;
        Ok(self.to.put_file(key, &staged.path).await?)
    }

    fn directory(&self) -> Option<PathBuf> {
        Some(self.to.primary().local_path("any")?.parent()?.to_owned())
    }

    async fn stage(&self, bytes: u64) -> Result<Staged> {
        // A directory store does not list names that end in `#` and a number.
        let name =
            format!("{}{:x}#{}", self.prefix, self.env.seed, self.staged.fetch_add(1, Ordering::Relaxed));
        let (directory, data_dir) = (self.directory(), self.env.data_dir.clone());
        let stage = move || {
            if let Some(directory) = directory {
                return Staged::on_disk(directory.join(name));
            }
            #[cfg(target_os = "linux")]
            if bytes <= IN_MEMORY_BYTES_MAX
                && let Ok(staged) = Staged::in_memory()
            {
                return Ok(staged);
            }
            let has_room = |folder: &&PathBuf| {
                let free =
                    rustix::fs::statvfs(*folder).map(|disk| disk.f_bavail.saturating_mul(disk.f_frsize));
                free.is_ok_and(|free| free / 2 > bytes)
            };
            let temporary = std::env::temp_dir();
            let folder = [&data_dir].into_iter().find(has_room).unwrap_or(&temporary);
            Staged::on_disk(folder.join(name))
        };
        self.env.exec.run(Lane::Disk, stage).await
    }
}

/// A temporary file. It is removed when it is dropped, so the stored object keeps no second name.
#[derive(Debug)]
struct Staged {
    file: Arc<File>,
    path: PathBuf,
    is_on_disk: bool,
}

impl Staged {
    fn on_disk(path: PathBuf) -> Result<Self> {
        let file = File::options().write(true).create_new(true).mode(0o666).open(&path);
        let file = file.with_context(|| format!("create `{}`", path.display()))?;
        Ok(Staged { file: Arc::new(file), path, is_on_disk: true })
    }

    #[cfg(target_os = "linux")]
    fn in_memory() -> io::Result<Self> {
        use std::os::fd::AsRawFd;
        let file = File::from(rustix::fs::memfd_create("staged", rustix::fs::MemfdFlags::CLOEXEC)?);
        let path = PathBuf::from(format!("/proc/self/fd/{}", file.as_raw_fd()));
        // This fails where /proc is not mounted.
        fs::metadata(&path)?;
        Ok(Staged { file: Arc::new(file), path, is_on_disk: false })
    }
}

impl Drop for Staged {
    fn drop(&mut self) {
        if self.is_on_disk {
            // The next writer removes a file that stays.
            let _ = fs::remove_file(&self.path);
        }
    }
}
