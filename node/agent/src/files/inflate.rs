//! Reads gzip, bzip2, zstd and xz files as plain text. The format is detected from the first bytes.

use std::fmt;
use std::io::{self, BufReader, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use grapevine_pipeline::compression::{Codec, FILE_WINDOW_KIB};

use super::disk::{OpenFile, Stat, read_full};

/// Number of bytes that identify any of the formats.
const SIGNATURE_BYTES: usize = 6;

/// Only the formats of log rotation count. The others have short signatures that a log file could start with.
fn format_of(start: &[u8]) -> Option<Codec> {
    Codec::of(start).filter(|codec| match codec {
        // The third byte is the compression method, which is always deflate.
        Codec::Gzip => start.get(2) == Some(&8),
        Codec::Bzip2 | Codec::Xz | Codec::Zstd => true,
        Codec::Lz4 | Codec::Lzma | Codec::Snappy | Codec::Zlib => false,
    })
}

/// Whether a file that begins with these bytes is compressed.
pub(super) fn is_compressed(start: &[u8]) -> bool {
    format_of(start).is_some()
}

/// Whether a file that holds these bytes is compressed, or can turn out to be when more bytes arrive.
pub(super) fn may_be_compressed(start: &[u8]) -> bool {
    let signatures: [&[u8; SIGNATURE_BYTES]; 5] =
        [b"\x1f\x8b\x08...", b"BZh91A", b"\xfd7zXZ\0", b"\x28\xb5\x2f\xfd..", b"P*M\x18.."];
    let start = &start[..start.len().min(SIGNATURE_BYTES)];
    signatures.into_iter().any(|signature| {
        let mut completed = *signature;
        completed[..start.len()].copy_from_slice(start);
        is_compressed(&completed)
    })
}

/// Reads a file from its start to its end.
struct Sequential {
    file: Box<dyn OpenFile>,
    offset: u64,
    has_failed: Arc<AtomicBool>,
}

impl Read for Sequential {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.file.read_at(buffer, self.offset);
        let read = read.inspect_err(|_| self.has_failed.store(true, Ordering::Relaxed))?;
        self.offset += read as u64;
        Ok(read)
    }
}

/// Ends the text where the compressed data is damaged or incomplete, so that everything before that point is read.
/// Errors of the disk are passed on, because a retry may succeed.
struct Decoder {
    inner: Box<dyn Read + Send>,
    disk_has_failed: Arc<AtomicBool>,
    damage: Option<String>,
}

impl Read for Decoder {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.damage.is_some() {
            return Ok(0);
        }
        self.inner.read(buffer).or_else(|error| {
            if self.disk_has_failed.load(Ordering::Relaxed) {
                return Err(error);
            }
            self.damage = Some(error.to_string());
            Ok(0)
        })
    }
}

/// The text of a compressed file.
struct Inflated {
    stat: Stat,
    decoder: Decoder,
    /// The most recently decompressed bytes, which may be requested again. They begin at offset `start`.
    kept: Vec<u8>,
    start: u64,
}

impl fmt::Debug for Inflated {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Inflated")
            .field("stat", &self.stat)
            .field("start", &self.start)
            .finish_non_exhaustive()
    }
}

/// Wraps the file in a decoder if it is compressed. Also returns whether it is compressed.
///
/// # Errors
/// Returns file system errors. Damaged data ends the text early; see [`OpenFile::damage`].
pub fn open(mut file: Box<dyn OpenFile>) -> io::Result<(Box<dyn OpenFile>, bool)> {
    let mut start = [0; SIGNATURE_BYTES];
    let read = read_full(&mut *file, &mut start, 0)?;
    let Some(format) = format_of(&start[..read]) else { return Ok((file, false)) };
    let (stat, disk_has_failed) = (file.stat()?, Arc::<AtomicBool>::default());
    let source = BufReader::new(Sequential { file, offset: 0, has_failed: disk_has_failed.clone() });
    let inner = format.unpack(source, FILE_WINDOW_KIB)?;
    let decoder = Decoder { inner, disk_has_failed, damage: None };
    Ok((Box::new(Inflated { stat, decoder, kept: Vec::new(), start: 0 }), true))
}

impl OpenFile for Inflated {
    fn stat(&self) -> io::Result<Stat> {
        Ok(self.stat)
    }

    fn read_at(&mut self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let Some(skip) = offset.checked_sub(self.start) else {
            return Err(io::Error::other("cannot seek backward in a compressed file"));
        };
        let held = self.kept.len() as u64;
        if skip > held {
            let skipped = io::copy(&mut self.decoder.by_ref().take(skip - held), &mut io::sink())?;
            self.kept.clear();
            self.start += held + skipped;
            if self.start < offset {
                return Ok(0);
            }
        }
        let at = usize::try_from(offset - self.start).unwrap_or(usize::MAX);
        let missing = (at + buffer.len()).saturating_sub(self.kept.len());
        self.decoder.by_ref().take(missing as u64).read_to_end(&mut self.kept)?;
        let given = (self.kept.len() - at).min(buffer.len());
        buffer[..given].copy_from_slice(&self.kept[at..at + given]);
        // Keep the buffer at the end of the file, because the caller may request the last bytes again.
        if given > 0 {
            self.kept.drain(..at);
            self.start = offset;
        }
        Ok(given)
    }

    fn damage(&self) -> Option<&str> {
        self.decoder.damage.as_deref()
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use grapevine_pipeline::compression::Codec;
    use grapevine_pipeline::compression::samples::packed;

    use super::open;
    use crate::files::disk::read_full;

    fn check(compressed: &[u8], text: &[u8], is_compressed: bool) {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(compressed).unwrap();
        let (mut file, known) = open(Box::new(file)).unwrap();
        assert_eq!(known, is_compressed);
        let mut buffer = vec![0; text.len() + 10];
        for offset in [0, 0, 5, text.len() - 3, text.len() - 3, text.len()] {
            let read = read_full(&mut *file, &mut buffer[..text.len() + 10 - offset], offset as u64).unwrap();
            assert_eq!(buffer[..read], text[offset..], "from {offset}");
        }
        if is_compressed {
            file.read_at(&mut buffer, 0).unwrap_err();
        }
    }

    #[test]
    fn compressed_files_are_read_as_their_text() {
        let text = b"one\ntwo\nthree\n".repeat(1000);
        let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        gzip.write_all(&text).unwrap();
        check(&gzip.finish().unwrap(), &text, true);
        let mut bzip2 = bzip2::write::BzEncoder::new(Vec::new(), bzip2::Compression::fast());
        bzip2.write_all(&text).unwrap();
        check(&bzip2.finish().unwrap(), &text, true);
        let zstd = ruzstd::encoding::compress_to_vec(&text[..], ruzstd::encoding::CompressionLevel::Fastest);
        check(&zstd, &text, true);
        let skippable = b"P*M\x18\x02\0\0\0ab";
        check(&[&skippable[..], &zstd, skippable, &zstd].concat(), &text.repeat(2), true);
        check(&text, &text, false);
    }

    #[test]
    fn formats_that_rotation_does_not_write_are_read_as_text() {
        for codec in [Codec::Lz4, Codec::Lzma, Codec::Snappy, Codec::Zlib] {
            let bytes = packed(codec, b"one\ntwo\nthree\n");
            check(&bytes, &bytes, false);
        }
    }

    #[test]
    fn a_zstd_window_above_the_memory_limit_is_reported_as_damage() {
        // The header asks for a window of 1 GiB.
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(&[0x28, 0xb5, 0x2f, 0xfd, 0, 20 << 3, 1, 0, 0]).unwrap();
        let (mut file, _) = open(Box::new(file)).unwrap();
        assert_eq!(file.read_at(&mut [0; 10], 0).unwrap(), 0);
        assert!(file.damage().is_some_and(|damage| damage.contains("1024 MiB")));
    }

    #[test]
    fn an_empty_file_is_no_compressed_one() {
        let (_, is_compressed) = open(Box::new(tempfile::tempfile().unwrap())).unwrap();
        assert!(!is_compressed);
    }
}
