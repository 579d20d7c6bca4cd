//! A fixed-size set of small integers, with one bit for each.

use std::ops::Range;

const WORD_BITS: u32 = u32::BITS;

/// A set of numbers below `32 × WORDS`. One byte per number would need fewer instructions to set, but would not fit in
/// the CPU caches.
#[derive(Clone)]
pub(super) struct BitSet<const WORDS: usize>(Box<[u32; WORDS]>);

impl<const WORDS: usize> BitSet<WORDS> {
    pub(super) fn new() -> Self {
        BitSet(vec![0; WORDS].into_boxed_slice().try_into().expect("it has the array's length"))
    }

    #[inline(always)]
    pub(super) fn insert(&mut self, number: u32) {
        self.0[(number / WORD_BITS) as usize] |= 1 << (number % WORD_BITS);
    }

    pub(super) fn clear(&mut self) {
        self.0.fill(0);
    }

    /// Counts the members in a range whose ends are multiples of 32.
    pub(super) fn count(&self, range: Range<u32>) -> usize {
        self.words(&range).iter().map(|word| word.count_ones() as usize).sum()
    }

    /// Iterates in ascending order over the members in a range whose ends are multiples of 32.
    pub(super) fn iter(&self, range: Range<u32>) -> impl Iterator<Item = u32> + '_ {
        self.words(&range).iter().zip(range.step_by(WORD_BITS as usize)).flat_map(|(word, first)| {
            let mut left = *word;
            std::iter::from_fn(move || {
                let bit = (left != 0).then(|| left.trailing_zeros())?;
                left &= left - 1;
                Some(first + bit)
            })
        })
    }

    fn words(&self, range: &Range<u32>) -> &[u32] {
        assert!(range.start.is_multiple_of(WORD_BITS) && range.end.is_multiple_of(WORD_BITS));
        &self.0[(range.start / WORD_BITS) as usize..(range.end / WORD_BITS) as usize]
    }
}
