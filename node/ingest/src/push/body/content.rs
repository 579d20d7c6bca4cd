//! Interprets `Content-Type` and `Content-Encoding` as Loki does, and decompresses the body within a size limit.

use std::io::Read;

use bytes::Bytes;
use grapevine_pipeline::compression::{BODY_WINDOW_KIB, Codec};

use super::{buffers, size_limit};
use crate::push::error::{ErrorCode, PushError};

/// Maximum size of a body on the wire (Loki's `max_recv_msg_size`). Reading from the socket stops at this size.
pub const PACKED_BYTES_MAX: usize = 100 << 20;

/// Maximum size of a decompressed body. Loki allows 5 GB, which is more memory than a typical node has. Real clients
/// send a few MiB.
pub const UNPACKED_BYTES_MAX: usize = 128 << 20;

/// Maximum size of a decompressed WAL payload. A push of [`UNPACKED_BYTES_MAX`] can grow to this size when it is
/// re-encoded with every byte of its labels escaped.
const WAL_BYTES_MAX: usize = 2 << 30;

/// Three bytes of Snappy expand to at most 64, a factor of 22. A header that claims more than this ratio is corrupt,
/// and is rejected before any allocation.
const SNAPPY_EXPANSION_MAX: usize = 32;

/// The format of a body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// `application/json`.
    Json,
    /// Any other type, as in Loki.
    Protobuf,
}

/// The compression of a Loki push body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    /// No header, or `snappy`: JSON is uncompressed, and protobuf is a Snappy block.
    Plain,
    /// `gzip`.
    Gzip,
    /// `deflate`: either with the zlib wrapper, as HTTP defines it, or raw, as Loki expects it.
    Deflate,
    /// A codec that Loki does not support.
    Other(Codec),
}

impl Encoding {
    /// Reads `Content-Encoding`.
    ///
    /// # Errors
    /// The encoding is not supported.
    pub fn of(header: Option<&str>) -> Result<Self, PushError> {
        let header = header.unwrap_or_default().trim();
        // Many clients mistakenly put the character set in this header.
        if ["", "snappy", "identity", "utf-8", "utf8"].iter().any(|name| header.eq_ignore_ascii_case(name)) {
            return Ok(Encoding::Plain);
        }
        match Codec::named(header) {
            Some(Codec::Gzip) => Ok(Encoding::Gzip),
            Some(Codec::Zlib) => Ok(Encoding::Deflate),
            Some(other) => Ok(Encoding::Other(other)),
            None => Err(unsupported_encoding(header)),
        }
    }
}

/// The error for an unsupported encoding.
pub(crate) fn unsupported_encoding(name: &str) -> PushError {
    PushError::invalid(format!(
        "Content-Encoding {} not supported",
        crate::push::labeling::labels::quoted(name)
    ))
}

impl Format {
    /// Reads `Content-Type`, parameters included.
    ///
    /// # Errors
    /// The header is missing or not a media type.
    pub fn of(header: Option<&str>) -> Result<Self, PushError> {
        let media_type = media_type(header.unwrap_or_default())?;
        Ok(if media_type == "application/json" { Format::Json } else { Format::Protobuf })
    }
}

/// The media type in lower case, without parameters. The error messages are those of Go's `mime` package.
pub(crate) fn media_type(header: &str) -> Result<String, PushError> {
    let error = |text: &str| Err(PushError::invalid(format!("mime: {text}")));
    let (full, parameters) = header.split_once(';').unwrap_or((header, ""));
    let full = full.trim().to_ascii_lowercase();
    let (kind, subtype) = full.split_once('/').map_or((full.as_str(), None), |(kind, sub)| (kind, Some(sub)));
    let token_len = |text: &str| text.bytes().take_while(|&byte| is_token_byte(byte)).count();
    if kind.is_empty() {
        return error("no media type");
    }
    if token_len(kind) < kind.len() {
        return error("expected slash after first token");
    }
    match subtype {
        Some(subtype) if token_len(subtype) == 0 => return error("expected token after slash"),
        Some(subtype) if token_len(subtype) < subtype.len() => {
            return error("unexpected content after media subtype");
        }
        _ => {}
    }
    if !parameters_are_valid(parameters) {
        return error("invalid media parameter");
    }
    Ok(full)
}

fn is_token_byte(byte: u8) -> bool {
    byte.is_ascii_graphic() && !br#"()<>@,;:\"/[]?="#.contains(&byte)
}

fn parameters_are_valid(mut rest: &str) -> bool {
    loop {
        rest = rest.trim_start_matches([' ', '\t', ';']);
        if rest.is_empty() {
            return true;
        }
        let Some((name, value)) = rest.split_once('=') else { return false };
        if name.is_empty() || !name.bytes().all(is_token_byte) {
            return false;
        }
        let len = match value.strip_prefix('"') {
            Some(quoted) => quoted.find('"').map_or(0, |end| end + 2),
            None => value.bytes().take_while(|&byte| is_token_byte(byte)).count(),
        };
        rest = value[len..].trim_start();
        if len == 0 || !(rest.is_empty() || rest.starts_with(';')) {
            return false;
        }
    }
}

/// Decompresses the body of a Loki push.
///
/// # Errors
/// The body exceeds a limit before or after decompression, or its compression does not match the headers.
pub fn unpack(body: &Bytes, encoding: Encoding, format: Format) -> Result<Bytes, PushError> {
    check_compressed_size(body)?;
    match (encoding, format) {
        (Encoding::Plain, Format::Json) => decompress_undeclared(body),
        (Encoding::Plain, Format::Protobuf) => snappy_block(body).or_else(|error| {
            if error.code != ErrorCode::Invalid {
                return Err(error);
            }
            if let Some(packing) = Codec::of(body) {
                return decompress_as(packing, body);
            }
            match body.trim_ascii_start().starts_with(b"{") {
                // `curl -d` sends a form content type by default.
                true => Err(PushError::invalid(format!(
                    "{error}; the body looks like JSON: send it with `Content-Type: application/json`"
                ))),
                false => Err(error),
            }
        }),
        (Encoding::Gzip, _) => decompress_as(Codec::Gzip, body),
        (Encoding::Deflate, _) => deflate(body),
        (Encoding::Other(packing), _) => decompress_as(packing, body),
    }
}

/// Decompresses a body that is compressed without a header that says so, as from `curl --data-binary @push.json.gz`.
/// Neither JSON nor an OTLP request starts with the magic bytes of a codec.
pub(crate) fn decompress_undeclared(body: &Bytes) -> Result<Bytes, PushError> {
    Codec::of(body).map_or_else(|| Ok(body.clone()), |packing| decompress_as(packing, body))
}

/// Decompresses a raw Snappy block.
pub(crate) fn snappy_block(body: &[u8]) -> Result<Bytes, PushError> {
    snappy(body, size_limit::bytes(UNPACKED_BYTES_MAX))
}

/// Decompresses a body with a known codec.
pub(crate) fn decompress_as(packing: Codec, body: &[u8]) -> Result<Bytes, PushError> {
    let damaged = |error| PushError::invalid(format!("{packing}: {error}"));
    bounded(packing.unpack(body, BODY_WINDOW_KIB).map_err(damaged)?, &packing.to_string())
}

/// Decompresses `deflate` in raw or zlib form. They are almost never confused, because a zlib header reads as an
/// invalid raw block.
pub(crate) fn deflate(body: &[u8]) -> Result<Bytes, PushError> {
    let bare = bounded(flate2::read::DeflateDecoder::new(body), "flate");
    match bare {
        Err(error) if error.code == ErrorCode::Invalid => {
            decompress_as(Codec::Zlib, body).map_err(|zlib| match zlib.code {
                ErrorCode::Invalid => error,
                _ => zlib,
            })
        }
        unpacked => unpacked,
    }
}

/// Rejects a body that is larger than [`PACKED_BYTES_MAX`].
///
/// # Errors
/// The body is too large.
pub(crate) fn check_compressed_size(body: &[u8]) -> Result<(), PushError> {
    if body.len() > PACKED_BYTES_MAX {
        return Err(PushError::too_large(body.len() as u64, PACKED_BYTES_MAX as u64));
    }
    Ok(())
}

/// Reads to the end, or to one byte beyond the limit. The second half is reserved in one step, because a buffer that
/// kept doubling would need three times the limit to grow for that last byte.
fn bounded(mut reader: impl Read, what: &str) -> Result<Bytes, PushError> {
    let most = size_limit::bytes(UNPACKED_BYTES_MAX);
    let half = most.div_ceil(2);
    let mut unpacked = Vec::new();
    let mut read = reader.by_ref().take(half as u64).read_to_end(&mut unpacked);
    if unpacked.len() == half && read.is_ok() {
        unpacked.reserve_exact(half + 1);
        read = reader.take(half as u64 + 1).read_to_end(&mut unpacked);
    }
    if unpacked.len() > most {
        return Err(PushError::new(
            ErrorCode::TooLarge,
            format!("request body too large: more than {most} bytes after decompression"),
        ));
    }
    match read {
        Ok(_) => Ok(unpacked.into()),
        Err(error) => Err(PushError::invalid(format!("{what}: {error}"))),
    }
}

/// Decompresses a WAL payload.
pub(crate) fn decompress_snappy(packed: &[u8]) -> Result<Bytes, PushError> {
    snappy(packed, WAL_BYTES_MAX)
}

/// Compresses text, which must be far below Snappy's limit of 4 GiB.
pub(crate) fn compress_snappy(text: &[u8]) -> Vec<u8> {
    let mut packed = snap::raw::Encoder::new().compress_vec(text).expect("a push is far below 4 GiB");
    // The buffer is larger than the text, and a replica may keep it until the next flush.
    packed.shrink_to_fit();
    packed
}

/// Decompresses a Snappy block. The length in its header is checked before anything is allocated.
fn snappy(packed: &[u8], limit: usize) -> Result<Bytes, PushError> {
    let corrupt = || PushError::invalid("snappy: corrupt input");
    let len = snap::raw::decompress_len(packed).map_err(|_| corrupt())?;
    if packed.is_empty() || len / SNAPPY_EXPANSION_MAX > packed.len() {
        return Err(corrupt());
    }
    if len > limit {
        return Err(PushError::too_large(len as u64, limit as u64));
    }
    let mut unpacked = buffers::take(len);
    let written = snap::raw::Decoder::new().decompress(packed, &mut unpacked).map_err(|_| corrupt())?;
    Ok(unpacked.into_bytes(written))
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use bytes::Bytes;
    use flate2::Compression;
    use flate2::write::{DeflateEncoder, GzEncoder, ZlibEncoder};
    use grapevine_pipeline::compression::{Codec, samples};
    use proptest::prelude::*;

    use super::{Encoding, Format, PACKED_BYTES_MAX, UNPACKED_BYTES_MAX, compress_snappy, unpack};

    fn check_type(header: Option<&str>, expected: Result<Format, &str>) {
        let got = Format::of(header).map_err(|error| error.message);
        assert_eq!(
            got.as_ref().map_err(String::as_str),
            expected.as_ref().map_err(|text| *text),
            "{header:?}"
        );
    }

    #[test]
    fn only_the_json_content_type_selects_json() {
        check_type(Some("application/json"), Ok(Format::Json));
        check_type(Some("Application/JSON; charset=utf-8"), Ok(Format::Json));
        check_type(Some("application/json;"), Ok(Format::Json));
        check_type(Some("application/json; charset=\"utf 8\"; x=y"), Ok(Format::Json));
        check_type(Some("application/x-protobuf"), Ok(Format::Protobuf));
        check_type(Some("text/plain"), Ok(Format::Protobuf));
        check_type(Some("json"), Ok(Format::Protobuf));
    }

    #[test]
    fn an_invalid_media_type_is_rejected() {
        check_type(None, Err("mime: no media type"));
        check_type(Some(""), Err("mime: no media type"));
        check_type(Some("; charset=utf-8"), Err("mime: no media type"));
        check_type(Some("application/"), Err("mime: expected token after slash"));
        check_type(Some("a b/c"), Err("mime: expected slash after first token"));
        check_type(Some("a/b/c"), Err("mime: unexpected content after media subtype"));
        check_type(Some("a/b; charset"), Err("mime: invalid media parameter"));
        check_type(Some("a/b; =x"), Err("mime: invalid media parameter"));
        check_type(Some("a/b; x=\"y"), Err("mime: invalid media parameter"));
        check_type(Some("a/b; x=y z"), Err("mime: invalid media parameter"));
    }

    #[test]
    fn all_aliases_of_an_encoding_are_recognized() {
        for (header, expected) in [
            (None, Ok(Encoding::Plain)),
            (Some("snappy"), Ok(Encoding::Plain)),
            (Some("gzip"), Ok(Encoding::Gzip)),
            (Some("deflate"), Ok(Encoding::Deflate)),
            (Some(" GZip"), Ok(Encoding::Gzip)),
            (Some("identity"), Ok(Encoding::Plain)),
            (Some("br"), Err("Content-Encoding \"br\" not supported")),
            (Some("x-gzip"), Ok(Encoding::Gzip)),
            (Some("zlib"), Ok(Encoding::Deflate)),
            (Some("zstd"), Ok(Encoding::Other(Codec::Zstd))),
            (Some("X-Bzip2"), Ok(Encoding::Other(Codec::Bzip2))),
        ] {
            let got = Encoding::of(header).map_err(|error| error.message);
            assert_eq!(got.as_ref().map_err(String::as_str), expected.as_ref().map_err(|text| *text));
        }
    }

    const TEXT: &[u8] = b"{\"streams\":[]}";

    fn check(body: Vec<u8>, encoding: Encoding, format: Format, expected: Result<&[u8], u16>) {
        let got = unpack(&body.into(), encoding, format).map_err(|error| error.code.status());
        assert_eq!(got.as_deref(), expected.as_deref(), "{encoding:?} {format:?}");
    }

    fn packed<W>(mut encoder: W, finish: impl Fn(W) -> std::io::Result<Vec<u8>>, text: &[u8]) -> Vec<u8>
    where
        W: Write,
    {
        encoder.write_all(text).unwrap();
        finish(encoder).unwrap()
    }

    #[test]
    fn bodies_are_decompressed_according_to_their_headers() {
        let gzip = packed(GzEncoder::new(Vec::new(), Compression::fast()), GzEncoder::finish, TEXT);
        let deflate =
            packed(DeflateEncoder::new(Vec::new(), Compression::fast()), DeflateEncoder::finish, TEXT);
        let zlib = packed(ZlibEncoder::new(Vec::new(), Compression::fast()), ZlibEncoder::finish, TEXT);
        for format in [Format::Json, Format::Protobuf] {
            check(gzip.clone(), Encoding::Gzip, format, Ok(TEXT));
            check(deflate.clone(), Encoding::Deflate, format, Ok(TEXT));
            check(zlib.clone(), Encoding::Deflate, format, Ok(TEXT));
            let damaged = [&zlib[..zlib.len() - 1], &[!zlib[zlib.len() - 1]]].concat();
            check(damaged, Encoding::Deflate, format, Err(400));
            check(TEXT.to_vec(), Encoding::Gzip, format, Err(400));
            check(gzip[..gzip.len() - 1].to_vec(), Encoding::Gzip, format, Err(400));
            for packing in samples::ALL {
                check(samples::packed(packing, TEXT), Encoding::Other(packing), format, Ok(TEXT));
                check(TEXT.to_vec(), Encoding::Other(packing), format, Err(400));
            }
        }
        check([gzip.clone(), gzip].concat(), Encoding::Gzip, Format::Json, Ok(&[TEXT, TEXT].concat()));
        check(TEXT.to_vec(), Encoding::Plain, Format::Json, Ok(TEXT));
        check(compress_snappy(TEXT), Encoding::Plain, Format::Protobuf, Ok(TEXT));
        check(TEXT.to_vec(), Encoding::Plain, Format::Protobuf, Err(400));
        check(Vec::new(), Encoding::Plain, Format::Protobuf, Err(400));
    }

    #[test]
    fn decompression_bombs_are_rejected() {
        let zeros = vec![0; UNPACKED_BYTES_MAX + 1];
        let gzip = packed(GzEncoder::new(Vec::new(), Compression::fast()), GzEncoder::finish, &zeros);
        check(gzip, Encoding::Gzip, Format::Json, Err(413));
        for packing in [Codec::Lz4, Codec::Zstd] {
            check(samples::packed(packing, &zeros), Encoding::Other(packing), Format::Json, Err(413));
        }
        check(compress_snappy(&zeros), Encoding::Plain, Format::Protobuf, Err(413));
        check(vec![0; PACKED_BYTES_MAX + 1], Encoding::Plain, Format::Json, Err(413));
        // A header that claims 128 MiB and is followed by almost no data.
        check(vec![0x80, 0x80, 0x80, 0x40, 0, 0], Encoding::Plain, Format::Protobuf, Err(400));
    }

    #[test]
    fn compression_is_detected_without_a_content_encoding_header() {
        for packing in samples::ALL {
            for format in [Format::Json, Format::Protobuf] {
                check(samples::packed(packing, TEXT), Encoding::Plain, format, Ok(TEXT));
            }
        }
    }

    #[test]
    fn json_without_its_content_type_gets_a_hint() {
        let error =
            unpack(&Bytes::from_static(b" {\"streams\":[]}"), Encoding::Plain, Format::Protobuf).unwrap_err();
        assert!(error.message.contains("Content-Type: application/json"), "{error}");
    }

    proptest! {
        #[test]
        fn raw_and_zlib_deflate_are_decompressed(text in prop::collection::vec(any::<u8>(), 0..2000), level in 0..10u32) {
            let level = Compression::new(level);
            let bare = packed(DeflateEncoder::new(Vec::new(), level), DeflateEncoder::finish, &text);
            let zlib = packed(ZlibEncoder::new(Vec::new(), level), ZlibEncoder::finish, &text);
            for body in [bare, zlib] {
                let unpacked = unpack(&body.into(), Encoding::Deflate, Format::Json).unwrap();
                prop_assert_eq!(&unpacked[..], &text[..]);
            }
        }

        #[test]
        fn any_body_is_decompressed_or_rejected(body in prop::collection::vec(any::<u8>(), 0..100)) {
            for encoding in [Encoding::Plain, Encoding::Gzip, Encoding::Deflate] {
                let _ = unpack(&Bytes::from(body.clone()), encoding, Format::Protobuf);
            }
        }

        #[test]
        fn any_media_type_is_parsed_or_rejected(header in "[a/;= \"\u{e9}]{0,20}") {
            let _ = Format::of(Some(&header));
        }
    }
}
