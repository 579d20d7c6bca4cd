//! Compaction: merges several packs into one. Blocks are copied unchanged, and only the areas are rewritten.
//!
//! Overlapping chunks of one stream, and runs of very small chunks, are [merged and
//! recompressed](mod@super::dedup_merge). Data that is unlikely to change again is worth [recompressing
//! entirely](merge_recompressed): a higher level saves space, and chunks written by older releases get current Bloom
//! filters.

use std::io::Write;

use thiserror::Error;

use super::dedup_merge::dedup_merge;
use super::directory::{Directory, StreamEntry};
use super::error::{FormatError, PackError};
use super::reader::{PackReader, ReadAt};
use super::seal::{ChunkBuilder, SealedChunk, Sealer};
use super::sealed::BlockReader;
use super::writer::{PackSummary, PackWriter, WriteError};
use crate::stream::StreamId;

/// An error in merging packs.
#[derive(Debug, Error)]
pub enum MergeError {
    /// An input pack cannot be read.
    #[error("cannot read input pack `{number}`")]
    Read {
        /// The pack's zero-based index in the input.
        number: usize,
        /// The underlying error.
        source: PackError,
    },
    /// A block that overlaps others in time cannot be decompressed.
    #[error("cannot merge the blocks of stream `{stream}`")]
    Settle {
        /// The block's stream.
        stream: StreamId,
        /// The underlying error.
        source: FormatError,
    },
    /// The merged pack cannot be written.
    #[error(transparent)]
    Write(#[from] WriteError),
}

/// Merges packs, given in the order in which their entries arrived, and omits streams for which `keep` is false. It
/// buffers the chunks of one stream, and the columns and Bloom filters of all streams.
///
/// # Errors
/// A pack cannot be read, or the merged pack cannot be written. The output is then not a valid pack.
pub fn merge<R: ReadAt, W: Write>(
    packs: &[PackReader<R>],
    keep: impl Fn(StreamId) -> bool,
    output: W,
    sealer: &mut Sealer,
) -> Result<(PackSummary, W), MergeError> {
    merge_with(packs, keep, output, sealer, |_, chunk, _| Ok(vec![chunk]))
}

/// Like [`merge`], but also recompresses every block at the sealer's level.
///
/// # Errors
/// The same as for [`merge`].
pub fn merge_recompressed<R: ReadAt, W: Write>(
    packs: &[PackReader<R>],
    keep: impl Fn(StreamId) -> bool,
    output: W,
    sealer: &mut Sealer,
) -> Result<(PackSummary, W), MergeError> {
    let mut reader = BlockReader::new();
    merge_with(packs, keep, output, sealer, |id, chunk, sealer| seal_anew(id, &chunk, sealer, &mut reader))
}

/// Recompresses a chunk. It may be split, because older releases wrote more blocks per chunk.
fn seal_anew(
    id: StreamId,
    chunk: &SealedChunk,
    sealer: &mut Sealer,
    reader: &mut BlockReader,
) -> Result<Vec<SealedChunk>, FormatError> {
    let (mut recompressed, mut open) = (Vec::new(), ChunkBuilder::new());
    for block in &chunk.blocks {
        let text = reader.open(block)?;
        if !open.has_room_for(text.text_bytes()) {
            recompressed.extend(std::mem::take(&mut open).finish());
        }
        sealer.seal(id, &text, &mut open);
    }
    recompressed.extend(open.finish());
    Ok(recompressed)
}

fn merge_with<R: ReadAt, W: Write>(
    packs: &[PackReader<R>],
    keep: impl Fn(StreamId) -> bool,
    output: W,
    sealer: &mut Sealer,
    mut finish: impl FnMut(StreamId, SealedChunk, &mut Sealer) -> Result<Vec<SealedChunk>, FormatError>,
) -> Result<(PackSummary, W), MergeError> {
    let directories = packs
        .iter()
        .enumerate()
        .map(|(number, pack)| pack.directory().map_err(|source| MergeError::Read { number, source }))
        .collect::<Result<Vec<Directory>, _>>()?;
    let mut writer = PackWriter::new(output);
    let mut next = vec![0; packs.len()];
    while let Some(id) = lowest(&directories, &next) {
        let mut chunks = Vec::new();
        let mut labels = None;
        for (number, (pack, directory)) in packs.iter().zip(&directories).enumerate() {
            let Some(stream) = directory.streams.get(next[number]).filter(|stream| stream.id == id) else {
                continue;
            };
            next[number] += 1;
            if !keep(id) {
                continue;
            }
            labels = Some(&stream.labels);
            read_chunks(pack, stream, &mut chunks).map_err(|source| MergeError::Read { number, source })?;
        }
        let Some(labels) = labels else { continue };
        let damaged = |source| MergeError::Settle { stream: id, source };
        for chunk in dedup_merge(id, chunks, sealer).map_err(damaged)? {
            for chunk in finish(id, chunk, sealer).map_err(damaged)? {
                writer.chunk(id, labels, &chunk)?;
            }
        }
    }
    Ok(writer.finish()?)
}

/// The lowest ID among the next streams of all packs.
fn lowest(directories: &[Directory], next: &[usize]) -> Option<StreamId> {
    directories
        .iter()
        .zip(next)
        .filter_map(|(directory, next)| directory.streams.get(*next))
        .map(|s| s.id)
        .min()
}

fn read_chunks<R: ReadAt>(
    pack: &PackReader<R>,
    stream: &StreamEntry,
    chunks: &mut Vec<SealedChunk>,
) -> Result<(), PackError> {
    for chunk in &stream.chunks {
        chunks.push(pack.chunk(chunk)?);
    }
    Ok(())
}
