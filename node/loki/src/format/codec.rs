//! Decompresses the parts of chunks and the index files.

use std::io::Read;

use anyhow::{Result, bail, ensure};
use grapevine_pipeline::compression::{Codec, FILE_WINDOW_KIB};

pub(crate) const NONE: u8 = 0;
pub(crate) const GZIP: u8 = 1;
pub(crate) const SNAPPY: u8 = 4;
/// The maximum size of a decompressed index file or database, which is held in memory.
const FILE_BYTES_MAX: usize = 2 << 30;

/// Decompresses `data` to at most `limit` bytes. `codec` is the codec byte of a chunk.
pub(crate) fn decompress(codec: u8, data: &[u8], limit: usize) -> Result<Vec<u8>> {
    let stream = |codec: Codec| codec.unpack(data, FILE_WINDOW_KIB);
    let reader = match codec {
        NONE => Box::new(data),
        GZIP => match gunzip_at_once(data, limit) {
            Some(plain) => return Ok(plain),
            None => stream(Codec::Gzip)?,
        },
        3 | 5..=7 => stream(Codec::Lz4)?,
        SNAPPY => stream(Codec::Snappy)?,
        8 => Box::new(flate2::bufread::DeflateDecoder::new(data)),
        9 => stream(Codec::Zstd)?,
        _ => bail!("unknown codec {codec}"),
    };
    let mut plain = Vec::new();
    reader.take(limit as u64 + 1).read_to_end(&mut plain)?;
    ensure!(plain.len() <= limit, "the decompressed data exceeds the limit of {} MiB", limit >> 20);
    Ok(plain)
}

/// The fast path for a single gzip member, whose last four bytes are its decompressed size.
fn gunzip_at_once(data: &[u8], limit: usize) -> Option<Vec<u8>> {
    const RATIO_MAX: usize = 1032;
    let size = u32::from_le_bytes(*data.last_chunk()?) as usize;
    let mut plain = (size <= limit.min(data.len() * RATIO_MAX)).then(|| vec![0; size])?;
    let written = libdeflater::Decompressor::new().gzip_decompress(data, &mut plain).ok()?;
    (written == size).then_some(plain)
}

/// The content of a file that is compressed in the object store, but not on Loki's own disk.
pub(crate) fn plain_file(file: Vec<u8>) -> Result<Vec<u8>> {
    if Codec::of(&file) == Some(Codec::Gzip) { decompress(GZIP, &file, FILE_BYTES_MAX) } else { Ok(file) }
}
