//! Carries a query string that is too long for hyper's URLs in a header.
//!
//! Grafana sends queries with GET. LogQL allows 128 KiB, which percent-encoding can triple, but `Uri` ends at 64 KiB.

use std::sync::LazyLock;

use axum::http::{HeaderMap, Uri};
use memchr::{memchr, memrchr};

use crate::api::codec::header::text;

/// The longest request target that hyper accepts.
const TARGET_BYTES_MAX: usize = u16::MAX as usize - 1;
/// The query string that replaces a long one.
const PLACEHOLDER: &str = "query-string-in-header";
/// The name is random, so that a client cannot use the header to hide parameters from a gateway that checks URLs.
static HEADER: LazyLock<String> = LazyLock::new(|| format!("x-query-{:032x}", rand::random::<u128>()));

/// Moves the query string of an escaped request head into a header. Returns `None` if that is not needed.
pub(super) fn shorten(head: &[u8]) -> Option<Vec<u8>> {
    let (line, headers) = head.split_at(memchr(b'\n', head)? + 1);
    let (start, end) = (memchr(b' ', line)? + 1, memrchr(b' ', line)?);
    let target = line.get(start..end).filter(|target| target.len() > TARGET_BYTES_MAX)?;
    let query = start + memchr(b'?', target)? + 1;
    let short_line: [&[u8]; 3] = [&line[..query], PLACEHOLDER.as_bytes(), &line[end..]];
    let all_headers: [&[u8]; 5] = [HEADER.as_bytes(), b": ", &line[query..end], b"\r\n", headers];
    Some([short_line.concat(), all_headers.concat()].concat())
}

/// The query string that the client sent.
pub(crate) fn query_string<'a>(uri: &'a Uri, headers: &'a HeaderMap) -> &'a str {
    match uri.query().unwrap_or_default() {
        PLACEHOLDER => text(headers, &HEADER).unwrap_or_default(),
        query => query,
    }
}

#[cfg(test)]
mod tests {
    use grapevine_logql::limits::QUERY_BYTES_MAX;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};

    use super::TARGET_BYTES_MAX;
    use crate::api::server::router;
    use crate::api::transport::listen::serve;
    use crate::testbed::{SECOND, Testbed};

    #[tokio::test]
    async fn a_url_can_hold_the_longest_query() {
        let bed = Testbed::new(SECOND, &[]).await;
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(serve(router(bed.node.clone()), listener, Default::default(), std::future::pending()));
        let target = |value: &str| format!("/loki/api/v1/format_query?query=%7Ba%3D%22{value}%22%7D");
        let fitting = TARGET_BYTES_MAX - target("").len();
        for (letter, count) in [("x", fitting), ("x", fitting + 1), ("%78", QUERY_BYTES_MAX - 10)] {
            let long = format!("GET {} HTTP/1.1\r\nHost: x\r\n\r\n", target(&letter.repeat(count)));
            let short = format!("GET {} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n", target("next"));
            let (mut stream, mut text) = (TcpStream::connect(address).await.unwrap(), String::new());
            stream.write_all([long, short].concat().as_bytes()).await.unwrap();
            stream.read_to_string(&mut text).await.unwrap();
            assert_eq!(text.matches("HTTP/1.1 200").count(), 2, "{count}: {text:.300}");
            assert!(text.contains(&"x".repeat(count)) && text.contains("next"), "{count}: {text:.300}");
        }
    }
}
