//! The level of an entry, as a search sees it.
//!
//! It is the most severe of the levels that the stream's labels, the metadata and the line state. In the line, its format and its
//! header go before its fields. A priority that is only the default of an output counts if the line states no level and is
//! no crash. Without any priority, the first level word in the text decides.

mod crash;
mod fields;
mod header;
mod php;
mod priority;
mod reader;
#[cfg(test)]
mod tests;
mod visitor_fields;
mod words;

pub(crate) use self::header::Header;
pub(crate) use self::reader::LevelReader;
use crate::ast::CompareOp;
use crate::level::UNKNOWN;
use crate::severity::Severity;
use crate::stage::label_filter::holds;

/// The levels in ascending order. Four of them are more specific than their severity.
const WORDS: [&str; 12] = [
    UNKNOWN, "trace", "debug", "info", "notice", "warn", "error", "critical", "alert", "emerg", "fatal",
    "panic",
];
/// In a column, this precedes a level that comes from a word in the text.
const GUESSED: char = '?';
/// The same for a label such as `rsync error:`.
const LABELLED: char = '~';
/// The same for the level of a crash.
const CRASHED: char = '!';

/// An index into [`WORDS`]. The default is the unknown level.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Level(usize);

impl Level {
    const DEBUG: Level = Level(2);
    const INFO: Level = Level(3);
    const NOTICE: Level = Level(4);
    const WARN: Level = Level(5);
    const ERROR: Level = Level(6);
    const ALERT: Level = Level(8);
    const FATAL: Level = Level(10);

    pub(super) fn all() -> impl Iterator<Item = Self> {
        (0..WORDS.len()).map(Level)
    }

    pub(crate) fn of_word(word: &[u8]) -> Option<Self> {
        let word = if word.eq_ignore_ascii_case(b"emergency") { b"emerg" } else { word };
        Self::exactly(word).or_else(|| Severity::of_word(word).and_then(Self::of_severity))
    }

    fn exactly(word: &[u8]) -> Option<Self> {
        WORDS.iter().position(|known| known.as_bytes().eq_ignore_ascii_case(word)).map(Level)
    }

    fn of_severity(severity: Severity) -> Option<Self> {
        Self::exactly(severity.name().as_bytes())
    }

    pub(super) fn is_known(&self) -> bool {
        self.0 > 0
    }

    /// systemd gives `info` to all output of a unit, and `logger` sends `notice`.
    fn is_default_priority(self) -> bool {
        matches!(self, Level::INFO | Level::NOTICE)
    }

    pub(crate) fn word(self) -> &'static str {
        WORDS[self.0]
    }

    /// The value of `detected_level`.
    pub(crate) fn name(self) -> &'static str {
        Severity::of_word(self.word().as_bytes()).map_or(UNKNOWN, Severity::name)
    }

    /// Compares with the level in a search. `info` includes `notice`, but `notice` does not include `info`.
    pub(super) fn compares(self, op: CompareOp, wanted: Level) -> bool {
        let general = Self::exactly(self.name().as_bytes()).filter(|_| wanted.name() == wanted.word());
        self.is_known() == wanted.is_known() && holds(op, &general.unwrap_or(self), &wanted)
    }
}

/// The level of an entry, apart from its stream's labels.
#[derive(Clone, Copy, Debug)]
pub(crate) enum EntryLevel {
    Stated(Level),
    Guessed(Level),
    /// It comes from a [`Header::Label`].
    Labelled(Level),
    /// The entry reports a crash, and has no level of its own.
    Crashed(Level),
}

impl EntryLevel {
    /// The level in a stream whose labels state `of_stream`.
    pub(crate) fn in_stream(self, of_stream: Option<Level>) -> Level {
        match self {
            EntryLevel::Stated(level) => level.max(of_stream.unwrap_or_default()),
            EntryLevel::Guessed(level) => of_stream.unwrap_or(level),
            EntryLevel::Labelled(level) | EntryLevel::Crashed(level) => {
                of_stream.filter(|own| !own.is_default_priority()).unwrap_or(level)
            }
        }
    }

    /// Appends the value for a column.
    pub(crate) fn encode(self, out: &mut String) {
        out.extend(match self {
            EntryLevel::Stated(_) => None,
            EntryLevel::Guessed(_) => Some(GUESSED),
            EntryLevel::Labelled(_) => Some(LABELLED),
            EntryLevel::Crashed(_) => Some(CRASHED),
        });
        out.push_str(self.in_stream(None).word());
    }

    pub(crate) fn decode(value: &str) -> Self {
        let word: &str = value.trim_start_matches([GUESSED, LABELLED, CRASHED]);
        let level = Level::exactly(word.as_bytes()).unwrap_or_default();

        match value.chars().next() {
            Some(GUESSED) => EntryLevel::Guessed(level),
            Some(LABELLED) => EntryLevel::Labelled(level),
            Some(CRASHED) => EntryLevel::Crashed(level),
            _ => EntryLevel::Stated(level),
        }
    }
}
