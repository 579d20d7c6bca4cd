//! Compresses text in every supported format, for the tests of this crate and of the node.

use std::io::Write;

use flate2::Compression;

use super::Codec;

const IN_MEMORY: &str = "compressing into memory cannot fail";

/// All formats.
pub const ALL: [Codec; 8] =
    [Codec::Bzip2, Codec::Gzip, Codec::Lz4, Codec::Lzma, Codec::Snappy, Codec::Xz, Codec::Zlib, Codec::Zstd];

fn written<W: Write>(mut packer: W, text: &[u8]) -> W {
    packer.write_all(text).expect(IN_MEMORY);
    packer
}

/// Compresses a text.
///
/// # Panics
/// If an encoder fails, which writing to memory does not cause.
pub fn packed(packing: Codec, text: &[u8]) -> Vec<u8> {
    let (out, fast) = (Vec::new(), Compression::fast());
    match packing {
        Codec::Bzip2 => {
            let packer = bzip2::write::BzEncoder::new(out, bzip2::Compression::fast());
            written(packer, text).finish().expect(IN_MEMORY)
        }
        Codec::Gzip => written(flate2::write::GzEncoder::new(out, fast), text).finish().expect(IN_MEMORY),
        Codec::Lz4 => written(lz4_flex::frame::FrameEncoder::new(out), text).finish().expect(IN_MEMORY),
        Codec::Lzma => {
            let options = lzma_rust2::LzmaOptions::with_preset(1);
            let packer = lzma_rust2::LzmaWriter::new_use_header(out, &options, None).expect(IN_MEMORY);
            written(packer, text).finish().expect(IN_MEMORY)
        }
        Codec::Snappy => written(snap::write::FrameEncoder::new(out), text).into_inner().expect(IN_MEMORY),
        Codec::Xz => {
            let options = lzma_rust2::XzOptions::with_preset(1);
            written(lzma_rust2::XzWriter::new(out, options).expect(IN_MEMORY), text)
                .finish()
                .expect(IN_MEMORY)
        }
        // The default level begins with a header that the reader knows, whatever the text.
        Codec::Zlib => {
            let packer = flate2::write::ZlibEncoder::new(out, Compression::default());
            written(packer, text).finish().expect(IN_MEMORY)
        }
        Codec::Zstd => ruzstd::encoding::compress_to_vec(text, ruzstd::encoding::CompressionLevel::Fastest),
    }
}
