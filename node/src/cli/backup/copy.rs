//! Copies objects from one store to another, and believes nothing that it has not read.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use grapevine_storage::chunk_store::{ChunkStore, ErrorKind};
use grapevine_storage::pack::verify::verify;
use xxhash_rust::xxh3::Xxh3;

use crate::ingester::pack_name::PackName;

/// Bytes read at a time.
const PIECE_BYTES: u64 = 8 << 20;

/// What came of copying a pack.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Copied {
    /// Every checksum is right, and its bytes have the hash of its name. So many lines are in it.
    Whole(u64),
    /// It was merged or has expired meanwhile.
    Gone,
    /// Something is wrong with it, and it was not copied.
    Damaged(String),
}

/// What shows that a pack is whole.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Proof {
    /// Every block is inflated and checked.
    Content,
    /// That was done before, and so many lines were found: the hash shows that these are the same bytes.
    Hash(u64),
}

/// Copies by way of a file beside the node's own, of which no second name stays: who owns it may change.
#[derive(Debug)]
pub(crate) struct Copier {
    scratch: PathBuf,
}

impl Copier {
    pub(crate) fn new(dir: &Path) -> Self {
        Copier { scratch: dir.join("copied.tmp") }
    }

    /// Copies a pack of so many bytes, if it is whole.
    pub(crate) async fn pack(
        &self,
        from: (&ChunkStore, &str),
        to: (&ChunkStore, &str),
        bytes: u64,
        proof: Proof,
    ) -> Result<Copied> {
        let mut file = self.fresh()?;
        let (mut at, mut hasher) = (0, Box::<Xxh3>::default());
        while at < bytes {
            let end = bytes.min(at + PIECE_BYTES);
            let piece = match from.0.get_range(from.1, at..end).await {
                Err(error) if error.kind == ErrorKind::NotFound => return Ok(Copied::Gone),
                piece => piece?,
            };
            hasher.update(&piece);
            file.write_all(&piece).with_context(|| self.wrong())?;
            at = end;
        }
        let lines = match proof {
            Proof::Hash(lines) => lines,
            Proof::Content => {
                let verified = verify(File::open(&self.scratch).with_context(|| self.wrong())?);
                if let Some(fault) = verified.faults.first() {
                    return Ok(Copied::Damaged(fault.error.to_string()));
                }
                verified.entries
            }
        };
        // In a backup keys begin with a folder more.
        let named = PackName::parse(from.1).or_else(|| PackName::parse(to.1)).map(|name| name.content_hash);
        if named != Some(hasher.digest128()) {
            return Ok(Copied::Damaged("its bytes are not those of its name".into()));
        }
        to.0.put_file(to.1, &self.scratch).await?;
        Ok(Copied::Whole(lines))
    }

    /// Puts a small object.
    pub(crate) async fn text(&self, to: &ChunkStore, key: &str, bytes: &[u8]) -> Result<()> {
        self.fresh()?.write_all(bytes).with_context(|| self.wrong())?;
        Ok(to.put_file(key, &self.scratch).await?)
    }

    /// A new file: the last one may have become an object, which must not change.
    fn fresh(&self) -> Result<File> {
        self.remove();
        File::create_new(&self.scratch).with_context(|| self.wrong())
    }

    fn remove(&self) {
        // Where there is none there is nothing to do; where it stays, a new one cannot be made, which is told.
        let _ = std::fs::remove_file(&self.scratch);
    }

    fn wrong(&self) -> String {
        format!("write `{}`", self.scratch.display())
    }
}

impl Drop for Copier {
    fn drop(&mut self) {
        self.remove();
    }
}
