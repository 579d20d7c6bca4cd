//! Checks the messages of an LDAP server before `ldap3` reads them.
//!
//! `ldap3` panics on a malformed or unexpected message, and has no limit on its size or depth. It therefore talks to a local
//! socket, and this module passes on only what it can handle. A login sends one request at a time.

use anyhow::{Context, Result, bail, ensure};
use bytes::BytesMut;
use ldap3::asn1::{PL, StructureTag, TagClass, parse_tag, write};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// Maximum size of a message. An entry with 2,000 groups has about 200 KB.
const MESSAGE_BYTES_MAX: usize = 4 << 20;
/// Maximum nesting depth, because parsing takes stack space for each level. An entry has five levels, and a request has as
/// many more as its filter.
const DEPTH_MAX: usize = 64;
const MALFORMED: &str = "the response is not an LDAP message";

// The tags of the operations (RFC 4511, appendix B).
const BIND_REQUEST: u64 = 0;
const BIND_RESPONSE: u64 = 1;
const SEARCH_REQUEST: u64 = 3;
const SEARCH_ENTRY: u64 = 4;
const SEARCH_DONE: u64 = 5;
const SEARCH_REFERRAL: u64 = 19;
const INTERMEDIATE_RESPONSE: u64 = 25;

// Universal tags.
const INTEGER: u64 = 2;
const OCTET_STRING: u64 = 4;
const ENUMERATED: u64 = 10;
const SEQUENCE: u64 = 16;

/// A message without its controls.
#[derive(Debug)]
pub(super) struct Message {
    id: Vec<u8>,
    pub(super) operation: StructureTag,
}

/// Passes requests to the server and its responses back, until a request that is neither a bind nor a search.
pub(super) async fn relay(
    mut client: impl AsyncRead + AsyncWrite + Unpin,
    mut server: impl AsyncRead + AsyncWrite + Unpin,
) -> Result<()> {
    loop {
        let bytes = read(&mut client, MESSAGE_BYTES_MAX).await?;
        server.write_all(&bytes).await?;
        server.flush().await?;
        let request = Message::parse(&bytes).context("the search filter is nested too deeply")?;
        let last = match request.operation.id {
            BIND_REQUEST => BIND_RESPONSE,
            SEARCH_REQUEST => SEARCH_DONE,
            _ => return Ok(()),
        };
        loop {
            let bytes = read(&mut server, MESSAGE_BYTES_MAX).await.context("failed to read the response")?;
            let response = Message::parse(&bytes).context(MALFORMED)?;
            let is_expected = response.id == request.id;
            match response.operation.id {
                SEARCH_ENTRY if is_expected && last == SEARCH_DONE => {
                    client.write_all(&response.encode()?).await?
                }
                SEARCH_REFERRAL | INTERMEDIATE_RESPONSE if is_expected => {}
                tag if is_expected && tag == last => {
                    client.write_all(&response.plain_result().context(MALFORMED)?.encode()?).await?;
                    break;
                }
                _ => bail!("the server sent an unexpected message, or is closing the connection"),
            }
        }
    }
}

/// Reads exactly one message.
pub(super) async fn read(stream: &mut (impl AsyncRead + Unpin), bytes_max: usize) -> Result<Vec<u8>> {
    let mut message = vec![0; 2];
    stream.read_exact(&mut message).await?;
    if let long @ 0x81..=0x84 = message[1] {
        message.resize(2 + usize::from(long - 0x80), 0);
        stream.read_exact(&mut message[2..]).await?;
    }
    let (start, length) = header(&message).context(MALFORMED)?;
    ensure!(length <= bytes_max, "the response has {length} bytes, limit {bytes_max}");
    message.resize(start + length, 0);
    stream.read_exact(&mut message[start..]).await?;
    Ok(message)
}

/// The size of an element's header, and that of its content.
fn header(element: &[u8]) -> Option<(usize, usize)> {
    match *element.get(1)? {
        short @ 0..=0x7f => Some((2, usize::from(short))),
        long @ 0x81..=0x84 => {
            let start = 2 + usize::from(long - 0x80);
            Some((
                start,
                element.get(2..start)?.iter().fold(0, |length, byte| (length << 8) | usize::from(*byte)),
            ))
        }
        _ => None,
    }
}

/// Whether the bytes are a sequence of complete elements with at most `depth` levels.
fn is_shallow(mut elements: &[u8], depth: usize) -> bool {
    while let Some(tag) = elements.first() {
        let split = header(elements).and_then(|(start, length)| elements[start..].split_at_checked(length));
        let Some((content, rest)) = split else { return false };
        // LDAP has no tags of several bytes, and `ldap3` writes them differently than it reads them.
        let (is_long, is_constructed) = (tag & 0x1f == 0x1f, tag & 0x20 != 0);
        if is_long || is_constructed && (depth == 0 || !is_shallow(content, depth - 1)) {
            return false;
        }
        elements = rest;
    }
    true
}

fn universal(id: u64, payload: PL) -> StructureTag {
    StructureTag { class: TagClass::Universal, id, payload }
}

impl Message {
    pub(super) fn parse(bytes: &[u8]) -> Option<Message> {
        let (_, message) = is_shallow(bytes, DEPTH_MAX).then(|| parse_tag(bytes))?.ok()?;
        let mut parts = message.expect_constructed()?.into_iter();
        let mut id = parts.next()?.expect_primitive()?;
        // Some servers pad integers.
        id.drain(..id.iter().take_while(|byte| **byte == 0).count());
        Some(Message { id, operation: parts.next()?.match_class(TagClass::Application)? })
    }

    /// Reduces a result to its code and its diagnostic message, as valid UTF-8.
    fn plain_result(mut self) -> Option<Message> {
        let PL::C(parts) = self.operation.payload else { return None };
        let mut parts = parts.into_iter().map(StructureTag::expect_primitive);
        // An empty or overlong code would be read as success.
        let code = parts.next()?.filter(|code| (1..=4).contains(&code.len()))?;
        let text = String::from_utf8_lossy(&parts.nth(1)??).into_owned().into_bytes();
        let parts = [(ENUMERATED, code), (OCTET_STRING, Vec::new()), (OCTET_STRING, text)];
        self.operation.payload = PL::C(parts.map(|(id, bytes)| universal(id, PL::P(bytes))).into());
        Some(self)
    }

    fn encode(self) -> Result<BytesMut> {
        let (id, mut bytes) = (universal(INTEGER, PL::P(self.id)), BytesMut::new());
        write::encode_into(&mut bytes, universal(SEQUENCE, PL::C(vec![id, self.operation])))?;
        Ok(bytes)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use ldap3::Scope;
    use proptest::prelude::{ProptestConfig, proptest};
    use tokio::io::{AsyncWriteExt, duplex};

    use crate::ldap::connection::Connection;

    const BOUND: &[u8] = b"\x30\x0c\x02\x01\x01\x61\x07\x0a\x01\x00\x04\x00\x04\x00";
    const FOUND: &[u8] = b"\x30\x0d\x02\x01\x02\x64\x08\x04\x04cn=a\x30\x00\
                           \x30\x0c\x02\x01\x02\x65\x07\x0a\x01\x00\x04\x00\x04\x00";

    /// Binds and searches on a server that sends these bytes. Returns the bind's message and the number of entries.
    fn login(responses: &[u8]) -> Result<(String, usize), String> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let login = runtime.block_on(async {
            let (mut server, stream) = duplex(1 << 20);
            server.write_all(responses).await.unwrap();
            server.shutdown().await.unwrap();
            let connection = Connection::over(stream).await.unwrap();
            let session = |mut client: ldap3::Ldap| async move {
                let text = client.simple_bind("cn=a", "b").await?.success()?.text;
                let (entries, _) = client.search("", Scope::Base, "(cn=a)", vec!["cn"]).await?.success()?;
                Ok((text, entries.len()))
            };
            tokio::time::timeout(Duration::from_secs(60), connection.run(session)).await.unwrap()
        });
        login.map_err(|error| format!("{error:#}"))
    }

    #[test]
    fn malformed_and_unexpected_messages_are_errors() {
        assert_eq!(login(&[BOUND, FOUND].concat()), Ok((String::new(), 1)));
        let latin_1 = b"\x30\x0d\x02\x01\x01\x61\x08\x0a\x01\x00\x04\x00\x04\x01\xe9";
        assert_eq!(login(&[latin_1, FOUND].concat()), Ok(("\u{fffd}".to_owned(), 1)));
        let deep = (0..50_000_u32).rev().flat_map(|n| [&[0x30, 0x84][..], &(n * 6).to_be_bytes()].concat());
        let cases: [(Vec<u8>, &str); 6] = [
            (b"\x30\x00".to_vec(), "not an LDAP message"),
            (b"\x30\x0b\x02\x01\x01\x61\x06\x0a\x00\x04\x00\x04\x00".to_vec(), "not an LDAP message"),
            (deep.collect(), "not an LDAP message"),
            (b"\x30\x84\x7f\xff\xff\xff".to_vec(), "limit 4194304"),
            (b"\x30\x0d\x02\x01\x01\x64\x08\x04\x04cn=a\x30\x00".to_vec(), "unexpected message"),
            (
                [BOUND, b"\x30\x0c\x02\x01\x02\x61\x07\x0a\x01\x00\x04\x00\x04\x00"].concat(),
                "unexpected message",
            ),
        ];
        for (responses, expected) in cases {
            let error = login(&responses).unwrap_err();
            assert!(error.contains(expected), "{expected}: {error}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(500))]
        #[test]
        fn no_response_causes_a_panic(at in 0..BOUND.len() + FOUND.len(), byte: u8) {
            let mut responses = [BOUND, FOUND].concat();
            responses[at] = byte;
            assert!(login(&responses).ok().is_none_or(|(_, entries)| entries <= 1));
        }
    }
}
