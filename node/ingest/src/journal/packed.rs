//! Decompresses journal uploads, which are sequences of independently compressed frames.
//!
//! The end of a frame is taken from its own framing, because a proxy may split the HTTP body differently.

use grapevine_pipeline::compression::journal::{Packing, unpack};

/// Maximum size of a compressed frame. An uploader compresses 64 KiB per frame, and could use 2 MiB.
const PIECE_BYTES_MAX: usize = 8 << 20;
/// How many times the end of a frame is searched for on every read. After that, it is searched for only when the frame
/// has grown by an eighth.
const EAGER_SEARCHES: usize = 64;

/// Why a stream cannot be decompressed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnpackError {
    /// The encoding is not supported.
    #[error("unsupported `Content-Encoding` `{0}`; use zstd, lz4, xz or no compression")]
    Encoding(String),
    /// The data is corrupt or in another format.
    #[error("failed to decompress the upload: {0}")]
    Damaged(String),
    /// A frame is too large to be held in memory.
    #[error("a compressed frame of the upload exceeds {PIECE_BYTES_MAX} bytes; send smaller frames")]
    TooLarge,
}

/// An incremental decompressor.
#[derive(Debug, Default)]
pub struct Unpacker {
    /// None if the stream is not compressed.
    packing: Option<Packing>,
    piece: Vec<u8>,
    /// How often the end of the current frame was searched for, and the buffered length at the last search.
    searches: usize,
    searched_at: usize,
}

impl Unpacker {
    /// Creates a decompressor for this `Content-Encoding`.
    ///
    /// # Errors
    /// systemd does not use this encoding.
    pub fn new(encoding: Option<&str>) -> Result<Unpacker, UnpackError> {
        let packing = match encoding.map(|encoding| encoding.trim().to_ascii_lowercase()).as_deref() {
            None | Some("" | "identity" | "none") => None,
            Some("zstd") => Some(Packing::Zstd),
            Some("lz4") => Some(Packing::Lz4),
            Some("xz") => Some(Packing::Xz),
            Some(other) => return Err(UnpackError::Encoding(other.to_owned())),
        };
        Ok(Unpacker { packing, ..Unpacker::default() })
    }

    /// How many times larger than its input the output of a repetitive journal is.
    pub(super) fn expansion(&self) -> usize {
        if self.packing.is_some() { 16 } else { 1 }
    }

    /// Adds input, and passes any decompressed output to `give`.
    ///
    /// # Errors
    /// The stream is corrupt. The rest of it cannot be read.
    pub fn add(&mut self, bytes: &[u8], mut give: impl FnMut(&[u8])) -> Result<(), UnpackError> {
        let Some(packing) = self.packing else {
            give(bytes);
            return Ok(());
        };
        self.piece.extend_from_slice(bytes);
        // Avoid a search for every byte if a client sends one byte at a time.
        if self.searches > EAGER_SEARCHES && self.piece.len() - self.searched_at < self.searched_at / 8 {
            return Ok(());
        }
        self.take_pieces(packing, give)
    }

    /// Passes the remaining output to `give` at the end of the stream.
    ///
    /// # Errors
    /// The stream is truncated or corrupt.
    pub fn finish(&mut self, give: impl FnMut(&[u8])) -> Result<(), UnpackError> {
        if let Some(packing) = self.packing {
            self.take_pieces(packing, give)?;
        }
        match self.piece.is_empty() {
            true => Ok(()),
            false => Err(UnpackError::Damaged("the last frame is truncated".into())),
        }
    }

    fn take_pieces(&mut self, packing: Packing, mut give: impl FnMut(&[u8])) -> Result<(), UnpackError> {
        let mut start = 0;
        while let Some(length) = length(packing, &self.piece[start..])? {
            let piece = &self.piece[start..start + length];
            give(&unpack(packing, piece).map_err(|error| UnpackError::Damaged(error.to_string()))?);
            start += length;
        }
        self.piece.drain(..start);
        (self.searches, self.searched_at) = (if start > 0 { 0 } else { self.searches + 1 }, self.piece.len());
        if self.piece.len() > PIECE_BYTES_MAX { Err(UnpackError::TooLarge) } else { Ok(()) }
    }
}

/// The length of the first frame, or `None` if it is incomplete.
fn length(packing: Packing, bytes: &[u8]) -> Result<Option<usize>, UnpackError> {
    if bytes.is_empty() {
        return Ok(None);
    }
    let length = match packing {
        Packing::Zstd => zstd_length(bytes)?,
        Packing::Lz4 => lz4_length(bytes)?,
        Packing::Xz => xz_length(bytes)?,
    };
    Ok(length.filter(|length| *length <= bytes.len()))
}

fn begins(bytes: &[u8], magic: &[u8], name: &str) -> Result<(), UnpackError> {
    let known = bytes.len().min(magic.len());
    match bytes[..known] == magic[..known] {
        true => Ok(()),
        false => Err(UnpackError::Damaged(format!("invalid {name} frame header"))),
    }
}

/// The length of a zstd frame (RFC 8878): a header whose first byte determines its size, length-prefixed blocks, and an
/// optional checksum.
fn zstd_length(bytes: &[u8]) -> Result<Option<usize>, UnpackError> {
    begins(bytes, &[0x28, 0xB5, 0x2F, 0xFD], "zstd")?;
    let Some(flags) = bytes.get(4) else { return Ok(None) };
    let is_single = flags >> 5 & 1 == 1;
    let dictionary = [0, 1, 2, 4][usize::from(flags & 3)];
    let size = [usize::from(is_single), 2, 4, 8][usize::from(flags >> 6)];
    let mut at = 5 + usize::from(!is_single) + dictionary + size;
    loop {
        let Some(head) = bytes.get(at..at + 3) else { return Ok(None) };
        let head = u32::from_le_bytes([head[0], head[1], head[2], 0]);
        // An RLE block stores only the byte that it repeats.
        at += 3 + if head >> 1 & 3 == 1 { 1 } else { (head >> 3) as usize };
        if head & 1 == 1 {
            return Ok(Some(at + if flags >> 2 & 1 == 1 { 4 } else { 0 }));
        }
    }
}

/// The length of a frame in systemd's LZ4 format: the uncompressed size (u64, little-endian), then a block that ends
/// when it has produced that many bytes.
fn lz4_length(bytes: &[u8]) -> Result<Option<usize>, UnpackError> {
    let Some(size) = bytes.first_chunk::<8>().map(|size| u64::from_le_bytes(*size)) else { return Ok(None) };
    if size == 0 || size > 1 << 31 {
        return Err(UnpackError::Damaged("invalid header for systemd's lz4 framing".into()));
    }
    let (mut at, mut text) = (8, 0_u64);
    let more = |at: &mut usize, short: u8| -> Option<u64> {
        let (mut length, mut goes_on) = (u64::from(short), short == 15);
        while goes_on {
            let byte = *bytes.get(*at)?;
            *at += 1;
            length += u64::from(byte);
            goes_on = byte == 255;
        }
        Some(length)
    };
    loop {
        let Some(token) = bytes.get(at).copied() else { return Ok(None) };
        at += 1;
        let Some(plain) = more(&mut at, token >> 4) else { return Ok(None) };
        at += plain as usize;
        text += plain;
        if text >= size {
            return Ok(Some(at));
        }
        at += 2;
        let Some(repeated) = more(&mut at, token & 15) else { return Ok(None) };
        text += repeated + 4;
    }
}

/// The length of an xz stream. It ends at a multiple of four bytes, with the header's flags followed by `YZ`.
fn xz_length(bytes: &[u8]) -> Result<Option<usize>, UnpackError> {
    begins(bytes, b"\xFD7zXZ\0", "xz")?;
    let Some(flags) = bytes.get(6..8) else { return Ok(None) };
    let is_end = |end: &usize| {
        let footer = &bytes[end - 12..*end];
        let sum = u32::from_le_bytes([footer[0], footer[1], footer[2], footer[3]]);
        footer[10..] == *b"YZ" && footer[8..10] == *flags && crc32(&footer[4..10]) == sum
    };
    Ok((24..=bytes.len()).step_by(4).find(is_end))
}

fn crc32(bytes: &[u8]) -> u32 {
    let mut crc = flate2::Crc::new();
    crc.update(bytes);
    crc.sum()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{UnpackError, Unpacker};

    /// The test text in each compression format.
    const PIECES: [(&str, &[u8]); 3] = [("zstd", ZSTD), ("lz4", LZ4), ("xz", XZ)];
    const TEXT: &[u8] = b"MESSAGE=aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa\n\n";
    const ZSTD: &[u8] = &[
        40, 181, 47, 253, 4, 88, 141, 0, 0, 88, 77, 69, 83, 83, 65, 71, 69, 61, 97, 10, 10, 1, 0, 60, 193,
        17, 20, 153, 241, 38,
    ];
    const LZ4: &[u8] = &[
        66, 0, 0, 0, 0, 0, 0, 0, 159, 77, 69, 83, 83, 65, 71, 69, 61, 97, 1, 0, 26, 192, 97, 97, 97, 97, 97,
        97, 97, 97, 97, 97, 10, 10,
    ];
    const XZ: &[u8] = &[
        253, 55, 122, 88, 90, 0, 0, 0, 255, 18, 217, 65, 2, 0, 33, 1, 22, 0, 0, 0, 116, 47, 229, 163, 224, 0,
        65, 0, 17, 93, 0, 38, 145, 70, 192, 209, 148, 87, 228, 147, 0, 99, 110, 120, 91, 54, 0, 0, 0, 0, 0,
        0, 0, 1, 37, 66, 112, 69, 167, 80, 6, 114, 158, 122, 1, 0, 0, 0, 0, 0, 89, 90,
    ];

    #[test]
    fn an_unknown_encoding_is_named_in_the_error() {
        assert_eq!(Unpacker::new(Some("br")).unwrap_err(), UnpackError::Encoding("br".into()));
        for (encoding, piece) in PIECES {
            let mut unpacker = Unpacker::new(Some(encoding)).unwrap();
            unpacker.add(b"MESSAGE=not packed at all\n", |_| {}).unwrap_err();
            let mut cut = Unpacker::new(Some(encoding)).unwrap();
            cut.add(&piece[..piece.len() - 1], |_| {}).unwrap();
            cut.finish(|_| {}).unwrap_err();
        }
    }

    proptest! {
        #[test]
        fn frames_are_decompressed_however_the_input_is_split(count in 1_usize..5, size in 1_usize..200) {
            for (encoding, piece) in PIECES {
                let (mut unpacker, mut text) = (Unpacker::new(Some(encoding)).unwrap(), Vec::new());
                for part in piece.repeat(count).chunks(size) {
                    unpacker.add(part, |unpacked| text.extend_from_slice(unpacked)).unwrap();
                }
                unpacker.finish(|unpacked| text.extend_from_slice(unpacked)).unwrap();
                prop_assert_eq!(&text, &TEXT.repeat(count), "{}", encoding);
            }
        }

        #[test]
        fn decompressing_arbitrary_bytes_never_panics(at in 0_usize..100, byte: u8, cut in 0_usize..100) {
            for (encoding, piece) in PIECES {
                let mut damaged = piece.to_vec();
                let at = at % damaged.len();
                damaged[at] = byte;
                damaged.truncate(damaged.len() - cut % damaged.len());
                let _ = Unpacker::new(Some(encoding)).unwrap().add(&damaged, |_| {});
            }
        }
    }
}
