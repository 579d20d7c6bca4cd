//! Reads well-formed JSON, and words with `key=value` pairs. It gives up on a line as soon as two parsers might disagree.
//!
//! Neighboring lines nearly always have the same keys in the same order. Each key remembers its successor, so that the next
//! key usually takes one comparison, and a name is built only once for a block.

use std::collections::HashMap;

use foldhash::fast::RandomState;

use super::layout::Syntax;
use super::table::{Table, Value};
use crate::columns::extractor::LABELS_MAX;
use crate::digits;
use crate::search::{FoldedLine, OPERATOR_BYTES, column};
use crate::stage::entry::inferred::Inference;
use crate::stage::entry::{colors, escapes, pairs};
use crate::stage::json_scan::unescape;
use crate::stage::named::KeyPath;

/// Lines beyond these limits take the slow path.
const DEPTH_MAX: usize = 16;
const KEYS_MAX: usize = 4096;

/// The entries of [`Scanner::keys`] that stand for the start of a line.
const JSON_ROOT: usize = 0;
const PAIRS_ROOT: usize = 1;

/// The bytes that end a run of ordinary ones, in quotes and outside them.
static QUOTED_STOPS: [bool; 256] = stops(b"");
static BARE_STOPS: [bool; 256] = stops(b" {}])");

const fn stops(extra: &[u8]) -> [bool; 256] {
    let mut table = [false; 256];

    let mut byte = 0;
    while byte < table.len() {
        table[byte] = matches!(byte as u8, ..b' ' | b'"' | b'\\' | b'#' | b':' | b'<'..=b'>' | 0x80..);
        byte += 1;
    }

    let mut at = 0;
    while at < extra.len() {
        table[extra[at] as usize] = true;
        at += 1;
    }
    table
}

/// The number of bytes before the first stop. Testing four at once saves most branches.
#[inline]
fn run_length(text: &[u8], stops: &[bool; 256]) -> usize {
    let is_stop = |byte: &u8| stops[usize::from(*byte)];
    let quads = text.as_chunks().0.iter();
    let skipped =
        4 * quads.take_while(|[a, b, c, d]| !(is_stop(a) | is_stop(b) | is_stop(c) | is_stop(d))).count();

    text[skipped..].iter().position(is_stop).map_or(text.len(), |length| skipped + length)
}

/// A key at one place in the structure of the lines.
#[derive(Debug, Default)]
struct Key<'t> {
    /// `None` for a root.
    parent: Option<usize>,
    /// As it is written, up to and including `:` or `=`.
    text: &'t str,
    path: KeyPath,
    field: usize,
    /// The key that followed it last.
    next: usize,
}

#[derive(Debug, Default)]
pub(super) struct Scanner<'t> {
    keys: Vec<Key<'t>>,
    /// By parent and text. The map is never iterated.
    known: HashMap<(usize, &'t str), usize, RandomState>,
    previous_key: usize,
    line: &'t str,
    at: usize,
    /// Whether the line has escapes, possible color codes or text other than ASCII.
    is_unusual: bool,
    /// The values of the line, which count only once all of it is read.
    values: Vec<(usize, Value<'t>)>,
    buffers: [Vec<u8>; 2],
    folded: FoldedLine,
}

impl<'t> Scanner<'t> {
    pub(super) fn new() -> Self {
        Scanner { keys: vec![Key::default(), Key::default()], ..Scanner::default() }
    }

    /// Adds the fields of a line, also to `inference`. If it gives up, it has added no value, and at most exceptions that do not
    /// apply.
    pub(super) fn read(
        &mut self,
        line: &'t str,
        table: &mut Table<'t>,
        inference: &mut Inference,
    ) -> Option<Syntax> {
        self.line = line.trim_end_matches([' ', '\r', '\n']);
        self.at = 0;
        self.is_unusual = false;
        self.values.clear();

        let syntax = if self.accept(b'{') {
            self.previous_key = JSON_ROOT;
            self.object(JSON_ROOT, 0, table)?;
            Syntax::Json
        } else {
            self.previous_key = PAIRS_ROOT;
            self.words_and_pairs(table)?;
            Syntax::Text
        };
        if !self.rest().is_empty() {
            return None;
        }

        if self.is_unusual {
            let has_colors = colors::strip(line.as_bytes(), &mut self.buffers[0]).len() != line.len();
            if has_colors || line.contains(char::REPLACEMENT_CHARACTER) {
                return None;
            }
            self.folded.reset();
            table.mentions.add_text(self.folded.of(line.as_bytes()));
        }

        inference.clear();
        for (field, value) in self.values.drain(..) {
            if let Some(name) = table.fields[field].meaning {
                inference.add(name, value.text(&table.decoded).as_bytes(), syntax == Syntax::Text);
            }

            match value {
                Value::Text(text) => drop(table.record_source(field, text.as_bytes(), false)),
                Value::Decoded(_) => digits::give_up(),
            }
            table.add(field, value);
        }
        Some(syntax)
    }

    /// Whether it has read a key of the field with this index.
    pub(super) fn has_key_of(&self, field: usize) -> bool {
        self.keys.iter().any(|key| key.parent.is_some() && key.field == field)
    }

    #[inline]
    fn rest(&self) -> &'t [u8] {
        self.line.as_bytes().get(self.at..).unwrap_or_default()
    }

    #[inline]
    fn peek(&self) -> Option<u8> {
        self.line.as_bytes().get(self.at).copied()
    }

    #[inline]
    fn accept(&mut self, byte: u8) -> bool {
        let is_next = self.peek() == Some(byte);
        self.at += usize::from(is_next);
        is_next
    }

    #[inline]
    fn skip_spaces(&mut self) {
        while matches!(self.peek(), Some(b' ' | b'\t' | b'\r' | b'\n')) {
            self.at += 1;
        }
    }

    #[inline]
    fn push(&mut self, key: usize, value: Value<'t>) -> Option<()> {
        (self.values.len() < LABELS_MAX).then(|| self.values.push((self.keys[key].field, value)))
    }

    /// Reads the key that followed the previous one last time, if it does so again.
    #[inline]
    fn predicted_key(&mut self, parent: usize) -> Option<usize> {
        let index = self.keys[self.previous_key].next;
        let key = &self.keys[index];
        if key.parent != Some(parent) || !self.rest().starts_with(key.text.as_bytes()) {
            return None;
        }

        self.at += key.text.len();
        self.previous_key = index;
        Some(index)
    }

    /// Looks up a key that has been read from `start` on, or adds it.
    fn find_key(&mut self, parent: usize, start: usize, key: &str, table: &mut Table<'t>) -> Option<usize> {
        let text = &self.line[start..self.at];
        let index = self.known.get(&(parent, text)).copied().unwrap_or(self.keys.len());

        if index == self.keys.len() {
            let path = self.keys[parent].path.join(key).filter(|_| index < KEYS_MAX)?;
            let field = table.field_at(&path.name, Some(&path.keys))?;

            self.keys.push(Key { parent: Some(parent), text, path, field, next: JSON_ROOT });
            self.known.insert((parent, text), index);
        }

        self.keys[self.previous_key].next = index;
        self.previous_key = index;
        Some(index)
    }

    fn json_key(&mut self, parent: usize, table: &mut Table<'t>) -> Option<usize> {
        let start = self.at;
        self.accept(b'"').then_some(())?;
        self.at += run_length(self.rest(), &BARE_STOPS);
        let key = &self.line[start + 1..self.at];

        (!key.is_empty() && self.accept(b'"')).then_some(())?;
        self.skip_spaces();
        self.accept(b':').then_some(())?;
        self.find_key(parent, start, key, table)
    }

    /// Reads the items of an object or an array, up to and including its last bracket.
    #[inline]
    fn items(&mut self, close: u8, mut item: impl FnMut(&mut Self) -> Option<()>) -> Option<()> {
        self.skip_spaces();
        if self.accept(close) {
            return Some(());
        }

        loop {
            item(self)?;
            self.skip_spaces();
            if !self.accept(b',') {
                return self.accept(close).then_some(());
            }
            self.skip_spaces();
        }
    }

    fn object(&mut self, parent: usize, depth: usize, table: &mut Table<'t>) -> Option<()> {
        self.items(b'}', |this| {
            let key = this.predicted_key(parent).or_else(|| this.json_key(parent, table))?;
            this.skip_spaces();
            this.json_value(key, depth, table)
        })
    }

    #[inline]
    fn json_value(&mut self, key: usize, depth: usize, table: &mut Table<'t>) -> Option<()> {
        let rest = self.rest();
        let length = match rest.first()? {
            b'"' => return self.quoted(table).and_then(|value| self.push(key, value)),
            b'0'..=b'9' | b'-' => rest
                .iter()
                .position(|byte| !matches!(byte, b'0'..=b'9' | b'-' | b'+' | b'.' | b'e' | b'E'))?,
            b't' if rest.starts_with(b"true") => "true".len(),
            b'f' if rest.starts_with(b"false") => "false".len(),
            _ => return self.container_or_null(key, depth, table),
        };

        self.at += length;
        self.push(key, Value::Text(&self.line[self.at - length..self.at]))
    }

    fn container_or_null(&mut self, key: usize, depth: usize, table: &mut Table<'t>) -> Option<()> {
        // Only an expression extracts these as values.
        table.fields[self.keys[key].field].path = None;

        if depth == DEPTH_MAX {
            None
        } else if self.accept(b'{') {
            self.object(key, depth + 1, table)
        } else if self.accept(b'[') {
            // A search sees the elements, and `json` does not.
            let first = self.values.len();
            self.items(b']', |this| this.json_value(key, depth + 1, table))?;
            self.values[first..].iter().for_each(|(field, _)| table.fields[*field].differs = true);
            Some(())
        } else {
            self.rest().starts_with(b"null").then(|| self.at += "null".len())
        }
    }

    /// Reads a byte that has stopped a run, but belongs to the value or the word.
    fn special_byte(&mut self, byte: u8, table: &mut Table<'t>) -> Option<()> {
        if OPERATOR_BYTES.contains(&byte) {
            table.mentions.add(&self.line.as_bytes()[..self.at], byte);
        }

        self.is_unusual |= matches!(byte, b'#' | b'\\' | 0x80..);
        self.at += 1;
        (byte >= b' ').then_some(())
    }

    #[inline]
    fn quoted(&mut self, table: &mut Table<'t>) -> Option<Value<'t>> {
        let start = self.at + 1;
        let mut has_escapes = false;

        self.at = start;
        loop {
            self.at += run_length(self.rest(), &QUOTED_STOPS);
            match self.peek()? {
                b'"' => break,
                b'\\' => {
                    has_escapes = true;
                    self.at += 2;
                }
                byte => self.special_byte(byte, table)?,
            }
        }

        let raw = &self.line[start..self.at];
        self.at += 1;
        if has_escapes { self.decode(raw.as_bytes(), table) } else { Some(Value::Text(raw)) }
    }

    fn decode(&mut self, raw: &[u8], table: &mut Table<'t>) -> Option<Value<'t>> {
        let [by_parsers, by_search] = &mut self.buffers;
        by_parsers.clear();
        unescape(raw, by_parsers)?;
        escapes::decode(raw, by_search);

        let text = str::from_utf8(by_parsers).ok()?;
        if by_search != by_parsers || text.contains(char::REPLACEMENT_CHARACTER) || !column::is_storable(text)
        {
            return None;
        }

        self.is_unusual = true;
        table.decoded.push_str(text);
        Some(Value::Decoded(table.decoded.len() - text.len()..table.decoded.len()))
    }

    /// Reads up to a space or `=`. Also returns whether the text has a closing bracket.
    #[inline]
    fn bare(&mut self, table: &mut Table<'t>) -> Option<(&'t str, bool)> {
        let start = self.at;
        let mut has_bracket = false;

        loop {
            self.at += run_length(self.rest(), &BARE_STOPS);
            match self.peek() {
                None | Some(b' ' | b'\t' | b'\r' | b'\n' | b'=') => {
                    return Some((&self.line[start..self.at], has_bracket));
                }
                Some(b'"' | b'{') => return None,
                Some(byte) => {
                    has_bracket |= matches!(byte, b')' | b']' | b'}');
                    self.special_byte(byte, table)?;
                }
            }
        }
    }

    fn words_and_pairs(&mut self, table: &mut Table<'t>) -> Option<()> {
        loop {
            self.skip_spaces();
            if self.rest().is_empty() {
                return Some(());
            }
            if let Some(key) = self.predicted_key(PAIRS_ROOT) {
                self.pair_value(key, table)?;
                continue;
            }

            let start = self.at;
            let (word, _) = self.bare(table)?;
            if self.accept(b'=') {
                pairs::key_before(word.as_bytes()).filter(|key| key.len() == word.len())?;
                let key = self.find_key(PAIRS_ROOT, start, word, table)?;
                self.pair_value(key, table)?;
            } else {
                // With `--keep-empty`, a word is a key.
                table.exceptions.logfmt_options = true;
            }
        }
    }

    fn pair_value(&mut self, key: usize, table: &mut Table<'t>) -> Option<()> {
        let value = match self.rest() {
            [b'"', b'"', ..] | [b'\'', ..] => return None,
            [b'"', ..] => self.quoted(table)?,
            _ => {
                let (text, has_bracket) = self.bare(table)?;
                let may_be_cut = has_bracket || !text.as_bytes().last()?.is_ascii_alphanumeric();
                if may_be_cut && pairs::bare_value(text.as_bytes()).len() != text.len() {
                    return None;
                }
                Value::Text(text)
            }
        };

        self.peek().is_none_or(|byte| byte == b' ').then_some(())?;
        self.push(key, value)
    }
}
