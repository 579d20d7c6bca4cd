//! The labels of a log line, and the text of any labels.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::{Arc, OnceLock};

use grapevine_logql::series::SeriesLabels;
use serde::{Deserialize, Serialize, Serializer};

/// Label sets as JSON carries them.
pub(crate) type LabelMap = BTreeMap<String, String>;

/// Labels, sorted by name. It is cheap to clone, and the lines that share it also share its text.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(from = "LabelMap")]
pub(crate) struct Labels(Arc<(SeriesLabels, OnceLock<String>)>);

impl Labels {
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &str)> + Clone {
        self.0.0.iter()
    }

    pub(crate) fn sorted(&self) -> &SeriesLabels {
        &self.0.0
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.iter().find(|(own, _)| *own == name).map(|(_, value)| value)
    }

    /// Adds fields, each of which replaces an earlier label of its name.
    pub(crate) fn with<'a>(&'a self, fields: impl Iterator<Item = (&'a str, &'a str)>) -> Self {
        let mut fields = fields.peekable();

        if fields.peek().is_none() { self.clone() } else { self.iter().chain(fields).collect() }
    }

    /// As [`show`].
    pub(crate) fn text(&self) -> &str {
        self.0.1.get_or_init(|| show(self.iter()))
    }

    pub(crate) fn to_map(&self) -> LabelMap {
        LabelMap::from_iter(self.sorted().to_pairs())
    }
}

impl<'a> FromIterator<(&'a str, &'a str)> for Labels {
    fn from_iter<I: IntoIterator<Item = (&'a str, &'a str)>>(pairs: I) -> Self {
        Labels(Arc::new((pairs.into_iter().collect(), OnceLock::new())))
    }
}

impl From<LabelMap> for Labels {
    fn from(map: LabelMap) -> Self {
        map.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect()
    }
}

impl PartialEq for Labels {
    fn eq(&self, other: &Self) -> bool {
        self.0.0 == other.0.0
    }
}

impl Eq for Labels {}

impl Serialize for Labels {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_map(self.iter())
    }
}

/// `{a="b", c="d"}`
pub(crate) fn show(labels: impl IntoIterator<Item = (impl AsRef<str>, impl AsRef<str>)>) -> String {
    let mut text = String::with_capacity(128);
    text.push('{');

    for (name, value) in labels {
        let separator: &str = if text.len() > 1 { ", " } else { "" };
        // Writing to a String cannot fail.
        let _ = write!(text, "{separator}{}={:?}", name.as_ref(), value.as_ref());
    }
    text + "}"
}

/// The labels that all of the sets share.
pub(crate) fn common<'a>(mut sets: impl Iterator<Item = &'a Labels>) -> LabelMap {
    let Some(first) = sets.next() else { return LabelMap::new() };

    sets.fold(first.to_map(), |mut common, set| {
        common.retain(|name, value| set.get(name) == Some(value));
        common
    })
}

#[cfg(test)]
mod tests {
    use super::{LabelMap, Labels, common, show};

    #[test]
    fn common_labels_are_those_of_every_set() {
        let sets = [[("a", "1"), ("b", "2")], [("a", "1"), ("b", "3")]].map(Labels::from_iter);

        assert_eq!(show(common(sets.iter())), r#"{a="1"}"#);
        assert_eq!(common([].iter()), LabelMap::new());
    }

    #[test]
    fn the_last_field_of_a_name_wins_even_if_it_is_empty() {
        let stream = Labels::from_iter([("b", "stream"), ("c", "stream")]);
        assert_eq!(stream.text(), r#"{b="stream", c="stream"}"#);

        let line = stream.with([("a", "first"), ("c", ""), ("a", "last")].into_iter());
        assert_eq!(line.text(), r#"{a="last", b="stream", c=""}"#);
        assert_eq!([line.get("c"), line.get("d")], [Some(""), None]);
    }
}
