//! A Bloom filter of the lines that have left the history.

/// The size of each of two generations, 2 MB.
const WORDS: usize = 1 << 18;
/// The number of lines in a generation. With more, false positives exceed 1 %. They only move a line by nanoseconds.
const LINES_MAX: usize = 1_000_000;

#[derive(Debug, Default)]
pub(super) struct ForgottenLines {
    generations: [Vec<u64>; 2],
    /// The number of lines that the first generation can still take.
    room: usize,
}

impl ForgottenLines {
    pub(super) fn insert(&mut self, hash: u64) {
        if self.room == 0 {
            self.generations.reverse();
            self.generations[0] = vec![0; WORDS];
            self.room = LINES_MAX;
        }

        self.room -= 1;
        self.generations[0][hash as usize % WORDS] |= bits(hash);
    }

    pub(super) fn contains(&self, hash: u64) -> bool {
        let mut words = self.generations.iter().filter_map(|words| words.get(hash as usize % WORDS));
        words.any(|word| !word & bits(hash) == 0)
    }
}

fn bits(hash: u64) -> u64 {
    [28, 34, 40, 46, 52, 58].iter().fold(0, |bits, shift| bits | (1 << ((hash >> shift) & 63)))
}
