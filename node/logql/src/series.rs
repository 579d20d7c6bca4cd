//! The results of metric queries: label sets, series of points, and number formatting.
//!
//! During evaluation, points carry the *index* of their step ([`StepMatrix`]). Only the final result uses milliseconds,
//! because steps less than a millisecond apart would otherwise collide.

use std::cmp::Ordering;
use std::fmt;
use std::hash::{BuildHasher, Hash, Hasher};
use std::sync::{Arc, LazyLock, OnceLock};

use foldhash::quality::RandomState;

/// The labels of a series or of a line in a result, sorted by name. Cheap to clone.
#[derive(Clone, Default)]
pub struct SeriesLabels(Arc<Joined>);

/// All names and values in one string, because a query can have a series for each line.
#[derive(Default)]
struct Joined {
    text: Box<str>,
    /// Where the name and the value of each label end in `text`.
    ends: Box<[(usize, usize)]>,
    /// Filled by [`SeriesLabels::pairs`]. Evaluation does not call it, so only the series of a result have this copy.
    pairs: OnceLock<Box<[(String, String)]>>,
}

impl SeriesLabels {
    /// Takes labels in any order. For duplicate names, the last one wins.
    pub fn new(labels: Vec<(String, String)>) -> Self {
        labels.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect()
    }

    /// The labels, sorted by name. The first call copies them; [`Self::iter`] does not.
    pub fn pairs(&self) -> &[(String, String)] {
        self.0.pairs.get_or_init(|| self.to_pairs().into())
    }

    /// A copy of the labels, sorted by name.
    pub fn to_pairs(&self) -> Vec<(String, String)> {
        self.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
    }

    /// The names and values, sorted by name.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&str, &str)> + Clone {
        let Joined { text, ends, .. } = &*self.0;
        ends.iter().enumerate().map(move |(at, &(name, value))| {
            let start = if at == 0 { 0 } else { ends[at - 1].1 };
            (&text[start..name], &text[name..value])
        })
    }

    /// Whether there is no label.
    pub fn is_empty(&self) -> bool {
        self.0.ends.is_empty()
    }

    /// The approximate memory that the labels take once [`Self::pairs`] was called, in bytes.
    pub fn bytes(&self) -> usize {
        /// A pair of strings, and the allocator's overhead for both.
        const LABEL_BYTES: usize = 96;
        self.joined_bytes() + self.0.text.len() + self.0.ends.len() * LABEL_BYTES
    }

    /// The approximate memory that the labels take during evaluation, in bytes.
    pub(crate) fn joined_bytes(&self) -> usize {
        /// The reference counts, and the allocator's overhead for three allocations.
        const OVERHEAD_BYTES: usize = 48;
        OVERHEAD_BYTES + size_of::<Joined>() + self.0.text.len() + size_of_val(&*self.0.ends)
    }

    /// The value of a label; a missing label is an empty one, as everywhere in Loki.
    pub fn get(&self, name: &str) -> &str {
        self.iter().find(|(label, _)| *label == name).map_or("", |(_, value)| value)
    }

    /// Only the labels whose name passes.
    pub fn filtered(&self, keep: impl Fn(&str) -> bool) -> Self {
        if self.iter().all(|(name, _)| keep(name)) {
            return self.clone();
        }
        self.iter().filter(|(name, _)| keep(name)).collect()
    }

    /// Removes labels with empty values. Prometheus and Loki treat them as absent when they rebuild label sets.
    pub(crate) fn without_empty(&self) -> Self {
        if self.iter().all(|(_, value)| !value.is_empty()) {
            return self.clone();
        }
        self.iter().filter(|(_, value)| !value.is_empty()).collect()
    }

    /// Returns a copy with one label set, [without empty labels](Self::without_empty).
    pub fn with(&self, name: &str, value: &str) -> Self {
        let others = self.iter().filter(|(label, _)| *label != name);
        others.chain([(name, value)]).filter(|(_, value)| !value.is_empty()).collect()
    }

    /// Whether these are exactly `pairs`, in the same order.
    pub(crate) fn is<'a>(&self, mut pairs: impl Iterator<Item = (&'a str, &'a str)>) -> bool {
        self.iter().all(|pair| pairs.next() == Some(pair)) && pairs.next().is_none()
    }
}

impl<'a> FromIterator<(&'a str, &'a str)> for SeriesLabels {
    fn from_iter<I: IntoIterator<Item = (&'a str, &'a str)>>(pairs: I) -> Self {
        let mut pairs: Vec<(&str, &str)> = pairs.into_iter().collect();
        if !pairs.is_sorted_by(|a, b| a.0 < b.0) {
            pairs.reverse();
            pairs.sort_by_key(|pair| pair.0);
            pairs.dedup_by_key(|pair| pair.0);
        }
        let mut text =
            String::with_capacity(pairs.iter().map(|(name, value)| name.len() + value.len()).sum());
        let append = |&(name, value): &(&str, &str)| {
            text.extend([name, value]);
            (text.len() - value.len(), text.len())
        };
        let ends = pairs.iter().map(append).collect();
        SeriesLabels(Arc::new(Joined { text: text.into(), ends, pairs: OnceLock::new() }))
    }
}

impl PartialEq for SeriesLabels {
    fn eq(&self, other: &Self) -> bool {
        self.0.text == other.0.text && self.0.ends == other.0.ends
    }
}

impl Eq for SeriesLabels {}

impl PartialOrd for SeriesLabels {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for SeriesLabels {
    fn cmp(&self, other: &Self) -> Ordering {
        self.iter().cmp(other.iter())
    }
}

impl Hash for SeriesLabels {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.ends.len().hash(state);
        self.iter().for_each(|pair| pair.hash(state));
    }
}

impl fmt::Debug for SeriesLabels {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("SeriesLabels").field(&self.iter().collect::<Vec<_>>()).finish()
    }
}

/// The hash by which [`Accumulator::series`](crate::range::Accumulator::series) finds a label set. Each process has
/// its own seed, so that senders cannot choose labels that collide.
pub(crate) fn series_hash<'a>(pairs: impl Iterator<Item = (&'a str, &'a str)>) -> u64 {
    static SEED: LazyLock<RandomState> = LazyLock::new(RandomState::default);

    let mut hasher = SEED.build_hasher();
    pairs.for_each(|pair| pair.hash(&mut hasher));
    hasher.finish()
}

/// The memory that one point takes.
pub(crate) const POINT_BYTES: usize = size_of::<(u32, f64)>();

/// A series while the query is evaluated: (step index, value), by ascending step.
#[derive(Clone, Debug, PartialEq)]
pub struct StepSeries {
    /// Its labels.
    pub labels: SeriesLabels,
    /// Its values; a step without one is absent.
    pub points: Vec<(u32, f64)>,
}

/// Series while the query is evaluated.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct StepMatrix {
    /// Sorted by labels, unless the query sorts by value.
    pub series: Vec<StepSeries>,
}

impl StepMatrix {
    /// How many points all series have.
    pub fn points(&self) -> usize {
        self.series.iter().map(|series| series.points.len()).sum()
    }

    /// The approximate memory that the series take, in bytes.
    pub fn bytes(&self) -> usize {
        let of = |series: &StepSeries| series.labels.joined_bytes() + series.points.capacity() * POINT_BYTES;
        self.series.iter().map(of).sum::<usize>() + self.series.capacity() * size_of::<StepSeries>()
    }
}

/// A series of the result, with (Unix ms, value) points in ascending time order.
#[derive(Clone, Debug, PartialEq)]
pub struct Series {
    /// Its labels.
    pub labels: SeriesLabels,
    /// Its values.
    pub points: Vec<(i64, f64)>,
}

/// One element of a vector.
#[derive(Clone, Debug, PartialEq)]
pub struct Sample {
    /// Its labels.
    pub labels: SeriesLabels,
    /// Unix ms.
    pub at: i64,
    /// Its value.
    pub value: f64,
}

/// The result of a metric query.
#[derive(Clone, Debug, PartialEq)]
pub enum QueryValue {
    /// An instant query of a bare number.
    Scalar {
        /// Unix ms.
        at: i64,
        /// The number.
        value: f64,
    },
    /// An instant query: sorted by labels, or by value where the query says `sort`.
    Vector(Vec<Sample>),
    /// A range query: sorted by labels.
    Matrix(Vec<Series>),
}

/// A number as the API writes it: the shortest decimals that read back to the same value, never an exponent
/// (Go's `strconv.FormatFloat(v, 'f', -1, 64)`), `NaN`, `+Inf`, `-Inf`.
pub fn format_value(value: f64) -> String {
    if value.is_infinite() {
        return if value > 0.0 { "+Inf".to_owned() } else { "-Inf".to_owned() };
    }
    value.to_string()
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::{prop_assert_eq, proptest};

    use super::{SeriesLabels, format_value, series_hash};

    fn check(value: f64, expected: &str) {
        assert_eq!(format_value(value), expected);
    }

    #[test]
    fn numbers_are_written_without_exponents() {
        check(1.0, "1");
        check(-0.0, "-0");
        check(0.1 + 0.2, "0.30000000000000004");
        check(1e21, "1000000000000000000000");
        check(1.5e-9, "0.0000000015");
        check(f64::NAN, "NaN");
        check(f64::INFINITY, "+Inf");
        check(f64::NEG_INFINITY, "-Inf");
    }

    #[test]
    fn labels_are_sorted_and_the_last_of_a_name_stands() {
        let labels: SeriesLabels = [("b", "1"), ("a", "2"), ("b", "3")].into_iter().collect();
        assert!(labels.is([("a", "2"), ("b", "3")].into_iter()));
        assert_eq!(labels.get("b"), "3");
        assert_eq!(labels.get("c"), "");
    }

    #[test]
    fn setting_a_label_keeps_the_order_and_an_empty_value_removes_it() {
        let labels: SeriesLabels = [("a", "1"), ("c", "3")].into_iter().collect();
        assert!(labels.with("b", "2").is([("a", "1"), ("b", "2"), ("c", "3")].into_iter()));
        assert!(labels.with("c", "").is([("a", "1")].into_iter()));
        assert!(labels.with("a", "9").is([("a", "9"), ("c", "3")].into_iter()));
        let labels: SeriesLabels = [("a", ""), ("c", "3")].into_iter().collect();
        assert!(labels.with("d", "4").is([("c", "3"), ("d", "4")].into_iter()));
    }

    proptest! {
        #[test]
        fn labels_compare_as_their_sorted_pairs_do(lists in vec(vec(("[aé]{0,2}", "[aé]{0,2}"), 0..4), 2)) {
            let sorted = |at: usize| -> Vec<(String, String)> {
                lists[at].iter().cloned().collect::<std::collections::BTreeMap<_, _>>().into_iter().collect()
            };
            let (a, b) = (SeriesLabels::new(lists[0].clone()), SeriesLabels::new(lists[1].clone()));
            prop_assert_eq!(a.pairs(), sorted(0));
            prop_assert_eq!((a.cmp(&b), a == b), (sorted(0).cmp(&sorted(1)), sorted(0) == sorted(1)));
        }
    }

    #[test]
    fn hash_tells_names_from_values() {
        let hash = |pairs: &[(&'static str, &'static str)]| series_hash(pairs.iter().copied());
        assert_ne!(hash(&[("a", "bc")]), hash(&[("ab", "c")]));
        assert_eq!(hash(&[("a", "b")]), hash(&[("a", "b")]));
    }
}
