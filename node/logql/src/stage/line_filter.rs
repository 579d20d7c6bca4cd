//! `|= "x"`, `|~ "x"`, `|> "<_> x"`, `|= ip("…")`, their negations and `or` chains.

use memchr::memmem::Finder;

use crate::ast::{LineFilter as Source, LineOp, LineOperand};
use crate::compile_error::CompileError;
use crate::ip::IpMatcher;
use crate::pattern::Pattern;
use crate::re2::{Re2, translate};
use crate::regex_texts::{Find, texts};

/// A search term of a line filter, for which whole blocks can be searched.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Term {
    /// A literal. An empty one matches every line.
    Bytes(Vec<u8>),
    /// An expression for the `regex` crate.
    Regex(String),
}

impl Term {
    fn of(op: LineOp, operand: &LineOperand) -> Result<Option<Term>, CompileError> {
        Ok(Some(match (op, operand) {
            (LineOp::Pattern | LineOp::NotPattern, LineOperand::Text(_)) => return Ok(None),
            (LineOp::Contains | LineOp::NotContains, LineOperand::Ip(_)) => return Ok(None),
            (LineOp::Contains | LineOp::NotContains, LineOperand::Text(text)) => {
                Term::Bytes(text.clone().into_bytes())
            }
            (LineOp::Contains | LineOp::NotContains, LineOperand::Bytes(bytes)) => Term::Bytes(bytes.clone()),
            (LineOp::Regex | LineOp::NotRegex, LineOperand::Text(pattern)) => Term::regex(pattern)?,
            (_, LineOperand::Ip(pattern)) => return Err(CompileError::IpOperator(pattern.clone())),
            (_, LineOperand::Bytes(bytes)) => return Err(not_utf8(bytes)),
        }))
    }

    fn regex(pattern: &str) -> Result<Term, CompileError> {
        Ok(match texts(pattern).as_deref() {
            None => Term::Regex(translate(pattern)?),
            Some([]) => Term::Bytes(Vec::new()),
            Some([Find::Text { text, folded: false, .. }]) => Term::Bytes(text.clone().into_bytes()),
            Some(finds) => Term::Regex(finds.iter().map(Find::expression).collect::<Vec<_>>().join("|")),
        })
    }

    fn is_in_any_line(&self) -> bool {
        matches!(self, Term::Bytes(bytes) if bytes.is_empty())
    }
}

/// The alternative search terms of a filter, or `None` if it has patterns or IP addresses.
///
/// # Errors
/// An operand is invalid.
pub fn terms(source: &Source) -> Result<Option<Vec<Term>>, CompileError> {
    let terms: Option<Vec<Term>> =
        source.operands.iter().map(|operand| Term::of(source.op, operand)).collect::<Result<_, _>>()?;
    Ok(terms.map(|terms| telling(terms, is_negated(source), Term::is_in_any_line)))
}

/// The required literals of a filter: a passing line contains all literals of at least one list. Empty for negated
/// filters.
///
/// # Errors
/// An operand is invalid.
pub fn held(source: &Source) -> Result<Vec<Vec<Vec<u8>>>, CompileError> {
    if is_negated(source) {
        return Ok(Vec::new());
    }
    let held = |operand| {
        Ok(match Needle::compile(source.op, operand)? {
            Needle::Always | Needle::Regex(_) => Vec::new(),
            Needle::Text(finder) => vec![finder.needle().to_vec()],
            Needle::Pattern(pattern) => pattern.literals().map(<[u8]>::to_vec).collect(),
            Needle::Ip(ip) => ip.beginning().into_iter().map(String::into_bytes).collect(),
        })
    };
    source.operands.iter().map(held).collect()
}

fn not_utf8(bytes: &[u8]) -> CompileError {
    CompileError::NotUtf8(String::from_utf8_lossy(bytes).into_owned())
}

fn is_negated(source: &Source) -> bool {
    matches!(source.op, LineOp::NotContains | LineOp::NotRegex | LineOp::NotPattern)
}

/// Loki drops an alternative that matches every line from an `or` chain: `|= "" or "x"` means `|= "x"`.
fn telling<T>(mut terms: Vec<T>, negated: bool, fits_any: impl Fn(&T) -> bool) -> Vec<T> {
    if !negated && !terms.iter().all(&fits_any) {
        terms.retain(|term| !fits_any(term));
    }
    terms
}

/// A compiled line filter.
#[derive(Debug)]
pub(crate) struct LineFilter {
    negated: bool,
    needles: Vec<Needle>,
}

#[derive(Debug)]
enum Needle {
    /// `""` or `.*`: any line.
    Always,
    Text(Box<Finder<'static>>),
    Regex(Re2),
    Pattern(Pattern),
    Ip(IpMatcher),
}

impl LineFilter {
    /// Compiles a filter.
    pub(crate) fn compile(source: &Source) -> Result<LineFilter, CompileError> {
        let needle = |operand| Needle::compile(source.op, operand);
        let needles = source.operands.iter().map(needle).collect::<Result<Vec<_>, _>>()?;
        let negated = is_negated(source);
        let fits_any = |needle: &Needle| matches!(needle, Needle::Always);
        Ok(LineFilter { negated, needles: telling(needles, negated, fits_any) })
    }

    /// Whether the line passes.
    pub(crate) fn passes(&self, line: &[u8]) -> bool {
        self.needles.iter().any(|needle| needle.is_in(line)) != self.negated
    }
}

impl Needle {
    fn compile(op: LineOp, operand: &LineOperand) -> Result<Needle, CompileError> {
        Ok(match (Term::of(op, operand)?, operand) {
            (Some(Term::Bytes(bytes)), _) if bytes.is_empty() => Needle::Always,
            (Some(Term::Bytes(bytes)), _) => Needle::Text(Box::new(Finder::new(&bytes).into_owned())),
            (Some(Term::Regex(expression)), _) => Needle::Regex(Re2::translated(&expression)?),
            (None, LineOperand::Ip(pattern)) => Needle::Ip(IpMatcher::parse(pattern)?),
            (None, LineOperand::Text(pattern)) => Needle::Pattern(Pattern::filter(pattern)?),
            (None, LineOperand::Bytes(bytes)) => return Err(not_utf8(bytes)),
        })
    }

    fn is_in(&self, line: &[u8]) -> bool {
        match self {
            Needle::Always => true,
            Needle::Text(finder) => finder.find(line).is_some(),
            Needle::Regex(regex) => regex.is_match(line),
            Needle::Pattern(pattern) => pattern.is_match(line),
            Needle::Ip(ip) => ip.is_match(line),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(op: LineOp, operands: &[&str], passing: &[&str], dropped: &[&str]) {
        let operands = operands.iter().map(|text| LineOperand::Text(text.to_string())).collect();
        let filter = LineFilter::compile(&Source { op, operands }).unwrap();
        passing.iter().for_each(|line| assert!(filter.passes(line.as_bytes()), "{filter:?} passes {line:?}"));
        dropped.iter().for_each(|line| assert!(!filter.passes(line.as_bytes()), "{filter:?} drops {line:?}"));
    }

    #[test]
    fn alternatives_pass_any_and_negations_none() {
        check(LineOp::Contains, &["a", "b"], &["xa", "b"], &["c", ""]);
        check(LineOp::NotContains, &["a", "b"], &["c", ""], &["xa", "b"]);
        check(LineOp::Regex, &["^a", "b$"], &["ax", "xb"], &["xa", "bx"]);
        check(LineOp::NotPattern, &["<_> a", "b"], &["a", "b c"], &["x a", "b"]);
    }

    #[test]
    fn bytes_that_are_no_text_are_found_as_they_are() {
        let compile =
            |op| LineFilter::compile(&Source { op, operands: vec![LineOperand::Bytes(b"\xffb".to_vec())] });
        let filter = compile(LineOp::Contains).unwrap();
        assert!(filter.passes(b"a\xffb") && !filter.passes("a\u{fffd}b".as_bytes()));
        assert!(compile(LineOp::Regex).is_err() && compile(LineOp::NotPattern).is_err());
    }

    #[test]
    fn an_alternative_that_fits_everything_does_not_count() {
        check(LineOp::Contains, &[""], &["", "x"], &[]);
        check(LineOp::Contains, &["", "a"], &["a"], &["x"]);
        check(LineOp::Regex, &[".*", "a"], &["a"], &["x"]);
        check(LineOp::NotContains, &["", "a"], &[], &["", "x"]);
    }

    #[test]
    fn expressions_that_are_texts_are_searched_as_texts() {
        check(LineOp::Regex, &[".*foo.*"], &["a\nfoo"], &["fo"]);
        check(LineOp::Regex, &[".+"], &["\n"], &[""]);
        check(LineOp::Regex, &["a\\.*"], &["a", "a..."], &["b"]);
        check(LineOp::Regex, &["(?i)miss|K"], &["MISS", "\u{212a}", "k"], &["mi\u{17f}s"]);
    }
}
