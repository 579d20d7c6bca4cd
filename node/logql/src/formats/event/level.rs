//! The level that the formats give a line, and the text in which they leave it to the [header grammar](Header).

use std::sync::LazyLock;

use super::{Event, Layer};
use crate::formats::built_in::built_in;
use crate::formats::set::Formats;
use crate::search::level::{Header, Level};

impl Layer {
    /// Whether it has the format `application`, which finds only the time and the start of the message.
    fn is_of_application(&self) -> bool {
        static INDEX: LazyLock<Option<usize>> =
            LazyLock::new(|| built_in().iter().position(|format| format.name() == "application"));

        !self.id.is_custom && Some(self.id.format) == *INDEX
    }
}

impl Event {
    /// The level of the first layer that has one.
    pub(crate) fn read_level(&mut self, formats: &Formats) -> Option<Level> {
        let mut of_application =
            self.layers.iter().enumerate().filter(|(_, layer)| layer.is_of_application());
        let header = of_application
            .find_map(|(index, layer)| Some((index, Header::read(&self.text[layer.text.clone()])?.level())));
        let outer_layers: usize = header.map_or(self.layers.len(), |(index, _)| index);

        self.first(
            formats,
            outer_layers,
            |message| message.level.as_ref(),
            |text, place| Level::of_word(&text[place]),
        )
        .or(header.map(|(_, level)| level))
    }

    /// The message, with the unknown header of an embedded request. The message of a known program has no such header.
    pub(crate) fn text_without_format(&self, formats: &Formats) -> Option<&[u8]> {
        if self.is_from_known_program(formats) {
            return None;
        }
        let Some((_, outer)) =
            self.layers.split_last().filter(|(last, _)| formats.message(last.id).is_embedded)
        else {
            return Some(self.message());
        };

        let whole = &self.texts[self.current_text].place;
        let envelope = outer.last().filter(|layer| whole.contains(&layer.text.start));
        let start: usize =
            envelope.map_or(whole.start, |layer| layer.text.start.saturating_add(layer.matched));

        self.text.get(start..self.message.start)
    }
}
