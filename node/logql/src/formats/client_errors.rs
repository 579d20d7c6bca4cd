//! Tells the errors that a stranger can cause from the faults of a server.
//!
//! The built-in formats list them by message, in `client_errors.txt`, so that ingestion does no work for this. Summaries of
//! errors store the result, so a change of the list needs a new version of the columns.

use std::net::IpAddr;
use std::sync::LazyLock;

use regex::bytes::{RegexSet, RegexSetBuilder};

pub(crate) const LIST: &str = include_str!("client_errors.txt");

/// The search terms for the addresses for which [`is_local`] is true.
pub const LOCAL_NETWORKS: &str = "10.0.0.0/8 OR 172.16.0.0/12 OR 192.168.0.0/16 OR 100.64.0.0/10 OR 127.0.0.0/8 OR \
                                  169.254.0.0/16 OR fc00::/7 OR fe80::/10 OR ::1/128";

fn lines_with(mark: &'static str) -> impl Iterator<Item = &'static str> {
    LIST.lines().filter_map(move |line| line.strip_prefix(mark))
}

/// Whether an error with this level and [message](crate::message) is one that any client can cause.
pub fn is_listed(level: &str, message: &str) -> bool {
    static ALL: LazyLock<RegexSet> = LazyLock::new(|| {
        RegexSetBuilder::new(lines_with("= ")).unicode(false).build().expect("the tests compile the list")
    });

    ALL.is_match(format!("{level} {message}").as_bytes())
}

/// Whether an address is in a site's own network, and not on the internet.
pub fn is_local(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(address) => {
            let is_shared: bool = matches!(address.octets(), [100, 64..=127, ..]);
            address.is_private() || address.is_loopback() || address.is_link_local() || is_shared
        }
        IpAddr::V6(address) => {
            address.is_loopback() || address.is_unique_local() || address.is_unicast_link_local()
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use proptest::prelude::{any, proptest};

    use super::{LOCAL_NETWORKS, is_listed, is_local, lines_with};
    use crate::ip::IpMatcher;
    use crate::search::level::LevelReader;
    use crate::stage::entry::EntryScratch;

    #[test]
    fn the_samples_of_strangers_are_listed_and_those_of_servers_are_not() {
        let is_wrong = |(line, expected): (&str, bool)| {
            let mut entry = EntryScratch::default();
            let mut message = String::new();
            entry.read_message(line.as_bytes(), &[], &mut message);
            let level = LevelReader::new(None).of_entry(&mut entry, line.as_bytes(), &[]).in_stream(None);

            (is_listed(level.name(), &message) != expected).then(|| format!("{} {message}", level.name()))
        };
        let samples =
            lines_with("+ ").map(|line| (line, true)).chain(lines_with("- ").map(|line| (line, false)));

        assert_eq!(Vec::from_iter(samples.filter_map(is_wrong)), [""; 0]);
    }

    proptest! {
        #[test]
        fn the_search_terms_have_the_local_addresses(
            start in "10|100|127|169|172|192|203",
            rest in any::<[u8; 3]>(),
            v6 in 0xfb00_u16..,
        ) {
            for text in [format!("{start}.{}.{}.{}", rest[0], rest[1], rest[2]), format!("{v6:x}::1"), "::1".to_owned()] {
                let mut networks = LOCAL_NETWORKS.split(" OR ").map(|network| IpMatcher::parse(network).unwrap());
                let is_in_terms = networks.any(|network| network.is_match(text.as_bytes()));

                assert_eq!(is_local(text.parse::<IpAddr>().unwrap()), is_in_terms, "{text}");
            }
        }
    }
}
