//! Streams: one label set of one tenant, and the 128-bit id that names it everywhere.

use std::cmp::Ordering;
use std::fmt;
use std::ops::RangeInclusive;
use std::sync::Arc;

use xxhash_rust::xxh3::Xxh3;

/// A label set, sorted by name. Names are unique and no value is empty. Cheap to clone.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub struct Labels(
    /// The number of pairs, then each name and value with a length prefix. An empty set is the empty string. It is a
    /// single allocation because heads and queries hold a hundred thousand label sets.
    Arc<str>,
);

/// Numbers in that string are written in this base, least significant digit first. The base is added to every digit but
/// the last, so all digits are ASCII.
const BASE: usize = 64;

fn put_number(text: &mut String, mut number: usize) {
    while number >= BASE {
        text.push(char::from((BASE + number % BASE) as u8));
        number /= BASE;
    }
    text.push(char::from(number as u8));
}

#[inline]
fn take_number(text: &mut &str) -> usize {
    // Nearly all lengths have one digit.
    if let Some(digit) = text.bytes().next().map(usize::from).filter(|digit| *digit < BASE) {
        take(text, 1);
        return digit;
    }

    let digits = text.bytes().position(|digit| usize::from(digit) < BASE).map_or(0, |last| last + 1);
    take(text, digits).bytes().rfold(0, |number, digit| number * BASE + usize::from(digit) % BASE)
}

#[inline]
fn take<'a>(text: &mut &'a str, bytes: usize) -> &'a str {
    let (taken, rest) = text.split_at(bytes);
    *text = rest;
    taken
}

impl Labels {
    /// Sorts the pairs and drops those with an empty value, as Loki does. If a name is repeated, the last pair wins.
    pub fn new<N: Into<Box<str>>, V: Into<Box<str>>>(pairs: impl IntoIterator<Item = (N, V)>) -> Self {
        let pairs: Vec<(Box<str>, Box<str>)> = pairs.into_iter().map(|(n, v)| (n.into(), v.into())).collect();
        Labels::of_borrowed(pairs.iter().map(|(name, value)| (&**name, &**value)).collect())
    }

    /// Like [`Labels::new`], but without an intermediate copy of each name and value.
    pub fn of_borrowed(mut pairs: Vec<(&str, &str)>) -> Self {
        if !pairs.is_sorted_by(|one, next| one.0 < next.0) {
            pairs.reverse();
            pairs.sort_by_key(|(name, _)| *name);
            pairs.dedup_by_key(|(name, _)| *name);
        }
        pairs.retain(|(_, value)| !value.is_empty());
        let mut text =
            String::with_capacity(pairs.iter().map(|(name, value)| name.len() + value.len() + 4).sum());
        if !pairs.is_empty() {
            put_number(&mut text, pairs.len());
        }
        for part in pairs.into_iter().flat_map(<[&str; 2]>::from) {
            put_number(&mut text, part.len());
            text.push_str(part);
        }
        Labels(text.into())
    }

    /// The value of a label, if the set has it.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.iter().find(|(own, _)| *own == name).map(|(_, value)| value)
    }

    /// The names and values, sorted by name.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&str, &str)> + Clone {
        let mut rest = &*self.0;
        let pairs = take_number(&mut rest);
        let mut next = move || {
            let bytes = take_number(&mut rest);
            take(&mut rest, bytes)
        };
        (0..pairs).map(move |_| (next(), next()))
    }

    /// The number of labels.
    pub fn len(&self) -> usize {
        self.iter().len()
    }

    /// Whether the set is empty.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// Compares pair by pair.
impl Ord for Labels {
    fn cmp(&self, other: &Self) -> Ordering {
        self.iter().cmp(other.iter())
    }
}

impl PartialOrd for Labels {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Debug for Labels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Labels").field(&Vec::from_iter(self.iter())).finish()
    }
}

/// Prints as Loki and Prometheus do: `{a="b", c="d"}`.
impl fmt::Display for Labels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("{")?;
        for (n, (name, value)) in self.iter().enumerate() {
            if n > 0 {
                f.write_str(", ")?;
            }
            write!(f, "{name}={value:?}")?;
        }
        f.write_str("}")
    }
}

/// Identifies a stream: the 128-bit XXH3 hash of its tenant and labels.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StreamId(pub u128);

impl StreamId {
    /// The range of all IDs.
    pub const ALL: RangeInclusive<StreamId> = StreamId(0)..=StreamId(u128::MAX);

    /// Hashes the tenant and each label's name and value, each terminated by 0xFF. That byte never occurs in UTF-8, so
    /// different label sets never have the same encoding.
    pub fn of(tenant: &str, labels: &Labels) -> Self {
        const END: &[u8] = &[0xFF];
        let mut hash = Xxh3::new();
        for part in std::iter::once(tenant).chain(labels.iter().flat_map(|(name, value)| [name, value])) {
            hash.update(part.as_bytes());
            hash.update(END);
        }
        StreamId(hash.digest128())
    }

    /// The stream's token on the ring: the top 64 bits of the ID.
    pub fn token(self) -> u64 {
        (self.0 >> 64) as u64
    }
}

impl fmt::Debug for StreamId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl fmt::Display for StreamId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::{Labels, StreamId};

    #[test]
    fn labels_are_sorted_and_empty_values_dropped() {
        let labels = Labels::new([("b", "2"), ("a", "1"), ("c", "")]);
        assert_eq!(labels.to_string(), r#"{a="1", b="2"}"#);
        assert_eq!(labels.get("b"), Some("2"));
        assert_eq!(labels.get("c"), None);
    }

    #[test]
    fn last_of_two_values_wins() {
        assert_eq!(Labels::new([("a", "1"), ("a", "2")]).get("a"), Some("2"));
    }

    #[test]
    fn stream_id_depends_on_tenant_names_and_values() {
        let labels = Labels::new([("a", "bc")]);
        let id = StreamId::of("t", &labels);
        assert_eq!(id, StreamId::of("t", &labels));
        assert_ne!(id, StreamId::of("u", &labels));
        assert_ne!(id, StreamId::of("t", &Labels::new([("ab", "c")])));
    }

    #[test]
    fn sets_of_any_size_give_back_their_pairs_and_are_ordered_as_those() {
        let mut random = crate::testdata::Random(3);
        let mut text = || {
            ["a", "ß", "\0", "@"][random.below(4) as usize]
                .repeat([0, 1, 63, 64, 4096][random.below(5) as usize])
        };
        let mut before = (Labels::default(), std::collections::BTreeMap::new());
        for count in 0..200 {
            let pairs: Vec<_> = (0..count).map(|n| (format!("{}{}", text(), n % 9), text())).collect();
            let (labels, mut model) =
                (Labels::new(pairs.clone()), std::collections::BTreeMap::from_iter(pairs));
            model.retain(|_, value| !value.is_empty());
            assert!(labels.iter().skip(1).eq(model.iter().skip(1).map(|(name, value)| (&**name, &**value))));
            assert!(model.iter().all(|(name, value)| labels.get(name) == Some(value)));
            assert_eq!(
                (labels.len(), labels.cmp(&before.0), labels == before.0),
                (model.len(), model.cmp(&before.1), model == before.1)
            );
            before = (labels, model);
        }
    }
}
