//! Finds the selected keys of a text in one pass. Strings and percent-encoded parameters are decoded and scanned as texts of
//! their own, so a value never extends beyond them.

use std::ops::Range;

use super::bare::{self, BareValue, Style};
use super::decoded::Decoded;
use super::names::Names;
use super::syntax;
use super::value::Value;
use crate::stages::mask::redact::MATCHES_MAX;

/// The maximum number of encodings around a text.
const DEPTH_MAX: usize = 16;
/// Limits the total size of the nested texts, as a multiple of the line's, because they can overlap.
const PASSES_MAX: usize = 32;
/// The maximum number of open brackets that are tracked.
const BRACKETS_MAX: usize = 4096;

/// The selected values of a text, or `None` if it exceeds a limit.
pub(super) fn find(names: &Names, text: &[u8]) -> Option<Vec<Value>> {
    scan(names, text, 0, &mut text.len().saturating_mul(PASSES_MAX))
}

fn scan(names: &Names, text: &[u8], depth: usize, budget: &mut usize) -> Option<Vec<Value>> {
    if !names.may_occur_in(text) {
        return Some(Vec::new());
    }
    *budget = budget.checked_sub(text.len()).filter(|_| depth <= DEPTH_MAX)?;

    let is_cef = text.starts_with(b"0|") || memchr::memmem::find(text, b"CEF:").is_some();
    let mut scanner =
        Scanner { names, text, depth, budget, is_cef, state: State::default(), values: Vec::new() };
    scanner.run()?;
    Some(scanner.values)
}

struct Bracket {
    close: u8,
    /// The length of [`State::path`] where it opens.
    path_bytes: usize,
}

#[derive(Default)]
struct State {
    brackets: Vec<Bracket>,
    /// The latest quoted key and those of the objects around it, each after a dot.
    path: Vec<u8>,
    /// The contents of the latest string.
    string: Option<Range<usize>>,
    /// The position after the latest string, and the number of escaped quotes since then.
    unquoted_start: usize,
    escaped_quotes: usize,
    /// Keeps the time linear: a failed search for a closing bracket is not repeated.
    has_unclosed_value: bool,
}

struct Scanner<'a> {
    names: &'a Names,
    text: &'a [u8],
    depth: usize,
    budget: &'a mut usize,
    is_cef: bool,
    state: State,
    values: Vec<Value>,
}

impl Scanner<'_> {
    fn run(&mut self) -> Option<()> {
        let mut at = 0;

        while let Some(&byte) = self.text.get(at) {
            at = match byte {
                b'"' | b'\'' => self.string(at)?,
                b'=' | b':' => self.pair(at)?,
                b'\\' => {
                    let quote = syntax::escaped_quote(&self.text[at..]);
                    self.state.escaped_quotes += usize::from(quote.is_some());
                    at + quote.unwrap_or(1)
                }
                b'(' | b'[' | b'{' | b')' | b']' | b'}' => {
                    self.bracket(byte);
                    at + 1
                }
                _ => at + 1,
            };
        }
        self.scan_unquoted(self.text.len()..self.text.len())
    }

    fn add(&mut self, range: Range<usize>, quote: Option<Range<usize>>) -> Option<()> {
        if !range.is_empty() {
            self.values.push(Value { range, quote });
        }
        (self.values.len() <= MATCHES_MAX).then_some(())
    }

    fn bracket(&mut self, byte: u8) {
        let State { brackets, path, .. } = &mut self.state;

        if let Some(close) = syntax::closing_bracket(byte).filter(|_| brackets.len() < BRACKETS_MAX) {
            brackets.push(Bracket { close, path_bytes: path.len() });
        } else if brackets.pop_if(|bracket| bracket.close == byte).is_some() {
            path.truncate(brackets.last().map_or(0, |bracket| bracket.path_bytes));
        }
    }

    /// Scans the string at a quote, and returns the position after it.
    fn string(&mut self, open: usize) -> Option<usize> {
        let text = self.text;
        let Some(end) = syntax::string_end(text, open).filter(|end| !self.opens_value(*end)) else {
            return Some(open + 1);
        };

        self.scan_unquoted(open..end + 1)?;
        self.scan_decoded(&Decoded::unescaped(&text[open + 1..end]), open + 1)?;
        self.state.string = Some(open + 1..end);
        Some(end + 1)
    }

    /// Whether a quote that seems to close a string opens a selected value instead, because the first quote was a stray one.
    fn opens_value(&self, quote: usize) -> bool {
        let text = self.text;
        let can_close = |end: usize| {
            let is_after_separator =
                text[..end].trim_ascii_end().last().is_some_and(|byte| b"=:,[{(".contains(byte));
            end < text.len()
                && !is_after_separator
                && text[end - 1] != b' '
                && syntax::is_boundary(text, end + 1)
        };

        quote < text.len()
            && text[..quote].strip_suffix(b"=").is_some_and(|key| self.names.selects_key(key))
            && can_close(syntax::quoted_value_end(text, quote))
    }

    /// Scans the encoded parts of the text between the previous string and this one.
    fn scan_unquoted(&mut self, string: Range<usize>) -> Option<()> {
        let mut start = std::mem::replace(&mut self.state.unquoted_start, string.end);
        let text = self.text.get(start..string.start).unwrap_or_default();

        self.state.escaped_quotes = 0;
        if memchr::memchr_iter(b'\\', text).any(|at| syntax::escaped_quote(&text[at..]).is_some()) {
            return self.scan_decoded(&Decoded::unescaped(text), start);
        }
        if !text.contains(&b'%') {
            return Some(());
        }

        for parameter in text.split(|byte| byte.is_ascii_whitespace() || *byte == b'&') {
            let decoded = Decoded::percent_decoded(parameter);
            if decoded.text.len() < parameter.len() {
                self.scan_decoded(&decoded, start)?;
            }
            start += parameter.len() + 1;
        }
        Some(())
    }

    fn scan_decoded(&mut self, decoded: &Decoded<'_>, offset: usize) -> Option<()> {
        let plain = Decoded::without_colors(&decoded.text);

        scan(self.names, &plain.text, self.depth + 1, self.budget)?.into_iter().try_for_each(|value| {
            let Value { range, quote } = decoded.locate(plain.locate(value, 0), offset);
            self.add(range, quote)
        })
    }

    /// Adds the value after a separator if its key is selected, and returns where to continue.
    fn pair(&mut self, separator: usize) -> Option<usize> {
        let text = self.text;
        let key = text[..separator].trim_ascii_end();
        let key = key.strip_suffix(b"]").filter(|subscript| is_quoted(subscript)).unwrap_or(key);
        if !self.is_selected(key) {
            return Some(separator + 1);
        }

        let start = self.value_start(key, separator);
        let start = start + syntax::php_string_type(&text[start..]).unwrap_or(0);
        let open = start + usize::from(matches!(text[start..], [b'b' | b'u', b'"' | b'\'', ..]));
        if matches!(text.get(open), Some(b'"' | b'\'')) {
            let end = syntax::quoted_value_end(text, open);
            self.scan_unquoted(open..end + 1)?;
            return self.add(open + 1..end, None).map(|()| end + 1);
        }
        // `scan_unquoted` decodes a value in escaped quotes.
        if start == text.len() || syntax::escaped_quote(&text[start..]).is_some() {
            return Some(start);
        }

        let is_nested = matches!(text[start], b'[' | b'{') && !syntax::starts_go_array_type(&text[start..]);
        let has_strings = is_nested && matches!(text[start + 1..].trim_ascii_start(), [b'"' | b'\'', ..]);
        let is_json = key.ends_with(b"\"") && text[separator] == b':' && !self.state.brackets.is_empty();
        let quote = is_json.then(|| key.len() - 1..key.len());
        if has_strings || is_nested && is_json {
            let end = syntax::bracket_end(text, start).unwrap_or(text.len());
            return self.add_elements(start..end, quote).map(|()| end);
        }

        let end =
            if is_quoted(key) { literal_end(text, start) } else { self.bare_end(key, separator, start) };
        self.add(start..end, quote).map(|()| end)
    }

    /// Whether a text ends with a selected key. A quoted key is added to the path.
    fn is_selected(&mut self, before: &[u8]) -> bool {
        let State { brackets, path, string, .. } = &mut self.state;

        if let Some(key) = string.take().filter(|string| string.end + 1 == before.len()) {
            let parent = brackets.last().map_or(0, |bracket| bracket.path_bytes);
            path.truncate(parent);
            path.push(b'.');
            path.extend_from_slice(Decoded::unescaped(&before[key]).text.trim_ascii());

            let is_selected = self.names.selects_json_path(path);
            if is_selected {
                path.truncate(parent);
            }
            return is_selected;
        }

        let key = &before[key_start(before)..];
        let decoded = Decoded::percent_decoded(key).text;
        self.names.selects_key(before)
            || decoded.len() < key.len() && !is_quoted(&decoded) && self.names.selects_key(&decoded)
    }

    fn value_start(&self, key: &[u8], separator: usize) -> usize {
        let rest = &self.text[separator..];
        let is_logfmt = rest[0] == b'=' && key.len() == separator && !is_quoted(key);
        let is_symbol = key[..key_start(key)].ends_with(b":");
        let is_arrow = rest.starts_with(b"=>")
            && (!is_logfmt || is_symbol || matches!(rest.get(2), Some(b'"' | b'\'' | b' ')));
        if is_logfmt && !is_arrow {
            return separator + 1;
        }

        let start = separator + 1 + usize::from(is_arrow);
        let spaces: &[u8] = if is_quoted(key) { b" \t\r\n" } else { b" \t" };
        start + self.text[start..].iter().take_while(|byte| spaces.contains(byte)).count()
    }

    fn bare_end(&mut self, key: &[u8], separator: usize, start: usize) -> usize {
        let text = self.text;
        let is_bracketed = syntax::closing_bracket(text[start]).is_some();
        let mut bracket_end = None;
        if is_bracketed && !self.state.has_unclosed_value {
            bracket_end = syntax::bracket_end(text, start);
            self.state.has_unclosed_value = bracket_end.is_none();
        }

        let close = self.state.brackets.last().map(|bracket| bracket.close);
        let is_go_slice = is_bracketed && start == separator + 1;
        let style = match &key[..key_start(key)] {
            _ if text[separator] == b':' && close.is_none() && !is_go_slice => Style::Header,
            _ if text[separator] == b':' => Style::Map,
            [.., b'?' | b'&'] => Style::Url,
            _ if self.is_cef => Style::Cef,
            [before @ .., b';'] if syntax::ends_with_url(before) => Style::Logfmt,
            [.., b';'] => Style::ConnectionString,
            _ if bare::precedes_semicolon_pair(&text[start..]) => Style::ConnectionString,
            _ if close.is_some() || is_bracketed && bracket_end.is_none() => Style::Map,
            _ => Style::Logfmt,
        };

        let is_in_escaped_string = self.state.escaped_quotes % 2 == 1;
        BareValue { text, start, style, separator: text[separator], close, is_in_escaped_string }
            .end(bracket_end.unwrap_or(start))
    }

    /// Adds the strings and literals of an array or an object, which keeps its structure.
    fn add_elements(&mut self, value: Range<usize>, quote: Option<Range<usize>>) -> Option<()> {
        let text = &self.text[..value.end];
        let is_syntax = |byte: &u8| byte.is_ascii_whitespace() || b"[]{},:=>\"'".contains(byte);
        let mut at = value.start;

        self.scan_unquoted(value)?;
        while let Some(byte) = text.get(at) {
            if matches!(byte, b'"' | b'\'') {
                let end = syntax::quoted_value_end(text, at);
                self.add(at + 1..end, None)?;
                at = end + 1;
            } else {
                let length = text[at..].iter().take_while(|byte| !is_syntax(byte)).count();
                self.add(at..at + length, quote.clone())?;
                at += length.max(1);
            }
        }
        Some(())
    }
}

fn is_quoted(key: &[u8]) -> bool {
    matches!(key.last(), Some(b'"' | b'\''))
}

/// The start of the key at the end of a text.
fn key_start(text: &[u8]) -> usize {
    text.iter().rposition(|byte| !syntax::is_key_byte(byte) && !b"[]".contains(byte)).map_or(0, |at| at + 1)
}

/// The end of a value such as `12` or `Secret('a b')` after a quoted key.
fn literal_end(text: &[u8], mut at: usize) -> usize {
    while let Some(byte) = text.get(at).filter(|byte| !b",}] \t\r\n".contains(byte)) {
        at = match byte {
            b'(' | b'[' | b'{' => syntax::bracket_end(text, at).unwrap_or(text.len()),
            _ if text[at..].starts_with(b"interface {}") => at + "interface {}".len(),
            _ => at + 1,
        };
    }
    at
}
