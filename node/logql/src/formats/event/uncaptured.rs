//! Limits what the text that a program's format does not capture can say about a line.
//!
//! No pattern foresees each place where a program quotes a remote user. So the pairs in such text are not common fields, and
//! its words give no level to an event whose meaning the format knows. Envelopes and custom formats have no such limits.

use super::{Event, Layer, Value};
use crate::formats::pattern::NEAR_MATCH;
use crate::formats::set::Formats;
use crate::formats::signature::skips_words;
use crate::stage::entry::general::Syntax;
use crate::stage::json_scan::is_document;

/// The fields that mean the same in all formats.
const COMMON_FIELDS: [&str; 13] = [
    "client_ip",
    "client_port",
    "forwarded_for",
    "dest_ip",
    "dest_port",
    "user",
    "action",
    "outcome",
    "status",
    "duration",
    "host",
    "program",
    "pid",
];
/// An empty capture with this name says that the program writes pairs, and quotes their values.
const WRITES_PAIRS: &str = "_writes_pairs";
/// An empty capture with this name says that the program escapes the quotes in a visitor's text.
const ESCAPES_QUOTES: &str = "_escapes_quotes";

impl Layer {
    /// Whether it is the built-in format of a program, and not an envelope.
    pub(super) fn is_of_program(&self, formats: &Formats) -> bool {
        !self.id.is_custom && (!self.is_generic || formats.message(self.id).is_embedded)
    }
}

impl Event {
    /// Whether the text at a position belongs to a program's message, in which anyone may have written a pair.
    fn is_free_text(&self, formats: &Formats, at: usize) -> bool {
        let mut layers =
            self.layers.iter().filter(|layer| layer.text.contains(&at) && layer.is_of_program(formats));

        layers.any(|layer| {
            let message = formats.message(layer.id);

            !message.is_reduced
                && !is_document(&self.text[layer.text.clone()])
                && !message.pattern.has_capture(WRITES_PAIRS)
        })
    }

    /// Whether an administrator has added a pair to the format of a program. A visitor cannot write the quotes of its value.
    fn is_appended(&self, formats: &Formats, pair: &Value) -> bool {
        let escapes_quotes = |layer: &Layer| {
            layer.text.contains(&pair.origin)
                && layer.matched != NEAR_MATCH
                && formats.message(layer.id).pattern.has_capture(ESCAPES_QUOTES)
        };

        pair.syntax == Syntax::Quoted && self.layers.iter().any(escapes_quotes)
    }

    /// Removes the pairs in free text that would be common fields. A name such as `USER` needs its exact spelling.
    pub(super) fn remove_forgeable_fields(&mut self, formats: &Formats, first: usize) {
        if !self.has_program_layer(formats) {
            return;
        }

        for index in first..self.fields.len() {
            let pair = &self.fields[index];
            let name = &self.names[pair.name.clone()];
            let common = COMMON_FIELDS.iter().find(|common| common.eq_ignore_ascii_case(name));

            match common
                .filter(|_| self.is_free_text(formats, pair.origin) && !self.is_appended(formats, pair))
            {
                // `read_fields` removes the empty values.
                Some(common) if *common == name => {
                    self.fields[index] = Value { text: 0..0, syntax: Syntax::Bare, ..pair.clone() };
                }
                Some(_) => self.fields[index].syntax = Syntax::Shadowed,
                None => {}
            }
        }
    }

    /// Reads the pairs, and finds the messages in which only their format may find a level.
    pub(crate) fn read_level_sources(&mut self, formats: &Formats) {
        self.read_pairs(formats);
        self.without_level.clear();

        for index in 0..self.layers.len() {
            if self.layers[index].is_of_program(formats) && self.skips_details(formats, index) {
                let layer = &self.layers[index];
                let document = layer.scope.filter(|_| !formats.message(layer.id).values.is_empty());

                // An embedded request starts with up to three words of an unknown header.
                let header =
                    memchr::memchr(b'[', &self.text[layer.text.clone()]).filter(|_| layer.is_generic);

                self.without_level.push(layer.text.start + header.unwrap_or_default()..layer.text.end);
                self.without_level.extend(document.map(|text| self.texts[text].place.clone()));
            }
        }

        for text in &self.texts[1..] {
            if self.without_level.iter().any(|place| place.contains(&text.source.start)) {
                self.without_level.push(text.place.clone());
            }
        }
    }

    /// Whether a layer skips words although it has an action or an outcome.
    fn skips_details(&mut self, formats: &Formats, layer: usize) -> bool {
        let Layer { id, matched, .. } = self.layers[layer];
        let message = formats.message(id);

        // A near match skips its uncertain values. If the format of a document says where its level is, it is nowhere else.
        let is_record = !message.values.is_empty();
        if !is_record && matched == NEAR_MATCH || is_record && message.level.is_some() {
            return true;
        }

        let derived = message.fields.iter().chain(&formats.format(id).fields);
        let mut meanings = derived.filter(|(name, _)| name == "action" || name == "outcome");

        meanings.any(|(_, value)| self.evaluate(value, message, layer).is_some_and(|place| !place.is_empty()))
            && skips_words(&message.pattern.hir)
    }

    /// The pairs that can state a level. Call this after [`Self::read_level_sources`].
    pub(crate) fn level_pairs<'a>(
        &'a self,
        formats: &'a Formats,
    ) -> impl Iterator<Item = (&'a str, &'a [u8], Syntax)> {
        let texts = self.texts.iter().filter(|text| !text.is_hidden);
        let is_forgeable = move |pair: &Value| {
            self.without_level.iter().any(|place| place.contains(&pair.origin))
                && self.is_free_text(formats, pair.origin)
        };

        texts
            .flat_map(|text| &self.pairs[text.pairs.clone()])
            .filter(move |pair| !is_forgeable(pair))
            .map(|pair| self.resolve(pair))
    }

    /// The line and its inner texts, with placeholders for what gives no level. Call this after [`Self::read_level_sources`].
    pub(crate) fn uncaptured_texts(&mut self, formats: &Formats) -> impl Iterator<Item = &[u8]> {
        self.spare.clone_from(&self.text);
        self.protected
            .iter()
            .chain(&self.without_level)
            .for_each(|place| self.spare[place.clone()].fill(b'_'));

        for layer in self.layers.iter().filter(|layer| layer.is_of_program(formats)) {
            blank_quotations(&mut self.spare[layer.text.clone()]);
        }

        self.texts.iter().filter(|text| !text.is_hidden).map(|text| &self.spare[text.place.clone()])
    }
}

/// Replaces the letters from the first opening quote of a sentence to its last quote, because few programs escape quotes.
fn blank_quotations(text: &mut [u8]) {
    let is_opening = |at: &usize| text[..*at].last().is_none_or(|before| !before.is_ascii_alphanumeric());
    let start = memchr::memchr2_iter(b'"', b'\'', text).find(is_opening).filter(|_| !is_document(text));

    if let Some((start, end)) = start.zip(memchr::memrchr2(b'"', b'\'', text)) {
        text[start..end].iter_mut().filter(|byte| byte.is_ascii_alphabetic()).for_each(|byte| *byte = b'_');
    }
}
