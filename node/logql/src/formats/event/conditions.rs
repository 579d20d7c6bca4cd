//! Tests what a format requires besides its pattern: named values, a program or a selector.
//!
//! A named value comes from the innermost JSON document, or without one from the structured metadata. Custom formats see both,
//! and also labels.

use super::unwrap::Context;
use super::{Event, Place, Value, decode_string};
use crate::formats::document::{is_named, root_of};
use crate::formats::format::{FIRST_WORD, PROGRAM};
use crate::formats::pattern::{Pattern, Role};
use crate::formats::set::{BY_VALUES, MessageId};
use crate::formats::transport::{is_first_word, names_program};
use crate::stage::entry::general::Syntax;
use crate::stage::json_scan::is_document;

impl Event {
    /// Adds the first built-in message whose values match, and returns whether there is one.
    pub(super) fn apply_values(&mut self, context: Context<'_>) -> bool {
        let roots = match self.document_text {
            Some(_) => self.document.roots,
            None => context.metadata.iter().fold(0, |roots, (name, _)| roots | root_of(name.as_bytes())),
        };
        let mut candidates = BY_VALUES.iter().filter(|(required, _)| required & !roots == 0);
        let Some(found) = candidates.find_map(|(_, id)| self.test(context, *id)) else { return false };

        let message = context.formats.message(found.0);
        self.named = (!message.is_fallback && !message.is_reduced).then_some(found.0);
        self.add_with_values(context, found);
        true
    }

    /// Adds the first custom message that matches, and returns the message inside it. A pattern can include the white space
    /// that `untrimmed` starts with.
    pub(super) fn apply_custom(&mut self, context: Context<'_>, untrimmed: Place) -> Option<Place> {
        let formats = context.formats;
        let is_final = |id: MessageId| id.is_custom && !formats.message(id).is_fallback;
        if formats.custom().is_empty() || self.layers.iter().any(|layer| is_final(layer.id)) {
            return None;
        }

        let trimmed = self.message.clone();
        let places = [Some(untrimmed).filter(|place| *place != trimmed), Some(trimmed.clone())];
        let found = places.into_iter().flatten().find_map(|place| {
            self.message = place;
            let plain = formats.find_custom(self.message());

            formats
                .conditional_before(plain.map(|(id, _)| id))
                .find_map(|id| self.test(context, id))
                .or(plain)
        });

        let inner = found.and_then(|found| self.add_with_values(context, found));
        self.message = trimmed;
        inner
    }

    /// Tests a message with conditions on the current text, and returns it with the end of its match.
    fn test(&mut self, context: Context<'_>, id: MessageId) -> Option<(MessageId, usize)> {
        let message = context.formats.message(id);
        let program = context.formats.format(id).program.as_ref();
        if program.is_some_and(|program| !self.has_program(context, program)) {
            return None;
        }

        // With values, the pattern describes the message of a document.
        if message.has_pattern && !message.values.is_empty() && is_document(self.message()) {
            return None;
        }

        let length = self.text.len();
        self.matched_values.clear();
        let has_values = (0..message.values.len())
            .filter(|value| message.values[*value].is_required)
            .all(|value| self.match_value(context, id, value).is_some());

        let end = has_values.then(|| message.pattern.find(self.message())).flatten();
        if end.is_none() {
            self.text.truncate(length);
        }
        Some((id, end?))
    }

    /// Adds a value of a message to [`Self::matched_values`], if it matches.
    fn match_value(&mut self, context: Context<'_>, id: MessageId, index: usize) -> Option<()> {
        let value = &context.formats.message(id).values[index];
        let place = self.named_value(context, id, &value.name)?;
        let end = value.pattern.find(&self.text[place.clone()])?;

        self.matched_values.push((index, place, end));
        Some(())
    }

    /// Like [`Self::add_layer`], with the captures of the message's values. It must be the last one that was tested.
    fn add_with_values(&mut self, context: Context<'_>, found: (MessageId, usize)) -> Option<Place> {
        let values = &context.formats.message(found.0).values;
        let first = self.captures.len();
        let inner = self.add_layer(context.formats, found);
        if values.is_empty() {
            return inner;
        }

        for optional in (0..values.len()).filter(|value| !values[*value].is_required) {
            self.match_value(context, found.0, optional);
        }
        for (value, place, end) in self
            .matched_values
            .drain(..)
            .filter(|(value, ..)| values[*value].pattern.names().next().is_some())
        {
            for (role, part) in
                values[value].pattern.captures(&self.text[place.clone()], end, &mut self.scratch)
            {
                let Role::Field(name) = role else {
                    unreachable!("the pattern of a value captures only fields")
                };
                let text = place.start + part.start..place.start + part.end;

                self.captures.push(Value::new(&mut self.names, name, text, Syntax::Bare));
            }
        }
        self.layers.last_mut().expect("the layer was just added").captures = Some(first..self.captures.len());

        if self.metadata.is_empty() {
            for (name, value) in context.metadata {
                let text = self.append(value);
                self.metadata.push(Value::new(&mut self.names, name, text, Syntax::Bare));
            }
        }
        inner
    }

    fn named_value(&mut self, context: Context<'_>, id: MessageId, name: &str) -> Option<Place> {
        if let Some(member) = self.document.get(&self.text, name) {
            if !self.text[member.value.clone()].contains(&b'\\') {
                return Some(member.value);
            }
            return Some(decode_string(&mut self.text, member.value, &mut self.spare));
        }

        if self.document_text.is_some() && !id.is_custom {
            return None;
        }

        let labels = context.formats.labels().filter(|_| id.is_custom);
        let (_, value) =
            context.metadata.iter().copied().chain(labels).find(|(other, _)| is_named(other, name))?;
        Some(self.append(value))
    }

    fn append(&mut self, value: &str) -> Place {
        self.text.extend_from_slice(value.as_bytes());
        self.text.len() - value.len()..self.text.len()
    }

    /// A syslog header decides. If the stream is unknown, as for a sample, a line without any program passes.
    fn has_program(&mut self, context: Context<'_>, pattern: &Pattern) -> bool {
        for layer in 0..self.layers.len() {
            self.capture(context.formats, layer);
        }
        if let Some(program) = self.captured(PROGRAM) {
            return pattern.is_match(program);
        }

        let matches = self.programs(context).map(|program| pattern.is_match(program)).max();
        matches.unwrap_or(!context.formats.knows_stream())
    }

    /// The first word of the message, if a relay has taken it for the program.
    pub(super) fn first_word<'a>(&'a self, context: Context<'a>) -> Option<&'a [u8]> {
        self.captured(FIRST_WORD).or_else(|| self.programs(context).find(|program| is_first_word(program)))
    }

    fn captured(&self, name: &str) -> Option<&[u8]> {
        let capture = self.captures.iter().rfind(|capture| self.names[capture.name.clone()] == *name)?;

        Some(&self.text[capture.text.clone()])
    }

    fn programs<'a>(&'a self, context: Context<'a>) -> impl Iterator<Item = &'a [u8]> {
        let members = self
            .document
            .members
            .iter()
            .map(|member| (&self.text[member.key.clone()], &self.text[member.value.clone()]));
        let others = context.metadata.iter().copied().chain(context.formats.labels());

        members
            .chain(others.map(|(name, value)| (name.as_bytes(), value.as_bytes())))
            .filter_map(|(name, value)| names_program(name).then_some(value))
    }
}
