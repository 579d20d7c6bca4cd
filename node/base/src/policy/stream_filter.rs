//! The set of a tenant's streams that a request may access, described by stream selectors.

use std::sync::Arc;

use grapevine_logql::ast::{LogExpr, MatchOp, Matcher as AstMatcher};
use grapevine_logql::service::{STORED_LABEL, former};
use grapevine_storage::index::{Matcher, StreamRef};
use grapevine_storage::stream::Labels;

use crate::pushdown::{BadExpression, compile, matches_by_any_name};

/// A selector, as it was written and compiled.
#[derive(Debug)]
struct Selector {
    written: Vec<AstMatcher>,
    compiled: Vec<Matcher>,
}

impl Selector {
    /// Whether it matches every stream that `other` matches, as far as single matchers prove that.
    fn contains(&self, other: &[AstMatcher]) -> bool {
        self.written.iter().zip(&self.compiled).all(|(written, compiled)| {
            // No query excludes a stream by its former name.
            if matches!(written.op, MatchOp::NotEqual | MatchOp::NotRegex) && former::may_be_named_by(written)
            {
                return false;
            }

            let is_implied_by = |given: &AstMatcher| {
                given == written
                    || given.name == written.name
                        && given.op == MatchOp::Equal
                        && compiled.matches(&given.value)
            };
            other.iter().any(is_implied_by)
        })
    }
}

/// The matcher for all of some selectors, if each gives the same label one value.
fn joined(any_of: &[Selector]) -> Option<AstMatcher> {
    let name: &String = &any_of.first()?.written.first()?.name;
    let values = any_of.iter().map(|selector| match &selector.written[..] {
        [one] if one.name == *name && one.op == MatchOp::Equal => Some(regex::escape(&one.value)),
        _ => None,
    });

    Some(AstMatcher {
        name: name.clone(),
        op: MatchOp::Regex,
        value: values.collect::<Option<Vec<String>>>()?.join("|"),
    })
}

/// A set of streams. A stream belongs to it if it matches at least one selector of each condition, so the default, which
/// has no conditions, allows all streams.
#[derive(Clone, Debug, Default)]
pub struct StreamFilter {
    conditions: Vec<Arc<[Selector]>>,
}

impl StreamFilter {
    /// The filter that allows no stream.
    pub(crate) fn nothing() -> Self {
        StreamFilter { conditions: vec![Arc::default()] }
    }

    /// Narrows the filter to the streams that match at least one of these selectors.
    pub fn narrow(&mut self, any_of: Vec<Vec<AstMatcher>>) -> Result<(), BadExpression> {
        let selector = |written: Vec<AstMatcher>| Ok(Selector { compiled: compile(&written)?, written });
        self.conditions.push(any_of.into_iter().map(selector).collect::<Result<_, BadExpression>>()?);
        Ok(())
    }

    /// The streams that both filters allow.
    pub fn and(mut self, other: Self) -> Self {
        self.conditions.extend(other.conditions);
        self
    }

    /// Whether it has no conditions.
    pub fn is_open(&self) -> bool {
        self.conditions.is_empty()
    }

    pub fn allows(&self, labels: &Labels) -> bool {
        self.allows_with(|name| labels.get(name))
    }

    /// Like `allows`, for a stream in the index.
    pub fn allows_indexed(&self, stream: &StreamRef<'_>) -> bool {
        self.allows_with(|name| stream.labels().iter().find(|(own, _)| *own == name).map(|(_, value)| *value))
    }

    /// A former name of a stream can deny access, but not grant it.
    fn allows_with<'a>(&self, value_of: impl Fn(&str) -> Option<&'a str>) -> bool {
        let matches = |matcher: &Matcher| matcher.matches(value_of(&matcher.name).unwrap_or_default());

        self.holds(|matchers| matchers.iter().all(matches) && matches_by_any_name(matchers, &value_of))
    }

    /// Whether a sender may write a stream. It may have sent a name that the node has replaced.
    pub fn allows_writing(&self, labels: &Labels) -> bool {
        self.holds(|matchers| matches_by_any_name(matchers, &|name| labels.get(name)))
    }

    fn holds(&self, matches: impl Fn(&[Matcher]) -> bool) -> bool {
        self.conditions.iter().all(|any_of| any_of.iter().any(|selector| matches(&selector.compiled)))
    }

    /// Whether it certainly allows every stream that a selector matches, now and in the future. This is the case if the
    /// selector repeats an allowed one, or gives its labels allowed values.
    pub fn contains(&self, selector: &[AstMatcher]) -> bool {
        let is_joined = |any_of: &[Selector]| joined(any_of).is_some_and(|joined| selector.contains(&joined));

        self.conditions
            .iter()
            .all(|any_of| any_of.iter().any(|allowed| allowed.contains(selector)) || is_joined(any_of))
    }

    /// Whether it certainly allows all streams of a service.
    pub fn contains_service(&self, service: &str) -> bool {
        self.contains(&[AstMatcher {
            name: STORED_LABEL.to_owned(),
            op: MatchOp::Equal,
            value: service.to_owned(),
        }])
    }

    /// One selector for exactly these streams, if the selectors of each condition differ only in the value of one label.
    pub fn as_selector(&self) -> Option<Vec<AstMatcher>> {
        let join = |any_of: &Arc<[Selector]>| match &any_of[..] {
            [only] => Some(only.written.clone()),
            _ => Some(vec![joined(any_of)?]),
        };

        Some(self.conditions.iter().map(join).collect::<Option<Vec<Vec<AstMatcher>>>>()?.concat())
    }

    /// The selectors of each condition that can match a stream with this label value.
    pub fn conditions_given(
        &self,
        name: &str,
        value: &str,
    ) -> impl Iterator<Item = impl Iterator<Item = &[AstMatcher]>> {
        let can_match = move |selector: &&Selector| {
            selector.compiled.iter().all(|matcher| matcher.name != name || matcher.matches(value))
        };
        self.conditions
            .iter()
            .map(move |any_of| any_of.iter().filter(can_match).map(|selector| &selector.written[..]))
    }

    /// The selectors of each condition.
    pub fn conditions(&self) -> impl Iterator<Item = impl Iterator<Item = &[AstMatcher]>> {
        self.conditions.iter().map(|any_of| any_of.iter().map(|selector| &selector.written[..]))
    }
}

impl std::fmt::Display for StreamFilter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let text =
            |selector: &[AstMatcher]| LogExpr { selector: selector.to_vec(), stages: Vec::new() }.to_string();
        let conditions: Vec<String> =
            self.conditions().map(|any_of| any_of.map(text).collect::<Vec<String>>().join(" or ")).collect();
        f.write_str(&conditions.join(", and also "))
    }
}

#[cfg(test)]
mod tests {
    use grapevine_logql::ast::{MatchOp, Matcher};
    use grapevine_logql::parse::parse_matchers;
    use grapevine_storage::stream::Labels;
    use proptest::prelude::*;

    use super::StreamFilter;
    use crate::pushdown::{compile, matches};

    const VALUES: [&str; 3] = ["", "x", "y"];

    fn selector() -> impl Strategy<Value = Vec<Matcher>> {
        let ops = [MatchOp::Equal, MatchOp::NotEqual, MatchOp::Regex, MatchOp::NotRegex];
        let matcher =
            ("[ab]", prop::sample::select(ops.to_vec()), prop::sample::select(vec!["", "x", "y", "x|y"]))
                .prop_map(|(name, op, value)| Matcher { name, op, value: value.to_owned() });
        prop::collection::vec(matcher, 0..3)
    }

    proptest! {
        #[test]
        fn a_contained_selector_matches_only_allowed_streams(
            any_of in prop::collection::vec(selector(), 0..3),
            asked in selector(),
        ) {
            let mut filter = StreamFilter::default();
            filter.narrow(any_of.clone()).unwrap();
            for (a, b) in VALUES.into_iter().flat_map(|a| VALUES.map(|b| (a, b))) {
                let labels = Labels::new([("a", a), ("b", b)].into_iter().filter(|(_, value)| !value.is_empty()));
                let selects = |selector: &Vec<Matcher>| matches(&compile(selector).unwrap(), &labels);
                prop_assert_eq!(filter.allows(&labels), any_of.iter().any(selects));
                prop_assert!(!filter.contains(&asked) || !selects(&asked) || filter.allows(&labels));
            }
        }
    }

    #[test]
    fn a_selector_is_contained_if_it_repeats_an_allowed_one_or_names_allowed_values() {
        let mut filter = StreamFilter::default();
        let allowed = [r#"{app=~"shop|cart", env!="prod"}"#, r#"{team="a"}"#];
        filter.narrow(allowed.map(|text| parse_matchers(text).unwrap()).to_vec()).unwrap();
        for (text, expected) in [
            (r#"{env!="prod", app=~"shop|cart", host="h"}"#, true),
            (r#"{app="cart", env="test"}"#, true),
            (r#"{team="a"}"#, true),
            (r#"{app="cart"}"#, false),
            (r#"{team=~"a|b"}"#, false),
            ("{}", false),
        ] {
            assert_eq!(filter.contains(&parse_matchers(text).unwrap()), expected, "{text}");
        }
    }
}
