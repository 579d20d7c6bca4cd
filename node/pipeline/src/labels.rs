//! Label sets, label name validation and formatting.

use std::collections::BTreeMap;

use grapevine_logql::parse::parse_matchers;
use grapevine_logql::quote::quote;

/// Names and values, sorted by name.
pub type Labels = BTreeMap<String, String>;

/// The label that holds a line's tenant. It is not sent as a label.
pub const TENANT: &str = "__tenant_id__";

/// The label that names the file of a line.
pub const FILENAME: &str = "filename";

/// Whether a label may have this name.
pub fn is_name(name: &str) -> bool {
    let fits = |(at, c): (usize, char)| c == '_' || c.is_ascii_alphabetic() || (at > 0 && c.is_ascii_digit());
    !name.is_empty() && name.chars().enumerate().all(fits)
}

/// Converts any text to a valid label name by replacing invalid characters with `_`.
pub(crate) fn to_name(text: &str) -> String {
    let fit = |(at, c): (usize, char)| {
        if c == '_' || c.is_ascii_alphabetic() || (at > 0 && c.is_ascii_digit()) { c } else { '_' }
    };
    if text.is_empty() { "_".to_owned() } else { text.chars().enumerate().map(fit).collect() }
}

/// Like `to_name`, for a part of a name, which may start with a digit.
pub fn to_name_part(text: &str) -> String {
    text.chars().map(|c| if c == '_' || c.is_ascii_alphanumeric() { c } else { '_' }).collect()
}

/// The labels as a selector, without those that are empty or only for the agent: `{app="x", env="y"}`.
pub fn to_selector(labels: &Labels) -> String {
    let shown = labels.iter().filter(|(name, value)| !value.is_empty() && *name != TENANT);
    let pairs: Vec<String> = shown.map(|(name, value)| format!("{name}={}", quote(value))).collect();
    format!("{{{}}}", pairs.join(", "))
}

/// Reverses [`to_selector`].
pub fn from_selector(selector: &str) -> Option<Labels> {
    let matchers = parse_matchers(selector).ok()?;

    Some(matchers.into_iter().map(|matcher| (matcher.name, matcher.value)).collect())
}

/// Removes internal labels, whose names start with `__`, as is done after relabeling.
pub fn visible(labels: Labels) -> Labels {
    labels.into_iter().filter(|(name, _)| !name.starts_with("__")).collect()
}

#[cfg(test)]
mod tests {
    use super::{Labels, is_name, to_name, to_selector};

    #[test]
    fn names_are_ascii_and_start_without_a_digit() {
        assert!(is_name("_a1") && !is_name("1a") && !is_name("a-b") && !is_name("") && !is_name("é"));
        assert_eq!(to_name("1 b-é"), "__b__");
    }

    #[test]
    fn a_selector_has_what_is_sent() {
        let labels = [("b", "x\"\n"), ("a", "1"), ("c", ""), ("__tenant_id__", "t")];
        let labels: Labels = labels.map(|(name, value)| (name.into(), value.into())).into();
        assert_eq!(to_selector(&labels), r#"{a="1", b="x\"\n"}"#);
    }
}
