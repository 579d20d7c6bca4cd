//! Expands `${NAME}` in a configuration, as Promtail does.
//!
//! Expansion runs on the whole text before YAML is parsed. It also turns `\\`, `\/` and `$$` into one character, and
//! removes `${1}`. `$NAME` without braces is left unchanged.

use std::iter::Peekable;
use std::str::Chars;

use globset::GlobBuilder;

/// Maximum nesting of `${…}` in default values, which limits recursion.
const NESTING_MAX: usize = 32;

/// An invalid `${…}` reference.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: invalid variable reference after `${{`; use `$$` for a literal dollar sign")]
pub struct ExpandError {
    /// The line it is on, from 1.
    pub line: usize,
}

struct Expander<'t> {
    rest: Peekable<Chars<'t>>,
    line: usize,
    nesting: usize,
    value: &'t dyn Fn(&str) -> Option<String>,
}

/// Substitutes variables. An unset variable expands to an empty string.
///
/// # Errors
/// Braces that hold no variable.
pub fn expand(text: &str, value: &dyn Fn(&str) -> Option<String>) -> Result<String, ExpandError> {
    let mut expander = Expander { rest: text.chars().peekable(), line: 1, nesting: 0, value };
    let mut out = String::with_capacity(text.len());
    while let Some(c) = expander.next() {
        match (c, expander.rest.peek()) {
            ('$', Some('{')) => {
                expander.next();
                out.push_str(&expander.variable()?);
            }
            ('$', Some('$')) | ('\\', Some('\\' | '/')) => out.extend(expander.next()),
            _ => out.push(c),
        }
    }
    Ok(out)
}

impl Expander<'_> {
    fn next(&mut self) -> Option<char> {
        let c = self.rest.next();
        self.line += usize::from(c == Some('\n'));
        c
    }

    fn error(&self) -> ExpandError {
        ExpandError { line: self.line }
    }

    fn expect(&mut self, wanted: char) -> Result<(), ExpandError> {
        if self.next() == Some(wanted) { Ok(()) } else { Err(self.error()) }
    }

    fn name(&mut self) -> Result<String, ExpandError> {
        let mut name = String::new();
        while let Some(c) = self.rest.next_if(|c| c.is_alphanumeric() || matches!(c, '_' | '-')) {
            name.push(c);
        }
        if name.is_empty() { Err(self.error()) } else { Ok(name) }
    }

    /// What follows `${`, closing brace included.
    fn variable(&mut self) -> Result<String, ExpandError> {
        if self.nesting >= NESTING_MAX {
            return Err(self.error());
        }
        self.nesting += 1;
        let found = self.substitution();
        self.nesting -= 1;
        found
    }

    fn substitution(&mut self) -> Result<String, ExpandError> {
        if self.rest.next_if_eq(&'#').is_some() {
            let name = self.name()?;
            self.expect('}')?;
            return Ok((self.value)(&name).unwrap_or_default().len().to_string());
        }
        let name = self.name()?;
        let value = (self.value)(&name).unwrap_or_default();
        let operator = self.next();
        match operator {
            Some('}') => Ok(value),
            Some('=') => self.or_default(value),
            Some(':') => match self.rest.peek() {
                Some('=' | '-' | '?' | '+') => {
                    self.next();
                    self.or_default(value)
                }
                _ => self.part(&value),
            },
            Some(c @ (',' | '^')) => {
                let all = self.rest.next_if_eq(&c).is_some();
                self.expect('}')?;
                Ok(in_case(&value, c == '^', all))
            }
            Some(c @ ('#' | '%')) => {
                let longest = self.rest.next_if_eq(&c).is_some();
                let pattern = self.word(&['}'])?;
                self.expect('}')?;
                Ok(without(&value, &pattern, c == '#', longest))
            }
            Some('/') => self.replaced(&value),
            _ => Err(self.error()),
        }
    }

    /// A word up to one of these characters, variables in it replaced.
    fn word(&mut self, ends: &[char]) -> Result<String, ExpandError> {
        self.word_with(ends, false)
    }

    /// Like [`word`](Self::word). With `escapes`, a backslash escapes a slash or another backslash.
    fn word_with(&mut self, ends: &[char], escapes: bool) -> Result<String, ExpandError> {
        let mut word = String::new();
        loop {
            match self.rest.peek() {
                None => return Err(self.error()),
                Some(c) if ends.contains(c) => return Ok(word),
                Some(_) => {}
            }
            match (self.next(), self.rest.peek()) {
                (Some('$'), Some('{')) => {
                    self.next();
                    word.push_str(&self.variable()?);
                }
                (Some('\\'), Some('/' | '\\')) if escapes => word.extend(self.next()),
                (c, _) => word.extend(c),
            }
        }
    }

    fn or_default(&mut self, value: String) -> Result<String, ExpandError> {
        let default = self.word(&['}'])?;
        self.expect('}')?;
        Ok(if value.is_empty() { default } else { value })
    }

    /// Expands `${NAME:offset:length}`, counting bytes. Yields the whole value if they are not numbers.
    fn part(&mut self, value: &str) -> Result<String, ExpandError> {
        let offset = self.word(&[':', '}'])?;
        let length = if self.next() == Some(':') {
            let length = self.word(&['}'])?;
            self.expect('}')?;
            Some(length)
        } else {
            None
        };
        let Ok(offset) = offset.trim().parse::<i64>() else { return Ok(value.to_owned()) };
        let length = match length.map(|length| length.trim().parse::<usize>()) {
            None => usize::MAX,
            Some(Ok(length)) => length,
            Some(Err(_)) => return Ok(value.to_owned()),
        };
        let from_end = |back: u64| value.len().saturating_sub(usize::try_from(back).unwrap_or(usize::MAX));
        let start = usize::try_from(offset).unwrap_or_else(|_| from_end(offset.unsigned_abs()));
        let start = value.ceil_char_boundary(start.min(value.len()));
        let end = value.floor_char_boundary(start.saturating_add(length).min(value.len())).max(start);
        Ok(value[start..end].to_owned())
    }

    /// `${NAME/old/new}`; `//` replaces all, `/#` the beginning, `/%` the end.
    fn replaced(&mut self, value: &str) -> Result<String, ExpandError> {
        let kind = self.rest.next_if(|c| matches!(c, '/' | '#' | '%'));
        let old = self.word_with(&['/'], true)?;
        self.expect('/')?;
        let new = self.word_with(&['}'], true)?;
        self.expect('}')?;
        Ok(match kind {
            Some('/') => value.replace(&old, &new),
            Some('#') => value.strip_prefix(&old).map_or(value.to_owned(), |rest| format!("{new}{rest}")),
            Some(_) => value.strip_suffix(&old).map_or(value.to_owned(), |rest| format!("{rest}{new}")),
            None => value.replacen(&old, &new, 1),
        })
    }
}

fn in_case(text: &str, upper: bool, all: bool) -> String {
    let first = text.chars().next().map_or(0, char::len_utf8);
    let (changed, kept) = text.split_at(if all { text.len() } else { first });
    let changed = if upper { changed.to_uppercase() } else { changed.to_lowercase() };
    changed + kept
}

/// The text without what a shell pattern matches at its beginning or end.
fn without(text: &str, pattern: &str, at_start: bool, longest: bool) -> String {
    let Ok(glob) = GlobBuilder::new(pattern).literal_separator(true).build() else { return text.to_owned() };
    let matcher = glob.compile_matcher();
    let mut cuts: Vec<usize> = text.char_indices().map(|(at, _)| at).chain([text.len()]).collect();
    if at_start == longest {
        cuts.reverse();
    }
    let cut = cuts.into_iter().find(|cut| {
        let (before, behind) = text.split_at(*cut);
        let removed = if at_start { before } else { behind };
        !removed.is_empty() && matcher.is_match(removed)
    });
    match cut {
        Some(cut) if at_start => text[cut..].to_owned(),
        Some(cut) => text[..cut].to_owned(),
        None => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::proptest;

    use super::{ExpandError, expand};

    fn value(name: &str) -> Option<String> {
        let known = [("A", "aXb"), ("EMPTY", ""), ("PATH1", "/x/y/z.log"), ("1", "")];
        known.iter().find(|(known, _)| *known == name).map(|(_, value)| (*value).to_owned())
    }

    #[track_caller]
    fn check(text: &str, expected: &str) {
        assert_eq!(expand(text, &value).as_deref(), Ok(expected), "{text}");
    }

    #[test]
    fn variables_are_replaced_and_defaults_stand_in() {
        check("x ${A} $A ${NONE}.", "x aXb $A .");
        check("${NONE:-d e}${A:-d}${EMPTY:-}${EMPTY=z}${NONE:=q}", "d eaXbzq");
        check("${NONE:-${A}-${NONE:-in}}", "aXb-in");
        check("http://${HOST:-loki:3100}/push", "http://loki:3100/push");
    }

    #[test]
    fn the_rest_of_the_text_changes_too() {
        check(r"\\d \/ \d $$ $${A} ${1}$1", r"\d / \d $ ${A} $1");
        check("a\\", "a\\");
        check("a$", "a$");
    }

    #[test]
    fn values_can_be_cut_and_changed() {
        check("${A^^} ${A,,} ${A^} ${#A}", "AXB axb AXb 3");
        check("${A:1} ${A:1:1} ${A:-1:1} ${A:x}", "Xb X aXb aXb");
        check("${A/X/-} ${PATH1//\\//_}", "a-b _x_y_z.log");
        check("${A/#a/A}${A/%b/B}", "AXbaXB");
        check("${A#a*} ${A##a*} ${A%*b} ${A%%X*}", "Xb  aX a");
    }

    #[test]
    fn braces_without_a_variable_are_an_error_with_its_line() {
        for text in ["a\n${}", "a\n${A", "a\n${A?x}", "a\n${A:-x", "a\n${ A}"] {
            assert_eq!(expand(text, &value), Err(ExpandError { line: 2 }), "{text}");
        }
        expand(&"${A:-".repeat(1000), &value).unwrap_err();
    }

    proptest! {
        #[test]
        fn no_text_makes_it_panic(text in r"[${}A:/#%^,=\-\\1é*\[]{0,40}") {
            let _ = expand(&text, &value);
        }
    }
}
