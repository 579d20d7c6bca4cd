//! Suggests the closest known name for a misspelled one.

use strsim::levenshtein;

/// The candidate with the smallest edit distance, if that is small relative to its length.
pub fn nearest<'a>(written: &str, candidates: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let scored = candidates.into_iter().map(|name| (levenshtein(written, name), name));
    let (edits, name) = scored.min()?;
    (edits <= 1 + name.len() / 3).then_some(name)
}

#[cfg(test)]
mod tests {
    use super::{levenshtein, nearest};

    #[test]
    fn levenshtein_counts_edits_symmetrically() {
        for (a, b, edits) in
            [("", "", 0), ("abc", "", 3), ("kitten", "sitting", 3), ("a_b", "ab", 1), ("é", "e", 1)]
        {
            assert_eq!((levenshtein(a, b), levenshtein(b, a)), (edits, edits), "{a} {b}");
        }
    }

    #[test]
    fn only_similar_names_are_suggested() {
        let names = ["data_dir", "http_listen", "chunk_store"];
        assert_eq!(nearest("datadir", names), Some("data_dir"));
        assert_eq!(nearest("http_listne", names), Some("http_listen"));
        assert_eq!(nearest("retention", names), None);
        assert_eq!(nearest("x", []), None);
    }
}
