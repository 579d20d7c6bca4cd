//! Recognizes other protocols by the first bytes of a connection or datagram, so that a misdirected sender can be explained.

use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;

/// How long a sender of another protocol has to read the response.
const RESPONSE_WAIT: Duration = Duration::from_secs(1);
/// The number of bytes that are inspected.
const SAMPLE_BYTES: usize = 256;
/// The beginnings of HTTP requests, and the preface of HTTP/2.
const HTTP_METHODS: [&[u8]; 6] = [b"POST /", b"PUT /", b"GET /", b"HEAD /", b"OPTIONS ", b"PRI * "];

/// Names the binary protocol that the bytes begin with, if they are binary.
pub fn binary_protocol(bytes: &[u8]) -> Option<&'static str> {
    match bytes {
        [0x16, 0x03, ..] => Some("TLS, but this port does not use TLS"),
        [0x1E, 0x0F, ..] => Some("chunked GELF; send it to gelf.listen_address over UDP"),
        [0x1F, 0x8B, ..] | [0x78, 0x01 | 0x9C | 0xDA, ..] => {
            Some("compressed data; send compressed GELF to gelf.listen_address over UDP")
        }
        [0x92..=0x94, 0xA1..=0xBF | 0xD9, ..] => {
            Some("the Fluent Forward protocol; use the sender's Loki output")
        }
        [b'1' | b'2', b'W', 0, ..] => Some("the Logstash protocol of Beats; use their Elasticsearch output"),
        _ if bytes.starts_with(b"\r\n\r\n\0\r\nQUIT\n") => {
            Some("the PROXY protocol; turn it off in the proxy")
        }
        _ => is_binary(&bytes[..bytes.len().min(SAMPLE_BYTES)]).then_some("an unknown binary protocol"),
    }
}

/// Whether the bytes begin like an HTTP request.
pub(crate) fn begins_like_http(bytes: &[u8]) -> bool {
    HTTP_METHODS.iter().any(|method| bytes.starts_with(method))
}

/// Whether the bytes begin with an HTTP request line and a header. A line of an access log has more after the version.
pub(super) fn is_http_request(bytes: &[u8]) -> bool {
    let Some(end) = memchr::memchr(b'\n', bytes).filter(|_| begins_like_http(bytes)) else { return false };
    let (line, next) = (&bytes[..end], &bytes[end + 1..]);
    let has_version =
        [&b" HTTP/1.1\r"[..], b" HTTP/1.0\r", b" HTTP/2.0\r"].iter().any(|end| line.ends_with(end));
    has_version && !begins_like_http(next)
}

/// Writes a last response, if there is one. Closing a connection with unread input would reset it and discard the response.
pub async fn respond(mut stream: impl AsyncRead + AsyncWrite + Unpin, response: &[u8]) {
    if !response.is_empty() {
        let respond = async {
            stream.write_all(response).await?;
            stream.shutdown().await?;
            tokio::io::copy(&mut stream, &mut tokio::io::sink()).await
        };
        let _ = timeout(RESPONSE_WAIT, respond).await;
    }
}

/// Text may be in a legacy encoding, or have separators such as SOH, but hardly both.
fn is_binary(sample: &[u8]) -> bool {
    let controls = sample.iter().filter(|byte| matches!(byte, 1..=6 | 0x0E..=0x1A | 0x1C..=0x1F)).count();
    let is_utf8 = std::str::from_utf8(sample).err().is_none_or(|error| error.error_len().is_none());
    let has_padding = sample.windows(3).any(|three| three[..2] == [0, 0] && three[2] != 0);
    controls >= 2 && (!is_utf8 || has_padding)
}

#[cfg(test)]
mod tests {
    use super::{binary_protocol, is_http_request};

    #[test]
    fn binary_data_is_recognized_and_text_is_not() {
        let noise: Vec<u8> = (0..200_u32).map(|n| (n.wrapping_mul(2_654_435_761) >> 13) as u8).collect();
        let kafka = b"\0\0\0\x17\0\x12\0\x03\0\0\0\x01\0\x07rdkafka";
        for (bytes, name) in [(&noise[..], "unknown"), (kafka, "unknown"), (b"2W\0\0\0\x01", "Beats")] {
            assert!(binary_protocol(bytes).unwrap().contains(name), "{bytes:?}");
        }
        let texts: [&[u8]; 5] =
            [b"caf\xe9 \x1b[31mrouge\x07", b"8=FIX.4.4\x019=5\x0135=0\x01", b"a\0\0\0b\0", b"2W up", b""];
        assert_eq!(texts.map(binary_protocol), [None; 5]);
    }

    #[test]
    fn an_http_request_is_told_from_the_lines_of_an_access_log() {
        assert!(is_http_request(b"POST /loki/api/v1/push HTTP/1.1\r\nHost: a\r\n"));
        assert!(is_http_request(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"));
        assert!(!is_http_request(b"GET /a HTTP/1.1 200\r\n"));
        assert!(!is_http_request(b"GET /a HTTP/1.1\n"));
        assert!(!is_http_request(b"GET /a HTTP/1.1\r\nGET /b HTTP/1.1\r\n"));
    }
}
