//! Reads single chunks of the packs in a backup, without a copy on the node's disk.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use anyhow::{Context, Result};
use bytes::Bytes;
use grapevine_storage::chunk_store::ChunkStore;
use grapevine_storage::pack::{ChunkEntry, Footer, PackError, PackReader, ReadAt, SealedBlock, StreamEntry};

use super::manifest::pack_object;

/// The smallest download. Chunks are read in the order in which they are stored, so it serves the next ones too.
const PART_BYTES_MIN: u64 = 256 << 10;
/// How many downloads stay in memory.
const PARTS_MAX: usize = 64;

/// A pack in the backup.
pub(super) struct BackedUpPack {
    object: String,
    footer: Footer,
}

/// A downloaded range of an object.
struct Part {
    object: String,
    start: u64,
    bytes: Bytes,
}

pub(super) struct ChunkReader<'a> {
    place: &'a ChunkStore,
    parts: VecDeque<Part>,
}

/// An object, as far as it is downloaded.
struct Downloaded<'a> {
    parts: &'a VecDeque<Part>,
    object: &'a str,
    length: u64,
}

impl ReadAt for Downloaded<'_> {
    fn length(&self) -> io::Result<u64> {
        Ok(self.length)
    }

    fn read_at(&self, offset: u64, length: usize) -> io::Result<Bytes> {
        self.parts
            .iter()
            .filter(|part| part.object == self.object)
            .find_map(|part| part.bytes.read_at(offset.checked_sub(part.start)?, length).ok())
            .ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
    }
}

impl<'a> ChunkReader<'a> {
    pub(super) fn new(place: &'a ChunkStore) -> Self {
        ChunkReader { place, parts: VecDeque::new() }
    }

    /// Reads the directory of a pack of this size.
    pub(super) async fn open(
        &mut self,
        key: &str,
        bytes: u64,
    ) -> Result<(Arc<BackedUpPack>, Vec<StreamEntry>)> {
        let object = pack_object(key);
        let directory = |source: Downloaded<'_>| -> Result<(Footer, Vec<StreamEntry>), PackError> {
            let pack = PackReader::open(source)?;
            Ok((*pack.footer(), pack.directory()?.streams))
        };

        let (footer, streams) = self.read(&object, bytes, &directory).await?;
        Ok((Arc::new(BackedUpPack { object, footer }), streams))
    }

    pub(super) async fn blocks(
        &mut self,
        pack: &BackedUpPack,
        chunk: &ChunkEntry,
    ) -> Result<Vec<SealedBlock>> {
        let blocks = |source: Downloaded<'_>| {
            PackReader::with_footer(source, pack.footer).blocks(chunk, 0..chunk.blocks.len())
        };

        self.read(&pack.object, pack.footer.pack_bytes(), &blocks).await
    }

    /// Repeats `parse`, and downloads the range that it lacked each time.
    async fn read<T: Send>(
        &mut self,
        object: &str,
        size: u64,
        parse: &(dyn Fn(Downloaded<'_>) -> Result<T, PackError> + Sync),
    ) -> Result<T> {
        let mut requested = None;

        loop {
            let range = match parse(Downloaded { parts: &self.parts, object, length: size }) {
                Err(PackError::Read { offset, length, .. }) if offset < size && requested != Some(offset) => {
                    requested = Some(offset);
                    let start = offset.min(size.saturating_sub(PART_BYTES_MIN));
                    start..size.min(offset.saturating_add(length.max(PART_BYTES_MIN)))
                }
                parsed => return parsed.with_context(|| format!("`{object}` is damaged")),
            };

            let start = range.start;
            let bytes = self.place.get_range(object, range).await?;
            if self.parts.len() == PARTS_MAX {
                self.parts.pop_back();
            }
            self.parts.push_front(Part { object: object.to_owned(), start, bytes });
        }
    }
}
