//! Recognizes a body that is not text, so that it is rejected instead of being stored as unreadable lines.
//!
//! Text may have invalid bytes, escape sequences, zeros and a few other control characters. A binary format therefore has to
//! match the whole body, and unknown data needs many different control characters.

use super::content::{media_type, snappy_block};
use crate::push::error::PushError;
use crate::push::formats::wire::Wire;

/// A body is text if it begins with this much UTF-8 without control characters.
const SAMPLE_BYTES: usize = 4096;
/// The least share of control characters in unknown data. Random bytes have 8 %.
const CONTROL_PERCENT_MIN: usize = 3;
/// Parts of the media types of binary formats.
const BINARY_TYPES: [&str; 9] =
    ["msgpack", "protobuf", "cbor", "avro", "bson", "smile", "thrift", "arrow", "parquet"];

const MESSAGEPACK: &str = "the body is MessagePack, not text; set `format json_lines` in Fluent Bit's output `http`, or \
                           `@type json` in Fluentd's section `<format>`, and send it to /ingest/jsonl";
const PROTOBUF: &str = "the body is protobuf, not text; set the sender's encoding to JSON, such as `encoding.codec = \
                        \"json\"` in Vector, or send OTLP to /otlp/v1/logs and Loki pushes to /loki/api/v1/push";
const SNAPPY: &str = "the body is compressed with Snappy, not text; set `Content-Encoding: snappy`, or the sender's \
                      `compression` to gzip; send Loki pushes to /loki/api/v1/push";
const UNKNOWN: &str = "the body is binary data, not text; set the sender's `format` or `codec` to JSON, and its \
                       `compression` to gzip or none";

/// Checks that a decompressed body is text.
///
/// # Errors
/// It is not. The message names the setting that the sender has to change.
pub fn check_text(body: &[u8], content_type: Option<&str>) -> Result<(), PushError> {
    let sample: &[u8] = &body[..body.len().min(SAMPLE_BYTES)];
    let is_utf8: bool = std::str::from_utf8(sample).err().is_none_or(|error| error.error_len().is_none());
    if is_utf8 && !sample.iter().copied().any(is_control) && !is_protobuf(body) {
        return Ok(());
    }

    let declared: String = content_type.and_then(|header| media_type(header).ok()).unwrap_or_default();
    let message: &str = if is_messagepack(body) {
        MESSAGEPACK
    } else if is_protobuf(body) {
        PROTOBUF
    } else if snappy_block(body).is_ok() {
        SNAPPY
    } else if BINARY_TYPES.iter().any(|name| declared.contains(name)) || is_noise(body) {
        UNKNOWN
    } else {
        return Ok(());
    };
    Err(PushError::invalid(message))
}

/// Adds the setting to change to the error of a decoder, if the body is MessagePack.
pub(crate) fn explain(error: PushError, body: &[u8]) -> PushError {
    match is_messagepack(body) {
        true => PushError::new(error.code, format!("{error}; {MESSAGEPACK}")),
        false => error,
    }
}

/// Whether a byte is a control character that neither terminals nor separators of records use.
fn is_control(byte: u8) -> bool {
    matches!(byte, 0x01..=0x06 | 0x0E..=0x1A | 0x1C | 0x1D | 0x1F)
}

fn is_noise(body: &[u8]) -> bool {
    let controls = || body.iter().copied().filter(|byte| is_control(*byte));
    let kinds: u32 = controls().fold(0_u32, |seen, byte| seen | (1 << byte)).count_ones();
    let size: usize = body.iter().filter(|byte| **byte != 0).count();
    let invalid: usize = body.utf8_chunks().map(|chunk| chunk.invalid().len()).sum();

    controls().count() * 100 >= size * CONTROL_PERCENT_MIN
        && (kinds >= 8 || kinds >= 3 && invalid * 4 >= size)
}

/// Whether a body is one message whose first field has a low number. Text can be one by chance, but has no control characters.
fn is_protobuf(body: &[u8]) -> bool {
    let mut wire: Wire<'_> = Wire::whole(body);

    matches!(body.first(), Some(0x08 | 0x0A | 0x10 | 0x12 | 0x18 | 0x1A))
        && std::iter::from_fn(|| wire.field().transpose()).all(|field| field.is_ok())
        && body.iter().copied().any(is_control)
}

/// Whether a body consists of maps and arrays, and has a map whose first key is ASCII.
fn is_messagepack(mut body: &[u8]) -> bool {
    let mut pending: u64 = 0;
    let mut has_key: bool = false;

    while let Some((&marker, rest)) = body.split_first() {
        let is_map: bool = matches!(marker, 0x80..=0x8F | 0xDE | 0xDF);
        let is_array: bool = matches!(marker, 0x90..=0x9F | 0xDC | 0xDD);
        let Some((size, rest)) = value_size(marker, rest) else { return false };

        if is_map || is_array {
            pending = pending.saturating_sub(1).saturating_add(if is_map { 2 * size } else { size });
            has_key |= is_map && size > 0 && matches!(rest, [0xA1..=0xBF, b' '..=b'~', ..]);
            body = rest;
        } else if pending > 0 && size <= rest.len() as u64 {
            pending -= 1;
            body = &rest[size as usize..];
        } else {
            return false;
        }
    }
    pending == 0 && has_key
}

/// The number of items or bytes of a MessagePack value, and what follows its header.
fn value_size(marker: u8, rest: &[u8]) -> Option<(u64, &[u8])> {
    let (length_bytes, fixed): (usize, u8) = match marker {
        0x00..=0x7F | 0xC0 | 0xC2 | 0xC3 | 0xE0..=0xFF => (0, 0),
        0x80..=0x9F => (0, marker & 0x0F),
        0xA0..=0xBF => (0, marker & 0x1F),
        0xC1 => return None,
        0xC4..=0xC6 => (1 << (marker - 0xC4), 0),
        0xC7..=0xC9 => (1 << (marker - 0xC7), 1),
        0xCA..=0xD3 => (0, 1 << (marker & 0x03)),
        0xD4..=0xD8 => (0, 1 + (1 << (marker - 0xD4))),
        0xD9..=0xDB => (1 << (marker - 0xD9), 0),
        0xDC..=0xDF => (2 << (marker & 0x01), 0),
    };

    let (length, rest) = rest.split_at_checked(length_bytes)?;
    Some((length.iter().fold(0_u64, |sum, byte| (sum << 8) | u64::from(*byte)) + u64::from(fixed), rest))
}

#[cfg(test)]
mod tests {
    use encoding_rs::{GBK, ISO_2022_JP, KOI8_R, SHIFT_JIS};
    use proptest::prelude::{any, proptest};
    use xxhash_rust::xxh3::xxh3_64;

    use super::{MESSAGEPACK, PROTOBUF, SNAPPY, UNKNOWN, check_text};
    use crate::push::body::content::compress_snappy;
    use crate::push::formats::wire::write;

    const EVENT: &[u8] = b"\x92\xd7\x00\x65\x53\xf1\x00\0\0\0\0\x82\xa3log\xd9\x04paid\xa1n\xcd\x01\x00";

    fn noise(count: u64) -> Vec<u8> {
        (0..count).map(|at| xxh3_64(&at.to_le_bytes()) as u8).collect()
    }

    #[test]
    fn binary_bodies_get_the_setting_to_change() {
        let mut record: Vec<u8> = Vec::new();
        write::bytes(&mut record, 2, "paid ".repeat(40).as_bytes());
        let mut protobuf: Vec<u8> = Vec::new();
        write::bytes(&mut protobuf, 1, &record);

        for (body, content_type, expected) in [
            (EVENT.repeat(1000), None, MESSAGEPACK),
            (b"\x81\xa3log\xa4paid".to_vec(), Some("application/json"), MESSAGEPACK),
            (compress_snappy(&protobuf), None, SNAPPY),
            (protobuf, None, PROTOBUF),
            (noise(300), Some("text/plain"), UNKNOWN),
            (b"\xa1\x63log\x64paid".to_vec(), Some("application/cbor"), UNKNOWN),
        ] {
            assert_eq!(check_text(&body, content_type).unwrap_err().message, expected);
        }
    }

    #[test]
    fn damaged_text_and_other_encodings_are_text() {
        let encoded =
            [(SHIFT_JIS, "あいうえお"), (ISO_2022_JP, "支払済"), (GBK, "已付款"), (KOI8_R, "Оплачено")]
                .map(|(encoding, text)| encoding.encode(text).0.into_owned());
        let damaged: [&[u8]; 8] = [
            b"",
            b"\x93paid\x94 caf\xe9 \xff\xfe",
            b"\x1b[31mfailed\x1b[0m\x07\x08\r\n",
            b"8=FIX.4.2\x019=5\x0135=0\x0110=161\x01",
            b"\0\0\0\0\0\0\0\0started\0",
            b"\x01\0\0\0\0\0\0\x05paid\n",
            b"invalid request \"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03\" from 192.0.2.7",
            &[noise(200), "paid\n".repeat(400).into_bytes()].concat(),
        ];

        for body in damaged.into_iter().chain(encoded.iter().map(Vec::as_slice)) {
            assert_eq!(check_text(body, None), Ok(()), "{}", body.escape_ascii());
        }
        assert_eq!(check_text(b"paid", Some("application/msgpack")), Ok(()));
    }

    proptest! {
        #[test]
        fn printable_text_is_accepted_and_no_body_panics(text in "[\n -~é漢]{0,60}", body in any::<Vec<u8>>()) {
            assert_eq!(check_text(text.as_bytes(), None), Ok(()));
            drop(check_text(&[&EVENT[..1], &body[..]].concat(), None));
        }
    }
}
