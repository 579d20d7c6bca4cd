//! Finds the client in a sentence: its only address that is not a destination, a listener, a version or a user name.
//!
//! A visitor's text can add an address, but not remove the real one. So two different addresses give no client.

use std::cell::LazyCell;
use std::net::IpAddr;
use std::ops::Range;

use super::names::names_client;
use super::request_target;
use super::words::{Quotes, is_among, last_word, run_length, split_end};
use crate::digits;
use crate::ip::without_mapping;

/// The words before another address.
const OTHER_WORDS: [&str; 25] = [
    "to",
    "on",
    "at",
    "via",
    "as",
    "is",
    "network",
    "using",
    "dest",
    "dst",
    "destination",
    "target",
    "local",
    "server",
    "upstream",
    "backend",
    "proxy",
    "gateway",
    "node",
    "leader",
    "dns",
    "nameserver",
    "user",
    "username",
    "build",
];
/// The word before one of these decides, as in `to host 192.0.2.7`.
const NEUTRAL_WORDS: [&str; 5] = ["ip", "address", "addr", "host", "the"];
/// What comes from a server.
const RESPONSE_WORDS: [&str; 7] = ["reply", "response", "answer", "bytes", "offer", "dhcpoffer", "dhcpack"];
/// After a word that starts with one of these, only a word such as `from` introduces a client.
const OTHER_TOPICS: [&str; 11] = [
    "listen", "bind", "bound", "serving", "start", "version", "upgrad", "updat", "install", "dial", "resolv",
];
/// How many words before an address can name its topic.
const TOPIC_WORDS_MAX: usize = 4;
/// A client's port has more digits, apart from a placeholder such as 0.
const SERVER_PORT_DIGITS: Range<usize> = 2..5;
/// The length of the longest IPv6 address.
const ADDRESS_BYTES_MAX: usize = 45;

pub(super) enum Client<'a> {
    Absent,
    Found(&'a [u8]),
    Ambiguous,
}

impl<'a> Client<'a> {
    pub(super) fn address(self) -> Option<&'a [u8]> {
        if let Client::Found(address) = self { Some(address) } else { None }
    }
}

/// What the text around an address says.
#[derive(PartialEq, Eq)]
enum Context {
    /// A word such as `from` is before it.
    Introduced,
    Neutral,
    Other,
}

pub(super) fn find(text: &[u8]) -> Client<'_> {
    let mut first: Option<&[u8]> = None;
    let mut is_certain = false;
    let mut quotes = Quotes::default();

    for place in own_addresses(text) {
        let (before, address, after) = split(text, &place);
        let context: Context = context(before, after);
        if context == Context::Other {
            continue;
        }

        // A quote in a visitor's text can put the real address into a quotation, so it still contradicts another one.
        let is_quoted: bool = quotes.opening_at(text, before.len()).is_some_and(|at| at + 1 != before.len());
        if is_quoted && context == Context::Neutral {
            continue;
        }
        if first.is_some_and(|first| !is_same(first, address)) {
            return Client::Ambiguous;
        }

        is_certain |=
            !is_quoted && (context == Context::Introduced || first.is_none() && !has_other_topic(before));
        first = Some(address);
    }

    first.filter(|_| is_certain).map_or(Client::Absent, Client::Found)
}

/// Whether a sentence may have another client than this one.
pub(super) fn has_other(text: &[u8], client: &[u8]) -> bool {
    own_addresses(text).any(|place| {
        let (before, address, after) = split(text, &place);

        context(before, after) == Context::Introduced && !is_same(client, address)
    })
}

/// The address in a field's value, without brackets, a port or the prefix `::ffff:`.
pub(super) fn of_value(value: &[u8]) -> Option<&[u8]> {
    let (before, address, after) = split(value, &addresses(value).next()?);

    // A protocol can come first, as in `UDP/`. In a list, the first address is the one that a visitor can choose.
    let is_prefix = |byte: &u8| byte.is_ascii_uppercase() || byte.is_ascii_digit() || b"[/:".contains(byte);

    (before.iter().all(is_prefix) && !after.contains(&b',')).then_some(address)
}

pub(super) fn is_same(address: &[u8], other: &[u8]) -> bool {
    if address.len() == other.len() && address.as_ptr() != other.as_ptr() {
        digits::compare(address, other);
    }
    address == other
}

fn split<'a>(text: &'a [u8], place: &Range<usize>) -> (&'a [u8], &'a [u8], &'a [u8]) {
    (&text[..place.start], without_mapping(&text[place.clone()]), &text[place.end..])
}

fn context(before: &[u8], after: &[u8]) -> Context {
    let port: usize = port_digits(after);
    let is_other: bool = match before {
        // A URL or a product's version.
        [.., byte, b'/'] if byte.is_ascii_alphanumeric() || *byte == b'/' => true,
        // A mail address.
        [.., byte, b'@'] if byte.is_ascii_alphanumeric() => port < SERVER_PORT_DIGITS.end,
        _ => {
            before.trim_ascii_end().ends_with(b"->") || before.ends_with(b"tcp ") || before.ends_with(b"udp ")
        }
    };
    if is_other || is_network(after) {
        return Context::Other;
    }

    let (mut rest, mut word, gap) = last_word(before);
    let is_named: bool = names_client(word);
    if !is_named && (gap.contains(&b'=') || gap.starts_with(b"\":")) {
        return Context::Other;
    }

    for _ in 0..2 {
        if is_among(word, &NEUTRAL_WORDS) {
            (rest, word, _) = last_word(rest);
        }
    }

    let is_from: bool = word.eq_ignore_ascii_case(b"from");
    let is_server: bool = is_from && is_among(last_word(rest).1, &RESPONSE_WORDS)
        || word == b"by" && last_word(rest).1 == b"refused";
    if is_server || is_among(word, &OTHER_WORDS) {
        Context::Other
    } else if is_named || is_from || names_client(word) {
        Context::Introduced
    } else if SERVER_PORT_DIGITS.contains(&port) {
        Context::Other
    } else {
        Context::Neutral
    }
}

fn port_digits(after: &[u8]) -> usize {
    let port = after.strip_prefix(b"]").unwrap_or(after).strip_prefix(b":").unwrap_or_default();

    run_length(port, |byte| byte.is_ascii_digit())
}

/// Whether the length of a prefix follows an address, other than that of a single host.
fn is_network(after: &[u8]) -> bool {
    let rest: &[u8] = after.strip_prefix(b"/").unwrap_or_default();
    let length: &[u8] = &rest[..run_length(rest, |byte| byte.is_ascii_digit())];

    (1..=2).contains(&length.len()) && !digits::test(length, |length| length == b"32")
}

fn has_other_topic(before: &[u8]) -> bool {
    let words = before.rsplit(|byte| !byte.is_ascii_alphabetic()).filter(|word| !word.is_empty());

    words.take(TOPIC_WORDS_MAX).any(|word| {
        OTHER_TOPICS
            .iter()
            .any(|topic| word[..topic.len().min(word.len())].eq_ignore_ascii_case(topic.as_bytes()))
    })
}

/// The addresses of a sentence, except those in the URL of a request.
fn own_addresses(text: &[u8]) -> impl Iterator<Item = Range<usize>> {
    let target = LazyCell::new(|| request_target(text).unwrap_or_default());

    addresses(text).filter(move |place| !target.contains(&place.start))
}

/// The places of the addresses that a host can have.
fn addresses(text: &[u8]) -> impl Iterator<Item = Range<usize>> {
    let mut end: usize = 0;

    memchr::memchr2_iter(b'.', b':', text).filter_map(move |at| {
        let place: Range<usize> = if text[at] == b'.' { ipv4_at(text, at) } else { ipv6_at(text, at) }?;
        let is_joined = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';
        let is_part: bool =
            text[..place.start].last().is_some_and(|byte| is_joined(byte) || b".-~".contains(byte))
                || matches!(&text[place.end..], [b'.' | b'-', byte, ..] | [byte, ..] if is_joined(byte));

        if place.start < end || is_part || !digits::test(&text[place.clone()], is_host) {
            return None;
        }
        end = place.end;
        Some(place)
    })
}

fn is_host(text: &[u8]) -> bool {
    match str::from_utf8(text).ok().and_then(|text| text.parse::<IpAddr>().ok()).map(|ip| ip.to_canonical()) {
        Some(IpAddr::V4(address)) => !matches!(address.octets(), [0 | 224.., ..] | [.., 0, 0]),
        Some(IpAddr::V6(address)) => !address.is_unspecified() && !address.is_multicast(),
        None => false,
    }
}

/// Four numbers, if their first dot is at a position.
fn ipv4_at(text: &[u8], dot: usize) -> Option<Range<usize>> {
    let mut end: usize = dot;

    for _ in 0..3 {
        let length: usize = run_length(text[end..].strip_prefix(b".")?, |byte| byte.is_ascii_digit());
        end += 1 + Some(length).filter(|length| (1..=3).contains(length))?;
    }
    Some(split_end(&text[..dot], |byte| byte.is_ascii_digit()).0.len()..end)
}

/// What may be an IPv6 address, if its first colon is at a position. It starts with `::` or with four digits, unlike a time.
fn ipv6_at(text: &[u8], colon: usize) -> Option<Range<usize>> {
    let start: usize = match text[..colon].last_chunk::<4>() {
        Some(group) if group.iter().all(u8::is_ascii_hexdigit) => colon - group.len(),
        _ if matches!(text[colon..], [b':', b':', next, ..] if next != b':') => colon,
        _ => return None,
    };

    let window: &[u8] = &text[start..text.len().min(start + ADDRESS_BYTES_MAX)];
    let run: &[u8] = &window[..run_length(window, |byte| byte.is_ascii_hexdigit() || b":.".contains(&byte))];

    // A port can follow an embedded IPv4 address, and punctuation any address.
    let end: usize = match memchr::memchr(b'.', run).and_then(|dot| ipv4_at(run, dot)) {
        Some(embedded) => embedded.end,
        None if run.ends_with(b"::") => run.len(),
        None => split_end(run, |byte| !byte.is_ascii_hexdigit()).0.len(),
    };
    digits::has_digit(&run[..end]).then_some(start..start + end)
}
