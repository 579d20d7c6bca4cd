//! Looks up and overrides settings in a YAML document by their dotted paths.

use grapevine_pipeline::yaml::{Content, Node};

/// A setting that may be missing.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Yaml<'a>(pub(crate) Option<&'a Node>);

impl<'a> Yaml<'a> {
    /// The setting at a path such as `ingester.wal.dir`.
    pub(crate) fn at(self, path: &str) -> Self {
        path.split('.').fold(self, Self::key)
    }

    /// The value of one key, which may contain dots.
    pub(crate) fn key(self, name: &str) -> Self {
        self.pairs().find(|(key, _)| *key == name).map_or(Yaml(None), |(_, value)| value)
    }

    pub(crate) fn or(self, other: Self) -> Self {
        Yaml(self.0.or(other.0))
    }

    /// The keys of a map whose values are not null.
    pub(crate) fn pairs(self) -> impl Iterator<Item = (&'a str, Self)> {
        let pairs = match self.0 {
            Some(Node { content: Content::Map(pairs), .. }) => &pairs[..],
            _ => &[],
        };
        let set = pairs.iter().filter(|(_, _, value)| value.content != Content::Null);
        set.map(|(_, key, value)| (key.as_str(), Yaml(Some(value))))
    }

    pub(crate) fn items(self) -> impl Iterator<Item = Self> {
        self.0.into_iter().flat_map(Node::items).map(|item| Yaml(Some(item)))
    }

    /// The text of a scalar, unless it is empty.
    pub(crate) fn text(self) -> Option<&'a str> {
        self.0?.text().filter(|text| !text.is_empty())
    }

    pub(crate) fn flag(self) -> Option<bool> {
        match self.text()?.to_ascii_lowercase().as_str() {
            "true" | "yes" | "on" => Some(true),
            "false" | "no" | "off" => Some(false),
            _ => None,
        }
    }

    /// A positive duration, in nanoseconds.
    pub(crate) fn period(self) -> Option<i64> {
        grapevine_logql::quantity::parse_duration(self.text()?).filter(|period| *period > 0)
    }
}

/// Sets the scalar at a path, and creates the maps above it. A number selects an item of a list. Returns `None` if the
/// path leads through a scalar or to a missing item.
pub(super) fn set(mut node: &mut Node, path: &str, value: &str) -> Option<()> {
    for name in path.split('.') {
        if node.content == Content::Null {
            node.content = Content::Map(Vec::new());
        }
        node = match &mut node.content {
            Content::List(items) => items.get_mut(name.parse::<usize>().ok()?)?,
            Content::Map(pairs) => {
                if !pairs.iter().any(|(_, key, _)| key == name) {
                    pairs.push((0, name.to_owned(), Node::new(0, Content::Null)));
                }
                &mut pairs.iter_mut().find(|(_, key, _)| key == name)?.2
            }
            Content::Null | Content::Text(_) => return None,
        };
    }
    node.content = Content::Text(value.to_owned());
    Some(())
}
