//! Finds matchers in a configured stream selector that contradict each other, or that test a level or a field as if it were
//! a stream label.

use std::collections::BTreeSet;
use std::slice;

use crate::ast::{MatchOp, Matcher};
use crate::formats::built_in;
use crate::level::LEVEL_LABEL;
use crate::quote::quote;
use crate::search::SEARCH_LABEL;
use crate::selector::Selector;
use crate::service::SERVICE_LABEL;

/// Names whose values belong to one line, and not to its source.
const LINE_NAMES: [&str; 8] =
    [LEVEL_LABEL, SERVICE_LABEL, SEARCH_LABEL, "level", "client_ip", "client_port", "dest_ip", "dest_port"];
/// Usual stream labels, which are not reported even if a format has such a field.
const SOURCE_NAMES: &str = "app component container database datacenter device facility filename host hostname job name \
                            namespace program role server service service_name severity site source stream tag type unit";
/// The start of a warning that is wrong if a stream has the label which follows.
const UNLESS: &str = "unless `";

/// The stream labels that a configuration sets.
#[derive(Clone, Debug, Default)]
pub struct KnownLabels {
    /// Their names.
    pub names: BTreeSet<String>,
    /// Whether streams cannot get further labels from senders or service discovery.
    pub is_complete: bool,
}

/// A mistake in a selector.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// False if the selector may be what the user wants.
    pub is_error: bool,
    /// What is wrong, and what to write instead.
    pub message: String,
}

/// Checks a selector. `advice` says how to use the search that should replace a matcher.
pub fn lint(matchers: &[Matcher], known: &KnownLabels, advice: fn(&str) -> String) -> Vec<Finding> {
    let misplaced = matchers.iter().filter_map(|matcher| misplaced_name(matcher, known, advice));

    contradiction(matchers).into_iter().chain(misplaced).collect()
}

/// The label that a warning of [`lint`] assumes no stream to have.
pub fn suspect_label(finding: &Finding) -> Option<&str> {
    Some(finding.message.strip_prefix(UNLESS)?.split_once('`')?.0)
}

fn accepts(matcher: &Matcher, value: &str) -> bool {
    Selector::compile(slice::from_ref(matcher))
        .is_ok_and(|selector| selector.matches(&[(&matcher.name, value)]))
}

fn contradiction(matchers: &[Matcher]) -> Option<Finding> {
    let excludes = |one: &Matcher, other: &Matcher| match (one.op, other.op) {
        (MatchOp::Equal, _) => !accepts(other, &one.value),
        (MatchOp::Regex, MatchOp::NotRegex) => one.value == other.value,
        (MatchOp::NotRegex, _) => one.value == ".*",
        _ => false,
    };
    let Matcher { name, .. } = matchers
        .iter()
        .find(|one| matchers.iter().any(|other| one.name == other.name && excludes(one, other)))?;

    let message = format!(
        "no value of `{name}` satisfies all of its matchers; to accept several values, write `{name}=~\"a|b\"`"
    );
    Some(Finding { is_error: true, message })
}

fn misplaced_name(matcher: &Matcher, known: &KnownLabels, advice: fn(&str) -> String) -> Option<Finding> {
    let name = matcher.name.as_str();
    if known.names.contains(name) || SOURCE_NAMES.split(' ').any(|usual| usual == name) {
        return None;
    }

    let is_field = || name == "log_format" || built_in().iter().any(|format| format.fields().contains(name));
    if !LINE_NAMES.contains(&name) && !is_field() {
        return None;
    }

    // A sender, or another job with the same stages, can have a label with any name except the reserved one.
    let is_error = name == SEARCH_LABEL;
    let effect = if accepts(matcher, "") { "matches every stream" } else { "never matches" };
    let problem = match is_error {
        true => format!("`{name}` is not a stream label, so its matcher {effect}"),
        false => format!("{UNLESS}{name}` is a stream label, its matcher {effect}"),
    };
    Some(Finding { is_error, message: format!("{problem}; {}", advice(&to_search(matcher))) })
}

fn to_search(matcher: &Matcher) -> String {
    let name = match matcher.name.as_str() {
        SEARCH_LABEL => return matcher.value.clone(),
        LEVEL_LABEL => "level",
        name => name,
    };
    let operator = match matcher.op {
        MatchOp::Equal if name == "level" => ":",
        MatchOp::Equal => "=",
        MatchOp::NotEqual => "!=",
        MatchOp::Regex => "=~",
        MatchOp::NotRegex => "!~",
    };

    let is_word = matcher.value.starts_with(char::is_alphanumeric)
        && matcher.value.chars().all(|c| c.is_alphanumeric() || "._-|".contains(c));
    format!("{name}{operator}{}", if is_word { matcher.value.clone() } else { quote(&matcher.value) })
}
