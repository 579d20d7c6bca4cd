//! `a = "b"`, `a > 1`, `a >= 10ms`, `a < 1KB`, `a = ip("…")`, joined by `and` and `or`.
//!
//! Numeric filters parse the label value for every line. A line without the label is dropped. A line with an invalid
//! value passes with `__error__="LabelFilterErr"`, unless it already has an error. A line with an error passes every
//! `ip` filter.

use std::fmt::Display;

use crate::ast::{CompareOp, LabelFilter as Source, MatchOp, Matcher};
use crate::compile_error::CompileError;
use crate::ip::IpMatcher;
use crate::labels::{ERROR_LABEL, LabelSet, LineError};
use crate::re2::Re2;
use crate::value::{parse_bytes, parse_duration, parse_number};

/// A compiled label filter.
#[derive(Debug)]
pub(crate) enum LabelFilter {
    /// A comparison of text.
    Text(TextMatcher),
    /// A comparison of numbers.
    Number(String, CompareOp, f64),
    /// A comparison of durations in ns.
    Duration(String, CompareOp, i64),
    /// A comparison of sizes in bytes.
    Bytes(String, CompareOp, u64),
    /// Whether an address is in the label's text, or is not.
    Ip {
        /// The label.
        name: String,
        /// Whether it must not be there.
        negated: bool,
        /// The address.
        ip: IpMatcher,
    },
    /// Both.
    And(Box<LabelFilter>, Box<LabelFilter>),
    /// Either.
    Or(Box<LabelFilter>, Box<LabelFilter>),
}

impl LabelFilter {
    /// Compiles a filter.
    pub(crate) fn compile(source: &Source) -> Result<LabelFilter, CompileError> {
        Ok(match source {
            Source::Text(matcher) => LabelFilter::Text(TextMatcher::compile(matcher)?),
            Source::Number { name, op, value } => LabelFilter::Number(name.clone(), *op, *value),
            Source::Duration { name, op, value } => LabelFilter::Duration(name.clone(), *op, *value),
            Source::Bytes { name, op, value } => LabelFilter::Bytes(name.clone(), *op, *value),
            Source::Ip { name, negated, value } => {
                LabelFilter::Ip { name: name.clone(), negated: *negated, ip: IpMatcher::parse(value)? }
            }
            Source::And(a, b) => LabelFilter::And(Box::new(Self::compile(a)?), Box::new(Self::compile(b)?)),
            Source::Or(a, b) => LabelFilter::Or(Box::new(Self::compile(a)?), Box::new(Self::compile(b)?)),
        })
    }

    /// Whether it lets every line pass, such as `a=~".*"`.
    pub(super) fn passes_all(&self) -> bool {
        matches!(self, LabelFilter::Text(TextMatcher { negated: false, value: TextValue::Any, .. }))
    }

    /// Whether the line passes. May set its error.
    pub(crate) fn passes(&self, labels: &mut LabelSet) -> bool {
        match self {
            LabelFilter::Text(matcher) => matcher.passes(labels),
            LabelFilter::Number(name, op, value) => compare(labels, name, *op, *value, parse_number),
            LabelFilter::Duration(name, op, value) => compare(labels, name, *op, *value, parse_duration),
            LabelFilter::Bytes(name, op, value) => compare(labels, name, *op, *value, parse_bytes),
            LabelFilter::Ip { name, negated, ip } => {
                labels.error().is_some()
                    || labels.get(name).is_some_and(|value| ip.is_match(value.as_bytes()) != *negated)
            }
            // Both sides are evaluated, so that an error in either is recorded.
            LabelFilter::And(a, b) => a.passes(labels) & b.passes(labels),
            LabelFilter::Or(a, b) => a.passes(labels) || b.passes(labels),
        }
    }
}

fn compare<T: PartialOrd, E: Display>(
    labels: &mut LabelSet,
    name: &str,
    op: CompareOp,
    value: T,
    parse: impl FnOnce(&str) -> Result<T, E>,
) -> bool {
    let Some(text) = labels.get(name) else { return false };
    match parse(text) {
        Ok(found) => holds(op, &found, &value),
        Err(error) => {
            // Keep the first error, which is more informative.
            if labels.error().is_none() {
                labels.set_error(LineError::LabelFilter, format_args!("{error}"));
            }
            true
        }
    }
}

pub(crate) fn holds<T: PartialOrd>(op: CompareOp, a: &T, b: &T) -> bool {
    match op {
        CompareOp::Equal => a == b,
        CompareOp::NotEqual => a != b,
        CompareOp::Greater => a > b,
        CompareOp::GreaterEqual => a >= b,
        CompareOp::Less => a < b,
        CompareOp::LessEqual => a <= b,
    }
}

/// One condition on the text of a label; a missing label is empty. Also what `drop` and `keep` match with.
#[derive(Debug)]
pub(crate) struct TextMatcher {
    name: String,
    pub(crate) negated: bool,
    value: TextValue,
}

#[derive(Debug)]
enum TextValue {
    Text(String),
    Regex(Re2),
    /// `.*`
    Any,
    /// `.+`
    NotEmpty,
}

impl TextMatcher {
    /// Compiles a matcher. A regular expression must match the whole value, as in a selector.
    pub(crate) fn compile(source: &Matcher) -> Result<TextMatcher, CompileError> {
        let value = match source.op {
            MatchOp::Equal | MatchOp::NotEqual => TextValue::Text(source.value.clone()),
            MatchOp::Regex | MatchOp::NotRegex => match source.value.as_str() {
                ".*" => TextValue::Any,
                ".+" => TextValue::NotEmpty,
                pattern => TextValue::Regex(Re2::anchored(pattern)?),
            },
        };
        let negated = matches!(source.op, MatchOp::NotEqual | MatchOp::NotRegex);
        Ok(TextMatcher { name: source.name.clone(), negated, value })
    }

    /// The label's name.
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// Whether a value matches.
    pub(crate) fn fits(&self, value: &str) -> bool {
        self.negated
            != match &self.value {
                TextValue::Text(text) => text == value,
                TextValue::Regex(regex) => regex.is_match(value.as_bytes()),
                TextValue::Any => true,
                TextValue::NotEmpty => !value.is_empty(),
            }
    }

    /// Whether the label's value matches. `__error__` is the error that stages recorded, even if the line has a label
    /// of that name. As in Loki, filters do not see the recorded `__error_details__`.
    pub(crate) fn passes(&self, labels: &LabelSet) -> bool {
        let value = match self.name.as_str() {
            ERROR_LABEL => labels.error().map_or("", LineError::name),
            name => labels.get(name).unwrap_or(""),
        };
        self.fits(value)
    }
}

#[cfg(test)]
mod tests {
    use super::TextMatcher;
    use crate::ast::{MatchOp, Matcher};

    #[test]
    fn a_regular_expression_matches_the_whole_value() {
        for (pattern, matching, others) in [
            ("2.*", &["200", "2"][..], &["502", ""][..]),
            (".*disk", &["disk", "a\ndisk"], &["disks"]),
            ("warn|warning", &["warn", "warning"], &["forewarned", "warnings"]),
            ("prod|preprod", &["prod", "preprod"], &["nonprod"]),
            ("error|", &["error", ""], &["errors"]),
            (".*|disk", &["", "net"], &[]),
            (".+", &["\n"], &[""]),
            ("", &[""], &["x"]),
        ] {
            for (op, expected) in [(MatchOp::Regex, true), (MatchOp::NotRegex, false)] {
                let matcher =
                    TextMatcher::compile(&Matcher { name: "a".into(), op, value: pattern.into() }).unwrap();

                assert!(matching.iter().all(|value| matcher.fits(value) == expected), "{pattern}");
                assert!(others.iter().all(|value| matcher.fits(value) != expected), "{pattern}");
            }
        }
    }
}
