//! Detects compression formats by signature or name, and decompresses them as streams.
//!
//! The agent's file reader, `grapevine push` and the node's push API share this module. The caller limits the decoder's
//! memory, because a local file may be trusted with a larger window than a request body.

pub mod journal;
#[cfg(any(test, feature = "testdata"))]
pub mod samples;

use std::fmt;
use std::io::{self, BufRead, Read};

use bzip2::bufread::MultiBzDecoder;
use flate2::bufread::{MultiGzDecoder, ZlibDecoder};
use lz4_flex::frame::FrameDecoder as Lz4Decoder;
use lzma_rust2::{LzmaReader, XzReader};
use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};

/// The memory limit in KiB for decompressing a file. It is enough for `zstd --ultra -22`, and twice what `xz -9` needs.
pub const FILE_WINDOW_KIB: u32 = 128 << 10;
/// The memory limit in KiB for decompressing a request body. It is enough for the default level of `xz`, and twice the
/// zstd window that HTTP allows (RFC 9659).
pub const BODY_WINDOW_KIB: u32 = 16 << 10;

/// The magic number of a zstd frame.
const ZSTD: [u8; 4] = [0x28, 0xB5, 0x2F, 0xFD];
/// Magic numbers of skippable frames in zstd and lz4.
const SKIPPABLE: std::ops::RangeInclusive<u32> = 0x184D_2A50..=0x184D_2A5F;

/// A compression format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Codec {
    /// The `bzip2` format.
    Bzip2,
    /// The `gzip` format, with any number of members.
    Gzip,
    /// The `lz4` frame format.
    Lz4,
    /// The legacy format of `xz --format=lzma`.
    Lzma,
    /// The Snappy framing format, not raw blocks.
    Snappy,
    /// The `xz` format.
    Xz,
    /// The zlib format, which HTTP calls `deflate`.
    Zlib,
    /// The `zstd` format.
    Zstd,
}

impl Codec {
    /// Detects the format from the first bytes. Returns `None` for uncompressed data, or if more bytes are needed.
    pub fn of(begin: &[u8]) -> Option<Self> {
        Some(match begin {
            // The second pair is the end of an empty file.
            [b'B', b'Z', b'h', b'1'..=b'9', 0x31, 0x41, ..]
            | [b'B', b'Z', b'h', b'1'..=b'9', 0x17, 0x72, ..] => Codec::Bzip2,
            [0x1F, 0x8B, ..] => Codec::Gzip,
            [0x04, 0x22, 0x4D, 0x18, ..] => Codec::Lz4,
            [0x5D, 0, 0, ..] => Codec::Lzma,
            [0xFF, 0x06, 0, 0, b's', b'N', b'a', b'P', ..] => Codec::Snappy,
            [0xFD, b'7', b'z', b'X', b'Z', 0, ..] => Codec::Xz,
            // zlib's usual headers; the fourth, `x^`, may be text.
            [0x78, 0x01 | 0x9C | 0xDA, ..] => Codec::Zlib,
            // Parallel compressors begin with a skippable frame that locates the other frames.
            [0x28, 0xB5, 0x2F, 0xFD, ..] | [0x50..=0x5F, 0x2A, 0x4D, 0x18, ..] => Codec::Zstd,
            _ => return None,
        })
    }

    /// Returns the format that a `Content-Encoding` value names, ignoring case.
    pub fn named(name: &str) -> Option<Self> {
        let name = name.to_ascii_lowercase();
        Some(match name.strip_prefix("x-").unwrap_or(&name) {
            "bzip2" | "bz2" => Codec::Bzip2,
            "gzip" => Codec::Gzip,
            "lz4" => Codec::Lz4,
            "lzma" => Codec::Lzma,
            "snappy-framed" => Codec::Snappy,
            "xz" => Codec::Xz,
            "zlib" | "deflate" => Codec::Zlib,
            "zstd" | "zst" => Codec::Zstd,
            _ => return None,
        })
    }

    /// Returns a reader of the decompressed data, whose window is limited to `window_kib`.
    ///
    /// # Errors
    /// The header is damaged or needs too much memory. Later damage causes a read error.
    pub fn unpack<'a, R: BufRead + Send + 'a>(
        self,
        packed: R,
        window_kib: u32,
    ) -> io::Result<Box<dyn Read + Send + 'a>> {
        Ok(match self {
            Codec::Bzip2 => Box::new(MultiBzDecoder::new(packed)),
            Codec::Gzip => Box::new(MultiGzDecoder::new(packed)),
            Codec::Lz4 => Box::new(Frames::<R, Lz4Decoder<Begun<R>>>::new(packed, window_kib)),
            Codec::Lzma => Box::new(LzmaReader::new_mem_limit(packed, window_kib, None)?),
            Codec::Snappy => Box::new(snap::read::FrameDecoder::new(packed)),
            Codec::Xz => Box::new(XzReader::new_mem_limit(packed, true, window_kib)),
            Codec::Zlib => Box::new(ZlibDecoder::new(packed)),
            Codec::Zstd => Box::new(Frames::<R, ZstdFrame<R>>::new(packed, window_kib)),
        })
    }
}

impl fmt::Display for Codec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Codec::Bzip2 => "bzip2",
            Codec::Gzip => "gzip",
            Codec::Lz4 => "lz4",
            Codec::Lzma => "lzma",
            Codec::Snappy => "snappy",
            Codec::Xz => "xz",
            Codec::Zlib => "zlib",
            Codec::Zstd => "zstd",
        })
    }
}

/// The reader of one frame.
trait Frame<R>: Read + Sized {
    fn open(packed: Begun<R>, window_kib: u32) -> io::Result<Self>;
    fn close(self) -> Begun<R>;
}

impl<R: Read> Frame<R> for Lz4Decoder<Begun<R>> {
    /// The limit is not needed: an lz4 window is at most 64 KiB, and a block at most 4 MiB.
    fn open(packed: Begun<R>, _: u32) -> io::Result<Self> {
        Ok(Self::new(packed))
    }

    fn close(self) -> Begun<R> {
        self.into_inner()
    }
}

/// Decodes one block at a time. The library's reader decodes ahead, and loses intact blocks when a later one is damaged.
struct ZstdFrame<R> {
    source: Begun<R>,
    decoder: FrameDecoder,
}

impl<R: Read> Read for ZstdFrame<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.decoder.can_collect() == 0 && !self.decoder.is_finished() {
            let decoded = self.decoder.decode_blocks(&mut self.source, BlockDecodingStrategy::UptoBlocks(1));
            decoded.map_err(|error| io::Error::other(error.to_string()))?;
        }
        self.decoder.read(buffer)
    }
}

impl<R: Read> Frame<R> for ZstdFrame<R> {
    fn open(mut packed: Begun<R>, window_kib: u32) -> io::Result<Self> {
        // The library buffers the whole window that the header declares before it returns any output.
        let window = if packed.head == ZSTD { packed.zstd_window()? } else { 0 };
        if window > u64::from(window_kib) << 10 {
            let text = format!("the zstd window of {} MiB exceeds the memory limit", window >> 20);
            return Err(io::Error::new(io::ErrorKind::OutOfMemory, text));
        }
        let mut decoder = FrameDecoder::new();
        decoder.init(&mut packed).map_err(|error| io::Error::other(error.to_string()))?;
        Ok(ZstdFrame { source: packed, decoder })
    }

    fn close(self) -> Begun<R> {
        self.source
    }
}

/// Reads concatenated frames, as written by `cat a.zst b.zst` and by parallel compressors.
struct Frames<R, F> {
    /// The input while between frames. `None` inside a frame and after an error.
    packed: Option<R>,
    frame: Option<F>,
    window_kib: u32,
}

impl<R: BufRead, F: Frame<R>> Frames<R, F> {
    fn new(packed: R, window_kib: u32) -> Self {
        Frames { packed: Some(packed), frame: None, window_kib }
    }

    /// Opens the next data frame. Returns `None` at the end of the input.
    fn next(&mut self) -> io::Result<Option<F>> {
        let Some(mut packed) = self.packed.take() else { return Ok(None) };
        while !packed.fill_buf()?.is_empty() {
            let mut magic = [0; 4];
            packed.read_exact(&mut magic)?;
            if !SKIPPABLE.contains(&u32::from_le_bytes(magic)) {
                let begun = Begun { head: magic.to_vec(), given: 0, rest: packed, has_ended: false };
                return F::open(begun, self.window_kib).map(Some);
            }
            let mut length = [0; 4];
            packed.read_exact(&mut length)?;
            let length = u64::from(u32::from_le_bytes(length));
            if io::copy(&mut packed.by_ref().take(length), &mut io::sink())? < length {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(None)
    }
}

impl<R: BufRead, F: Frame<R>> Read for Frames<R, F> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while !buffer.is_empty() {
            let mut frame = match self.frame.take() {
                Some(frame) => frame,
                None => match self.next()? {
                    Some(frame) => frame,
                    None => return Ok(0),
                },
            };
            let read = frame.read(buffer)?;
            if read > 0 {
                self.frame = Some(frame);
                return Ok(read);
            }
            let packed = frame.close();
            // A decoder never reads past a complete frame, so reaching the end of input means that it was truncated.
            if packed.has_ended {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            self.packed = Some(packed.rest);
        }
        Ok(0)
    }
}

/// A frame whose first bytes have already been read.
struct Begun<R> {
    head: Vec<u8>,
    given: usize,
    rest: R,
    /// Whether a read reached the end of the input.
    has_ended: bool,
}

impl<R: Read> Begun<R> {
    /// Peeks at the next `N` bytes.
    fn look<const N: usize>(&mut self) -> io::Result<[u8; N]> {
        let mut bytes = [0; N];
        self.rest.read_exact(&mut bytes)?;
        self.head.extend_from_slice(&bytes);
        Ok(bytes)
    }

    /// The window size of this zstd frame in bytes (RFC 8878, 3.1.1.1).
    fn zstd_window(&mut self) -> io::Result<u64> {
        let [descriptor] = self.look()?;
        if descriptor & 0x20 == 0 {
            let [window] = self.look()?;
            let base = 1_u64 << (10 + (window >> 3));
            return Ok(base + base / 8 * u64::from(window & 7));
        }
        // In a single-segment frame the window is the content size, which follows the dictionary ID.
        for _ in 0..[0, 1, 2, 4][usize::from(descriptor & 3)] {
            self.look::<1>()?;
        }
        Ok(match descriptor >> 6 {
            0 => u64::from(self.look::<1>()?[0]),
            1 => u64::from(u16::from_le_bytes(self.look()?)) + 256,
            2 => u64::from(u32::from_le_bytes(self.look()?)),
            _ => u64::from_le_bytes(self.look()?),
        })
    }
}

impl<R: Read> Read for Begun<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let head = &self.head[self.given..];
        let read = match head.is_empty() {
            true => self.rest.read(buffer)?,
            false => {
                let count = head.len().min(buffer.len());
                buffer[..count].copy_from_slice(&head[..count]);
                self.given += count;
                count
            }
        };
        self.has_ended |= read == 0 && !buffer.is_empty();
        Ok(read)
    }
}

#[cfg(test)]
mod tests {
    use std::io::{self, Read};

    use proptest::prelude::*;

    use super::samples::{ALL, packed};
    use super::{BODY_WINDOW_KIB, Codec, ZSTD};

    /// Far more than the tests compress.
    const MOST: u64 = 8 << 20;

    fn unpack(packing: Codec, bytes: &[u8]) -> io::Result<Vec<u8>> {
        let mut text = Vec::new();
        packing.unpack(bytes, BODY_WINDOW_KIB)?.take(MOST).read_to_end(&mut text)?;
        Ok(text)
    }

    /// The codecs that produce output for this text. Snappy writes nothing for empty input.
    fn that_write(text: &str) -> impl Iterator<Item = Codec> {
        ALL.into_iter().filter(move |packing| *packing != Codec::Snappy || !text.is_empty())
    }

    #[test]
    fn members_that_stand_one_after_the_other_are_one_text() {
        for packing in [Codec::Bzip2, Codec::Gzip, Codec::Lz4, Codec::Snappy, Codec::Xz, Codec::Zstd] {
            let both = [packed(packing, b"one\n"), packed(packing, b""), packed(packing, b"two\n")].concat();
            assert_eq!(unpack(packing, &both).unwrap(), b"one\ntwo\n", "{packing}");
        }
        // What `pzstd` puts before its frames.
        let skipped =
            [&b"\x50\x2A\x4D\x18\x04\0\0\0\x01\x02\x03\x04"[..], &packed(Codec::Zstd, b"x")].concat();
        assert_eq!(Codec::of(&skipped), Some(Codec::Zstd));
        assert_eq!(unpack(Codec::Zstd, &skipped).unwrap(), b"x");
        unpack(Codec::Zstd, &skipped[..10]).unwrap_err();
    }

    #[test]
    fn a_window_that_is_too_large_is_refused() {
        // 1 GiB, in the header of lzma and in zstd's.
        let lzma = [&b"\x5D\0\0\0\x40"[..], &[0xFF; 8], &[0; 100]].concat();
        assert!(unpack(Codec::Lzma, &lzma).unwrap_err().to_string().contains("mem"));
        let whole = [&ZSTD[..], &[0xE0], &(1_u64 << 30).to_le_bytes(), &[1, 0, 0]].concat();
        for zstd in [[&ZSTD[..], &[0, 20 << 3, 1, 0, 0]].concat(), whole] {
            assert!(unpack(Codec::Zstd, &zstd).unwrap_err().to_string().contains("1024 MiB"));
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn text_is_known_and_read_however_it_is_packed(
            words in prop::collection::vec("[a-z]{1,8}", 0..3000), cut in 1..40usize,
        ) {
            let text = words.join(" ");
            for packing in that_write(&text) {
                let bytes = packed(packing, text.as_bytes());
                prop_assert_eq!(Codec::of(&bytes), Some(packing));
                prop_assert_eq!(Codec::named(&packing.to_string()).is_some(), packing != Codec::Snappy);
                prop_assert!(unpack(packing, &bytes).unwrap() == text.as_bytes(), "{}", packing);
                // Truncated input must be an error. Only the Snappy framing format has no end marker.
                let cut = &bytes[..bytes.len() - cut.min(bytes.len() - 1)];
                prop_assert!(packing == Codec::Snappy || unpack(packing, cut).is_err(), "{}", packing);
            }
        }

        #[test]
        fn damage_is_an_error_and_never_a_panic(
            text in "[a-c]{0,300}", changes in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..6),
        ) {
            for packing in that_write(&text) {
                let mut bytes = packed(packing, text.as_bytes());
                for (at, byte) in &changes {
                    let at = at.index(bytes.len());
                    bytes[at] = *byte;
                }
                let _ = unpack(packing, &bytes);
            }
        }
    }
}
