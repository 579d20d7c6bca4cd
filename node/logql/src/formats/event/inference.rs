//! What the [inferred fields](crate::stage::entry::inferred) need to know about a line.

use super::{Event, Value};
use crate::formats::set::Formats;
use crate::stage::entry::general::Syntax;

/// A field, and where it is written if it is a pair or a part of JSON.
type Located<'a> = ((&'a str, &'a [u8], Syntax), Option<usize>);

impl Event {
    /// Whether a built-in format has read the program's message, and thus decides on the common fields.
    pub(crate) fn has_program_layer(&self, formats: &Formats) -> bool {
        self.layers.iter().any(|layer| layer.is_of_program(formats))
    }

    /// The line without its built-in envelopes, and its position. Custom formats can change [`Self::message`] of a document.
    pub(crate) fn own_text(&self) -> (usize, &[u8]) {
        if self.layers.iter().any(|layer| !layer.id.is_custom) || self.has_inner_pairs() {
            return (self.message.start, self.message());
        }

        let text: &[u8] = self.text[..self.line_bytes].trim_ascii_start();
        (self.line_bytes - text.len(), text.trim_ascii_end())
    }

    /// The result of [`Self::read_fields`].
    pub(crate) fn fields_with_origins(&self) -> impl Iterator<Item = Located<'_>> {
        self.fields.iter().map(|field| self.locate(field))
    }

    /// The pairs and the JSON fields, including those that a format replaces. Call this after [`Self::read_fields`].
    pub(crate) fn pairs_with_origins(&self) -> impl Iterator<Item = Located<'_>> {
        let texts = self.texts.iter().filter(|text| !text.is_hidden);

        texts.flat_map(|text| &self.pairs[text.pairs.clone()]).map(|pair| self.locate(pair))
    }

    fn locate(&self, value: &Value) -> Located<'_> {
        (self.resolve(value), Some(value.origin).filter(|origin| *origin != value.text.start))
    }
}
