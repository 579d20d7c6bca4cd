//! The cluster key and its text encoding.

use std::{fmt, str::FromStr};

use super::IdentityError;
use rustls::crypto::ring;

/// The prefix of an encoded key: the product and the version of the encoding.
const PREFIX: &str = "gv1-";

/// The size of an encoded key's trailing checksum. It detects typos, not tampering.
const CHECK_BYTES: usize = 4;

/// Longest host in a join token: the longest DNS name.
const HOST_BYTES_MAX: usize = 253;

/// The label from which a key's name is derived.
const NAME_LABEL: &[u8] = b"grapevine cluster name 1";

/// The first bytes of a key that a rotation has made.
const ROTATED: [u8; 4] = *b"gvk2";

/// The cluster's secret. Anyone who has it can join the cluster and admit other nodes. All other values are derived from
/// it with HKDF-SHA-256 (RFC 5869), each with its own label.
///
/// A cluster's first key is 256 random bits. A later key consists of a marker (4 bytes), the name of the first key (8),
/// the generation (4) and 128 random bits. A token thus shows to which cluster it belongs and how old it is, in a format
/// that releases without key rotation can use.
#[derive(Clone, PartialEq, Eq)]
pub struct ClusterKey([u8; 32]);

/// The maximum number of addresses in a join token, enough for every node of a small cluster.
const SEEDS_MAX: usize = 64;

/// The cluster key and the addresses of some nodes, which a new node needs in order to join. It is written as
/// `TOKEN@host:port` or `TOKEN@host:port,host:port`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinToken {
    /// The cluster's key.
    pub key: ClusterKey,
    /// The `host:port` of at least one node. The joining node resolves the names.
    pub seeds: Vec<String>,
}

/// The text is not a valid token. The error omits the text, because it is a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidToken {
    /// The prefix is wrong.
    #[error("invalid join token: it must begin with `{PREFIX}`, as printed by `grapevine cluster init`")]
    Prefix,
    /// The text is truncated or has a wrong character.
    #[error("the join token is damaged: copy the whole token again, as printed by `grapevine cluster init`")]
    Damaged,
    /// The part after the `@` is missing or is not a valid address.
    #[error(
        "the join token has no node address: write it as `TOKEN@host:port` or `TOKEN@host:port,host:port`"
    )]
    Seed,
    /// The text is an [`Invitation`](super::Invitation), which must first be exchanged for the key.
    #[error(
        "this token is for `grapevine cluster join TOKEN`: run that command, then start the node without a token"
    )]
    Invitation,
}

impl ClusterKey {
    /// Generates a random key.
    ///
    /// # Errors
    /// The system's random number generator fails.
    pub fn generate() -> Result<Self, IdentityError> {
        let mut key = [0; 32];
        super::tls::provider().secure_random.fill(&mut key).map_err(|_| IdentityError::Entropy)?;
        Ok(Self(key))
    }

    /// The key with these bytes.
    pub fn from_bytes(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    /// Derives a key from a secret of any length. The derivation is fast, so the secret must be random, not a password.
    pub fn from_secret(secret: &[u8]) -> Self {
        Self(derive(secret, b"grapevine shared secret 1"))
    }

    /// Encodes the key. The text is as secret as the key.
    pub fn expose(&self) -> String {
        let check = self.derived::<CHECK_BYTES>(b"grapevine check 1");
        let bytes = self.0.iter().chain(&check);
        std::iter::once(PREFIX.to_owned()).chain(bytes.map(|byte| format!("{byte:02x}"))).collect()
    }

    /// The seed of the CA's Ed25519 key.
    pub(super) fn authority_seed(&self) -> [u8; 32] {
        self.derived(b"grapevine authority 1")
    }

    /// A name for the cluster that reveals nothing about the key.
    pub fn cluster_name(&self) -> String {
        self.derived::<8>(NAME_LABEL).iter().map(|byte| format!("{byte:02x}")).collect()
    }

    /// The name of the cluster's first key, which stays the same when the key is rotated.
    pub fn origin_name(&self) -> String {
        format!("{:016x}", self.origin())
    }

    /// Zero for a cluster's first key. Each rotation increases it.
    pub fn generation(&self) -> u32 {
        self.lineage().map_or(0, |(_, generation)| generation)
    }

    /// Generates a key for the same cluster. Its secret part does not depend on this key.
    ///
    /// # Errors
    /// The system's random number generator fails.
    pub fn successor(&self, generation: u32) -> Result<Self, IdentityError> {
        let mut key = Self::generate()?;
        let header = [&ROTATED[..], &self.origin().to_be_bytes(), &generation.to_be_bytes()].concat();
        key.0[..header.len()].copy_from_slice(&header);
        Ok(key)
    }

    /// A proof that a holder of this key proposes `next`.
    pub fn endorse(&self, next: &Self) -> [u8; 32] {
        self.derived(&[&b"grapevine endorsement 1"[..], &next.0].concat())
    }

    /// A value that nodes publish once they no longer use this key. Only a holder of the key can compute it.
    pub(super) fn retirement_mark(&self) -> u64 {
        u64::from_be_bytes(self.derived(b"grapevine retirement 1"))
    }

    pub(super) fn origin(&self) -> u64 {
        let own = || u64::from_be_bytes(self.derived(NAME_LABEL));
        self.lineage().map_or_else(own, |(origin, _)| origin)
    }

    /// Orders the keys of a cluster, including those of concurrent rotations.
    pub(super) fn rank(&self) -> (u32, [u8; 32]) {
        (self.generation(), self.0)
    }

    /// The origin and the generation of a key that a rotation has made.
    fn lineage(&self) -> Option<(u64, u32)> {
        let (origin, rest) = self.0.strip_prefix(&ROTATED)?.split_first_chunk()?;
        Some((u64::from_be_bytes(*origin), u32::from_be_bytes(*rest.first_chunk()?)))
    }

    fn derived<const N: usize>(&self, label: &[u8]) -> [u8; N] {
        derive(&self.0, label)
    }
}

fn derive<const N: usize>(secret: &[u8], label: &[u8]) -> [u8; N] {
    let suite = ring::cipher_suite::TLS13_AES_128_GCM_SHA256;
    let suite = suite.tls13().expect("the suite is one of TLS 1.3 by name");
    let expander = suite.hkdf_provider.extract_from_secret(Some(b"grapevine"), secret);
    let mut out = [0; N];
    expander.expand_slice(&[label], &mut out).expect("a few bytes are below what HKDF can give");
    out
}

impl FromStr for ClusterKey {
    type Err = InvalidToken;

    fn from_str(text: &str) -> Result<Self, InvalidToken> {
        let hex = text.strip_prefix(PREFIX).ok_or(InvalidToken::Prefix)?.as_bytes();
        if hex.len() != 2 * (32 + CHECK_BYTES) {
            return Err(InvalidToken::Damaged);
        }
        let mut key = [0; 32];
        for (byte, pair) in key.iter_mut().zip(hex.as_chunks::<2>().0) {
            *byte = digit(pair[0])? << 4 | digit(pair[1])?;
        }
        let key = Self(key);
        // Comparing the encoded forms verifies the checksum, and ensures that a key has only one encoding.
        if key.expose().eq_ignore_ascii_case(text) { Ok(key) } else { Err(InvalidToken::Damaged) }
    }
}

fn digit(character: u8) -> Result<u8, InvalidToken> {
    char::from(character).to_digit(16).map(|digit| digit as u8).ok_or(InvalidToken::Damaged)
}

impl FromStr for JoinToken {
    type Err = InvalidToken;

    fn from_str(text: &str) -> Result<Self, InvalidToken> {
        if text.trim().starts_with(super::invitation::PREFIX) {
            return Err(InvalidToken::Invitation);
        }
        let (key, seeds) = text.trim().split_once('@').ok_or(InvalidToken::Seed)?;
        let key = key.parse()?;
        let seeds = seeds_of(seeds).ok_or(InvalidToken::Seed)?;
        Ok(Self { key, seeds })
    }
}

/// Parses the node addresses of a token. Returns `None` if any is invalid or there are too many.
pub(super) fn seeds_of(text: &str) -> Option<Vec<String>> {
    let seeds: Vec<String> = text.split(',').map(|seed| seed.trim().to_owned()).collect();
    (seeds.len() <= SEEDS_MAX && seeds.iter().all(|seed| is_address(seed))).then_some(seeds)
}

/// Whether a text has the form `host:port`. The host is not resolved.
fn is_address(text: &str) -> bool {
    let Some((host, port)) = text.rsplit_once(':') else { return false };
    let host_is_one = !host.is_empty() && host.len() <= HOST_BYTES_MAX && !host.contains(char::is_whitespace);
    host_is_one && port.parse::<u16>().is_ok_and(|port| port != 0)
}

impl JoinToken {
    /// Encodes the token. The text is as secret as the key.
    pub fn expose(&self) -> String {
        format!("{}@{}", self.key.expose(), self.seeds.join(","))
    }
}

impl fmt::Debug for ClusterKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Keep the secret out of logs.
        write!(f, "ClusterKey(of {})", self.cluster_name())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{prop_assert, prop_assert_eq, proptest};

    use super::{ClusterKey, InvalidToken, JoinToken};

    fn check(text: &str, expected: Result<(), InvalidToken>) {
        assert_eq!(text.parse::<JoinToken>().map(|_| ()), expected, "{text}");
    }

    #[test]
    fn tokens_are_read_as_printed_and_else_refused_with_a_reason() {
        let key = ClusterKey::from_bytes([7; 32]).expose();
        check(&format!("{key}@node-1.site:7946"), Ok(()));
        check(&format!("  {key}@[::1]:7946\n"), Ok(()));
        check(&format!("{key}@a:1, b:2,[::1]:3"), Ok(()));
        check(&format!("{key}@a:1,b"), Err(InvalidToken::Seed));
        check(&format!("{key}@a:1,"), Err(InvalidToken::Seed));
        check(&format!("{key}@{}", ["a:1"; 65].join(",")), Err(InvalidToken::Seed));
        check(&key, Err(InvalidToken::Seed));
        check(&format!("{key}@host"), Err(InvalidToken::Seed));
        check(&format!("{key}@host:0"), Err(InvalidToken::Seed));
        check(&format!("{key}@:1"), Err(InvalidToken::Seed));
        check(&format!("{key}@{}:1", "x".repeat(300)), Err(InvalidToken::Seed));
        check(&format!("{}@host:1", &key[4..]), Err(InvalidToken::Prefix));
        check(&format!("{}@host:1", &key[..key.len() - 1]), Err(InvalidToken::Damaged));
        check(&format!("{}0@host:1", &key[..key.len() - 1]), Err(InvalidToken::Damaged));
        check("@", Err(InvalidToken::Prefix));
        check("gvi1-AAAA@a:1", Err(InvalidToken::Invitation));
    }

    proptest! {
        #[test]
        fn what_is_written_is_read_and_one_wrong_digit_is_noticed(bytes: [u8; 32], at in 4_usize..76) {
            let key = ClusterKey::from_bytes(bytes);
            let text = key.expose();
            prop_assert_eq!(text.parse::<ClusterKey>(), Ok(key));
            let mut wrong = text.into_bytes();
            wrong[at] = if wrong[at] == b'0' { b'1' } else { b'0' };
            prop_assert!(String::from_utf8(wrong).unwrap().parse::<ClusterKey>().is_err());
        }

        #[test]
        fn no_text_makes_the_parser_panic(text in ".{0,100}") {
            let _ = text.parse::<JoinToken>();
            let _ = format!("gv1-{text}@h:1").parse::<JoinToken>();
        }
    }

    #[test]
    fn every_address_of_a_token_is_kept() {
        let text = format!("{}@a:1,[::1]:2", ClusterKey::from_bytes([7; 32]).expose());
        let token: JoinToken = text.parse().unwrap();
        assert_eq!((token.seeds.len(), token.expose()), (2, text));
    }

    #[test]
    fn what_is_derived_never_changes() {
        // Nodes of different versions must derive the same CA and name.
        let key = ClusterKey::from_bytes([7; 32]);
        assert_eq!(key.cluster_name(), "4f7bb71e3693387e");
        assert_eq!(key.authority_seed()[..4], [209, 136, 146, 204]);
    }

    #[test]
    fn a_later_key_names_its_cluster_and_its_generation_and_is_random() {
        let first = ClusterKey::from_bytes([7; 32]);
        let third: ClusterKey = first.successor(1).unwrap().successor(2).unwrap().expose().parse().unwrap();
        assert_eq!((first.origin_name(), first.generation()), (first.cluster_name(), 0));
        assert_eq!((third.origin_name(), third.generation()), (first.cluster_name(), 2));
        assert_ne!(third.cluster_name(), first.cluster_name());
        assert_ne!(first.successor(1).unwrap(), first.successor(1).unwrap());
    }

    #[test]
    fn the_secret_does_not_reach_logs() {
        let key = ClusterKey::from_bytes([0xab; 32]);
        assert!(!format!("{key:?}").contains("abab"));
    }
}
