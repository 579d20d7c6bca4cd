//! Combines the sources of an entry's level.

use super::fields::{self, BestField, first_field};
use super::priority::{self, Priority, is_from_journal};
use super::words::guess;
use super::{EntryLevel, Header, Level, php};
use crate::level::{LevelSources, USUAL_FIELDS};
use crate::stage::entry::EntryScratch;
use crate::stage::entry::general::GeneralScratch;
use crate::stage::extract::Flow;

/// Detects levels.
#[derive(Debug)]
pub(crate) struct LevelReader {
    /// The tenant's `log_level_fields`, unless they are the default. They go before the usual names.
    pub(super) own_names: Vec<String>,
    pub(super) scratch: GeneralScratch,
}

impl LevelReader {
    pub(crate) fn new(sources: Option<&LevelSources>) -> Self {
        let own = sources.map(LevelSources::fields).filter(|names| *names != USUAL_FIELDS);
        LevelReader { own_names: own.unwrap_or_default().to_vec(), scratch: GeneralScratch::default() }
    }

    /// The level that labels or metadata state.
    pub(crate) fn of_pairs(&self, pairs: &[(&str, &str)]) -> Option<Level> {
        fields::of_pairs(&self.own_names, pairs)
    }

    pub(crate) fn of_entry(
        &mut self,
        entry: &mut EntryScratch,
        line: &[u8],
        metadata: &[(&str, &str)],
    ) -> EntryLevel {
        entry.recognize(line, metadata);
        self.of_recognized(entry, line, metadata)
    }

    /// The level of the line that `entry` has just recognized.
    pub(crate) fn of_recognized(
        &mut self,
        entry: &mut EntryScratch,
        line: &[u8],
        metadata: &[(&str, &str)],
    ) -> EntryLevel {
        let priority: Priority = self.priority(entry, metadata);
        let level: EntryLevel = self.of_line(entry, line, priority);
        let mut level: EntryLevel = self.of_crash(entry, line, priority, level).unwrap_or(level);

        if let Some(priority) = priority::of_syslog_header(line) {
            level = EntryLevel::Stated(priority.max(level.in_stream(None)));
        }
        if !level.in_stream(None).is_known() {
            level = priority.default.or(priority.of_container).map_or(level, EntryLevel::Stated);
        }

        let is_logged_error: bool = entry.is_recognized && matches!(level, EntryLevel::Stated(Level::ERROR));
        is_logged_error
            .then(|| php::relayed_level(entry.event.message()))
            .flatten()
            .map_or(level, EntryLevel::Stated)
    }

    /// The fields of a document around the message count as they do if a sender makes them metadata.
    fn priority(&mut self, entry: &EntryScratch, metadata: &[(&str, &str)]) -> Priority {
        let mut priority = Priority::of_metadata(self.of_pairs(metadata), metadata);

        for document in entry.event.wrappers(&entry.formats).filter(|_| entry.is_recognized) {
            if let Some(level) = first_field(&self.own_names, document, &mut self.scratch) {
                priority.add_document(level, document);
            }
        }
        priority
    }

    /// The level of the line and of a chosen priority.
    fn of_line(&mut self, entry: &mut EntryScratch, line: &[u8], priority: Priority) -> EntryLevel {
        let LevelReader { own_names, scratch } = self;
        let EntryScratch { formats, event, plain, is_recognized, .. } = entry;
        let (line, is_recognized) = (plain.of(line), *is_recognized);

        let of_format = is_recognized.then(|| event.read_level(formats)).flatten().filter(Level::is_known);
        let header: Option<Header> = match of_format {
            Some(level) => Some(Header::Column(level)),
            None if is_recognized => event.text_without_format(formats).and_then(Header::read),
            None => Header::read(line),
        };
        if let Some(Header::Column(level)) = header {
            return EntryLevel::Stated(level.max(priority.chosen.unwrap_or_default()));
        }

        // A document from the journal has the default priority as a field.
        let stated = |of_fields: Option<Level>| {
            let own = of_fields.filter(|level| priority.default != Some(*level) || !is_from_journal(line));
            let label = header.map(|label| EntryLevel::Labelled(label.level()));

            own.max(priority.chosen).map(EntryLevel::Stated).or(label)
        };
        let may_guess: bool = priority.default.is_none();

        let of_fields = first_field(own_names, line, scratch);
        let guessed = if may_guess && stated(of_fields).is_none() { guess(line) } else { None };
        // Captures are expensive, and most lines have no level that they could hide.
        if !is_recognized || of_fields.or(guessed).is_none() && !event.has_inner_pairs() {
            return stated(of_fields).unwrap_or(EntryLevel::Guessed(guessed.unwrap_or_default()));
        }

        event.read_level_sources(formats);
        let mut best = BestField::default();
        event
            .level_pairs(formats)
            .find(|(name, value, syntax)| best.add(own_names, name, value, *syntax) == Flow::Done);

        stated(best.level()).unwrap_or_else(|| {
            let guessed = may_guess.then(|| event.uncaptured_texts(formats).find_map(guess));
            EntryLevel::Guessed(guessed.flatten().unwrap_or_default())
        })
    }
}
