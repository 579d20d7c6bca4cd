//! Parses the tokens of a search into a condition.
//!
//! ```text
//! search  := either*                 all must hold
//! either  := both ("OR" both)*
//! both    := operand ("AND" operand)*
//! operand := ("-" | "NOT") operand | prefix? "(" search ")"? | prefix? value
//! ```
//!
//! A search runs while it is typed, so an unclosed group and a trailing operator are not errors.

use std::iter::Peekable;

use super::field::FieldTerm;
use super::lex::{Lexer, Operator, Prefix, Token, Value};
use super::text::TextPattern;
use crate::ast::CompareOp;

/// The maximum number of tokens in a search. Each line may be scanned once for each term.
pub(super) const TOKENS_MAX: usize = 1000;
/// The maximum nesting of groups and negations, which limits recursion.
pub(super) const DEPTH_MAX: usize = 32;

/// A search that exceeds a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SearchError {
    #[error("the search has more than {TOKENS_MAX} terms and operators; put long text in double quotes")]
    TooLong,
    #[error("the search is nested more than {DEPTH_MAX} levels deep; put literal text in double quotes")]
    TooDeep,
}

/// A condition on an entry.
#[derive(Debug)]
pub(crate) enum Condition {
    Text(TextPattern),
    Field(Box<FieldTerm>),
    Not(Box<Condition>),
    All(Vec<Condition>),
    Any(Vec<Condition>),
}

/// Parses a search.
pub(crate) fn parse(search: &str) -> Result<Condition, SearchError> {
    let tokens: Vec<Token<'_>> = Lexer::new(search).take(TOKENS_MAX + 1).collect();
    if tokens.len() > TOKENS_MAX {
        return Err(SearchError::TooLong);
    }
    Parser { tokens: tokens.into_iter().peekable() }.search(Scope { prefix: None, depth: 0 })
}

/// What the enclosing groups pass on to an operand.
#[derive(Clone, Copy)]
struct Scope<'s> {
    prefix: Option<Prefix<'s>>,
    depth: usize,
}

struct Parser<'s> {
    tokens: Peekable<std::vec::IntoIter<Token<'s>>>,
}

impl<'s> Parser<'s> {
    fn has_operand(&mut self) -> bool {
        self.tokens.peek().is_some_and(|token| *token != Token::Close)
    }

    /// Consumes a keyword, and returns whether an operand follows it.
    fn continues_with(&mut self, keyword: &'s str) -> bool {
        self.tokens.next_if_eq(&Token::Term(None, Value::word(keyword))).is_some() && self.has_operand()
    }

    fn search(&mut self, scope: Scope<'s>) -> Result<Condition, SearchError> {
        let mut all = Vec::new();
        while self.has_operand() {
            let mut any = vec![self.both(scope)?];
            while self.continues_with("OR") {
                any.push(self.both(scope)?);
            }
            all.push(joined(any, Condition::Any));
        }
        Ok(joined(all, Condition::All))
    }

    fn both(&mut self, scope: Scope<'s>) -> Result<Condition, SearchError> {
        let mut all = vec![self.operand(scope)?];
        while self.continues_with("AND") {
            all.push(self.operand(scope)?);
        }
        Ok(joined(all, Condition::All))
    }

    fn operand(&mut self, scope: Scope<'s>) -> Result<Condition, SearchError> {
        if scope.depth > DEPTH_MAX {
            return Err(SearchError::TooDeep);
        }
        let inner = Scope { depth: scope.depth + 1, ..scope };
        let (own, condition) = match self.tokens.next_if(|token| *token != Token::Close) {
            Some(Token::Minus) => return self.operand(inner).map(negated),
            Some(Token::Term(None, value)) if value.source == "NOT" && self.has_operand() => {
                return self.operand(inner).map(negated);
            }
            Some(Token::Term(own, value)) => (own, term(own.or(scope.prefix), &value)),
            Some(Token::Open(own)) => {
                let group = self.search(Scope { prefix: own.or(scope.prefix), ..inner })?;
                self.tokens.next();
                (own, group)
            }
            Some(Token::Close) | None => (None, Condition::All(Vec::new())),
        };
        let is_negated = own.is_some_and(|prefix| prefix.operator == Operator::Compare(CompareOp::NotEqual));
        Ok(if is_negated { negated(condition) } else { condition })
    }
}

fn negated(condition: Condition) -> Condition {
    Condition::Not(Box::new(condition))
}

fn joined(mut parts: Vec<Condition>, join: fn(Vec<Condition>) -> Condition) -> Condition {
    // Text is cheaper to test than a field.
    parts.sort_by_key(|part| !matches!(part, Condition::Text(_)));
    if parts.len() == 1 { parts.remove(0) } else { join(parts) }
}

fn term(prefix: Option<Prefix<'_>>, value: &Value<'_>) -> Condition {
    let Some(prefix) = prefix else { return Condition::Text(TextPattern::of(value)) };
    match FieldTerm::new(prefix, value) {
        Some(term) => Condition::Field(Box::new(term)),
        // An example is `Vec<String>`.
        None => Condition::Text(TextPattern::literal(&[prefix.source, value.source].concat())),
    }
}
