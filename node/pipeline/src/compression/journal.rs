//! Decompresses journal fields and journal upload chunks, in systemd's variants of xz, lz4 and zstd.

use std::io::{self, Read};

/// Maximum decompressed size in bytes.
pub const TEXT_BYTES_MAX: u64 = 16 << 20;

/// A compression format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Packing {
    /// A stream of xz.
    Xz,
    /// The length of the text (u64, little-endian), and a block of LZ4.
    Lz4,
    /// A frame of zstd.
    Zstd,
}

fn damaged(why: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}

/// Decompresses a complete field or chunk.
///
/// # Errors
/// It is damaged, or becomes too large.
pub fn unpack(packing: Packing, piece: &[u8]) -> io::Result<Vec<u8>> {
    let mut text = Vec::new();
    // Read one extra byte to detect data that exceeds the limit.
    let most = TEXT_BYTES_MAX + 1;
    match packing {
        Packing::Xz => {
            let reader = lzma_rust2::XzReader::new_mem_limit(piece, true, 64 << 10);
            reader.take(most).read_to_end(&mut text)?;
        }
        Packing::Lz4 => {
            let (length, block) =
                piece.split_first_chunk::<8>().ok_or_else(|| damaged("the compressed data is truncated"))?;
            let length = u64::from_le_bytes(*length);
            if length <= TEXT_BYTES_MAX {
                text = lz4_flex::block::decompress(block, length as usize).map_err(damaged)?;
            } else {
                return Err(damaged("the decompressed data is too large"));
            }
        }
        Packing::Zstd => {
            let reader =
                ruzstd::decoding::StreamingDecoder::new(piece).map_err(|error| damaged(error.to_string()))?;
            reader.take(most).read_to_end(&mut text)?;
        }
    }
    if text.len() as u64 > TEXT_BYTES_MAX {
        Err(damaged("the decompressed data is too large"))
    } else {
        Ok(text)
    }
}
