//! Tells binary data from text in any encoding.
//!
//! Bytes above ASCII say nothing, and neither do a few runs of zeros, which truncation and power failures leave in logs. Some
//! formats separate fields with a control character. Binary data has many different ones, or pads its fields with zeros.

use std::io;

use super::disk::{Disk, read_full};
use super::inflate;
use crate::limits::READ_BYTES;

/// Text has fewer different control characters, unless they are rare.
const CONTROL_KINDS_MIN: u32 = 8;
/// They are rare if there is at most one in this number of characters. Random data has one in twelve.
const CHARACTERS_PER_CONTROL: usize = 50;
/// So many lines of text with this total size make a log. With lower values, binary data could have them by chance.
const LOG_LINES_MIN: usize = 3;
const LOG_BYTES_MIN: usize = 24;

/// Whether the beginning of a file is binary, after decompression.
pub(crate) fn is_binary_file(disk: &dyn Disk, path: &str) -> io::Result<bool> {
    let (mut file, _) = inflate::open(disk.open(path)?)?;
    let mut bytes = vec![0; READ_BYTES];
    let length = read_full(&mut *file, &mut bytes, 0)?;

    Ok(is_binary(&bytes[..length]))
}

/// Whether the end of an uncompressed file clearly has lines of text.
pub(super) fn ends_with_text(disk: &dyn Disk, path: &str) -> io::Result<bool> {
    let mut file = disk.open(path)?;
    let mut bytes = [0; 4096];
    // An even offset keeps the units of UTF-16 whole.
    let start = file.stat()?.size.saturating_sub(bytes.len() as u64) & !1;
    let length = read_full(&mut *file, &mut bytes, start)?;
    let bytes = &bytes[..length];

    Ok(count(b'\n', bytes) > paddings(bytes) && !is_binary(bytes))
}

fn count(byte: u8, bytes: &[u8]) -> usize {
    memchr::memchr_iter(byte, bytes).count()
}

/// The number of runs of zeros after other bytes.
fn paddings(bytes: &[u8]) -> usize {
    bytes.windows(3).filter(|three| matches!(three, [1..=u8::MAX, 0, 0])).count()
}

pub(super) fn is_binary(bytes: &[u8]) -> bool {
    let mut kinds: u32 = 0;
    let mut controls: usize = 0;
    for byte in bytes.iter().filter(|byte| is_control(**byte)) {
        kinds |= 1 << byte;
        controls += 1;
    }

    let characters = bytes.len() - count(0, bytes);
    let has_controls =
        kinds.count_ones() >= CONTROL_KINDS_MIN && controls * CHARACTERS_PER_CONTROL > characters;
    let is_padded = paddings(bytes) > 2 + 2 * count(b'\n', bytes);
    let lines = bytes.split_inclusive(|byte| *byte == b'\n');

    (has_controls || is_padded)
        && !begins_like_log(lines.clone())
        && !begins_like_log(lines.rev())
        && !is_utf16(bytes, u16::from_le_bytes)
        && !is_utf16(bytes, u16::from_be_bytes)
}

/// Whether the bytes have neither control characters nor zeros, except for reserved space at their end.
pub(super) fn is_plain(bytes: &[u8]) -> bool {
    bytes.iter().rev().skip_while(|byte| **byte == 0).all(|byte| *byte != 0 && !is_control(*byte))
}

/// Whether the first of these lines are those of a log, which may have damage or a dump elsewhere.
fn begins_like_log<'a>(lines: impl Iterator<Item = &'a [u8]>) -> bool {
    let is_text = |line: &&[u8]| line.ends_with(b"\n") && is_plain(line) && std::str::from_utf8(line).is_ok();
    let lengths: Vec<usize> = lines.take_while(is_text).take(LOG_LINES_MIN).map(<[u8]>::len).collect();

    lengths.len() == LOG_LINES_MIN && lengths.iter().sum::<usize>() >= LOG_BYTES_MIN
}

/// Whether it is a control character that neither white space nor terminals use. Zero does not count.
fn is_control(byte: u8) -> bool {
    matches!(byte, 0x01..=0x06 | 0x10..=0x1a | 0x1c..=0x1f)
}

fn is_utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> bool {
    let units = bytes.as_chunks::<2>().0.iter().map(|pair| unit(*pair));
    let mut has_newline = false;
    let mut invalid: usize = 0;
    for character in char::decode_utf16(units) {
        has_newline |= character == Ok('\n');
        invalid += usize::from(
            character.ok().is_none_or(|one| u8::try_from(one).is_ok_and(|one| one == 0 || is_control(one))),
        );
    }

    has_newline && invalid * CHARACTERS_PER_CONTROL * 8 <= bytes.len()
}

#[cfg(test)]
pub(super) mod tests {
    use xxhash_rust::xxh3::xxh3_64;

    use super::is_binary;

    pub(in crate::files) fn noise(length: u64) -> Vec<u8> {
        (0..length).map(|number| xxh3_64(&number.to_be_bytes()) as u8).collect()
    }

    #[test]
    fn text_is_not_binary_in_any_encoding_or_with_holes() {
        let wide = |unit: fn(u16) -> [u8; 2]| {
            "Ошибка: ДЕЖЗИКЛМНОП 一二三\r\n".repeat(9).encode_utf16().flat_map(unit).collect()
        };
        let texts: [Vec<u8>; 10] = [
            Vec::new(),
            b"caf\xe9 \xfc\xdf\n".repeat(9),
            wide(u16::to_le_bytes),
            wide(u16::to_be_bytes),
            [vec![0; 5000], b"after copytruncate\n".to_vec(), vec![0; 5000]].concat(),
            b"a padded record\n\0\0\0\0".repeat(9),
            b"8=FIX.4.2\x019=5\x0135=0\x01\n".repeat(9),
            b"\x1b[31mred\x1b[0m\x07\x08\r\n".repeat(9),
            [noise(3000), b"a line after some damage\n".repeat(4)].concat(),
            [b"a line before a dump\n".repeat(3), noise(3000)].concat(),
        ];

        for text in texts {
            assert!(!is_binary(&text), "{text:?}");
        }
    }

    #[test]
    fn noise_and_padded_records_are_binary() {
        let login =
            [&b"\x07\0\0\0\n\x20\0\0pts/0"[..], &[0; 27], b"root", &[0; 28], b"10.0.0.1", &[0; 248]].concat();

        for bytes in [noise(200), noise(200_000), login.repeat(2), (0..=u8::MAX).collect()] {
            assert!(is_binary(&bytes), "{bytes:?}");
        }
    }
}
