//! Remembers the result of parsing a line for the other lines of its *kind*, also in later blocks.
//!
//! Entries are of one kind if they differ only in digits that [decide nothing](crate::digits). They have the same format, level,
//! message and shape, and their fields are at the same places. JSON has no kinds, because the scanner predicts its keys.

use std::collections::HashMap;
use std::sync::Arc;

use foldhash::fast::RandomState;
use xxhash_rust::xxh3::xxh3_64;

use super::effect::Effect;
use super::table::ValueSources;
use crate::digits::{self, Conditions, Recording};
use crate::level::LevelSources;

/// A longer entry is always parsed. Recording its pairs would take too long.
const ENTRY_BYTES_MAX: usize = 4096;
/// The number of recordings for entries that differ only in their digits. Each such entry is tested against all of them.
const VARIANTS_MAX: u8 = 8;
/// Many lines occur only once or twice, so an entry is recorded after this many like it.
const UNRECORDED_LINES: u8 = 2;
/// The number of unrecorded entries that are counted. The counts then start again.
const UNRECORDED_MAX: usize = 28_000;
/// A recording costs about as much as two known lines save. Those beyond this many in a block must have paid for themselves.
const FREE_RECORDINGS: isize = 64;
const RECORDING_COST: isize = 2;
/// The memory of the kinds at which recording stops. They are then forgotten before the next block.
const MEMORY_BYTES_MAX: usize = 4 << 20;
/// The memory of a kind's entry in the map and of its allocations, apart from their contents.
const KIND_OVERHEAD_BYTES: usize = 512;
/// It separates the parts of an entry, which are UTF-8.
const SEPARATOR: u8 = 0xff;

/// What the lines of one kind share.
#[derive(Debug)]
pub(super) struct Kind {
    pub(super) level: String,
    pub(super) message: String,
    pub(super) sources: ValueSources,
}

/// The entries that differ only in their digits.
#[derive(Debug)]
struct Variants {
    /// Their text with zeros.
    blanked: Vec<u8>,
    recordings: u8,
    /// Each with an index into [`LineKinds::all`].
    known: Vec<(Conditions, usize)>,
}

/// What to do with a line.
pub(super) enum Plan {
    Parse,
    /// Parse it, and then call [`LineKinds::add`].
    Record(Recording),
    /// Use the kind with this index.
    Repeat(usize),
}

/// The kinds of lines that earlier blocks had. They take a few megabytes at most.
#[derive(Debug, Default)]
pub struct LineKinds {
    /// Each with an index into `effects`.
    pub(super) all: Vec<(Kind, usize)>,
    pub(super) effects: Vec<Arc<Effect>>,
    /// The settings with which the levels were read.
    levels: Option<LevelSources>,
    /// The keys of the first two maps are hashes of the text with zeros. No map is ever iterated.
    variants: HashMap<u64, Variants, RandomState>,
    unrecorded: HashMap<u64, u8, RandomState>,
    effect_indexes: HashMap<Arc<Effect>, usize, RandomState>,
    memory_bytes: usize,
    /// The lines of this block that were not parsed, less the cost of its recordings.
    savings: isize,
    /// The current entry if it has metadata, its text with zeros, and the hash of that.
    joined: Vec<u8>,
    blanked: Vec<u8>,
    hash: u64,
}

impl LineKinds {
    /// Starts a block.
    pub(super) fn start(mut self, levels: Option<&LevelSources>) -> Self {
        if self.levels.as_ref() != levels || self.memory_bytes >= MEMORY_BYTES_MAX {
            self = LineKinds { levels: levels.cloned(), ..LineKinds::default() };
        }

        self.savings = FREE_RECORDINGS * RECORDING_COST;
        self
    }

    pub(super) fn levels(&self) -> Option<&LevelSources> {
        self.levels.as_ref()
    }

    /// Makes an entry the current one.
    pub(super) fn plan(&mut self, line: &str, metadata: &[(&str, &str)]) -> Plan {
        let line: &[u8] = line.as_bytes();
        let others = || metadata.iter().flat_map(|(name, value)| [name.as_bytes(), value.as_bytes()]);
        if line.trim_ascii_start().starts_with(b"{")
            || line.len() + others().map(<[u8]>::len).sum::<usize>() > ENTRY_BYTES_MAX
        {
            return Plan::Parse;
        }

        let entry: &[u8] = if metadata.is_empty() {
            line
        } else {
            line.clone_into(&mut self.joined);
            for part in others() {
                self.joined.push(SEPARATOR);
                self.joined.extend_from_slice(part);
            }
            &self.joined
        };
        blank(entry, &mut self.blanked);
        self.hash = xxh3_64(&self.blanked);

        let variants: Option<&Variants> = self.variants.get(&self.hash);
        if variants.is_some_and(|variants| variants.blanked != self.blanked) {
            return Plan::Parse;
        }

        let mut known = variants.into_iter().flat_map(|variants| &variants.known);
        if let Some((_, kind)) = known.find(|(conditions, _)| conditions.hold_for(entry)) {
            self.savings += 1;
            return Plan::Repeat(*kind);
        }

        let is_due: bool = match variants {
            Some(variants) => variants.recordings < VARIANTS_MAX,
            None => self.count_unrecorded() > UNRECORDED_LINES,
        };
        if !is_due || self.savings < RECORDING_COST || self.memory_bytes >= MEMORY_BYTES_MAX {
            return Plan::Parse;
        }

        self.count_recording();
        let recording = Recording::start([line].into_iter().chain(others()));
        report_names_and_escapes(line, metadata);
        Plan::Record(recording)
    }

    /// Returns the number of entries like the current one so far.
    fn count_unrecorded(&mut self) -> u8 {
        if self.unrecorded.len() == UNRECORDED_MAX {
            self.unrecorded.clear();
        }

        let count: &mut u8 = self.unrecorded.entry(self.hash).or_default();
        *count = count.saturating_add(1);
        *count
    }

    fn count_recording(&mut self) {
        let new = || Variants { blanked: self.blanked.clone(), recordings: 0, known: Vec::new() };

        self.variants.entry(self.hash).or_insert_with(new).recordings += 1;
        self.savings -= RECORDING_COST;
        self.memory_bytes += KIND_OVERHEAD_BYTES + self.blanked.len();
    }

    /// Ends the recording of the current entry. Returns the index of its kind, unless the recording has failed.
    pub(super) fn add(&mut self, recording: Recording, kind: Kind, effect: Effect) -> Option<usize> {
        let variants = self.variants.get_mut(&self.hash).expect("the entry was planned");
        let Some(conditions) = recording.finish() else {
            // The next attempt would most likely fail too.
            variants.recordings = VARIANTS_MAX;
            return None;
        };

        let effect: usize = *self.effect_indexes.entry(Arc::new(effect)).or_insert_with_key(|effect| {
            self.memory_bytes += effect.memory_bytes();
            self.effects.push(effect.clone());
            self.effects.len() - 1
        });

        self.memory_bytes += conditions.memory_bytes() + kind.message.len() + kind.sources.memory_bytes();
        variants.known.push((conditions, self.all.len()));
        self.all.push((kind, effect));
        Some(self.all.len() - 1)
    }
}

/// Replaces the contents of `out` with a text that has zeros for its digits.
fn blank(text: &[u8], out: &mut Vec<u8>) {
    text.clone_into(out);

    out.iter_mut().for_each(|byte| *byte = if byte.is_ascii_digit() { b'0' } else { *byte });
}

/// Many parsers read names and decode escapes, also in copies, so their digits are reported once for all of them.
fn report_names_and_escapes(line: &[u8], metadata: &[(&str, &str)]) {
    metadata.iter().for_each(|(name, _)| digits::read(name.as_bytes()));

    let mut word_start: usize = 0;
    for (at, byte) in line.iter().enumerate() {
        match byte {
            ..=b' ' => word_start = at + 1,
            b'=' => digits::read(&line[std::mem::replace(&mut word_start, at + 1)..at]),
            _ => {}
        }
    }

    for text in [line].into_iter().chain(metadata.iter().map(|(_, value)| value.as_bytes())) {
        for at in memchr::memchr3_iter(0x1b, b'\\', b'#', text) {
            match &text[at..] {
                // Without a color code, other bytes become neighbors.
                [0x1b, ..] | [b'\\', b'u' | b'U' | b'x', ..] | [_, b'0', b'3', b'3', b'[', ..] => {
                    digits::give_up()
                }
                [_, rest @ ..] if rest.len() >= 3 && rest[..3].iter().all(u8::is_ascii_digit) => {
                    digits::classify(&rest[0], |digit| digit == b'0');
                    digits::read(if rest[0] == b'0' { &rest[..3] } else { &[] });
                }
                _ => {}
            }
        }
    }
}
