//! Gives a level to a crash that has none of its own.

use super::fields::first_field;
use super::priority::{Priority, is_from_journal};
use super::words::guess;
use super::{EntryLevel, Header, Level, LevelReader};
use crate::exception;
use crate::stage::entry::EntryScratch;
use crate::stage::entry::general::{self, GeneralScratch};
use crate::stage::extract::Flow;

impl LevelReader {
    /// The level of the recognized line if it is such a crash. `usual` is the level that it has otherwise.
    pub(super) fn of_crash(
        &mut self,
        entry: &mut EntryScratch,
        line: &[u8],
        priority: Priority,
        usual: EntryLevel,
    ) -> Option<EntryLevel> {
        let LevelReader { own_names, scratch } = self;
        let EntryScratch { formats, event, plain, is_recognized, .. } = entry;
        let is_stated_error: bool = matches!(usual, EntryLevel::Stated(level) if level >= Level::ERROR);

        // PHP's own level is lost in the error log of a web server.
        if usual.in_stream(None) == Level::ERROR
            && exception::is_uncaught(if *is_recognized { event.message() } else { plain.of(line) })
        {
            return Some(EntryLevel::Crashed(Level::ERROR));
        }

        // A known program may quote a visitor, and its format says whether it reports a failure.
        if priority.chosen.is_some()
            || is_stated_error
            || *is_recognized && event.is_from_known_program(formats)
        {
            return None;
        }

        let text: &[u8] = if *is_recognized { event.message() } else { plain.of(line) }.trim_ascii_end();
        let inner: Option<Vec<u8>> = output_in_document(text, usual, scratch);
        let text: &[u8] = inner.as_deref().unwrap_or(text);
        let first: &[u8] = text[..memchr::memchr(b'\n', text).unwrap_or(text.len())].trim_ascii();

        let starts_crash: bool = exception::starts_crash(first);
        if !starts_crash && exception::find(text).is_none() {
            return None;
        }

        // The text of an exception can have any word, as in `ValueError: no debug port`.
        let word: Option<Level> = Header::read(first).map(Header::level).or_else(|| guess(first));
        let word: Option<Level> = word.filter(|level| !starts_crash || *level > Level::ERROR);
        let has_level: bool = word.is_some_and(|level| level < Level::ERROR)
            || !starts_crash && first_field(own_names, first, scratch).is_some()
            || *is_recognized && event.read_level(formats).is_some_and(|level| level.is_known());

        (!has_level).then_some(EntryLevel::Crashed(word.unwrap_or(Level::ERROR)))
    }
}

/// The output of a program that a shipper has put into a document, if that has no level or the journal's priority `info`.
fn output_in_document(text: &[u8], usual: EntryLevel, scratch: &mut GeneralScratch) -> Option<Vec<u8>> {
    let is_output: bool = text.starts_with(b"{")
        && match usual {
            EntryLevel::Stated(level) => level == Level::INFO && is_from_journal(text),
            _ => true,
        };
    let mut output: Option<Vec<u8>> = None;

    if is_output {
        general::scan(text, 0, &[], scratch, &mut |mut field| {
            output = matches!(field.name, "MESSAGE" | "message" | "log").then(|| field.value().to_vec());
            if output.is_some() { Flow::Done } else { Flow::Continue }
        });
    }
    output
}
