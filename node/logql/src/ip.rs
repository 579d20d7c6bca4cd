//! Finds IP addresses in text, for `ip("…")` in line and label filters.
//!
//! A pattern is an IPv4 or IPv6 address, a CIDR prefix or a range `from-to`. As in Loki, an IPv4 address differs from
//! its IPv6-mapped form. Text is split into runs of address characters. An address is found next to brackets, a port or
//! a zone, before a full stop, and after a word and a colon. Loki misses the last two cases, and addresses as short as
//! `::1` at the end of a line.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::RangeInclusive;
use std::str::FromStr;

use thiserror::Error;

/// A pattern that is not an address, prefix or range.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("ip: invalid pattern: {0:?}")]
pub struct IpPatternError(pub String);

/// A compiled `ip("…")` pattern.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IpMatcher {
    /// Lowest and highest address; nothing for an address with a zone, which no text can contain.
    range: Option<(IpAddr, IpAddr)>,
}

impl IpMatcher {
    /// Compiles a pattern.
    pub fn parse(pattern: &str) -> Result<IpMatcher, IpPatternError> {
        let range = Self::parse_range(pattern).ok_or_else(|| IpPatternError(pattern.into()))?;
        Ok(IpMatcher { range })
    }

    pub(crate) fn of_address(address: IpAddr) -> IpMatcher {
        IpMatcher { range: Some((address, address)) }
    }

    fn parse_range(pattern: &str) -> Option<Option<(IpAddr, IpAddr)>> {
        if let Ok(address) = pattern.parse::<IpAddr>() {
            return Some(Some((address, address)));
        }
        if let Some((address, zone)) = pattern.split_once('%') {
            let zoned = !zone.is_empty() && matches!(address.parse(), Ok(IpAddr::V6(_)));
            return zoned.then_some(None);
        }
        if let Some((address, bits)) = pattern.split_once('/') {
            return prefix(address.parse().ok()?, bits).map(Some);
        }
        let (from, to) = pattern.split_once('-')?;
        let (from, to): (IpAddr, IpAddr) = (from.parse().ok()?, to.parse().ok()?);
        (from.is_ipv4() == to.is_ipv4() && from <= to).then_some(Some((from, to)))
    }

    /// The text prefix shared by all matching addresses. `None` for IPv6, which has many textual forms.
    pub fn beginning(&self) -> Option<String> {
        let Some((IpAddr::V4(from), IpAddr::V4(to))) = self.range else { return None };
        if from == to {
            return Some(from.to_string());
        }
        let shared = from.octets().into_iter().zip(to.octets()).take_while(|(from, to)| from == to);
        Some(shared.map(|(octet, _)| format!("{octet}.")).collect())
    }

    /// The matching addresses as numbers, if they are IPv4 addresses.
    pub(crate) fn ipv4_range(&self) -> Option<RangeInclusive<u32>> {
        let Some((IpAddr::V4(from), IpAddr::V4(to))) = self.range else { return None };

        Some(from.to_bits()..=to.to_bits())
    }

    /// Whether the text contains a matching address.
    pub fn is_match(&self, text: &[u8]) -> bool {
        self.is_in(text, false)
    }

    /// Like [`Self::is_match`], but `::ffff:192.0.2.7` also counts as `192.0.2.7`.
    pub(crate) fn is_match_in_any_form(&self, text: &[u8]) -> bool {
        self.is_in(text, true)
    }

    fn is_in(&self, text: &[u8], reads_mapped: bool) -> bool {
        let Some((from, to)) = &self.range else { return false };
        if from.is_ipv4() && !text.contains(&b'.') {
            return false;
        }

        // Families do not mix: all IPv4 addresses sort before all IPv6 ones.
        let fits = |address: IpAddr| *from <= address && address <= *to;
        let mut at = 0;
        while let Some(start) = text[at..].iter().position(|b| is_part(*b)).map(|len| at + len) {
            let run = &text[start..];
            let run = &run[..run.iter().position(|b| !is_part(*b)).unwrap_or(run.len())];
            let behind_letter = start > 0 && text[start - 1].is_ascii_alphabetic();
            let found = match v6_in(run, behind_letter) {
                Some(address) if fits(address.into()) => true,
                Some(_) if !reads_mapped => false,
                _ => v4s_in(run).any(|address| fits(address.into())),
            };
            if found {
                return true;
            }
            at = start + run.len();
        }
        false
    }
}

/// The IPv4 address in the text of an IPv4-mapped IPv6 address, or else the text itself.
pub(crate) fn without_mapping(text: &[u8]) -> &[u8] {
    match text.split_at_checked("::ffff:".len()) {
        Some((prefix, address)) if prefix.eq_ignore_ascii_case(b"::ffff:") && address.contains(&b'.') => {
            address
        }
        _ => text,
    }
}

/// Whether the byte can be part of an address.
fn is_part(byte: u8) -> bool {
    byte.is_ascii_hexdigit() || matches!(byte, b':' | b'.')
}

/// Parses a run of address characters as an IPv6 address, ignoring surrounding words and punctuation: `source:::1`,
/// `::1.`, `::1:`, and the port of `fe80::1.53`.
fn v6_in(run: &[u8], behind_letter: bool) -> Option<Ipv6Addr> {
    let colons = run.iter().filter(|b| **b == b':').take(2).count();
    if colons < 2 {
        return None;
    }
    // After a letter, treat the digits up to the first colon as the end of a word, unless they are needed to form an
    // address.
    let behind_word = || run.iter().position(|b| *b == b':').map(|colon| &run[colon + 1..]);
    let first = if behind_letter { behind_word() } else { None };
    let last = if behind_letter { None } else { behind_word().filter(|rest| rest.starts_with(b"::")) };
    first.into_iter().chain([run]).chain(last).find_map(|run| {
        let sentence = trim_stops(run);
        let clause = sentence.strip_suffix(b":").unwrap_or(sentence);
        let host = sentence.iter().position(|b| *b == b'.').map_or(sentence, |dot| &sentence[..dot]);
        [sentence, clause, host].into_iter().find_map(parse)
    })
}

/// The IPv4 addresses in a run, delimited by colons, letters and sentence-ending periods.
fn v4s_in(run: &[u8]) -> impl Iterator<Item = Ipv4Addr> {
    let digits = run.split(|b| !b.is_ascii_digit() && *b != b'.');
    let numbers = digits.filter(|part| part.len() >= "0.0.0.0".len());
    numbers.flat_map(between_stops).filter_map(parse)
}

/// Splits `1.2.3.4..1.2.3.9` in two, and trims periods from both ends.
fn between_stops(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    let middle = text.windows(2).position(|two| two == b"..");
    let (first, second) = text.split_at(middle.unwrap_or(text.len()));
    [first, second].into_iter().map(trim_stops)
}

/// Trims leading and trailing periods.
fn trim_stops(mut text: &[u8]) -> &[u8] {
    while let [b'.', rest @ ..] | [rest @ .., b'.'] = text {
        text = rest;
    }
    text
}

/// Addresses have 45 characters at most.
fn parse<A: FromStr>(text: &[u8]) -> Option<A> {
    std::str::from_utf8(text).ok().filter(|text| text.len() <= 45)?.parse().ok()
}

/// The lowest and highest address of a CIDR prefix.
fn prefix(address: IpAddr, bits: &str) -> Option<(IpAddr, IpAddr)> {
    if bits.is_empty()
        || !bits.bytes().all(|b| b.is_ascii_digit())
        || (bits.len() > 1 && bits.starts_with('0'))
    {
        return None;
    }
    let bits: u32 = bits.parse().ok()?;
    match address {
        IpAddr::V4(address) if bits <= 32 => {
            let host = u32::MAX.checked_shr(bits).unwrap_or(0);
            let address = u32::from(address);
            Some((IpAddr::V4((address & !host).into()), IpAddr::V4((address | host).into())))
        }
        IpAddr::V6(address) if bits <= 128 => {
            let host = u128::MAX.checked_shr(bits).unwrap_or(0);
            let address = u128::from(address);
            Some((IpAddr::V6((address & !host).into()), IpAddr::V6((address | host).into())))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn check(pattern: &str, matching: &[&str], other: &[&str]) {
        let matcher = IpMatcher::parse(pattern).unwrap();
        for text in matching {
            assert!(matcher.is_match(text.as_bytes()), "{pattern} is in {text:?}");
        }
        for text in other {
            assert!(!matcher.is_match(text.as_bytes()), "{pattern} is not in {text:?}");
        }
    }

    #[test]
    fn addresses_that_fit_begin_with_what_they_share() {
        for (pattern, beginning) in [
            ("10.1.2.3", Some("10.1.2.3")),
            ("10.1.2.0/24", Some("10.1.2.")),
            ("10.1.2.9/8", Some("10.")),
            ("10.1.2.3-10.1.7.9", Some("10.1.")),
            ("1.0.0.0-9.0.0.0", Some("")),
            ("::1", None),
            ("fe80::1%eth0", None),
        ] {
            assert_eq!(IpMatcher::parse(pattern).unwrap().beginning().as_deref(), beginning, "{pattern}");
        }
    }

    #[test]
    fn only_whole_runs_count_as_addresses() {
        check(
            "1.2.3.4",
            &["src=1.2.3.4 ok", "x1.2.3.4"],
            &["1.2.3.45", "1.2.3.4.5", "1.2.3", "", "::ffff:1.2.3.4"],
        );
        check("::1", &["[::1]:80 up", "a ::1 b", "::1"], &["no", "1::1", "::1:1", "::11", "std::1a"]);
    }

    #[test]
    fn what_stands_around_an_address_does_not_hide_it() {
        check(
            "10.0.0.1",
            &[
                "connection from 10.0.0.1.",
                "source:10.0.0.1 GET",
                "face:10.0.0.1",
                "client 10.0.0.1, port 80",
                "10.0.0.1:80",
                "tcp://10.0.0.1/",
                "(10.0.0.1)",
                "12:30:05:10.0.0.1",
                "10.0.0.1...",
                "10.0.0.0..10.0.0.1",
                "10.0.0.1;10.0.0.2",
                "ip=10.0.0.1",
            ],
            &["10.0.0.12.", "110.0.0.1", "10.0.0.1.2", "10.0.0.1.80", "::ffff:10.0.0.1", "10.0..0.1"],
        );
        check(
            "fe80::1",
            &[
                "from fe80::1.",
                "source:fe80::1 x",
                "fe80::1:",
                "[fe80::1]:80",
                "fe80::1%eth0",
                "fe80::1/64",
                "IP6 fe80::1.53 > fe80::2.99:",
                "FE80::1",
                "fe80:0:0:0:0:0:0:1",
            ],
            &["fe80::12", "fe80::1:80", "fe80::1f."],
        );
        check(
            "::1",
            &["addr:::1", "to ::1, port 22", "remote_addr=::1", "face:::1"],
            &["a:b:c", "00:11:22:33:44:55"],
        );
        check("::ffff:1.2.3.4", &["from ::ffff:1.2.3.4.", "::ffff:102:304"], &["1.2.3.4"]);
    }

    proptest! {
        #[test]
        fn an_address_is_found_behind_and_before_any_punctuation(
            address in prop_oneof![any::<Ipv4Addr>().prop_map(IpAddr::V4), any::<Ipv6Addr>().prop_map(IpAddr::V6)],
            before in prop::sample::select(vec!["", " ", "x=", "(", "[", "\"", "from ", "//", "é", "user@", "-", ",", "<"]),
            after in prop::sample::select(vec![
                "", " ", ".", ". ", ",", ";", ")", "]:80", "\"", "/", "%eth0", "-", "…", ">", "!"
            ]),
        ) {
            let line = format!("{before}{address}{after}");
            let matcher = IpMatcher::parse(&address.to_string()).unwrap();
            prop_assert!(matcher.is_match(line.as_bytes()), "{}", line);
        }

        #[test]
        fn any_text_is_searched(
            text in prop::collection::vec(prop::sample::select(b"0123456789abcf:. %[]/x\xFF".to_vec()), 0..60)
        ) {
            let all = IpMatcher::parse("::/0").unwrap();
            let _ = all.is_match(&text);
        }
    }

    #[test]
    fn prefixes_and_ranges_include_their_ends() {
        check("10.0.0.0/24", &["10.0.0.0", "10.0.0.255:80"], &["10.0.1.0", "9.255.255.255"]);
        check(
            "10.0.0.1-10.0.0.7",
            &["12:34:56 10.0.0.7", "host=a10.0.0.5"],
            &["10.0.0.8", "10.0.0.0", "10.0.0.8."],
        );
        check("0.0.0.0/0", &["1.2.3.4"], &["::1 x"]);
        check("2001:db8::/32", &["2001:db8::8a2e:370:7334"], &["2001:db9::1"]);
        check("::/0", &["fe80::1%eth0"], &["1.2.3.4"]);
    }

    #[test]
    fn anything_else_is_refused() {
        for pattern in [
            "x",
            "",
            "1.2.3",
            "1.2.3.4/33",
            "1.2.3.4/-1",
            "1.2.3.4/01",
            "1.2.3.4-::1",
            "2.0.0.0-1.0.0.0",
            "1.2.3.4%z",
        ] {
            assert!(IpMatcher::parse(pattern).is_err(), "{pattern}");
        }
        assert!(IpMatcher::parse("fe80::1%eth0").is_ok());
    }
}
