//! Parses the tokens of a search into a condition.
//!
//! ```text
//! search  := either*                 all must hold
//! either  := both ("OR" both)*
//! both    := operand ("AND" operand)*
//! operand := ("-" | "NOT") operand | prefix? "(" search ")"? | prefix? value | prefix range
//! ```
//!
//! A search runs while it is typed, so an unclosed group and a trailing operator are not errors.

use std::iter::Peekable;

use super::address::ipv6_address;
use super::field::{FieldTerm, Test, is_level, network};
use super::letters::is_name_letter;
use super::level::Level;
use super::lex::{Lexer, Operator, Prefix, Token, Value, is_lucene_escape};
use super::text::TextPattern;
use crate::ast::CompareOp;
use crate::message::Template;
use crate::re2::Re2;
use crate::regex_cost;
use crate::stage::entry::pairs::bare_value;

/// The maximum number of tokens in a search. Each line may be scanned once for each term.
pub(super) const TOKENS_MAX: usize = 1000;
/// The maximum nesting of groups and negations, which limits recursion.
pub(super) const DEPTH_MAX: usize = 32;

/// The maximum estimated memory of the regular expressions of a search, which is enough for about fifty.
const REGEX_BYTES_MAX: usize = 2 << 20;
/// `_exists_:user` means `user:*`.
pub(super) const EXISTS: &str = "_exists_:";
/// `log_pattern="Started <_>"` selects the lines with a message.
pub(super) const PATTERN: &str = "log_pattern";
/// How the web UI shows a tab.
const SHOWN_TAB: &str = "    ";

/// An invalid search.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SearchError {
    #[error("the search has more than {TOKENS_MAX} terms and operators; put long text in double quotes")]
    TooLong,
    #[error("the search is nested more than {DEPTH_MAX} levels deep; put literal text in double quotes")]
    TooDeep,
    #[error("the regular expressions of the search are too large")]
    TooManyRegexes,
    #[error("invalid regular expression in the search: {0}")]
    Regex(String),
    #[error(
        "the bounds of a range must be numbers, durations, sizes or levels; put literal text in double quotes"
    )]
    Range,
}

/// One test of an entry.
#[derive(Debug)]
pub(crate) enum Term {
    Text(TextPattern),
    Field(Box<FieldTerm>),
    /// The entry has one of these levels.
    Level(Vec<Level>),
    /// The line has this message.
    Message(Template),
}

/// A condition on an entry.
#[derive(Debug)]
pub(crate) enum Condition {
    Term(Term),
    Not(Box<Condition>),
    All(Vec<Condition>),
    Any(Vec<Condition>),
}

impl Condition {
    /// Evaluates the condition in three-valued logic, where `None` is unknown.
    pub(super) fn evaluate(&self, test: &mut impl FnMut(&Term) -> Option<bool>) -> Option<bool> {
        let (parts, decisive) = match self {
            Condition::Term(term) => return test(term),
            Condition::Not(inner) => return inner.evaluate(test).map(|holds| !holds),
            Condition::All(parts) => (parts, false),
            Condition::Any(parts) => (parts, true),
        };
        let mut result = Some(!decisive);
        for part in parts {
            match part.evaluate(test) {
                Some(holds) if holds == decisive => return Some(holds),
                other => result = result.and(other),
            }
        }
        result
    }

    pub(super) fn visit(&self, visit: &mut impl FnMut(&Term)) {
        match self {
            Condition::Term(term) => visit(term),
            Condition::Not(inner) => inner.visit(visit),
            Condition::All(parts) | Condition::Any(parts) => parts.iter().for_each(|part| part.visit(visit)),
        }
    }
}

/// Parses a search.
pub(crate) fn parse(search: &str) -> Result<Condition, SearchError> {
    let tokens: Vec<Token<'_>> = Lexer::new(search).take(TOKENS_MAX + 1).collect();
    if tokens.len() > TOKENS_MAX {
        return Err(SearchError::TooLong);
    }
    Parser { tokens: tokens.into_iter().peekable(), regex_bytes: 0 }.search(Scope { prefix: None, depth: 0 })
}

/// What the enclosing groups pass on to an operand.
#[derive(Clone, Copy)]
struct Scope<'s> {
    prefix: Option<Prefix<'s>>,
    depth: usize,
}

struct Parser<'s> {
    tokens: Peekable<std::vec::IntoIter<Token<'s>>>,
    regex_bytes: usize,
}

impl<'s> Parser<'s> {
    fn has_operand(&mut self) -> bool {
        self.tokens.peek().is_some_and(|token| *token != Token::Close)
    }

    /// Consumes a keyword, and returns whether an operand follows it.
    fn continues_with(&mut self, keywords: [&str; 2]) -> bool {
        self.tokens
            .next_if(|token| matches!(token, Token::Term(None, value) if keywords.contains(&value.source)))
            .is_some()
            && self.has_operand()
    }

    fn search(&mut self, scope: Scope<'s>) -> Result<Condition, SearchError> {
        let mut all = Vec::new();
        while self.has_operand() {
            let mut any = vec![self.both(scope)?];
            while self.continues_with(["OR", "||"]) {
                any.push(self.both(scope)?);
            }
            all.push(joined(any, Condition::Any));
        }
        Ok(joined(all, Condition::All))
    }

    fn both(&mut self, scope: Scope<'s>) -> Result<Condition, SearchError> {
        let mut all = vec![self.operand(scope)?];
        while self.continues_with(["AND", "&&"]) {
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
            Some(Token::Term(own, value)) => (own, self.in_any_spelling(own.or(scope.prefix), &value)?),
            Some(Token::Range(own, bounds)) => (Some(own), range(own, bounds)?),
            Some(Token::Open(own)) => {
                let group = self.search(Scope { prefix: own.or(scope.prefix), ..inner })?;
                self.tokens.next();
                (own, group)
            }
            Some(Token::Close) | None => (None, Condition::All(Vec::new())),
        };
        let is_negated = own.is_some_and(|prefix| prefix.is_negated());
        Ok(if is_negated { negated(condition) } else { condition })
    }

    /// A term, or the same with another spelling of its value.
    fn in_any_spelling(
        &mut self,
        prefix: Option<Prefix<'_>>,
        value: &Value<'_>,
    ) -> Result<Condition, SearchError> {
        let mut any = vec![self.term(prefix, value)?];
        if prefix.is_some_and(|prefix| matches!(prefix.operator, Operator::Regex { .. })) {
            return Ok(any.remove(0));
        }

        match ipv6_address(&value.text).map(|address| (address, address.to_ipv4_mapped())) {
            _ if prefix.is_none() && value.is_quoted => {}
            Some((_, Some(mapped))) => any.push(self.term(prefix, &Value::word(&mapped.to_string()))?),
            Some((address, None)) if prefix.is_none() => {
                any.push(Condition::Term(Term::Text(TextPattern::of_ipv6(address))));
            }
            _ => {}
        }

        if value.text.contains(SHOWN_TAB) {
            any.push(self.term(prefix, &Value { text: value.text.replace(SHOWN_TAB, "\t"), ..*value })?);
        }

        // Lucene's syntax needs escapes such as `web\-1`, but the backslash may also be part of the text.
        if value.text.contains('\\') && !value.is_quoted {
            let text: String = value
                .text
                .char_indices()
                .filter(|(at, _)| !is_lucene_escape(&value.text[*at..]))
                .map(|(_, c)| c)
                .collect();
            if text != value.text {
                any.push(self.term(prefix, &Value::word(&text))?);
            }
        }
        Ok(joined(any, Condition::Any))
    }

    fn term(&mut self, prefix: Option<Prefix<'_>>, value: &Value<'_>) -> Result<Condition, SearchError> {
        let Some(prefix) = prefix else {
            let pattern = network(value).map_or_else(|| TextPattern::of(value), TextPattern::of_network);
            return Ok(Condition::Term(Term::Text(pattern)));
        };
        if prefix.source == EXISTS
            && value.text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.-@/".contains(&byte))
        {
            let source = format!("{}:", value.text);
            return self
                .term(Some(Prefix { name: &value.text, source: &source, ..prefix }), &Value::word("*"));
        }
        let op = match prefix.operator {
            Operator::Compare(op) if op != CompareOp::NotEqual => op,
            _ => CompareOp::Equal,
        };
        if prefix.name == PATTERN
            && op == CompareOp::Equal
            && !matches!(prefix.operator, Operator::Regex { .. })
        {
            return Ok(Condition::Term(Term::Message(Template::new(&value.text))));
        }
        if let Some(levels) = levels(prefix, &[(op, &value.text)]) {
            return Ok(levels);
        }
        let is_regex = matches!(prefix.operator, Operator::Regex { .. });
        let test = if is_regex { self.regex(value)? } else { Test::of(prefix.operator, value) };
        let text = Condition::Term(Term::Text(TextPattern::literal(
            &(prefix.source.replace("!=", "=") + value.source),
        )));
        // An example is `Vec<String>`.
        let Some(term) = test.map(|test| FieldTerm::new(prefix, value, test)) else { return Ok(text) };
        let mut any: Vec<Condition> = Vec::new();
        let accepts = |level: &Level| {
            [level.word(), level.name()].iter().any(|word| term.accepts(word, &mut Vec::new()))
        };
        let levels: Vec<Level> =
            Level::all().filter(|level| is_level(prefix.name) && level.is_known()).filter(accepts).collect();
        any.extend((!levels.is_empty()).then_some(Condition::Term(Term::Level(levels))));
        any.push(field(term));
        // Pasted text such as `q=cats&n=5` or `name='a'` is more than the value of one field.
        let is_one_value = bare_value(value.source.as_bytes()).len() == value.source.len()
            && !value.source.starts_with(['\'', '"']);
        any.extend((!value.is_quoted && (is_regex || !is_one_value)).then_some(text));
        Ok(joined(any, Condition::Any))
    }

    /// Without quotes, an invalid expression is text.
    fn regex(&mut self, value: &Value<'_>) -> Result<Option<Test>, SearchError> {
        let pattern = format!("(?i){}", value.text);
        self.regex_bytes = self.regex_bytes.saturating_add(regex_cost::of_string(&pattern));
        if self.regex_bytes > REGEX_BYTES_MAX {
            return Err(SearchError::TooManyRegexes);
        }
        match Re2::anchored(&pattern) {
            Err(error) if value.is_quoted => Err(SearchError::Regex(error.to_string())),
            regex => Ok(regex.ok().map(Test::Regex)),
        }
    }
}

fn negated(condition: Condition) -> Condition {
    Condition::Not(Box::new(condition))
}

fn joined(mut parts: Vec<Condition>, join: fn(Vec<Condition>) -> Condition) -> Condition {
    // Text is cheaper to test than a field.
    parts.sort_by_key(|part| !matches!(part, Condition::Term(Term::Text(_))));
    if parts.len() == 1 { parts.remove(0) } else { join(parts) }
}

/// No column has a name outside ASCII. A line with such a field contains the name, so a word rules out the others.
fn field(term: FieldTerm) -> Condition {
    let words = term.name().split('_').filter(|word| word.contains(is_name_letter));
    let mut all = Vec::from_iter(words.map(|word| Condition::Term(Term::Text(TextPattern::literal(word)))));

    all.push(Condition::Term(Term::Field(Box::new(term))));
    joined(all, Condition::All)
}

/// The condition for a term on `level` whose values are all levels.
fn levels(prefix: Prefix<'_>, bounds: &[(CompareOp, &str)]) -> Option<Condition> {
    let mut levels: Vec<Level> = is_level(prefix.name).then(Level::all)?.collect();
    for (op, word) in bounds {
        let wanted = Level::of_word(word.as_bytes())?;
        levels.retain(|level| level.compares(*op, wanted));
    }
    Some(Condition::Term(Term::Level(levels)))
}

fn range(prefix: Prefix<'_>, bounds: [(CompareOp, &str); 2]) -> Result<Condition, SearchError> {
    let source = format!("[{} TO {}]", bounds[0].1, bounds[1].1);
    let bounds: Vec<(CompareOp, &str)> = bounds.into_iter().filter(|(_, bound)| *bound != "*").collect();
    let test =
        if bounds.is_empty() { Test::of(Operator::Has, &Value::word("*")) } else { Test::of_bounds(&bounds) };
    let value = Value { text: String::new(), source: &source, is_quoted: true };
    levels(prefix, &bounds)
        .or_else(|| Some(field(FieldTerm::new(prefix, &value, test?))))
        .ok_or(SearchError::Range)
}
