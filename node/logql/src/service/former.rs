//! The names that `service_name` had before it named the service, such as `journal`.
//!
//! A selector that still uses one must not shorten a retention, widen an access or stop a rule. The other labels of a stream tell
//! its former name, so nothing is stored for this.

use super::{Origin, STORED_LABEL, file_stem, is_collection, names, of_labels};
use crate::ast::{Expr, MatchOp, Matcher, SampleExpr};

/// A selector with this label tests `service_name` by [`test()`]. It matches every stream, so a node that does not
/// know it can ignore it.
pub const ANY_NAME_LABEL: &str = "__any_service_name__";

/// The labels from which `service_name` was taken, besides the name of the file.
const SOURCES: [&str; 4] = ["job", "container", "container_name", "app"];

/// The former names of a stream that may have been given its service. `value_of` looks up one of its labels.
pub fn names<'a>(value_of: &impl Fn(&str) -> Option<&'a str>) -> impl Iterator<Item = &'a str> {
    with_origins(value_of).map(|(name, _)| name)
}

/// Applies a matcher. One for `service_name` also selects a stream by its other names, or `excludes` it by them.
pub fn test<'a>(
    label: &str,
    excludes: bool,
    matches: impl Fn(&str) -> bool,
    value_of: &impl Fn(&str) -> Option<&'a str>,
) -> bool {
    let is_named = |name: &str| matches(name) != excludes;

    (is_named(value_of(label).unwrap_or_default())
        || label == STORED_LABEL && other_names(value_of).any(is_named))
        != excludes
}

/// The former names, and the service of a stream that has not been given it.
fn other_names<'a>(value_of: &impl Fn(&str) -> Option<&'a str>) -> impl Iterator<Item = &'a str> {
    let (service, origin) = of_labels(value_of(STORED_LABEL).unwrap_or_default(), value_of);

    names(value_of).chain((origin == Origin::Labels).then_some(service))
}

pub(super) fn with_origins<'a>(
    value_of: &impl Fn(&str) -> Option<&'a str>,
) -> impl Iterator<Item = (&'a str, Origin)> {
    let stored: Option<&str> = value_of(STORED_LABEL);
    let candidates = SOURCES.into_iter().filter_map(value_of).chain(value_of("filename").and_then(file_stem));

    candidates.filter(move |former| stored.is_some_and(|stored| stored != *former)).filter_map(
        move |former| {
            let (service, origin) = of_labels(former, value_of);

            (origin.has_units() || origin == Origin::Labels && Some(service) == stored)
                .then_some((former, origin))
        },
    )
}

/// Whether a matcher can tell a former name from the service, as far as its text shows.
pub fn may_be_named_by(matcher: &Matcher) -> bool {
    let may_be_former = |name: &str| {
        is_collection(name)
            || name.starts_with("systemd-")
            || names::of_container(name).is_some()
            || names::of_program(name) != name
    };
    let is_literal = |text: &str| text.chars().all(|c| c.is_alphanumeric() || "-_/".contains(c));

    matcher.name == STORED_LABEL
        && match matcher.op {
            MatchOp::Equal | MatchOp::NotEqual => may_be_former(&matcher.value),
            _ if [".+", ".*", "(?s:.*)"].contains(&matcher.value.as_str()) => false,
            _ => matcher.value.split('|').any(|name| !is_literal(name) || may_be_former(name)),
        }
}

/// Adds [`ANY_NAME_LABEL`] to a selector, if that can make a difference.
pub fn include_in_selector(selector: &mut Vec<Matcher>) {
    if selector.iter().any(may_be_named_by) {
        selector.push(Matcher {
            name: ANY_NAME_LABEL.to_owned(),
            op: MatchOp::NotEqual,
            value: "-".to_owned(),
        });
    }
}

/// The same for all selectors of a query.
pub fn include_in_query(expr: &mut Expr) {
    let mut pending: Vec<&mut SampleExpr> = match expr {
        Expr::Log(log) => return include_in_selector(&mut log.selector),
        Expr::Sample(sample) => vec![sample],
    };

    while let Some(sample) = pending.pop() {
        match sample {
            SampleExpr::Range(range) => include_in_selector(&mut range.range.log.selector),
            SampleExpr::Vector(vector) => pending.push(&mut vector.inner),
            SampleExpr::LabelReplace(replace) => pending.push(&mut replace.inner),
            SampleExpr::Binary(binary) => {
                pending.extend::<[&mut SampleExpr; 2]>([&mut binary.lhs, &mut binary.rhs])
            }
            SampleExpr::Literal(_) | SampleExpr::VectorLiteral(_) => {}
        }
    }
}
