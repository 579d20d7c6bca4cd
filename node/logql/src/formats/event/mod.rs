//! Applies a set of formats to a line.
//!
//! A line has *layers*: an envelope such as a syslog header, the format of its message, and so on. Finding them takes one
//! pass of a DFA. Captures and pairs cost much more, so they are read only once a value needs them.

mod fields;

use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;

use super::backtrack::CaptureScratch;
use super::derived::Derived;
use super::format::{Format, Message};
use super::pattern::Role;
use super::set::{Formats, MessageId};
use crate::search::level::Level;
use crate::stage::entry::general::{self, GeneralScratch, Syntax};
use crate::stage::entry::{colors, escapes};
use crate::stage::extract::Flow;

/// The maximum number of nested messages.
const DEPTH_MAX: usize = 5;
/// The pairs of a recognized line are ignored once their names have this size. Nested JSON repeats its prefixes in each.
const NAME_BYTES_MAX: usize = 2 << 20;

/// A range of [`Event::text`].
type Place = Range<usize>;

#[derive(Debug)]
struct Layer {
    id: MessageId,
    text: Place,
    /// The length of the match.
    matched: usize,
    /// Its part of [`Event::captures`], once that is known.
    captures: Option<Range<usize>>,
}

#[derive(Clone, Debug)]
struct Value {
    /// A range of [`Event::names`].
    name: Range<usize>,
    text: Place,
    syntax: Syntax,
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
    /// The parts that have pairs of their own, each with whether their values end at the next key.
    inner_texts: Vec<(Place, bool)>,
    /// The JSON fields and the pairs.
    pairs: Vec<Value>,
    has_read_pairs: bool,
    fields: Vec<Value>,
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
        let is_recognized = self.read_time(line, event);

        if is_recognized {
            event.level = event.read_level(self);
            event.read_fields(self);
        }
        is_recognized
    }

    /// Like [`Self::read`], but finds only the formats and the time.
    pub fn read_time(&self, line: &[u8], event: &mut Event) -> bool {
        let is_recognized = event.recognize(self, colors::strip(line, &mut Vec::new()));

        event.fields.clear();
        event.level = None;
        event.formats.clear();
        event.formats.extend(event.layers.iter().map(|layer| self.format(layer.id).clone()));
        event.time = event.first(self, |message| message.time.as_deref(), |_, place| Some(place));

        let outer = event.time.clone();
        let unless_outer = |_: &[u8], place: Place| Some(place).filter(|place| outer.as_ref() != Some(place));
        event.inner_time = event.first(self, |message| message.time.as_deref(), unless_outer);
        is_recognized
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

    /// Finds the layers of a line without color codes, and returns whether it has any.
    pub(crate) fn recognize(&mut self, formats: &Formats, line: &[u8]) -> bool {
        let trimmed = line.trim_ascii_end();
        let mut custom = formats.find_custom(trimmed);
        let mut built_in = Formats::find_built_in(trimmed);

        self.layers.clear();
        self.message = 0..0;
        if custom.is_none() && built_in.is_none() {
            return false;
        }

        self.start(line);
        self.message = 0..trimmed.len();
        for _ in 0..DEPTH_MAX {
            let inner =
                [custom, built_in].into_iter().flatten().find_map(|found| self.add_layer(formats, found));
            let Some(inner) = inner else { break };

            let text = self.text[inner.clone()].trim_ascii_end();
            let has_custom = self
                .layers
                .iter()
                .any(|layer| layer.id.is_custom && !formats.format(layer.id).definition.fallback);
            self.message = inner.start..inner.start + text.len();
            custom = if has_custom { None } else { formats.find_custom(text) };
            built_in = Formats::find_built_in(text);
        }
        true
    }

    fn start(&mut self, line: &[u8]) {
        line.clone_into(&mut self.text);
        self.line_bytes = line.len();
        self.names.clear();
        self.captures.clear();
        self.protected.clear();
        self.inner_texts.clear();
        self.pairs.clear();
        self.has_read_pairs = false;
    }

    /// Returns the message inside the layer, if it has one.
    fn add_layer(&mut self, formats: &Formats, (id, matched): (MessageId, usize)) -> Option<Place> {
        let message = formats.message(id);
        let rest = self.message.start + matched..self.message.end;
        self.layers.push(Layer { id, text: self.message.clone(), matched, captures: None });

        let inner = if message.has_inner_text { self.capture(formats, self.layers.len() - 1) } else { None };
        inner.or(message.pattern.ends_with_message.then_some(rest))
    }

    /// Whether the line can have other fields than the general scan finds.
    pub(crate) fn changes_fields(&self, formats: &Formats) -> bool {
        self.layers.iter().any(|layer| formats.message(layer.id).changes_fields)
    }

    /// Whether the line can have pairs that the general scan does not find.
    pub(crate) fn has_inner_pairs(&self) -> bool {
        !self.inner_texts.is_empty()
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
            let is_protected = match role {
                Role::Field(_) => !layer.id.is_custom && message.changes_fields,
                other => *other != Role::Message,
            };
            self.protected.extend(is_protected.then(|| place.clone()));

            match role {
                Role::Field(name) => {
                    self.captures.push(Value {
                        name: push_name(&mut self.names, name),
                        text: place,
                        syntax: Syntax::Bare,
                    });
                }
                Role::Message => inner = Some(place),
                Role::JsonMessage => {
                    let decoded = decode_message(&mut self.text, place, &mut self.spare);
                    self.inner_texts.push((decoded.clone(), false));
                    inner = Some(decoded);
                }
                Role::Pairs | Role::SpacedPairs => {
                    // The copy is outside the protected text.
                    let copy = self.text.len()..self.text.len() + place.len();
                    self.text.extend_from_within(place);
                    self.inner_texts.push((copy, *role == Role::SpacedPairs));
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
        self.protected.sort_unstable_by_key(|place| place.start);

        let Event { text, names, pairs, protected, general, spare: values, .. } = self;
        values.clear();
        let mut add = |mut field: general::Field<'_>| {
            let start = text.len() + values.len();
            values.extend_from_slice(field.value());
            pairs.push(Value {
                name: push_name(names, field.name),
                text: start..text.len() + values.len(),
                syntax: field.syntax,
            });

            if names.len() < NAME_BYTES_MAX { Flow::Continue } else { Flow::Done }
        };

        for (place, is_spaced) in [&(0..self.line_bytes, false)].into_iter().chain(&self.inner_texts) {
            if *is_spaced {
                general::scan_spaced(&text[place.clone()], general, &mut add);
            } else {
                general::scan(&text[..place.end], place.start, protected, general, &mut add);
            }
        }
        text.append(values);
    }

    /// The result of [`Self::read_pairs`].
    pub(crate) fn pairs(&self) -> impl Iterator<Item = (&str, &[u8], Syntax)> {
        self.pairs.iter().map(|value| self.resolve(value))
    }

    fn resolve(&self, value: &Value) -> (&str, &[u8], Syntax) {
        (&self.names[value.name.clone()], &self.text[value.text.clone()], value.syntax)
    }

    /// The line and its inner texts, with placeholders for the captured text. Call this after [`Self::read_pairs`].
    pub(crate) fn uncaptured_texts(&mut self) -> impl Iterator<Item = &[u8]> {
        self.spare.clone_from(&self.text);
        self.protected.iter().for_each(|place| self.spare[place.clone()].fill(b'_'));

        let inner = self.inner_texts.iter().map(|(place, _)| &self.spare[place.clone()]);
        [&self.spare[..self.line_bytes]].into_iter().chain(inner)
    }

    /// The level in the line's header.
    pub(crate) fn read_level(&mut self, formats: &Formats) -> Option<Level> {
        self.first(formats, |message| message.level.as_deref(), |text, place| Level::of_word(&text[place]))
    }

    /// The first valid value of the layers. Custom formats go first, and then the outer ones.
    fn first<T>(
        &mut self,
        formats: &Formats,
        value_of: fn(&Message) -> Option<&Derived>,
        parse: impl Fn(&[u8], Place) -> Option<T>,
    ) -> Option<T> {
        let count = self.layers.len();
        let mut order =
            [true, false].into_iter().flat_map(|is_custom| (0..count).map(move |layer| (is_custom, layer)));

        order.find_map(|(is_custom, layer)| {
            let message =
                formats.message(Some(self.layers[layer].id).filter(|id| id.is_custom == is_custom)?);
            let value = value_of(message)?;

            self.capture(formats, layer);
            if value.reads(&|name| !message.pattern.has_capture(name)) {
                self.read_pairs(formats);
            }
            let place = self.evaluate(value, message, layer)?;
            parse(&self.text, place)
        })
    }

    fn evaluate(&mut self, value: &Derived, message: &Message, layer: usize) -> Option<Place> {
        let captures =
            &self.captures[self.layers[layer].captures.clone().expect("the captures have been read")];

        value.evaluate(&mut self.text, &|text, name| {
            let source = if message.pattern.has_capture(name) { captures } else { &self.pairs };
            let found = source.iter().find(|value| self.names[value.name.clone()] == *name)?;

            is_present(&text[found.text.clone()]).then(|| found.text.clone())
        })
    }
}

/// Logs write a hyphen where they have no value.
fn is_present(value: &[u8]) -> bool {
    !matches!(value, b"" | b"-")
}

fn push_name(names: &mut String, name: &str) -> Range<usize> {
    names.push_str(name);
    names.len() - name.len()..names.len()
}

/// Appends the decoded contents of a JSON string.
fn decode_message(text: &mut Vec<u8>, place: Place, buffer: &mut Vec<u8>) -> Place {
    let start = text.len();

    if escapes::decode(&text[place.clone()], buffer) {
        text.append(buffer);
    } else {
        text.extend_from_within(place);
    }
    start..text.len()
}
