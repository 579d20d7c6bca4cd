//! Case-insensitive text patterns with the wildcard `*`. They are matched in linear time against [folded](fold) text.

use std::net::Ipv6Addr;
use std::sync::OnceLock;

use memchr::memmem::Finder;

use super::address::Family;
use super::letters::{ends_in_word, starts_in_word};
use super::lex::Value;
use super::shape::KeptParts;
use crate::formats::transport;
use crate::ip::IpMatcher;
use crate::stage::entry::{colors, escapes};

/// A hexadecimal word that is shorter than this occurs in many IDs and timestamps by chance.
const DISTINCT_DIGITS_MIN: usize = 8;
/// The length from which a word can be the start of an ID, as in a short commit hash.
const ID_START_MIN: usize = 4;
/// How often the escapes of a line are decoded. Each JSON envelope escapes them once more.
const ESCAPE_LEVELS_MAX: usize = 4;
/// The Turkish capital of `i`.
const DOTTED_CAPITAL_I: char = 'İ';

/// Replaces the contents of `out` with the text in lower case, and returns them.
pub(crate) fn fold<'o>(text: &[u8], out: &'o mut Vec<u8>) -> &'o [u8] {
    out.clear();
    if text.is_ascii() {
        out.extend(text.iter().map(u8::to_ascii_lowercase));
        return out;
    }
    for chunk in text.utf8_chunks() {
        for c in chunk.valid().chars() {
            out.extend_from_slice(fold_char(c).encode_utf8(&mut [0; 4]).as_bytes());
        }
        out.extend_from_slice(chunk.invalid());
    }
    out
}

/// Skip indexes are consulted with `(?i)`. They must know each character that folds to one that it does not equal there.
pub(super) fn fold_char(c: char) -> char {
    let mut lower = c.to_lowercase();
    match (lower.next(), lower.next()) {
        (Some('ς'), None) => 'σ',
        (Some(lower), None) => lower,
        _ if c == DOTTED_CAPITAL_I => 'i',
        _ => c,
    }
}

/// The text in which words are searched: the folded line without colors, followed by its decoded forms if it has escapes.
#[derive(Debug, Default)]
pub(crate) struct FoldedLine {
    text: Vec<u8>,
    is_current: bool,
    plain: Vec<u8>,
    decoded: Vec<u8>,
    spare: Vec<u8>,
}

impl FoldedLine {
    /// Starts the next line.
    pub(crate) fn reset(&mut self) {
        self.is_current = false;
    }

    /// The text for the current line, which is computed once.
    pub(crate) fn of(&mut self, line: &[u8]) -> &[u8] {
        if !std::mem::replace(&mut self.is_current, true) {
            self.read(line);
        }
        &self.text
    }

    fn read(&mut self, line: &[u8]) {
        let FoldedLine { text, plain, decoded, spare, .. } = self;
        if memchr::memchr3(0x1b, b'\\', b'#', line).is_none() {
            fold(line, text);
            return;
        }

        let line = colors::strip(line, plain);
        fold(line, text);

        let mut has_more = decode(line, decoded);
        for _ in 0..ESCAPE_LEVELS_MAX {
            if !has_more {
                break;
            }

            // No term can span this separator, which is not UTF-8.
            text.extend_from_slice(b"\n\xff\n");
            text.extend_from_slice(fold(decoded, spare));

            has_more = decode(decoded, spare);
            std::mem::swap(decoded, spare);
        }
    }
}

/// Replaces the contents of `out` with a text without its outermost escapes. Returns whether it had any.
fn decode(text: &[u8], out: &mut Vec<u8>) -> bool {
    escapes::decode(text, out) && out.len() < text.len() || transport::unescape(text, out)
}

/// A word or a phrase.
#[derive(Debug)]
pub(crate) struct TextPattern {
    /// The folded literals between the wildcards. There is at least one, and it may be empty.
    pieces: Vec<Finder<'static>>,
    /// Set if the only piece is a complete address.
    address: Option<Family>,
    /// Set if the pattern stands for the addresses of a network. The only piece is then a part of each of them.
    network: Option<IpMatcher>,
    /// Whether it was typed with the Turkish capital of `i`.
    pub(super) has_dotted_capital: bool,
    kept_parts: OnceLock<KeptParts>,
}

impl TextPattern {
    fn new<'p>(pieces: impl IntoIterator<Item = &'p str>) -> Self {
        let finder = |piece: &str| Finder::new(fold(piece.as_bytes(), &mut Vec::new())).into_owned();
        let pieces = Vec::from_iter(pieces);

        TextPattern {
            has_dotted_capital: pieces.iter().any(|piece| piece.contains(DOTTED_CAPITAL_I)),
            pieces: pieces.into_iter().map(finder).collect(),
            address: None,
            network: None,
            kept_parts: OnceLock::new(),
        }
    }

    pub(super) fn of_network(network: IpMatcher) -> Self {
        let start = Self::literal(&network.beginning().unwrap_or_default());

        TextPattern { network: Some(network), ..start }
    }

    /// Matches all spellings of an address. Each of them has its groups without their leading zeros.
    pub(super) fn of_ipv6(address: Ipv6Addr) -> Self {
        let groups =
            address.segments().into_iter().filter(|group| *group > 0).map(|group| format!("{group:x}"));
        let longest = groups.max_by_key(String::len).unwrap_or_default();

        TextPattern { network: Some(IpMatcher::of_address(address.into())), ..Self::literal(&longest) }
    }

    pub(super) fn network(&self) -> Option<&IpMatcher> {
        self.network.as_ref()
    }

    pub(super) fn literal(text: &str) -> Self {
        Self::new([text])
    }

    /// In quotes, and in a word with several in a row, asterisks are literal.
    pub(super) fn of(value: &Value<'_>) -> Self {
        let pattern = match value.is_quoted || value.text.contains("**") {
            true => Self::literal(&value.text),
            false => Self::new(value.text.split('*')),
        };

        TextPattern { address: Family::of(&value.text), ..pattern }
    }

    /// The literals that every match contains.
    pub(super) fn literals(&self) -> impl Iterator<Item = &str> {
        self.pieces.iter().map(|piece| str::from_utf8(piece.needle()).expect("folding keeps UTF-8 valid"))
    }

    /// The text of a pattern without wildcards.
    pub(super) fn only_literal(&self) -> Option<&[u8]> {
        if let [piece] = &self.pieces[..] { Some(piece.needle()) } else { None }
    }

    /// Whether the pattern occurs in a text. A pattern with wildcards starts at the start of a word and spans no space.
    pub(super) fn is_in(&self, text: &[u8]) -> bool {
        let (first, rest) = (&self.pieces[0], &self.pieces[1..]);
        if rest.is_empty() {
            return self.is_between(text, |_, _| true);
        }
        let starts_word = starts_in_word(first.needle(), b"");
        let is_in_run = |run: &[u8]| {
            let start = first.find_iter(run).find(|at| !starts_word || !ends_in_word(&run[..*at], b""));
            start.is_some_and(|at| occur_in_order(rest, &run[at + first.needle().len()..]))
        };
        occur_in_order(&self.pieces, text) && text.split(u8::is_ascii_whitespace).any(is_in_run)
    }

    /// Whether the pattern occurs at a place for which `fits` accepts the text before and the text after it. A pattern
    /// with wildcards has no fixed ends, so it only has to occur.
    pub(super) fn is_between(&self, text: &[u8], fits: impl Fn(&[u8], &[u8]) -> bool) -> bool {
        let [piece] = &self.pieces[..] else { return self.is_in(text) };
        if let Some(network) = &self.network {
            return piece.find(text).is_some() && network.is_match_in_any_form(text);
        }

        piece.find_iter(text).any(|at| {
            let before = &text[..at];
            let after = &text[at + piece.needle().len()..];

            fits(before, after) && self.address.is_none_or(|family| family.is_whole(before, after))
        })
    }

    /// Like [`Self::is_in`], but `502` does not match inside an ID or a number.
    pub(super) fn is_in_metadata(&self, value: &[u8]) -> bool {
        let word = self.pieces[0].needle();
        if word.len() >= DISTINCT_DIGITS_MIN || !word.iter().all(u8::is_ascii_hexdigit) {
            return self.is_in(value);
        }

        self.is_between(value, |before, after| {
            // This many characters tell an ID from a word, and keep the time linear.
            let is_part = |byte: &&u8| byte.is_ascii_alphanumeric();
            let start = before.iter().rev().take(DISTINCT_DIGITS_MIN).take_while(is_part);
            let end = after.iter().take(DISTINCT_DIGITS_MIN).take_while(is_part);
            let mut around = start.clone().chain(word).chain(end.clone());

            let is_id = around.clone().all(u8::is_ascii_hexdigit) && around.any(u8::is_ascii_digit);
            match (start.count(), end.count()) {
                (0, 0) => true,
                (0, rest) if word.len() >= ID_START_MIN && word.len() + rest >= DISTINCT_DIGITS_MIN => true,
                _ => !is_id,
            }
        })
    }

    pub(crate) fn kept_parts(&self) -> &KeptParts {
        self.kept_parts.get_or_init(|| KeptParts::of(self.literals()))
    }

    /// Whether the pattern occurs in an entry with this [searched](super::shape::searched) shape, or `None` if that depends on
    /// the blanked text.
    pub(crate) fn is_in_shape(&self, shape: &[u8]) -> Option<bool> {
        let kept: &KeptParts = self.kept_parts();

        if kept.are_whole { Some(self.is_in(shape)) } else { (!kept.are_in(shape)).then_some(false) }
    }

    /// Whether the pattern matches the whole text.
    pub(super) fn equals(&self, text: &[u8]) -> bool {
        let [first, middle @ .., last] = &self.pieces[..] else { return text == self.pieces[0].needle() };
        let inner = text.strip_prefix(first.needle()).and_then(|rest| rest.strip_suffix(last.needle()));
        inner.is_some_and(|inner| occur_in_order(middle, inner))
    }
}

fn occur_in_order(pieces: &[Finder<'_>], text: &[u8]) -> bool {
    pieces
        .iter()
        .try_fold(text, |rest, piece| Some(&rest[piece.find(rest)? + piece.needle().len()..]))
        .is_some()
}
