//! The root paths of these protocols.

pub(super) const ELASTICSEARCH: &str = "/elasticsearch";
pub(crate) const SPLUNK: &str = "/services/collector";

/// Whether a path is the root itself or one below it.
pub(crate) fn is_below(path: &str, root: &str) -> bool {
    path.strip_prefix(root).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}
