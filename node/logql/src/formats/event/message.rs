//! What [`crate::message`] needs to know about a recognized line.

use std::ops::Range;

use super::Event;
use crate::formats::set::Formats;

impl Event {
    /// Whether the line has the built-in format of a program, and not only envelopes.
    pub(crate) fn is_from_known_program(&self, formats: &Formats) -> bool {
        self.layers.iter().any(|layer| !layer.id.is_custom && !formats.message(layer.id).is_fallback)
    }

    /// The captures of built-in formats, with their places in [`Self::message`]. Call this after [`Self::read_fields`].
    pub(crate) fn message_captures(&self) -> impl Iterator<Item = (&str, Range<usize>)> {
        let Range { start, end } = self.message;
        let layers = self.layers.iter().filter(|layer| !layer.id.is_custom);

        layers
            .flat_map(|layer| &self.captures[layer.captures.clone().unwrap_or_default()])
            .filter(move |value| start <= value.text.start && value.text.end <= end)
            .map(move |value| {
                (&self.names[value.name.clone()], value.text.start - start..value.text.end - start)
            })
    }
}
