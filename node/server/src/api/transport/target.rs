//! Percent-encodes request targets such as `…/query_range?query={app="web"} |= "50 %"` before hyper parses them.
//!
//! `curl` and scripts send quotes, spaces and non-ASCII characters unescaped. Go's HTTP server accepts them, but hyper rejects
//! the request before any handler sees it.
//!
//! To find the start of each request, this module parses request heads and passes bodies through by their length. After
//! anything else (a chunked body, a protocol upgrade or an invalid head), the rest of the connection is passed through
//! unchanged.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf, Take};

use super::connections::ReadLimit;
use super::long_query::shorten;

/// Maximum size of a request head that is inspected. It holds the longest query with every byte escaped, and is just below
/// the size that the server rejects.
const HEAD_BYTES_MAX: usize = 400 << 10;
/// The read size while waiting for a request head.
const READ_BYTES: usize = 8 << 10;

/// A connection wrapper that percent-encodes the target of each request.
#[derive(Debug)]
pub(crate) struct Targets<I> {
    io: Take<I>,
    state: State,
    /// Bytes that were read but not processed yet.
    raw: Vec<u8>,
    /// The length of the prefix of `raw` that is known not to contain the end of a head.
    scanned: usize,
    /// Processed bytes for the server. `delivered` counts those that it has already read.
    ready: Vec<u8>,
    delivered: usize,
    read_limit: Option<ReadLimit>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// Reading a request head.
    Head,
    /// Reading a body, with this many bytes remaining.
    Body(u64),
    /// Passing all further bytes through unchanged.
    Open,
}

impl<I: AsyncRead> Targets<I> {
    /// Wraps a connection from which `start` has already been read.
    pub(crate) fn resumed(io: I, start: Vec<u8>) -> Self {
        let mut targets = Targets { raw: start, ..Targets::new(io) };
        targets.process_input();
        targets
    }

    /// The same for a connection that is not HTTP/1, and is passed through.
    pub(crate) fn unchanged(io: I, start: Vec<u8>) -> Self {
        Targets { ready: start, state: State::Open, ..Targets::new(io) }
    }

    /// Limits the size of reads, and so of the server's buffer.
    pub(super) fn within(self, limit: ReadLimit) -> Self {
        Targets { read_limit: Some(limit), ..self }
    }

    fn new(io: I) -> Self {
        let (raw, ready) = (Vec::new(), Vec::new());
        Targets {
            io: io.take(u64::MAX),
            state: State::Head,
            raw,
            scanned: 0,
            ready,
            delivered: 0,
            read_limit: None,
        }
    }

    /// Processes as much of `raw` as possible into `ready`.
    fn process_input(&mut self) {
        while !self.raw.is_empty() {
            let len = match self.state {
                State::Open => self.raw.len(),
                State::Body(left) => {
                    let len = usize::try_from(left).unwrap_or(usize::MAX).min(self.raw.len());
                    self.state = body(left - len as u64);
                    len
                }
                State::Head => match head_len(&self.raw, self.scanned) {
                    Some(len) => {
                        self.scanned = 0;
                        let head = &self.raw[..len];
                        self.state = state_after_head(head);
                        let start = self.ready.len();
                        escape(head, &mut self.ready);
                        if let Some(short) = shorten(&self.ready[start..]) {
                            self.ready.truncate(start);
                            self.ready.extend(short);
                        }
                        self.raw.drain(..len);
                        self.raw.shrink_to(2 * READ_BYTES);
                        continue;
                    }
                    None if self.raw.len() < HEAD_BYTES_MAX
                        && (self.scanned > READ_BYTES || begins_a_head(&self.raw)) =>
                    {
                        // The newline before the empty line may be the second to last byte so far.
                        self.scanned = self.raw.len().saturating_sub(2);
                        return;
                    }
                    None => {
                        self.state = State::Open;
                        self.raw.len()
                    }
                },
            };
            self.ready.extend(self.raw.drain(..len));
        }
    }
}

fn body(left: u64) -> State {
    if left == 0 { State::Head } else { State::Body(left) }
}

/// Whether the bytes can be the start of a request head. Anything else, such as a TLS handshake, is passed on so that
/// the server rejects it immediately.
fn begins_a_head(raw: &[u8]) -> bool {
    let text = raw.trim_ascii_start();
    match memchr::memchr(b'\n', text) {
        Some(end) => text[..end].trim_ascii_end().rsplit(|byte| *byte == b' ').next().is_some_and(is_version),
        None => text.first().is_none_or(u8::is_ascii_alphabetic),
    }
}

fn is_version(word: &[u8]) -> bool {
    word.starts_with(b"HTTP/")
}

/// The length of the head, which ends with an empty line. Lines may end with LF or CRLF.
fn head_len(raw: &[u8], scanned: usize) -> Option<usize> {
    let mut ends = memchr::memchr_iter(b'\n', &raw[scanned..]).map(|end| scanned + end);
    ends.find_map(|end| match &raw[end + 1..] {
        [b'\n', ..] => Some(end + 2),
        [b'\r', b'\n', ..] => Some(end + 3),
        _ => None,
    })
}

/// The state that follows this head.
fn state_after_head(head: &[u8]) -> State {
    let mut length = None;
    for line in head.split(|byte| *byte == b'\n').skip(1) {
        let Some(colon) = line.iter().position(|byte| *byte == b':') else { continue };
        let (name, value) = (&line[..colon], line[colon + 1..].trim_ascii());
        if name.eq_ignore_ascii_case(b"content-length") {
            let bytes = std::str::from_utf8(value).ok().and_then(|text| text.parse::<u64>().ok());
            match (length, bytes) {
                (None, Some(bytes)) => length = Some(bytes),
                (Some(known), Some(bytes)) if known == bytes => {}
                _ => return State::Open,
            }
        } else if [&b"transfer-encoding"[..], b"upgrade"].iter().any(|other| name.eq_ignore_ascii_case(other))
        {
            return State::Open;
        }
    }
    body(length.unwrap_or(0))
}

/// Appends a head, with its target escaped.
fn escape(head: &[u8], out: &mut Vec<u8>) {
    let line = &head[..memchr::memchr(b'\n', head).unwrap_or(head.len())];
    let start = line.iter().position(|byte| *byte == b' ').map(|at| at + 1);
    let end = line.windows(6).rposition(|part| part == b" HTTP/");
    let Some((start, end)) = start.zip(end).filter(|(start, end)| start < end) else {
        return out.extend_from_slice(head);
    };
    out.extend_from_slice(&head[..start]);
    // If the client did not escape spaces, a plus is literal. Otherwise it may stand for a space.
    let has_blanks = head[start..end].contains(&b' ');
    for byte in &head[start..end] {
        match is_plain(*byte) && !(*byte == b'+' && has_blanks) {
            true => out.push(*byte),
            false => {
                const DIGITS: &[u8; 16] = b"0123456789ABCDEF";
                out.extend([b'%', DIGITS[usize::from(byte >> 4)], DIGITS[usize::from(byte & 15)]]);
            }
        }
    }
    out.extend_from_slice(&head[end..]);
}

/// Whether the server accepts this byte unescaped and with its literal meaning. `#` would end the target.
fn is_plain(byte: u8) -> bool {
    byte.is_ascii_graphic() && !br#""<>#\^`"#.contains(&byte)
}

impl<I: AsyncRead + Unpin> AsyncRead for Targets<I> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        loop {
            let rest = &this.ready[this.delivered..];
            if !rest.is_empty() {
                let len = rest.len().min(buffer.remaining());
                buffer.put_slice(&rest[..len]);
                this.delivered += len;
                if this.delivered == this.ready.len() {
                    this.ready.clear();
                    this.ready.shrink_to(2 * READ_BYTES);
                    this.delivered = 0;
                }
                return Poll::Ready(Ok(()));
            }
            let mut read_limit =
                || this.read_limit.as_mut().map_or(u64::MAX, |limit| limit.bytes(buffer.remaining()));
            match this.state {
                State::Open => {
                    this.io.set_limit(read_limit());
                    return Pin::new(&mut this.io).poll_read(context, buffer);
                }
                State::Body(left) => {
                    // Read directly into the caller's buffer, but not past the end of the body.
                    let most = left.min(read_limit());
                    this.io.set_limit(most);
                    let polled = Pin::new(&mut this.io).poll_read(context, buffer);
                    this.state = body(left - (most - this.io.limit()));
                    this.io.set_limit(u64::MAX);
                    return polled;
                }
                State::Head => {
                    let known = this.raw.len();
                    this.raw.resize(known + READ_BYTES, 0);
                    let mut more = ReadBuf::new(&mut this.raw[known..]);
                    let polled = Pin::new(&mut this.io).poll_read(context, &mut more);
                    let read = more.filled().len();
                    this.raw.truncate(known + read);
                    ready!(polled)?;
                    if read == 0 {
                        // The client has finished sending. Pass the incomplete head on to the server.
                        this.state = State::Open;
                        this.process_input();
                        if this.ready.is_empty() {
                            return Poll::Ready(Ok(()));
                        }
                        continue;
                    }
                    this.process_input();
                }
            }
        }
    }
}

impl<I: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Targets<I> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(self.io.get_mut()).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(self.io.get_mut()).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.get_ref().is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(self.io.get_mut()).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(self.io.get_mut()).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::{READ_BYTES, Targets};

    /// The bytes that the server reads if the client sends `part` bytes at a time.
    fn read(sent: &[u8], part: usize) -> Vec<u8> {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        runtime.block_on(async {
            let (mut client, server) = duplex(part);
            let mut targets = Targets::new(server);
            let mut all = Vec::new();
            let sending = async {
                client.write_all(sent).await.unwrap();
                drop(client);
            };
            let (_, read) = tokio::join!(sending, targets.read_to_end(&mut all));
            read.unwrap();
            all
        })
    }

    #[track_caller]
    fn check(sent: &str, expected: &str) {
        for part in [1, 7, 1 << 16] {
            assert_eq!(String::from_utf8_lossy(&read(sent.as_bytes(), part)), expected, "{part}");
        }
    }

    #[test]
    fn only_request_targets_are_escaped() {
        check(
            "GET /q?query={a=\"b\"} |= \"1+1\" HTTP/1.1\r\n\r\n",
            "GET /q?query={a=%22b%22}%20|=%20%221%2B1%22 HTTP/1.1\r\n\r\n",
        );
        check(
            "GET /q?query={a=\"b\"}+|=+\"1\" HTTP/1.1\r\n\r\n",
            "GET /q?query={a=%22b%22}+|=+%221%22 HTTP/1.1\r\n\r\n",
        );
        check(
            "GET /q?query={app=\"ä b\"} |= \"#5\" HTTP/1.1\r\nX: \"<\"\r\n\r\n",
            "GET /q?query={app=%22%C3%A4%20b%22}%20|=%20%22%235%22 HTTP/1.1\r\nX: \"<\"\r\n\r\n",
        );
        let post = "POST /push HTTP/1.1\r\ncontent-LENGTH: 19\r\n\r\nGET /\" HTTP/1.1\r\n\r\n";
        check(&format!("{post}GET /\" HTTP/1.1\n\n"), &format!("{post}GET /%22 HTTP/1.1\n\n"));
        check("GET /\"", "GET /\"");
        check("\r\n\r\nGET /\" HTTP/1.1\r\n\r\n", "\r\n\r\nGET /%22 HTTP/1.1\r\n\r\n");
    }

    #[tokio::test]
    async fn non_http_bytes_pass_through_without_waiting() {
        for sent in [&b"\x16\x03\x01\x02\x00\x01"[..], b"EHLO mail\r\n", b"\r\n\0"] {
            let (mut client, server) = duplex(64);
            client.write_all(sent).await.unwrap();
            let mut read = vec![0; sent.len()];
            // The client stays connected, so this would hang if the bytes were not inspected early.
            Targets::new(server).read_exact(&mut read).await.unwrap();
            assert_eq!(read, sent);
        }
    }

    #[test]
    fn bytes_after_a_request_without_a_known_length_pass_unchanged() {
        for header in
            ["Transfer-Encoding: chunked", "Upgrade: websocket", "Content-Length: 1\r\nContent-Length: 2"]
        {
            let sent = format!("POST / HTTP/1.1\r\n{header}\r\n\r\nGET /\" HTTP/1.1\r\n\r\n");
            check(&sent, &sent);
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn valid_requests_pass_unchanged(
            requests in prop::collection::vec((
                "[a-z/?=%{}&+]{0,30}",
                prop::collection::vec(any::<u8>(), 0..2 * READ_BYTES)
            ), 0..5),
            part in 1..3 * READ_BYTES,
        ) {
            let mut sent = Vec::new();
            for (target, body) in requests {
                let length = body.len();
                sent.extend(format!("POST /{target} HTTP/1.1\r\nContent-Length: {length}\r\n\r\n").as_bytes());
                sent.extend(body);
            }
            prop_assert_eq!(read(&sent, part), sent);
        }

        #[test]
        fn no_bytes_are_lost_or_added(
            sent in prop::collection::vec(prop::sample::select(b"GET / HTTP/1.\r\n:\"x".to_vec()), 0..200)
        ) {
            let read = read(&sent, 3);
            let plain = percent_encoding::percent_decode(&read).collect::<Vec<u8>>();
            prop_assert_eq!(plain, sent);
        }
    }
}
