//! Splits a search into tokens. Users paste log text into a search, so whatever is not clearly syntax is a word.

use std::ops::Range;

use super::letters::is_name_letter;
use crate::ast::CompareOp;
use crate::ip::IpMatcher;

/// How a field is compared with a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operator {
    /// `name:value`: the field has the value as a whole word.
    Has,
    Compare(CompareOp),
    /// `name=~"regex"` and `name!~"regex"`.
    Regex {
        is_negated: bool,
    },
}

/// The spellings of the operators. No entry is a prefix of a later one.
const OPERATORS: [(&str, Operator); 15] = [
    ("=~", Operator::Regex { is_negated: false }),
    ("!~", Operator::Regex { is_negated: true }),
    (":>=", Operator::Compare(CompareOp::GreaterEqual)),
    (":<=", Operator::Compare(CompareOp::LessEqual)),
    (":>", Operator::Compare(CompareOp::Greater)),
    (":<", Operator::Compare(CompareOp::Less)),
    (":=", Operator::Compare(CompareOp::Equal)),
    (":", Operator::Has),
    (">=", Operator::Compare(CompareOp::GreaterEqual)),
    ("<=", Operator::Compare(CompareOp::LessEqual)),
    ("!=", Operator::Compare(CompareOp::NotEqual)),
    ("==", Operator::Compare(CompareOp::Equal)),
    ("=", Operator::Compare(CompareOp::Equal)),
    (">", Operator::Compare(CompareOp::Greater)),
    ("<", Operator::Compare(CompareOp::Less)),
];

/// A name and an operator, such as `status>=`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Prefix<'s> {
    pub(super) name: &'s str,
    pub(super) operator: Operator,
    /// Both, as they were typed.
    pub(super) source: &'s str,
}

impl Prefix<'_> {
    pub(super) fn is_negated(&self) -> bool {
        matches!(self.operator, Operator::Compare(CompareOp::NotEqual) | Operator::Regex { is_negated: true })
    }
}

/// A word or a phrase.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Value<'s> {
    /// The text without quotes and escapes.
    pub(super) text: String,
    pub(super) source: &'s str,
    pub(super) is_quoted: bool,
}

impl<'s> Value<'s> {
    pub(super) fn word(source: &'s str) -> Self {
        Value { text: source.to_owned(), source, is_quoted: false }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Token<'s> {
    /// `(`, or `name:(`, whose prefix applies to each value in the group.
    Open(Option<Prefix<'s>>),
    Close,
    Minus,
    /// `name:[low TO high]`. A brace excludes its bound.
    Range(Prefix<'s>, [(CompareOp, &'s str); 2]),
    /// A search term, or one of the keywords `OR`, `AND` and `NOT`.
    Term(Option<Prefix<'s>>, Value<'s>),
}

/// The tokens of a search. A `Close` always has an earlier `Open`.
pub(super) struct Lexer<'s> {
    rest: &'s str,
    open_groups: usize,
}

impl<'s> Lexer<'s> {
    pub(super) fn new(search: &'s str) -> Self {
        Lexer { rest: search, open_groups: 0 }
    }

    /// The tokens with their places in the search.
    pub(super) fn with_places(search: &'s str) -> impl Iterator<Item = (Token<'s>, Range<usize>)> {
        let mut lexer = Lexer::new(search);

        std::iter::from_fn(move || {
            let start = search.len() - lexer.rest.trim_start().len();
            let token = lexer.next()?;

            Some((token, start..search.len() - lexer.rest.len()))
        })
    }

    fn advance(&mut self, bytes: usize) -> &'s str {
        let (taken, rest) = self.rest.split_at(bytes);
        self.rest = rest;
        taken
    }

    /// The text up to the next space, without the parentheses at its end that close a group.
    fn word(&self) -> &'s str {
        let word = self.rest.split(char::is_whitespace).next().unwrap_or_default();
        let unmatched = word.matches(')').count().saturating_sub(word.matches('(').count());
        let trailing = word.len() - word.trim_end_matches(')').len();
        &word[..word.len() - unmatched.min(trailing).min(self.open_groups)]
    }

    fn value(&mut self) -> Value<'s> {
        match phrase(self.rest) {
            Some((text, bytes)) => Value { text, source: self.advance(bytes), is_quoted: true },
            None => Value::word(self.advance(self.word().len())),
        }
    }
}

impl<'s> Iterator for Lexer<'s> {
    type Item = Token<'s>;

    fn next(&mut self) -> Option<Token<'s>> {
        self.rest = Some(self.rest.trim_start()).filter(|rest| !rest.is_empty())?;
        if self.open_groups > 0 && self.rest.starts_with(')') {
            self.open_groups -= 1;
            self.advance(1);
            return Some(Token::Close);
        }
        if is_negated(self.word()) {
            self.advance(1);
            return Some(Token::Minus);
        }
        let prefix = prefix(self.rest).filter(|_| !is_ipv6(self.word()));
        self.advance(prefix.map_or(0, |prefix| prefix.source.len()));
        if let Some(prefix) = prefix
            && let Some((bounds, bytes)) = range(self.rest)
        {
            self.advance(bytes);
            return Some(Token::Range(prefix, bounds));
        }
        // `user=(null)` is a value.
        if opens_group(self.word()) && (prefix.is_none() || !self.word().ends_with(')')) {
            self.open_groups += 1;
            self.advance(1);
            return Some(Token::Open(prefix));
        }
        Some(Token::Term(prefix, self.value()))
    }
}

/// Whether a word starts with the negation sign, unlike `--force` and `->`.
fn is_negated(word: &str) -> bool {
    word.strip_prefix('-').is_some_and(|rest| {
        rest.starts_with(['"', '(']) || !rest.starts_with('-') && rest.contains(char::is_alphanumeric)
    })
}

/// Whether a word is an IPv6 address or network, although it may start like a name. In `dc:2001:db8::7`, `dc` is a name.
fn is_ipv6(word: &str) -> bool {
    word.find(':') == Some("fe80".len()) && IpMatcher::parse(word).is_ok()
}

/// Whether a text starts with a backslash and a character that Lucene's syntax reserves.
pub(super) fn is_lucene_escape(text: &str) -> bool {
    text.strip_prefix('\\').is_some_and(|rest| rest.starts_with(|c| "+-=&|><!(){}[]^~?:/.".contains(c)))
}

/// Whether a word starts a group, unlike `()` and `(pam_unix)[7]:`.
fn opens_group(word: &str) -> bool {
    let has_text_after = word.contains(')') && !word.ends_with(')') && !word.contains('"');
    word.starts_with('(') && !word.starts_with("()") && !has_text_after
}

/// The name and the operator at the start of a text, if a value follows them.
fn prefix(text: &str) -> Option<Prefix<'_>> {
    let is_name = |c: char| c.is_ascii_alphanumeric() || "_.-@/".contains(c) || is_name_letter(c);
    let (name, after_name) = text.split_at(text.find(|c| !is_name(c))?);
    let at_operator = after_name.trim_ascii_start();
    // `dir=~/logs` has no regular expression.
    let is_home = at_operator.starts_with("=~/");
    let (spelling, operator) = OPERATORS
        .iter()
        .find(|(spelling, _)| at_operator.starts_with(spelling) && !(is_home && *spelling == "=~"))?;
    let mut value = &at_operator[spelling.len()..];
    if at_operator.len() < after_name.len() {
        // `status >= 500` needs a space on both sides.
        value = value.strip_prefix(' ').filter(|_| *operator != Operator::Has)?.trim_start();
    }
    let has_name = name.starts_with(|c: char| c.is_alphabetic() || "_@".contains(c));
    let has_value = value.starts_with(|c: char| !c.is_whitespace() && c != ')');
    let is_url_or_path = *operator == Operator::Has
        && (value.starts_with("//") || value.starts_with('\\') && !is_lucene_escape(value));
    let source = &text[..text.len() - value.len()];
    (has_name && has_value && !is_url_or_path).then_some(Prefix { name, operator: *operator, source })
}

/// The bounds of the range at the start of a text, and its length.
fn range(text: &str) -> Option<([(CompareOp, &str); 2], usize)> {
    let mut words = text.strip_prefix(['[', '{'])?.splitn(4, ' ');
    let (low, to, last) = (words.next()?, words.next()?, words.next()?.trim_end_matches(')'));
    let high = last.strip_suffix([']', '}']).filter(|_| to.eq_ignore_ascii_case("TO"))?;
    let above = if text.starts_with('[') { CompareOp::GreaterEqual } else { CompareOp::Greater };
    let below = if last.ends_with(']') { CompareOp::LessEqual } else { CompareOp::Less };
    Some(([(above, low), (below, high)], "[ TO ".len() + low.len() + last.len()))
}

/// The phrase at the start of a text, and its length with the quotes. A fragment such as `"status":502` is not a phrase.
///
/// Backslashes are escapes only directly before a quote, so that a pasted Windows path needs none.
fn phrase(source: &str) -> Option<(String, usize)> {
    let (mut text, mut rest) = (String::new(), source.strip_prefix('"')?);
    loop {
        let (part, after) = rest.split_once('"')?;
        let backslashes = part.len() - part.trim_end_matches('\\').len();
        text.push_str(&part[..part.len() - backslashes.div_ceil(2)]);
        rest = after;
        if backslashes.is_multiple_of(2) {
            let ends_term = rest.chars().next().is_none_or(|c| c.is_whitespace() || c == ')');
            return ends_term.then(|| (text, source.len() - rest.len()));
        }
        text.push('"');
    }
}

/// The phrase that has a text.
pub(super) fn quoted(text: &str) -> String {
    let escaped = |part: &str| format!("{part}{}", &part[part.trim_end_matches('\\').len()..]);

    format!("\"{}\"", Vec::from_iter(text.split('"').map(escaped)).join("\\\""))
}
