//! The lines of a delete request that was made from a search, each as a hash that reveals nothing of its text.
//!
//! The request's query is `SELECTOR | SEARCH | __lines__!="HASHES"`. This release reads only the selector and the hashes. The
//! previous one sees a label filter that every line passes, and so deletes what the search matches. Once the request is
//! processed, the query becomes `SELECTOR | __lines__="HASHES"`, of which the previous release deletes nothing.

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use grapevine_logql::ast::{LabelFilter, LogExpr, MatchOp, Matcher, Stage};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// The number of lines that a request can list. Each takes 11 bytes of its query, which is limited to 128 KiB.
pub const LINES_MAX: usize = 10_000;
/// The reserved label name of the stage.
pub const LINES_LABEL: &str = "__lines__";

/// The bits of a hash that depend only on the timestamp and the text.
const TEXT_BITS: u64 = u64::MAX << 32;

/// The sorted hashes of some lines.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LineSet(Vec<u64>);

/// Hashes a line with its stream labels and its structured metadata, in any order.
pub fn line_hash<'a>(timestamp: i64, text: &[u8], labels: impl Iterator<Item = (&'a str, &'a str)>) -> u64 {
    // Queries add or hide these labels.
    let is_stored = |name: &str| !name.starts_with("__") && !name.starts_with("detected_");
    let of_text: u64 = text_hash(timestamp, text);

    let of_labels = labels
        .filter(|(name, value)| is_stored(name) && !value.is_empty())
        .map(|(name, value)| xxh3_64_with_seed(value.as_bytes(), xxh3_64(name.as_bytes())))
        .fold(0, u64::wrapping_add);
    of_text & TEXT_BITS | (of_text ^ of_labels) & !TEXT_BITS
}

fn text_hash(timestamp: i64, text: &[u8]) -> u64 {
    xxh3_64_with_seed(text, timestamp.cast_unsigned())
}

impl LineSet {
    /// Collects the results of [`line_hash`].
    pub fn new(mut hashes: Vec<u64>) -> Self {
        hashes.sort_unstable();
        hashes.dedup();
        LineSet(hashes)
    }

    /// The lines that a request's query lists, if it does.
    ///
    /// # Errors
    /// The list is damaged.
    pub fn of_query(log: &LogExpr) -> Result<Option<Self>, String> {
        let Some(Stage::LabelFilter(LabelFilter::Text(matcher))) = log.stages.last() else { return Ok(None) };
        if matcher.name != LINES_LABEL {
            return Ok(None);
        }

        let bytes: Option<Vec<u8>> = STANDARD_NO_PAD.decode(&matcher.value).ok();
        match bytes.as_deref().map(<[u8]>::as_chunks::<8>) {
            Some((hashes, [])) => {
                Ok(Some(LineSet::new(hashes.iter().copied().map(u64::from_be_bytes).collect())))
            }
            _ => Err(format!("`{LINES_LABEL}` is not a list of lines; send the search again")),
        }
    }

    /// The query of a new request for these lines, which `search` has found.
    pub fn query_with(&self, search: &LogExpr) -> String {
        let mut log: LogExpr = search.clone();

        log.stages.push(self.stage(MatchOp::NotEqual));
        log.to_string()
    }

    pub(super) fn query_without_search(&self, selector: Vec<Matcher>) -> String {
        LogExpr { selector, stages: vec![self.stage(MatchOp::Equal)] }.to_string()
    }

    fn stage(&self, op: MatchOp) -> Stage {
        let bytes: Vec<u8> = self.0.iter().flat_map(|hash| hash.to_be_bytes()).collect();
        let value: String = STANDARD_NO_PAD.encode(bytes);

        Stage::LabelFilter(LabelFilter::Text(Matcher { name: LINES_LABEL.to_owned(), op, value }))
    }

    /// The number of lines.
    pub fn count(&self) -> usize {
        self.0.len()
    }

    /// Whether a line with this timestamp and text may be listed. This needs no labels, and rejects nearly all other lines.
    pub(super) fn may_have(&self, timestamp: i64, text: &[u8]) -> bool {
        let wanted: u64 = text_hash(timestamp, text) & TEXT_BITS;

        self.0.binary_search_by_key(&wanted, |hash| hash & TEXT_BITS).is_ok()
    }

    pub(super) fn has(&self, hash: u64) -> bool {
        self.0.binary_search(&hash).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use grapevine_logql::parse::parse_any_log;
    use proptest::collection::vec;
    use proptest::prelude::{any, prop_assert_eq, proptest};

    use super::{LINES_MAX, LineSet, line_hash};

    proptest! {
        #[test]
        fn both_forms_of_a_query_give_back_their_lines(hashes in vec(any::<u64>(), 0..40)) {
            let (set, search) = (LineSet::new(hashes), parse_any_log(r#"{a="b"} | __search__="x""#).unwrap());

            for query in [set.query_with(&search), set.query_without_search(search.selector.clone())] {
                prop_assert_eq!(LineSet::of_query(&parse_any_log(&query).unwrap()), Ok(Some(set.clone())));
            }
        }
    }

    #[test]
    fn the_longest_list_fits_a_query_and_a_damaged_one_is_an_error() {
        let search = parse_any_log(r#"{a="b"}"#).unwrap();
        parse_any_log(&LineSet::new((0..LINES_MAX as u64).collect()).query_with(&search)).unwrap();

        assert_eq!(LineSet::of_query(&search), Ok(None));
        for value in ["7 lines", "AAAA"] {
            LineSet::of_query(&parse_any_log(&format!(r#"{{a="b"}} | __lines__="{value}""#)).unwrap())
                .unwrap_err();
        }
    }

    #[test]
    fn a_hash_depends_on_all_that_is_stored_and_on_nothing_else() {
        let hash = |timestamp, text: &str, labels: &[(&'static str, &'static str)]| {
            line_hash(timestamp, text.as_bytes(), labels.iter().copied())
        };
        let set = LineSet::new(vec![hash(1, "x", &[("a", "1"), ("b", "2")])]);

        assert!(set.may_have(1, b"x") && !set.may_have(2, b"x") && !set.may_have(1, b"y"));
        assert!(set.has(hash(1, "x", &[("b", "2"), ("detected_level", "info"), ("a", "1")])));
        for other in [&[("a", "1")][..], &[("a", "2"), ("b", "1")], &[("a", "1"), ("b", "2"), ("c", "3")]] {
            assert!(!set.has(hash(1, "x", other)), "{other:?}");
        }
    }
}
