//! The tokens for parts of values, with which a search for a word or an ID skips chunks. They ignore case.
//!
//! | token | for |
//! | --- | --- |
//! | the text in lower case | each ID: a run of at least 16 hexadecimal digits, or of such digits and hyphens |
//! | 0xFF, `l`, has hyphens u8, n u8 | each ID that is longer than n, for each n in `ID_LENGTHS` |
//! | 0xFF, `t`, trigram u16 | each three letters in a row that are not all hexadecimal digits |
//! | 0xFF, `*` | a chunk whose trigrams are not listed |

use super::hash_bytes;

/// The usual lengths of IDs.
const ID_LENGTHS: [u8; 6] = [16, 24, 32, 36, 40, 64];
/// A chunk may have this many trigrams, and one more for every eight values. Random text would exclude nothing.
const TRIGRAMS_MIN: usize = 1024;
/// The maximum number of lookups for one literal.
const LOOKUPS_MAX: usize = 8;
const UNLISTED: &[u8] = b"\xff*";
/// The characters outside ASCII that a search reads as letters of ASCII.
const HIDDEN_LETTERS: [char; 2] = ['İ', '\u{212a}'];

fn trigrams(text: &[u8]) -> impl Iterator<Item = u16> {
    let is_word =
        |three: &&[u8]| !three.iter().all(u8::is_ascii_hexdigit) && three.iter().all(u8::is_ascii_alphabetic);
    text.windows(3)
        .filter(is_word)
        .map(|three| three.iter().fold(0, |gram, letter| gram << 5 | u16::from(letter & 31)))
}

/// The IDs in a text, and whether each has hyphens.
fn ids(text: &[u8]) -> impl Iterator<Item = (&[u8], bool)> {
    let is_long = |run: &&[u8]| run.len() >= usize::from(ID_LENGTHS[0]);
    text.split(|byte| !byte.is_ascii_hexdigit() && *byte != b'-').filter(is_long).flat_map(move |run| {
        let plain = run.split(|byte| *byte == b'-').filter(is_long).map(|id| (id, false));
        plain.chain(run.contains(&b'-').then_some((run, true)))
    })
}

fn trigram_token(gram: u16) -> u64 {
    let [low, high] = gram.to_le_bytes();
    hash_bytes(&[0xff, b't', low, high])
}

fn longer_token(has_hyphens: bool, length: u8) -> u64 {
    hash_bytes(&[0xff, b'l', u8::from(has_hyphens), length])
}

/// Collects the tokens of one chunk.
pub(super) struct ChunkParts {
    /// One bit for each trigram.
    seen: [u64; 512],
    trigrams: Vec<u16>,
    has_hidden_letter: bool,
    /// The longest ID without and with hyphens.
    longest: [usize; 2],
}

impl ChunkParts {
    pub(super) fn new() -> Self {
        ChunkParts { seen: [0; 512], trigrams: Vec::new(), has_hidden_letter: false, longest: [0; 2] }
    }

    /// Adds a value, whose own hash the caller adds.
    pub(super) fn add(&mut self, value: &str, hashes: &mut Vec<u64>) {
        self.has_hidden_letter |= !value.is_ascii() && value.contains(HIDDEN_LETTERS);
        for (id, has_hyphens) in ids(value.as_bytes()) {
            let longest = &mut self.longest[usize::from(has_hyphens)];
            *longest = id.len().max(*longest);
            if id.len() == value.len() && !id.iter().any(u8::is_ascii_uppercase) {
                return;
            }
            hashes.push(hash_bytes(&id.to_ascii_lowercase()));
        }
        for gram in trigrams(value.as_bytes()) {
            let (word, bit) = (&mut self.seen[usize::from(gram / 64)], 1 << (gram % 64));
            self.trigrams.extend((*word & bit == 0).then_some(gram));
            *word |= bit;
        }
    }

    pub(super) fn finish(self, hashes: &mut Vec<u64>) {
        match self.has_hidden_letter || self.trigrams.len() > TRIGRAMS_MIN + hashes.len() / 8 {
            true => hashes.push(hash_bytes(UNLISTED)),
            false => hashes.extend(self.trigrams.into_iter().map(trigram_token)),
        }
        for (has_hyphens, longest) in [false, true].into_iter().zip(self.longest) {
            let exceeded = ID_LENGTHS.into_iter().filter(|length| usize::from(*length) < longest);
            hashes.extend(exceeded.map(|length| longer_token(has_hyphens, length)));
        }
    }
}

/// A chunk with a value that contains the literal has a token of each pair.
pub(super) fn required(literal: &str) -> impl Iterator<Item = [u64; 2]> {
    let of_ids = ids(literal.as_bytes()).filter_map(|(id, has_hyphens)| {
        let length = ID_LENGTHS.into_iter().rfind(|length| usize::from(*length) <= id.len())?;
        Some([hash_bytes(&id.to_ascii_lowercase()), longer_token(has_hyphens, length)])
    });
    let of_words = trigrams(literal.as_bytes()).step_by(1 + literal.len() / (2 * LOOKUPS_MAX));
    of_ids.chain(of_words.map(|gram| [trigram_token(gram), hash_bytes(UNLISTED)])).take(LOOKUPS_MAX)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::proptest;

    use super::{ChunkParts, hash_bytes, required};

    fn may_contain(value: &str, literal: &str) -> bool {
        let (mut parts, mut hashes) = (ChunkParts::new(), vec![hash_bytes(value.as_bytes())]);
        parts.add(value, &mut hashes);
        parts.finish(&mut hashes);
        required(literal).all(|pair| pair.iter().any(|token| hashes.contains(token)))
    }

    #[test]
    fn other_words_and_ids_are_excluded() {
        let value = "checkout 4bf92f3577b34da6a3ce929d0e0e4736 123e4567-e89b-12d3-a456-426614174000";
        for literal in ["timeout", "5bf92f3577b34da6a3ce929d0e0e4736", "223e4567-e89b-12d3-a456-426614174000"]
        {
            assert!(!may_contain(value, literal), "{literal}");
        }
    }

    proptest! {
        #[test]
        fn every_part_of_a_value_is_found(
            value in "([0-9a-f]{4,20}|[A-F]|-|[a-zK\u{212a} ]{1,4}){1,8}",
            skip in 0..9_usize,
            take in 1..70_usize
        ) {
            assert!(may_contain(&value, &value.to_lowercase().chars().skip(skip).take(take).collect::<String>()));
        }
    }
}
