//! Scans a JSON object into a flat list of fields, and finds those that have a role.

use grapevine_logql::severity::Severity;
use grapevine_pipeline::timestamp::DocumentTimes;
use jiff::tz::TimeZone;

use super::names::{NameId, Names};
use super::options::{HOST, Options, Protocol};
use super::roles::Role;
use crate::push::batch::{BatchBuilder, Span};
use crate::push::error::PushError;
use crate::push::formats::json::reader::{Reader, Str};
use crate::push::labeling::host::is_placeholder;
use crate::push::request::Context;

/// Maximum depth to which objects are flattened, which limits the recursion. A deeper object is one field with its JSON text.
pub(super) const DEPTH_MAX: usize = 16;
/// Maximum number of fields of a document that are listed. A document with more is stored as a line of JSON.
pub(super) const FIELDS_MAX: usize = 1024;
/// Maximum length of a field's path. A document with a longer one is stored as a line of JSON.
pub(super) const PATH_BYTES_MAX: usize = 256;

/// Added to the rank of a value that fills its role only if no other does.
const LAST_RESORT: usize = 100;

/// A field: its name, and its value as an unescaped string or as JSON text.
pub(super) type Field = (NameId, Span);

/// The field that fills a role.
#[derive(Clone, Copy, Debug)]
pub(super) struct Chosen {
    rank: usize,
    /// Its position in [`Document::fields`].
    pub(super) at: usize,
    pub(super) name: NameId,
    pub(super) value: Span,
    /// The timestamp, or the position in [`Severity::ALL`].
    pub(super) parsed: i64,
}

/// The result of a scan. It is reused for all documents of a request.
#[derive(Debug, Default)]
pub(super) struct Document {
    pub(super) fields: Vec<Field>,
    /// Whether `fields` lacks some fields, because a limit was exceeded.
    pub(super) is_incomplete: bool,
    /// Whether a field for the timestamp has a value that cannot be used.
    pub(super) has_unusable_time: bool,
    /// The JSON text of the event in Splunk's envelope.
    pub(super) event: Option<Span>,
    /// Indexed by [`Role::index`].
    chosen: Vec<Option<Chosen>>,
    path: Vec<u8>,
    times: DocumentTimes,
}

impl Document {
    /// Forgets the previous document.
    pub(super) fn clear(&mut self, options: &Options) {
        self.fields.clear();
        self.path.clear();
        self.chosen.clear();
        self.chosen.resize(Role::FIXED + options.labels.len(), None);
        (self.is_incomplete, self.has_unusable_time, self.event) = (false, false, None);
    }

    pub(super) fn chosen(&self, role: Role) -> Option<Chosen> {
        self.chosen[role.index()]
    }

    /// Makes the field that fills a role an ordinary field.
    pub(super) fn release(&mut self, role: Role) {
        self.chosen[role.index()] = None;
    }
}

/// Scans one document. Invalid JSON is an error with the code `Invalid`, and all other errors are exceeded limits.
pub(super) struct Scanner<'a> {
    pub(super) document: &'a mut Document,
    pub(super) names: &'a mut Names,
    pub(super) builder: &'a mut BatchBuilder,
    pub(super) options: &'a Options,
    pub(super) context: &'a Context<'a>,
}

impl Scanner<'_> {
    /// Reads an object, and returns whether it had any key.
    pub(super) fn object(&mut self, json: &mut Reader<'_>, depth: usize) -> Result<bool, PushError> {
        let mut object = json.open(b'{', "an object")?;
        let (prefix, mut has_keys) = (self.document.path.len(), false);
        while json.item(&mut object)? {
            has_keys = true;
            let key = json.string()?.text();
            json.expect(b':')?;
            if prefix + key.len() > PATH_BYTES_MAX {
                self.document.is_incomplete = true;
                json.skip_value()?;
                continue;
            }
            self.document.path.extend_from_slice(&key);
            json.peek()?;
            let start = json.at();
            self.value(json, depth)?;
            if depth == 0 && self.options.protocol == Protocol::SplunkEvents {
                let is_event = *key == *b"event";
                // If the event is spread over several keys, only the whole envelope has all of it.
                self.document.is_incomplete |=
                    key.starts_with(b"event.") || is_event && self.document.event.is_some();
                if is_event {
                    self.document.event = Some(Span::new(start, json.at()));
                }
            }
            self.document.path.truncate(prefix);
        }
        Ok(has_keys)
    }

    fn value(&mut self, json: &mut Reader<'_>, depth: usize) -> Result<(), PushError> {
        let (first, start) = (json.peek()?, json.at());
        match first {
            Some(b'"') => {
                let value = match json.string()? {
                    Str::Plain { start, end, .. } => Span::new(start, end),
                    Str::Escaped(text) => self.builder.add_text(&text)?,
                };
                return self.field(value, b'"');
            }
            Some(b'{') if depth + 1 < DEPTH_MAX => {
                self.document.path.push(b'.');
                if self.object(json, depth + 1)? {
                    return Ok(());
                }
                self.document.path.pop();
            }
            _ => json.skip_value()?,
        }
        self.field(Span::new(start, json.at()), first.unwrap_or_default())
    }

    /// Lists the field at the current path. `first` is the first byte of its JSON text, which tells its type.
    fn field(&mut self, value: Span, first: u8) -> Result<(), PushError> {
        // A field that is null is an absent field.
        if first == b'n' {
            return Ok(());
        }
        let Some(id) = self.names.of_path(&self.document.path, self.options, self.builder)? else {
            self.document.is_incomplete = true;
            return Ok(());
        };
        let at = self.document.fields.len();
        if let Some((role, rank)) = self.names.get(id).role
            && self.document.chosen(role).is_none_or(|chosen| rank < chosen.rank)
        {
            match self.parse(role, (id, value), first) {
                Some((parsed, penalty))
                    if self.document.chosen(role).is_none_or(|chosen| rank + penalty < chosen.rank) =>
                {
                    self.document.chosen[role.index()] =
                        Some(Chosen { rank: rank + penalty, at, name: id, value, parsed });
                }
                Some(_) => {}
                None => self.document.has_unusable_time |= role == Role::Time && !value.is_empty(),
            }
        }
        if at == FIELDS_MAX {
            self.document.is_incomplete = true;
        } else {
            self.document.fields.push((id, value));
        }
        Ok(())
    }

    /// Returns the parsed value and what to add to its rank, or `None` if it cannot fill the role and stays an ordinary field.
    fn parse(&mut self, role: Role, (name, value): Field, first: u8) -> Option<(i64, usize)> {
        let (text, Context { limits, now, .. }) = (self.builder.text(value), *self.context);
        match role {
            Role::Message => (first == b'"').then_some((0, if text.is_empty() { LAST_RESORT } else { 0 })),
            _ if text.is_empty() || matches!(first, b'{' | b'[') => None,
            Role::Time => {
                // NXLog writes the local time without an offset.
                let is_local = self.names.get(name).sent() == b"EventTime";
                let zone = if is_local { TimeZone::system() } else { TimeZone::UTC };

                let time = self.document.times.read(text, now, &zone);
                time.map(|time| (time, if time > self.context.newest_time() { LAST_RESORT } else { 0 }))
            }
            Role::Level => Severity::of_word(text).map(|level| (level as i64, 0)).or_else(|| {
                Some((Severity::of_number(self.names.get(name).sent(), text)? as i64, LAST_RESORT))
            }),
            Role::EventId => Some((0, 0)),
            Role::Label(HOST)
                if self.options.guesses_host && std::str::from_utf8(text).is_ok_and(is_placeholder) =>
            {
                None
            }
            Role::Label(_) => (text.len() <= limits.max_label_value_length).then_some((0, 0)),
        }
    }
}
