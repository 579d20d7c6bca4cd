//! The general scan, which finds fields without knowing the format of a line.
//!
//! One pass finds JSON objects and `key=value` pairs, wherever they are in the line. It
//! never fails: after invalid JSON, it continues at the error. Text in quotes has no fields.

use std::ops::{ControlFlow, Range};

use super::{escapes, pairs};
use crate::search::applies;
use crate::search::letters::in_name;
use crate::stage::extract::Flow;
use crate::stage::json_scan::{DEPTH_MAX, is_document, skip_space, string_end};
use crate::stage::text::push_name;

/// A field with a longer name is ignored. Nested JSON repeats its prefixes in every name.
const NAME_BYTES_MAX: usize = 1024;

/// Buffers kept from line to line.
#[derive(Debug, Default)]
pub(crate) struct GeneralScratch {
    name: String,
    decoded: Vec<u8>,
    pub(crate) reading: Reading,
}

/// How a scan differs from the default, whose fields can become labels and columns.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Reading {
    /// Names keep their letters outside ASCII, in lower case, instead of getting `_` for each.
    pub(crate) keeps_letters: bool,
    /// Values are not decoded.
    pub(crate) keeps_escapes: bool,
}

/// The syntax of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Syntax {
    Json,
    Quoted,
    Bare,
    /// A pair whose name differs only in case from a field of the line's format, such as the `USER` of sudo.
    Shadowed,
}

impl Syntax {
    /// Whether a search term tests a field with this syntax and name. A shadowed pair needs its exact spelling.
    pub(crate) fn is_tested_by(self, term: &str, name: &str) -> bool {
        if self == Syntax::Shadowed { name == term } else { applies(term, name) }
    }
}

/// One value of a field. Each element of an array is one.
pub(crate) struct Field<'a> {
    pub(crate) name: &'a str,
    /// The value as it is written, without quotes.
    pub(crate) raw: &'a [u8],
    pub(crate) syntax: Syntax,
    /// A buffer, if the value may have escapes.
    decoded: Option<&'a mut Vec<u8>>,
}

impl<'a> Field<'a> {
    pub(super) fn without_escapes(name: &'a str, raw: &'a [u8], syntax: Syntax) -> Self {
        Field { name, raw, syntax, decoded: None }
    }

    /// The decoded value.
    pub(crate) fn value(&mut self) -> &[u8] {
        let Some(decoded) = &mut self.decoded else { return self.raw };

        if escapes::decode(self.raw, decoded) { decoded } else { self.raw }
    }

    /// Appends the decoded value.
    pub(crate) fn write(&mut self, out: &mut String) {
        out.push_str(&String::from_utf8_lossy(self.value()));
    }
}

/// Visits the fields from `at` on while `visit` returns [`Flow::Continue`], and returns its last result. No field starts in
/// the `skipped` ranges, which are sorted by their starts.
pub(crate) fn scan(
    line: &[u8],
    at: usize,
    skipped: &[Range<usize>],
    scratch: &mut GeneralScratch,
    visit: &mut dyn FnMut(Field<'_>) -> Flow,
) -> Flow {
    let GeneralScratch { name, decoded, reading } = scratch;
    let mut scanner = Scanner {
        reading: *reading,
        line: &line[at..],
        at: 0,
        offset: at,
        skipped,
        has_open_quote: false,
        name,
        decoded,
        visit,
    };

    scanner.run().break_value().unwrap_or(Flow::Continue)
}

/// Visits pairs whose values end at the next key, as in CEF.
pub(crate) fn scan_spaced(
    text: &[u8],
    scratch: &mut GeneralScratch,
    visit: &mut dyn FnMut(Field<'_>) -> Flow,
) {
    let GeneralScratch { name, decoded, .. } = scratch;

    for (key, value) in pairs::spaced(text) {
        name.clear();
        pairs::push_key(name, key);
        pairs::unescape_spaced(value, decoded);

        if visit(Field::without_escapes(name, decoded, Syntax::Bare)) != Flow::Continue {
            return;
        }
    }
}

/// Appends a name for [`Reading::keeps_letters`].
fn push_letters(name: &mut String, key: &[u8]) {
    name.extend(String::from_utf8_lossy(key).trim().chars().map(in_name));
}

struct Scanner<'a> {
    reading: Reading,
    line: &'a [u8],
    at: usize,
    /// The position of the line in the text to which `skipped` refers.
    offset: usize,
    skipped: &'a [Range<usize>],
    /// This keeps the time linear: a failed search for a quote is not repeated in a line.
    has_open_quote: bool,
    name: &'a mut String,
    decoded: &'a mut Vec<u8>,
    visit: &'a mut dyn FnMut(Field<'_>) -> Flow,
}

impl<'a> Scanner<'a> {
    fn run(&mut self) -> ControlFlow<Flow> {
        while let Some(offset) = memchr::memchr3(b'{', b'=', b'"', &self.line[self.at..]) {
            let before = &self.line[self.at..][..offset];
            self.at += offset;
            if self.skip() {
                continue;
            }

            self.name.clear();
            match self.line[self.at] {
                b'{' if is_document(&self.line[self.at..]) => drop(self.json(0)?),
                b'{' => self.at += 1,
                b'=' => self.pair(before)?,
                _ => self.skip_quotation(),
            }
        }
        ControlFlow::Continue(())
    }

    /// Leaves a skipped range, and returns whether the position was in one.
    fn skip(&mut self) -> bool {
        while let [range, rest @ ..] = self.skipped
            && range.start <= self.offset + self.at
        {
            self.skipped = rest;
            if range.end > self.offset + self.at {
                self.at = (range.end - self.offset).min(self.line.len());
                return true;
            }
        }
        false
    }

    fn emit(&mut self, raw: &[u8], syntax: Syntax) -> ControlFlow<Flow> {
        if self.name.is_empty()
            || self.name.len() > NAME_BYTES_MAX
            || raw.is_empty() && syntax == Syntax::Bare
        {
            return ControlFlow::Continue(());
        }

        let decoded = (syntax != Syntax::Bare && !self.reading.keeps_escapes).then_some(&mut *self.decoded);
        match (self.visit)(Field { name: self.name, raw, syntax, decoded }) {
            Flow::Continue => ControlFlow::Continue(()),
            flow => ControlFlow::Break(flow),
        }
    }

    /// Reads a string in double quotes. If it is not closed, only the quote is consumed.
    fn string(&mut self) -> Option<&'a [u8]> {
        self.at += 1;
        let end = if self.has_open_quote { None } else { string_end(self.line, self.at) };
        self.has_open_quote = end.is_none();
        let (end, _) = end?;
        Some(&self.line[std::mem::replace(&mut self.at, end + 1)..end])
    }

    /// Reads a value in double quotes. In a truncated line, it is the rest of the line.
    fn string_value(&mut self, syntax: Syntax) -> ControlFlow<Flow> {
        let value =
            self.string().unwrap_or_else(|| &self.line[std::mem::replace(&mut self.at, self.line.len())..]);
        self.emit(value, syntax)
    }

    fn skip_quotation(&mut self) {
        // An example is `5" disk`.
        if self.line[..self.at].last().is_some_and(u8::is_ascii_alphanumeric) {
            self.at += 1;
        } else {
            self.string();
        }
    }

    fn pair(&mut self, before: &[u8]) -> ControlFlow<Flow> {
        self.at += 1;
        let rest = &self.line[self.at..];
        let key = if self.reading.keeps_letters {
            pairs::letters_before(before)
        } else {
            pairs::key_before(before)
        };
        match key.filter(|_| !rest.starts_with(b"=") && !is_document(rest)) {
            Some(key) if self.reading.keeps_letters => push_letters(self.name, key),
            Some(key) => pairs::push_key(self.name, key),
            None => return ControlFlow::Continue(()),
        }

        if rest.starts_with(b"\"") {
            return self.string_value(Syntax::Quoted);
        }
        let quoted = rest.strip_prefix(b"'").and_then(|text| Some(&text[..memchr::memchr(b'\'', text)?]));
        let value = quoted.unwrap_or_else(|| pairs::bare_value(rest));
        self.at += value.len() + if quoted.is_some() { 2 } else { 0 };
        self.emit(value, Syntax::Bare)
    }

    /// Skips spaces, and returns the next byte.
    fn peek(&mut self) -> Option<u8> {
        self.at = skip_space(self.line, self.at).unwrap_or(self.line.len());
        self.line.get(self.at).copied()
    }

    fn accept(&mut self, byte: u8) -> bool {
        let is_next = self.peek() == Some(byte);
        self.at += usize::from(is_next);
        is_next
    }

    /// Reads a JSON value, and returns whether it was valid.
    fn json(&mut self, depth: usize) -> ControlFlow<Flow, bool> {
        let close = match self.peek().filter(|_| depth <= DEPTH_MAX) {
            None => return ControlFlow::Continue(false),
            Some(b'{') => b'}',
            Some(b'[') => b']',
            Some(b'"') => return self.string_value(Syntax::Json).map_continue(|()| true),
            Some(_) => {
                let token =
                    self.line[self.at..].split(|byte| matches!(byte, 0..=b' ' | b',' | b'}' | b']')).next();
                let token = token.unwrap_or_default();
                self.at += token.len();
                if !token.is_empty() && token != b"null" {
                    self.emit(token, Syntax::Json)?;
                }
                return ControlFlow::Continue(!token.is_empty());
            }
        };
        self.at += 1;
        let outer = self.name.len();
        while !self.accept(close) {
            if close == b'}' && !self.json_key() || !self.json(depth + 1)? {
                return ControlFlow::Continue(false);
            }
            self.name.truncate(outer);
            self.accept(b',');
        }
        ControlFlow::Continue(true)
    }

    /// Appends the key of a member to the name, and returns whether there was one.
    fn json_key(&mut self) -> bool {
        let Some(key) = (self.peek() == Some(b'"')).then(|| self.string()).flatten() else { return false };
        if !self.name.is_empty() {
            self.name.push('_');
        }

        let key: &[u8] = if escapes::decode(key, self.decoded) { self.decoded } else { key };
        if self.reading.keeps_letters {
            push_letters(self.name, key)
        } else {
            push_name(self.name, key)
        }
        self.accept(b':')
    }
}
