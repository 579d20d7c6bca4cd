//! Applies a set of formats to a line.
//!
//! A line has *layers*: an envelope such as a syslog header, the format of its message, and so on. Finding them takes one
//! pass of a DFA. Captures and pairs cost much more, so they are read only once a value needs them.

mod conditions;
mod display;
mod fields;
mod header;
mod inference;
mod level;
mod message;
mod uncaptured;
mod unwrap;
mod value;

use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;

use self::unwrap::Context;
use self::value::{NameSet, Value, name_bit};
use super::backtrack::CaptureScratch;
use super::derived::Derived;
use super::document::{Document, is_named};
use super::format::{Format, HeaderValue, Message};
use super::pattern::Role;
use super::set::{Formats, MessageId};
use crate::digits;
use crate::search::level::Level;
use crate::stage::entry::general::{self, GeneralScratch, Reading, Syntax};
use crate::stage::entry::{colors, escapes};
use crate::stage::extract::Flow;

/// The pairs of a recognized line are ignored once their names have this size. Nested JSON repeats its prefixes in each.
const NAME_BYTES_MAX: usize = 2 << 20;

/// A range of [`Event::text`].
type Place = Range<usize>;

#[derive(Debug)]
struct Layer {
    id: MessageId,
    /// Whether it is a built-in fallback, such as a header.
    is_generic: bool,
    text: Place,
    /// The length of the match.
    matched: usize,
    /// The index of the text whose pairs its derived values read. It is `None` if they read only metadata.
    scope: Option<usize>,
    /// Its part of [`Event::captures`], once that is known.
    captures: Option<Range<usize>>,
}

/// A text with pairs of its own: the line, or a decoded part of it.
#[derive(Debug, Default)]
struct Text {
    place: Place,
    /// The part of an outer text that it stands for.
    source: Place,
    /// Whether its values end at the next key.
    is_spaced: bool,
    /// Whether its pairs are no fields.
    is_hidden: bool,
    /// Where its message starts, if it is a document that has one.
    message_start: Option<usize>,
    /// Whether it is a document around a message, and has no format of its own.
    is_wrapper: bool,
    /// Its part of [`Event::pairs`].
    pairs: Range<usize>,
    /// The copy that has the values of its pairs, if it has any.
    values: Place,
}

impl Text {
    fn copy(place: Place, source: Place) -> Self {
        Text { place, source, ..Text::default() }
    }
}

/// What the formats make of one line. Its buffers are kept from line to line.
#[derive(Debug, Default)]
pub struct Event {
    /// The line, followed by decoded and derived values.
    text: Vec<u8>,
    line_bytes: usize,
    message: Place,
    names: String,
    layers: Vec<Layer>,
    captures: Vec<Value>,
    /// The captured text, which may come from a remote user and therefore has no pairs.
    protected: Vec<Place>,
    /// The messages whose words give no level.
    without_level: Vec<Place>,
    /// The first one is the line.
    texts: Vec<Text>,
    /// The index of the text that has the message.
    current_text: usize,
    /// The innermost document, and the index of its text.
    document: Document,
    document_text: Option<usize>,
    /// The program's message that has matched by its values. Only messages of the same format can follow it.
    named: Option<MessageId>,
    /// For the message that was tested last, the index and the place of each matching value, and the end of its match.
    matched_values: Vec<(usize, Place, usize)>,
    /// The texts on which the built-in patterns were tested, and the results.
    tested: Vec<(Place, Option<(MessageId, usize)>)>,
    /// The structured metadata, if a layer can read it.
    metadata: Vec<Value>,
    /// The JSON fields and the pairs.
    pairs: Vec<Value>,
    has_read_pairs: bool,
    fields: Vec<Value>,
    /// The fields of custom formats that give way to those of a document.
    displaced: Vec<Value>,
    /// The names of the fields that the formats have set.
    field_names: NameSet,
    formats: Vec<Arc<Format>>,
    level: Option<Level>,
    time: Option<Place>,
    inner_time: Option<Place>,
    scratch: CaptureScratch,
    general: GeneralScratch,
    spare: Vec<u8>,
}

impl Formats {
    /// Reads a line, and returns whether any format recognizes it.
    pub fn read(&self, line: &[u8], event: &mut Event) -> bool {
        let is_recognized = self.read_layers(line, event, false);

        if is_recognized {
            event.level = event.read_level(self);
            event.read_fields(self);
        }
        is_recognized
    }

    /// Like [`Self::read`], but finds only the formats and the time of the line itself, not those of a line that it wraps.
    pub fn read_time(&self, line: &[u8], event: &mut Event) -> bool {
        self.read_layers(line, event, true)
    }

    fn read_layers(&self, line: &[u8], event: &mut Event, is_literal: bool) -> bool {
        event.start(colors::strip(line, &mut Vec::new()));
        event.unwrap(Context { formats: self, metadata: &[], is_literal });

        event.fields.clear();
        event.displaced.clear();
        event.level = None;
        event.formats.clear();
        event.formats.extend(event.layers.iter().map(|layer| self.format(layer.id).clone()));
        event.formats.dedup_by(|inner, outer| Arc::ptr_eq(inner, outer));
        event.time =
            event.first(self, event.layers.len(), |message| message.time.as_ref(), |_, place| Some(place));

        let outer = event.time.clone();
        let unless_outer = |_: &[u8], place: Place| Some(place).filter(|place| outer.as_ref() != Some(place));
        event.inner_time =
            event.first(self, event.layers.len(), |message| message.time.as_ref(), unless_outer);
        !event.layers.is_empty()
    }
}

impl Event {
    /// The formats of the line, starting with the outermost.
    pub fn formats(&self) -> &[Arc<Format>] {
        &self.formats
    }

    /// The fields of a recognized line. A name may occur several times.
    pub fn fields(&self) -> impl Iterator<Item = (&str, Cow<'_, str>)> {
        self.raw_fields().map(|(name, value, _)| (name, String::from_utf8_lossy(value)))
    }

    /// For each of [`Self::fields`], its place in the line without color codes, if it is captured there.
    pub fn field_places(&self) -> impl Iterator<Item = Option<Range<usize>>> {
        self.fields.iter().map(|field| Some(field.text.clone()).filter(|place| place.end <= self.line_bytes))
    }

    /// The level that a format gives the line.
    pub fn level(&self) -> Option<&'static str> {
        self.level.map(Level::word)
    }

    /// The text of the timestamp.
    pub fn time(&self) -> Option<&[u8]> {
        self.time.clone().map(|place| &self.text[place])
    }

    /// The text of the message's own timestamp, if an envelope has one too.
    pub fn inner_time(&self) -> Option<&[u8]> {
        self.inner_time.clone().map(|place| &self.text[place])
    }

    /// The innermost message of a recognized line: the line without its envelopes and headers.
    pub fn message(&self) -> &[u8] {
        &self.text[self.message.clone()]
    }

    /// Whether the innermost message has a format, and not only its envelopes.
    pub fn is_whole(&self) -> bool {
        self.named.is_some() || self.layers.last().is_some_and(|layer| layer.text == self.message)
    }

    /// Unwraps a line without color codes, and returns whether it has layers or inner pairs.
    pub(crate) fn recognize(&mut self, formats: &Formats, line: &[u8], metadata: &[(&str, &str)]) -> bool {
        self.start(line);
        self.unwrap(Context { formats, metadata, is_literal: false });

        !self.layers.is_empty() || self.has_inner_pairs()
    }

    pub(crate) fn set_reading(&mut self, reading: Reading) {
        self.general.reading = reading;
    }

    /// It changes whenever the text moves.
    pub(crate) fn capacity(&self) -> usize {
        self.text.capacity()
    }

    fn start(&mut self, line: &[u8]) {
        line.clone_into(&mut self.text);
        digits::copied(line, &self.text);
        self.line_bytes = line.len();
        self.layers.clear();
        self.names.clear();
        self.captures.clear();
        self.protected.clear();
        self.texts.clear();
        self.document.clear();
        self.document_text = None;
        self.named = None;
        self.tested.clear();
        self.metadata.clear();
        self.pairs.clear();
        self.has_read_pairs = false;

        self.enter(Text::copy(0..line.len(), 0..0));
    }

    /// Whether the line can have other fields than the general scan finds.
    pub(crate) fn changes_fields(&self, formats: &Formats) -> bool {
        self.has_inner_pairs() || self.layers.iter().any(|layer| formats.message(layer.id).changes_fields)
    }

    /// Whether the line can have pairs that the general scan does not find.
    pub(crate) fn has_inner_pairs(&self) -> bool {
        self.texts[1..].iter().any(|text| !text.is_hidden)
    }

    /// The documents around the message, except those whose level a custom format decides.
    pub(crate) fn wrappers(&self, formats: &Formats) -> impl Iterator<Item = &[u8]> {
        let custom =
            self.layers.iter().find(|layer| layer.id.is_custom && formats.message(layer.id).level.is_some());
        let outer = &self.texts[..custom.and_then(|layer| layer.scope).unwrap_or(self.texts.len())];

        outer.iter().filter(|text| text.is_wrapper).map(|text| &self.text[text.place.clone()])
    }

    /// Reads the captures of a layer, unless that is done. Returns the message among them.
    fn capture(&mut self, formats: &Formats, layer: usize) -> Option<Place> {
        let layer = Some(&mut self.layers[layer]).filter(|layer| layer.captures.is_none())?;
        let message = formats.message(layer.id);
        let first = self.captures.len();
        let mut inner = None;

        for (role, found) in
            message.pattern.captures(&self.text[layer.text.clone()], layer.matched, &mut self.scratch)
        {
            let place = layer.text.start + found.start..layer.text.start + found.end;
            // A custom format must not change other fields than its own, whose columns stay valid.
            let is_protected =
                matches!(role, Role::Field(_)) && !layer.id.is_custom && message.changes_fields;
            self.protected.extend(is_protected.then(|| place.clone()));

            match role {
                Role::Field(name) => {
                    self.captures.push(Value::new(&mut self.names, name, place, Syntax::Bare));
                }
                Role::Message => inner = Some(place),
                Role::JsonMessage => {
                    let decoded = decode_string(&mut self.text, place.clone(), &mut self.spare);
                    self.current_text = self.texts.len();
                    self.texts.push(Text::copy(decoded.clone(), place));
                    inner = Some(decoded);
                }
                Role::Pairs | Role::SpacedPairs => {
                    // The copy is outside the protected text.
                    let copy = self.text.len()..self.text.len() + place.len();
                    self.text.extend_from_within(place.clone());
                    digits::copied(&self.text[place.clone()], &self.text[copy.clone()]);
                    self.texts
                        .push(Text { is_spaced: *role == Role::SpacedPairs, ..Text::copy(copy, place) });
                }
            }
        }

        layer.captures = Some(first..self.captures.len());
        inner
    }

    /// Reads all captures, and the JSON fields and pairs outside them.
    pub(crate) fn read_pairs(&mut self, formats: &Formats) {
        if std::mem::replace(&mut self.has_read_pairs, true) {
            return;
        }
        for layer in 0..self.layers.len() {
            self.capture(formats, layer);
        }
        self.protected
            .extend(self.texts[1..].iter().filter(|text| !text.is_hidden).map(|text| text.source.clone()));
        self.protected.sort_unstable_by_key(|place| place.start);

        let Event { text, names, pairs, protected, general, spare: values, .. } = self;
        values.clear();
        for part in &mut self.texts {
            let source = &text[part.place.clone()];
            part.pairs = pairs.len()..pairs.len();
            if memchr::memchr2(b'=', b'{', source).is_none() {
                continue;
            }

            // Only captures have a place in the line. One copy serves all pairs without escapes.
            let copy = text.len() + values.len();
            values.extend_from_slice(source);
            part.values = copy..copy + source.len();
            let mut add = |mut field: general::Field<'_>| {
                // The values of spaced pairs are decoded copies.
                let offset = field.raw.as_ptr().addr().wrapping_sub(source.as_ptr().addr());
                let origin = part.place.start + offset.min(source.len() - 1);
                let value = field.value();
                let start = match value.first().and_then(|first| source.element_offset(first)) {
                    Some(offset) => copy + offset,
                    None => {
                        values.extend_from_slice(value);
                        text.len() + values.len() - value.len()
                    }
                };
                let place = start..start + value.len();
                pairs.push(Value { origin, ..Value::new(names, field.name, place, field.syntax) });

                if names.len() < NAME_BYTES_MAX { Flow::Continue } else { Flow::Done }
            };

            if part.is_spaced {
                general::scan_spaced(source, general, &mut add);
            } else {
                general::scan(&text[..part.place.end], part.place.start, protected, general, &mut add);
            }
            part.pairs.end = pairs.len();
        }

        text.append(values);
        self.texts
            .iter()
            .for_each(|part| digits::copied(&text[part.place.clone()], &text[part.values.clone()]));
    }

    fn resolve(&self, value: &Value) -> (&str, &[u8], Syntax) {
        (&self.names[value.name.clone()], &self.text[value.text.clone()], value.syntax)
    }

    /// The first valid value of the layers. Custom formats go first, and then the outermost `built_in` layers.
    fn first<T>(
        &mut self,
        formats: &Formats,
        built_in: usize,
        value_of: fn(&Message) -> Option<&HeaderValue>,
        parse: impl Fn(&[u8], Place) -> Option<T>,
    ) -> Option<T> {
        let count = self.layers.len();
        let passes = if formats.custom().is_empty() { count..count + built_in } else { 0..count + built_in };

        passes.map(|step| step.checked_sub(count).map_or((true, step), |layer| (false, layer))).find_map(
            |(is_custom, layer)| {
                let message =
                    formats.message(Some(self.layers[layer].id).filter(|id| id.is_custom == is_custom)?);
                let HeaderValue { value, reads_pairs } = value_of(message)?;

                self.capture(formats, layer);
                if *reads_pairs {
                    self.read_pairs(formats);
                }
                let place = self.evaluate(value, message, layer)?;
                parse(&self.text, place)
            },
        )
    }

    fn evaluate(&mut self, value: &Derived, message: &Message, layer: usize) -> Option<Place> {
        let Layer { id, scope, captures, .. } = &self.layers[layer];
        let captures = &self.captures[captures.clone().expect("the captures have been read")];
        let own = scope.map(|text| self.texts[text].pairs.clone()).unwrap_or_default();

        // An envelope has its own `time` or `level`, and the text of a message must not stand in for a named value.
        let (first, second, metadata): (&[Value], &[Value], &[Value]) = match message.values.is_empty() {
            false => (&self.pairs[own], &[], &self.metadata),
            true if id.is_custom => (&self.pairs[own.start..], &self.pairs[..own.start], &[]),
            true => (&self.pairs[own.start..], &[], &[]),
        };

        value.evaluate(&mut self.text, &|text, name| {
            let bit = name_bit(name);
            let is_it = |value: &&Value| value.bit == bit && self.names[value.name.clone()] == *name;
            let is_alike = |value: &&Value| is_named(&self.names[value.name.clone()], name);

            let found = match captures.iter().find(is_it) {
                Some(capture) => capture,
                None => [first, second, metadata]
                    .into_iter()
                    .find_map(|values| values.iter().find(is_it))
                    .or_else(|| metadata.iter().find(is_alike))
                    .filter(|_| !message.has_capture(name))?,
            };
            is_present(&text[found.text.clone()]).then(|| found.text.clone())
        })
    }
}

/// Logs write a hyphen where they have no value.
fn is_present(value: &[u8]) -> bool {
    !matches!(value, b"" | b"-")
}

/// Appends the decoded contents of a JSON string.
fn decode_string(text: &mut Vec<u8>, place: Place, buffer: &mut Vec<u8>) -> Place {
    let start = text.len();

    if escapes::decode(&text[place.clone()], buffer) {
        text.append(buffer);
    } else {
        text.extend_from_within(place);
    }
    start..text.len()
}
