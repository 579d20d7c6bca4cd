//! Selects the n-grams of a text that a Bloom filter stores, and hashes them to 18-bit numbers.
//!
//! The text is converted to ASCII lower case. Identifier bytes are `-./0-9:` (0x2D to 0x3A) and `a` to `f`. A position
//! is an *identifier position* if its four bytes are identifier bytes and include a digit. An n-gram that contains a
//! newline is ignored, so n-grams never span lines.
//!
//! - An identifier position contributes its 6-gram if six identifier bytes start there, and otherwise nothing.
//! - Every other position contributes its 4-gram.
//!
//! Identifiers need longer n-grams because a chunk of logs contains all 10,000 4-grams of digits. Each n-gram has two
//! hashes, because a short search term has few n-grams and would pass a third of all filters by chance with one hash
//! each. What a position contributes depends only on the six bytes that start there. A line that contains a literal
//! therefore has all of the literal's hashes, and there are no false negatives.
//!
//! First-generation filters contain only **sampled** n-grams, and their readers look up only those. Sampling uses one
//! hash per n-gram, and of two adjacent 6-grams only the one with the smaller hash. These hashes are a subset of the
//! full set, so either reader can use either generation.

use super::bitset::BitSet;
use super::hidden_words::revealed;

/// The number of bits in an n-gram's hash.
pub(crate) const GRAM_BITS: u32 = 18;
/// The number of possible hashes.
pub(crate) const GRAMS: usize = 1 << GRAM_BITS;
/// The placeholder for a position without an n-gram, so that the storing loop needs no branch.
const NOTHING: u32 = GRAMS as u32;

/// The number of positions processed together: enough to vectorize, and few enough to fit in the L1 cache.
const TILE: usize = 512;
/// The number of following bytes that a position's hash depends on, rounded up.
const BEYOND: usize = 8;

/// Positions four bytes apart are computed together, because their n-grams are consecutive words in memory.
const PHASES: usize = 4;
const PHASE: usize = TILE / PHASES;

const IDENTIFIER: u8 = 1;
const DIGIT: u8 = 2;
const NEWLINE: u8 = 4;

// Odd multipliers with well-distributed bits, from the golden ratio, MurmurHash3 and xxHash.
const FOUR: u32 = 0x9E37_79B1;
const SIX_LOW: u32 = 0x85EB_CA6B;
const SIX_HIGH: u32 = 0xC2B2_AE35;
const AGAIN: u32 = 0x27D4_EB2F;
const FOUR_OTHER: u32 = 0x1656_67B1;
const SIX_OTHER: u32 = 0xCC9E_2D51;

/// The distinct hashes of a chunk's n-grams. The set takes 32 KiB.
#[derive(Clone)]
pub(crate) struct GramSet(BitSet<{ NOTHING as usize / 32 + 1 }>);

impl GramSet {
    pub(crate) fn new() -> Self {
        GramSet(BitSet::new())
    }

    pub(crate) fn distinct(&self) -> usize {
        self.0.count(0..NOTHING)
    }

    /// The hashes, in ascending order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = u32> + '_ {
        self.0.iter(0..NOTHING)
    }

    /// Adds both hashes of each n-gram of a text.
    pub(crate) fn add(&mut self, text: &[u8]) {
        for text in [text].into_iter().chain(revealed(text).as_deref()) {
            for_each::<false>(text, |number| self.0.insert(number));
        }
    }

    /// Adds the hashes of the sampled n-grams of a text.
    pub(crate) fn add_sampled(&mut self, text: &[u8]) {
        for text in [text].into_iter().chain(revealed(text).as_deref()) {
            for_each::<true>(text, |number| self.0.insert(number));
        }
    }
}

/// Both hashes of each n-gram of a short text, sorted and deduplicated.
pub(crate) fn numbers(text: &[u8]) -> Box<[u32]> {
    listed::<false>(text)
}

/// The hashes of the sampled n-grams of a short text, sorted and deduplicated.
pub(crate) fn sampled_numbers(text: &[u8]) -> Box<[u32]> {
    listed::<true>(text)
}

fn listed<const SAMPLED: bool>(text: &[u8]) -> Box<[u32]> {
    let mut numbers = Vec::new();
    for_each::<SAMPLED>(text, |number| numbers.extend((number != NOTHING).then_some(number)));
    numbers.sort_unstable();
    numbers.dedup();
    numbers.into()
}

/// Calls `found` with the hashes of each position, in no particular order. The code is compiled twice, because its
/// loops vectorize to 8 lanes with AVX2, but poorly on baseline x86-64, which has no 32-bit vector multiplication.
fn for_each<const SAMPLED: bool>(text: &[u8], found: impl FnMut(u32)) {
    #[cfg(target_arch = "x86_64")]
    if is_x86_feature_detected!("avx2") && is_x86_feature_detected!("bmi2") {
        // SAFETY: the CPU features that `tiles_avx2` needs were just detected.
        return unsafe { tiles_avx2::<SAMPLED>(text, found) };
    }
    tiles::<SAMPLED>(text, found);
}

#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx2,bmi2")]
fn tiles_avx2<const SAMPLED: bool>(text: &[u8], found: impl FnMut(u32)) {
    tiles::<SAMPLED>(text, found);
}

#[inline(always)]
fn tiles<const SAMPLED: bool>(text: &[u8], mut found: impl FnMut(u32)) {
    let (mut tile, mut numbers) = (Tile::new(), [[NOTHING; PHASE]; 2]);
    for at in (0..text.len()).step_by(TILE) {
        tile.load::<SAMPLED>(&text[at..]);
        for phase in 0..PHASES {
            tile.numbers::<SAMPLED>(phase, &mut numbers);
            for number in numbers[..if SAMPLED { 1 } else { 2 }].as_flattened() {
                found(*number);
            }
        }
    }
}

/// A run of positions in a text. Each mask byte is all ones or all zeros.
struct Tile {
    lower: [u8; TILE + BEYOND],
    classes: [u8; TILE + BEYOND],
    /// The positions that contribute a 6-gram.
    is_six: [u8; TILE + BEYOND],
    /// The positions that contribute no n-gram.
    is_nothing: [u8; TILE + BEYOND],
}

impl Tile {
    fn new() -> Self {
        let zeros = [0; TILE + BEYOND];
        Tile { lower: zeros, classes: zeros, is_six: zeros, is_nothing: zeros }
    }

    /// Loads the first positions of a text.
    #[inline(always)]
    fn load<const SAMPLED: bool>(&mut self, text: &[u8]) {
        let Tile { lower, classes, is_six, is_nothing } = self;
        let length = text.len().min(TILE + BEYOND);
        lower[..length].copy_from_slice(&text[..length]);
        lower[length..].fill(b'\n');
        for n in 0..TILE + BEYOND {
            lower[n] = lower[n].to_ascii_lowercase();
            classes[n] = class(lower[n]);
        }
        for n in 0..TILE {
            let all = classes[n] & classes[n + 1] & classes[n + 2] & classes[n + 3];
            let later = classes[n + 1] | classes[n + 2] | classes[n + 3];
            let identifier = all & ((classes[n] | later) >> 1) & IDENTIFIER;
            // Whether six identifier bytes also start at the next position.
            let next = if SAMPLED { classes[n + 6] & ((later | classes[n + 4]) >> 1) } else { IDENTIFIER };
            let six = identifier & classes[n + 4] & classes[n + 5] & next;
            is_six[n] = six.wrapping_neg();
            is_nothing[n] =
                u8::from(((classes[n] | later) & NEWLINE) | (identifier ^ six) != 0).wrapping_neg();
        }
    }

    /// Computes both hashes for every fourth position, starting at `phase`.
    #[inline(always)]
    fn numbers<const SAMPLED: bool>(&self, phase: usize, [one, other]: &mut [[u32; PHASE]; 2]) {
        let [fours, next, third, fourth] = [0, 1, 2, 3].map(|offset| words(&self.lower, phase + offset));
        let (is_six, is_nothing) = (words(&self.is_six, phase), words(&self.is_nothing, phase));
        let word = u32::from_le_bytes;
        let mask = |masks: [u8; 4]| (i32::from_le_bytes(masks) << 24 >> 31) as u32;
        let hash = |low, high| word(low).wrapping_mul(SIX_LOW) ^ word(high).wrapping_mul(SIX_HIGH);
        for n in 0..PHASE {
            let (is_six, is_nothing) = (mask(is_six[n]), mask(is_nothing[n]));
            let pick = |six: u32, four: u32| {
                (six & is_six | four & !is_six) >> (32 - GRAM_BITS) & !is_nothing | NOTHING & is_nothing
            };
            let (four, six) = (word(fours[n]), hash(fours[n], third[n]));
            let least = if SAMPLED { six.min(hash(next[n], fourth[n])) } else { six };
            one[n] = pick((least ^ least >> 15).wrapping_mul(AGAIN), four.wrapping_mul(FOUR));
            if !SAMPLED {
                other[n] = pick((six ^ six >> 13).wrapping_mul(SIX_OTHER), four.wrapping_mul(FOUR_OTHER));
            }
        }
    }
}

#[inline(always)]
fn words(bytes: &[u8; TILE + BEYOND], from: usize) -> &[[u8; 4]; PHASE] {
    bytes[from..].as_chunks().0.first_chunk().expect("a tile has bytes beyond its positions")
}

#[inline(always)]
fn class(byte: u8) -> u8 {
    let digit = byte.wrapping_sub(b'0') < 10;
    let identifier = byte.wrapping_sub(b'-') <= b':' - b'-' || byte.wrapping_sub(b'a') <= b'f' - b'a';
    (if identifier { IDENTIFIER } else { 0 })
        | (if digit { DIGIT } else { 0 })
        | (if byte == b'\n' { NEWLINE } else { 0 })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::collection::vec;
    use proptest::prelude::{any, prop, prop_assert, prop_assert_eq, proptest};

    use super::{GRAM_BITS, GramSet, IDENTIFIER, NOTHING, class, numbers, sampled_numbers, tiles};

    const TOP: u32 = 32 - GRAM_BITS;

    /// A reference implementation of the rules in the module documentation. Returns the sampled hashes and all hashes.
    fn by_the_book(text: &[u8]) -> (BTreeSet<u32>, BTreeSet<u32>) {
        let text = text.to_ascii_lowercase();
        let identifier_bytes = |at: usize, n: usize| {
            text.get(at..at + n).is_some_and(|gram| gram.iter().all(|byte| class(*byte) & IDENTIFIER != 0))
        };
        let identifier_position =
            |at: usize| identifier_bytes(at, 4) && text[at..at + 4].iter().any(u8::is_ascii_digit);
        let word = |at: usize| u32::from_le_bytes([text[at], text[at + 1], text[at + 2], text[at + 3]]);
        let six =
            |at: usize| word(at).wrapping_mul(super::SIX_LOW) ^ word(at + 2).wrapping_mul(super::SIX_HIGH);
        let (mut sampled, mut numbers) = (BTreeSet::new(), BTreeSet::new());
        let number = |six: u32| (six ^ six >> 15).wrapping_mul(super::AGAIN) >> TOP;
        for at in 0..text.len().saturating_sub(3) {
            if text[at..at + 4].contains(&b'\n') {
                continue;
            }
            if !identifier_position(at) {
                let four = word(at).wrapping_mul(super::FOUR) >> TOP;
                sampled.insert(four);
                numbers.extend([four, word(at).wrapping_mul(super::FOUR_OTHER) >> TOP]);
            } else if identifier_bytes(at, 6) {
                let other = (six(at) ^ six(at) >> 13).wrapping_mul(super::SIX_OTHER) >> TOP;
                numbers.extend([number(six(at)), other]);
                if identifier_position(at + 1) && identifier_bytes(at + 1, 6) {
                    sampled.insert(number(six(at).min(six(at + 1))));
                }
            }
        }
        (sampled, numbers)
    }

    fn grams(text: &[u8]) -> (BTreeSet<u32>, BTreeSet<u32>) {
        (BTreeSet::from_iter(sampled_numbers(text)), BTreeSet::from_iter(numbers(text)))
    }

    #[test]
    fn lengths_around_a_tile_follow_the_book() {
        let text: Vec<u8> = b"GET /api/10.0.0.17:8080 id=4fe1c0de77 done\n".repeat(60);
        for length in (0..40).chain(500..540).chain(1_020..1_060) {
            assert_eq!(grams(&text[..length]), by_the_book(&text[..length]), "length {length}");
        }
    }

    #[test]
    fn a_set_holds_what_the_book_says_whatever_the_processor_can() {
        let text: Vec<u8> =
            (0..4_000).flat_map(|n| format!("line {n} of block {:x}\n", n * 7_919).into_bytes()).collect();
        let (mut sampled, mut all, mut portable) = (GramSet::new(), GramSet::new(), BTreeSet::new());
        sampled.add_sampled(&text);
        all.add(&text);
        tiles::<false>(&text, |number| portable.extend((number != NOTHING).then_some(number)));
        assert_eq!((sampled.iter().collect(), all.iter().collect()), by_the_book(&text));
        assert_eq!((portable.len(), Vec::from_iter(portable)), (all.distinct(), all.iter().collect()));
    }

    proptest! {
        #[test]
        fn any_text_follows_the_book(text in vec(any::<u8>(), 0..600)) {
            prop_assert_eq!(grams(&text), by_the_book(&text));
        }

        #[test]
        fn identifier_like_text_follows_the_book(text in "[0-9a-gA-G.:\\-/ \n]{0,600}") {
            prop_assert_eq!(grams(text.as_bytes()), by_the_book(text.as_bytes()));
        }

        #[test]
        fn a_substring_counts_nothing_that_the_line_does_not(
            line in "[0-9a-gA-G.:\\-/ xyz]{8,80}", start in any::<prop::sample::Index>(), length in 1_usize..80,
        ) {
            let start = start.index(line.len());
            let part = &line.as_bytes()[start..line.len().min(start + length)];
            let (all, (sampled, numbers)) = (grams(line.as_bytes()).1, grams(part));
            prop_assert!(numbers.is_subset(&all));
            prop_assert!(sampled.iter().all(|gram| all.contains(gram)), "a reader of the first generation asks these");
        }

        #[test]
        fn eight_bytes_always_count(literal in "[ -~]{8,20}") {
            prop_assert!(!grams(literal.as_bytes()).0.is_empty());
        }
    }
}
