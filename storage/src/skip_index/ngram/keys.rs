//! The n-grams that the n-gram index lists, and their keys.
//!
//! Each byte maps to one of 32 symbols: an ASCII letter of either case to 1 to 26, a digit to 27, a backslash to 28,
//! the first byte `b` of a non-ASCII character to 29 + `b` % 3, a continuation byte to 1 + `b` % 26, and anything else
//! to 0. There are two classes of keys:
//!
//! - **Words.** The symbols of any four consecutive bytes, with the first in the top five of 20 bits.
//! - **Numbers.** Any six consecutive digits, as 2²⁰ + their value / 4.
//!
//! A key depends only on its own bytes, so a line that contains a literal has all keys of that literal. **Invariant:**
//! these rules are part of the format.

use std::ops::{Range, RangeInclusive};

use crate::skip_index::bitset::BitSet;
use crate::skip_index::hidden_words::revealed;

const SYMBOL_BITS: u32 = 5;
const DIGIT: u8 = 27;
/// The backslash has its own symbol, so that chunks without the escape `\u00` are identified exactly. A chunk with that
/// escape may encode any JSON or logfmt value, unless the [escape index](crate::skip_index::escapes) excludes that.
const BACKSLASH: u8 = 28;
const WORD_KEYS: u32 = 1 << (4 * SYMBOL_BITS);
const NUMBER_DIGITS: usize = 6;
/// How many consecutive numbers share a key. A larger value saves space and leaves more chunks to their Bloom filters,
/// which reject most of them.
pub(super) const NUMBERS_A_KEY: u32 = 4;
/// The total number of keys.
pub(super) const KEYS: u32 = WORD_KEYS + (1_000_000 / NUMBERS_A_KEY).next_multiple_of(32);
/// The mask for the last six symbols, and their value if all are digits.
const SIX: u32 = (1 << (6 * SYMBOL_BITS)) - 1;
const SIX_DIGITS: u32 = SIX / 31 * DIGIT as u32;
/// The maximum number of keys looked up for one literal. Each costs a read, and Bloom filters handle longer literals.
const ASKED_MAX: usize = 8;
/// Keys are chosen from at most this many bytes of a literal.
const LITERAL_BYTES_MAX: usize = 256;

const SYMBOLS: [u8; 256] = {
    let (mut symbols, mut n) = ([0; 256], 0);
    while n < symbols.len() {
        symbols[n] = match (n as u8).to_ascii_lowercase() {
            letter @ b'a'..=b'z' => 1 + letter - b'a',
            b'0'..=b'9' => DIGIT,
            b'\\' => BACKSLASH,
            further @ 0x80..0xC0 => 1 + further % 26,
            first @ 0xC0.. => 29 + first % 3,
            _ => 0,
        };
        n += 1;
    }
    symbols
};

/// The classes of keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Class {
    Words = 1,
    Numbers = 2,
}

impl Class {
    pub(super) fn of(key: u32) -> Self {
        if key < WORD_KEYS { Class::Words } else { Class::Numbers }
    }

    fn keys(self) -> Range<u32> {
        match self {
            Class::Words => 0..WORD_KEYS,
            Class::Numbers => WORD_KEYS..KEYS,
        }
    }
}

fn word_key(bytes: &[u8]) -> u32 {
    bytes.iter().fold(0, |key, byte| key << SYMBOL_BITS | u32::from(SYMBOLS[usize::from(*byte)]))
}

fn number_key(digits: &[u8]) -> u32 {
    WORD_KEYS + digits.iter().fold(0, |value, digit| value * 10 + u32::from(digit - b'0')) / NUMBERS_A_KEY
}

/// The distinct keys of texts.
pub(super) struct KeySet(BitSet<{ KEYS as usize / 32 }>);

impl KeySet {
    pub(super) fn new() -> Self {
        KeySet(BitSet::new())
    }

    pub(super) fn add(&mut self, text: &[u8]) {
        self.add_as_written(text);
        if let Some(plain) = revealed(text) {
            self.add_as_written(&plain);
        }
    }

    fn add_as_written(&mut self, text: &[u8]) {
        let mut last = 0_u32;
        for (at, byte) in text.iter().enumerate() {
            last = last << SYMBOL_BITS | u32::from(SYMBOLS[usize::from(*byte)]);
            self.0.insert(last % WORD_KEYS);
            if last & SIX == SIX_DIGITS {
                self.0.insert(number_key(&text[at + 1 - NUMBER_DIGITS..=at]));
            }
        }
    }

    pub(super) fn count(&self, class: Class) -> usize {
        self.0.count(class.keys())
    }

    /// The keys of a class, ascending.
    pub(super) fn of(&self, class: Class) -> impl Iterator<Item = u32> + '_ {
        self.0.iter(class.keys())
    }

    pub(super) fn clear(&mut self) {
        self.0.clear();
    }
}

/// The lookups for one literal in an n-gram index, most selective first. A match has at least one key in each range. No
/// range spans two buckets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct KeyQuery(pub(super) Vec<RangeInclusive<u32>>);

impl KeyQuery {
    /// The keys of a literal, ignoring ASCII case. Returns `None` if it is shorter than three bytes, or has neither a
    /// letter nor six consecutive digits.
    pub(crate) fn of_literal(literal: &[u8]) -> Option<Self> {
        let literal = &literal[..literal.len().min(LITERAL_BYTES_MAX)];
        let is_letter = |byte: &&u8| !matches!(SYMBOLS[usize::from(**byte)], 0 | DIGIT);
        let word = |gram: &[u8]| {
            // A line ends with a newline, so any three symbols are followed by a fourth.
            let open = SYMBOL_BITS * (4 - gram.len() as u32);
            let first = word_key(gram) << open;
            (gram.iter().filter(is_letter).count(), first..=first + (1 << open) - 1)
        };
        let numbers = literal.windows(NUMBER_DIGITS).filter(|gram| gram.iter().all(u8::is_ascii_digit));
        let numbers = numbers.map(|gram| (NUMBER_DIGITS, number_key(gram)..=number_key(gram)));
        let mut asked: Vec<_> = numbers.chain(literal.windows(literal.len().clamp(3, 4)).map(word)).collect();
        // Keys of one letter are in most chunks: they are used only if there are no better ones.
        let least = asked.iter().map(|(weight, _)| *weight).max()?.clamp(1, 2);
        asked.retain(|(weight, _)| *weight >= least);
        asked.sort_by_key(|(weight, keys)| (std::cmp::Reverse(*weight), *keys.start()));
        asked.dedup();
        (!asked.is_empty())
            .then(|| KeyQuery(asked.into_iter().take(ASKED_MAX).map(|(_, keys)| keys).collect()))
    }
}
