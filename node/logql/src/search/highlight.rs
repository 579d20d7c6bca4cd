//! Finds the values for which a line matches, where the text of the query does not show them: `status>=500` or `10.0.0.0/8`.

use std::net::IpAddr;

use super::field::FieldTerm;
use super::parse::{Condition, Term, parse};
use super::text_of;
use crate::ast::{LabelFilter, MatchOp, Matcher, Stage};
use crate::ip::IpMatcher;

/// The terms of a query that are not negated.
#[derive(Debug, Default)]
pub(crate) struct Highlighter {
    fields: Vec<FieldTerm>,
    labels: Vec<Matcher>,
    networks: Vec<IpMatcher>,
}

impl Highlighter {
    pub(crate) fn new(stages: &[Stage]) -> Self {
        let mut highlighter = Highlighter::default();

        for stage in stages {
            match (text_of(stage).map(parse), stage) {
                (Some(Ok(condition)), _) => highlighter.add(condition, false),
                (None, Stage::LabelFilter(LabelFilter::Text(matcher))) if matcher.op == MatchOp::Equal => {
                    highlighter.labels.push(matcher.clone());
                }
                _ => {}
            }
        }
        highlighter
    }

    fn add(&mut self, condition: Condition, is_negated: bool) {
        match condition {
            Condition::Not(inner) => self.add(*inner, !is_negated),
            Condition::All(parts) | Condition::Any(parts) => {
                parts.into_iter().for_each(|part| self.add(part, is_negated))
            }
            Condition::Term(Term::Field(term)) if !is_negated => self.fields.push(*term),
            Condition::Term(Term::Text(text)) if !is_negated => self.networks.extend(text.network().cloned()),
            Condition::Term(_) => {}
        }
    }

    pub(crate) fn matches_field(&self, name: &str, value: &str) -> bool {
        self.fields.iter().any(|term| term.applies_to(name) && term.accepts(value, &mut Vec::new()))
            || self.labels.iter().any(|label| label.name == name && label.value == value)
    }

    /// The addresses of a line that are in one of the networks.
    pub(crate) fn addresses<'a>(&'a self, line: &'a str) -> impl Iterator<Item = &'a str> {
        let line = if self.networks.is_empty() { "" } else { line };
        let v4 = line.split(|c: char| !c.is_ascii_digit() && c != '.').map(|word| word.trim_matches('.'));
        let v6 = line.split(|c: char| !c.is_ascii_hexdigit() && c != ':');

        v4.chain(v6).filter(|word| {
            word.parse::<IpAddr>().is_ok()
                && self.networks.iter().any(|network| network.is_match(word.as_bytes()))
        })
    }
}
