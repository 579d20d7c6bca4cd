//! The state that a node publishes about itself, as chitchat key-value pairs.
//!
//! It consists of zone, weight, state, tokens and versions, about 1.2 KiB per node. Only the node itself writes its
//! values, except that other nodes set the state of a revoked node to `left`. An unreadable value gets its default, so
//! that nodes of other releases stay visible. A node is omitted from the view until all of its keys have arrived.

use std::{fmt, str::FromStr};

use crate::{
    limits::{BUILD_BYTES_MAX, TOKENS_PER_MEMBER_MAX},
    ring::{Token, Weight, Zone},
};

pub(super) const STATE: &str = "state";
const ZONE: &str = "zone";
const WEIGHT: &str = "weight";
const TOKENS: &str = "tokens";
const BUILD: &str = "build";
/// It is set only once a node has been stuck.
pub(super) const STUCK: &str = "stuck";

/// The number of hexadecimal digits in one token.
const TOKEN_DIGITS: usize = 16;

/// The lifecycle state of a node. It only advances in the order listed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum State {
    /// Accepts writes for its ranges and fetches their existing data, but serves no queries yet. Without tokens, it is
    /// waiting to be placed.
    #[default]
    Joining,
    /// Accepts writes and serves queries.
    Active,
    /// Is handing off its data, and no longer serves queries.
    Leaving,
    /// Has handed off everything and is about to exit.
    Left,
}

impl State {
    fn text(self) -> &'static str {
        match self {
            Self::Joining => "joining",
            Self::Active => "active",
            Self::Leaving => "leaving",
            Self::Left => "left",
        }
    }
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.text())
    }
}

/// A state that does not exist in this version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown state; valid states are `joining`, `active`, `leaving` and `left`")]
pub struct UnknownState;

impl FromStr for State {
    type Err = UnknownState;
    fn from_str(text: &str) -> Result<Self, UnknownState> {
        let all = [Self::Joining, Self::Active, Self::Leaving, Self::Left];
        all.into_iter().find(|state| state.text() == text).ok_or(UnknownState)
    }
}

/// What a node publishes about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Profile {
    /// The node's lifecycle state.
    pub state: State,
    /// Its failure domain.
    pub zone: Zone,
    /// Its relative share of the data.
    pub weight: Weight,
    /// Its tokens. Empty until it is placed.
    pub tokens: Vec<Token>,
    /// The software version. At most [`BUILD_BYTES_MAX`] bytes.
    pub build: String,
    /// Whether it runs, but cannot do its work. See [`Membership::set_stuck`](super::Membership::set_stuck).
    pub is_stuck: bool,
}

impl Profile {
    /// The key-value pairs to gossip.
    pub(super) fn encode(&self) -> Vec<(String, String)> {
        let pairs = [
            (STATE, self.state.to_string()),
            (ZONE, self.zone.to_string()),
            (WEIGHT, self.weight.to_string()),
            (TOKENS, encode_tokens(&self.tokens)),
            (BUILD, cut(&self.build).to_owned()),
        ];
        pairs.map(|(key, value)| (key.to_owned(), value)).to_vec()
    }

    /// Decodes a profile, using `get` to look up each key. Returns `None` while any key is missing, because gossip
    /// announces a node before its values arrive.
    pub(super) fn decode<'a>(get: impl Fn(&str) -> Option<&'a str>) -> Option<Self> {
        Some(Self {
            state: read(get(STATE)?),
            zone: read(get(ZONE)?),
            weight: read(get(WEIGHT)?),
            tokens: decode_tokens(get(TOKENS)?),
            build: cut(get(BUILD)?).to_owned(),
            is_stuck: get(STUCK).is_some_and(read),
        })
    }
}

fn read<T: FromStr + Default>(value: &str) -> T {
    value.parse().unwrap_or_default()
}

fn cut(text: &str) -> &str {
    &text[..text.floor_char_boundary(BUILD_BYTES_MAX)]
}

fn encode_tokens(tokens: &[Token]) -> String {
    tokens.iter().take(TOKENS_PER_MEMBER_MAX).map(Token::to_string).collect()
}

/// Decodes at most [`TOKENS_PER_MEMBER_MAX`] tokens, sorted and deduplicated. Invalid ones are skipped.
fn decode_tokens(text: &str) -> Vec<Token> {
    let digits = text.as_bytes().as_chunks().0.iter().take(TOKENS_PER_MEMBER_MAX);
    let read =
        |digits: &[u8; TOKEN_DIGITS]| u64::from_str_radix(str::from_utf8(digits).ok()?, 16).ok().map(Token);
    let mut tokens: Vec<Token> = digits.filter_map(read).collect();
    tokens.sort_unstable();
    tokens.dedup();
    tokens
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::{prop_assert, prop_assert_eq, proptest};

    use super::{Profile, State, Token};
    use crate::limits::{BUILD_BYTES_MAX, TOKENS_PER_MEMBER_MAX};

    fn decode(pairs: &BTreeMap<String, String>) -> Profile {
        try_decode(pairs).unwrap()
    }

    fn try_decode(pairs: &BTreeMap<String, String>) -> Option<Profile> {
        Profile::decode(|key| pairs.get(key).map(String::as_str))
    }

    #[test]
    fn of_a_member_nothing_is_known_before_all_is() {
        let all: BTreeMap<String, String> = Profile::default().encode().into_iter().collect();
        assert_eq!(try_decode(&all), Some(Profile::default()));
        for key in all.keys() {
            let mut most = all.clone();
            most.remove(key);
            assert_eq!(try_decode(&most), None, "{key}");
        }
    }

    proptest! {
        #[test]
        fn a_profile_is_read_as_written(
            tokens in proptest::collection::btree_set(proptest::num::u64::ANY, 0..=TOKENS_PER_MEMBER_MAX),
            zone in "[a-z0-9._-]{0,63}", weight in 1_u16..=10_000, build in "[ -~]{0,64}"
        ) {
            for state in [State::Joining, State::Active, State::Leaving, State::Left] {
                let profile = Profile {
                    state,
                    zone: zone.parse().unwrap(),
                    weight: weight.to_string().parse().unwrap(),
                    tokens: tokens.iter().copied().map(Token).collect(),
                    build: build.clone(),
                    is_stuck: false,
                };
                prop_assert_eq!(&decode(&profile.encode().into_iter().collect()), &profile);
            }
        }

        #[test]
        fn any_values_are_read_within_bounds(values in proptest::collection::vec(".{0,300}", 5)) {
            let keys = ["state", "zone", "weight", "tokens", "build"].map(str::to_owned);
            let profile = decode(&keys.into_iter().zip(values).collect());
            prop_assert!(profile.build.len() <= BUILD_BYTES_MAX);
        }
    }

    #[test]
    fn a_peer_cannot_gossip_tokens_without_end() {
        let text = (0..100_000_u64).map(|token| Token(token).to_string()).collect();
        let mut pairs: BTreeMap<String, String> = Profile::default().encode().into_iter().collect();
        pairs.insert("tokens".to_owned(), text);
        let profile = decode(&pairs);
        assert_eq!(profile.tokens.len(), TOKENS_PER_MEMBER_MAX);
    }
}
