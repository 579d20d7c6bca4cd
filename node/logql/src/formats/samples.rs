//! Checks the samples of a definition, which are its test.

use toml::Spanned;

use super::definition::{FormatError, Sample};
use super::event::Event;
use super::format::Format;
use super::set::Formats;
use crate::search::level::Level;

impl Format {
    /// Checks that each sample has its expected values if the format is added to the built-in ones.
    ///
    /// # Errors
    /// The first difference.
    pub fn check_samples(&self) -> Result<(), FormatError> {
        self.check_samples_with(&Formats::with_custom(&[self.source()])?)
    }

    /// Like [`Self::check_samples`], with a set that contains the format.
    pub(super) fn check_samples_with(&self, formats: &Formats) -> Result<(), FormatError> {
        let mut event = Event::default();

        self.definition.samples.iter().try_for_each(|sample| {
            formats.read(sample.line.get_ref().as_bytes(), &mut event);
            self.compare(sample, &event, formats)
        })
    }

    fn compare(&self, sample: &Sample, event: &Event, formats: &Formats) -> Result<(), FormatError> {
        let error = |at: &Spanned<String>, message: String| {
            Err(FormatError::at(self.source(), at.span().start, message))
        };
        let check = |name: &str, expected: &Spanned<String>, found: &str| match expected.get_ref() {
            same if same == found => Ok(()),
            other => {
                error(expected, format!("expected {name:?} to be {other:?}, but the sample gives {found:?}"))
            }
        };

        if event.formats().iter().all(|format| format.name() != self.name()) {
            return error(&sample.line, "no pattern matches the whole sample".to_owned());
        }
        for (name, expected) in &sample.fields {
            // A custom format can be older than the rule that gives another value the first place.
            let mut values = event.fields().chain(event.displaced_fields());
            if !formats.custom().is_empty()
                && values.any(|(other, value)| other == name && value == *expected.get_ref())
            {
                continue;
            }

            check(name, expected, &event.fields().find(|(other, _)| other == name).unwrap_or_default().1)?;
        }
        if let Some(expected) = &sample.summary {
            check("summary", expected, &event.summary(formats).unwrap_or_default().to_string())?;
        }
        if let Some(expected) = &sample.time {
            check("time", expected, &String::from_utf8_lossy(event.time().unwrap_or_default()))?;
        }

        let Some(expected) = &sample.level else { return Ok(()) };
        match Level::of_word(expected.get_ref().as_bytes()) {
            Some(level) if event.level() == Some(level.word()) => Ok(()),
            _ => check("level", expected, event.level().unwrap_or_default()),
        }
    }
}
