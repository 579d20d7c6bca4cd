//! A compiled definition.

use std::collections::BTreeSet;
use std::sync::Arc;

use toml::Spanned;

use super::definition::{Definition, FieldDefinitions, FormatError, MessageDefinition, ValueDefinition};
use super::derived::{Derived, FORMAT_FIELD, LEVEL, TIME};
use super::matcher::Matcher;
use super::pattern::{Pattern, Role, check_field_name};
use super::summary::Summary;
use crate::parse::parse_matchers;
use crate::selector::Selector;
use crate::timestamp::TimeFormat;

/// The maximum size of the expanded patterns of a format, and of all formats of a tenant.
pub(super) const PATTERN_BYTES_MAX: usize = 128 << 10;
const NAME_BYTES_MAX: usize = 64;
/// The maximum number of entries in a table of fields.
const DERIVED_FIELDS_MAX: usize = 64;
/// The maximum size of a selector or a time layout.
const SETTING_BYTES_MAX: usize = 1024;

/// The captures of a header that have the program, and a word of the message in its place.
pub(super) const PROGRAM: &str = "program";
pub(super) const FIRST_WORD: &str = "_first_word";

/// The pattern of a named value.
#[derive(Debug)]
pub(super) struct ValuePattern {
    pub(super) name: String,
    pub(super) pattern: Pattern,
    pub(super) is_required: bool,
}

/// The level or the time of a message.
#[derive(Debug)]
pub(super) struct HeaderValue {
    pub(super) value: Arc<Derived>,
    /// Whether it needs more than the captures.
    pub(super) reads_pairs: bool,
}

/// One kind of line of a format.
#[derive(Debug)]
pub(super) struct Message {
    /// It matches any text if the definition has none.
    pub(super) pattern: Pattern,
    pub(super) has_pattern: bool,
    pub(super) values: Vec<ValuePattern>,
    pub(super) fields: Vec<(String, Derived)>,
    pub(super) level: Option<HeaderValue>,
    pub(super) time: Option<HeaderValue>,
    pub(super) summary: Option<Summary>,
    /// Whether a line with it can have other fields than the general scan finds.
    pub(super) changes_fields: bool,
    /// Whether it has a message or pairs anywhere but at its end.
    pub(super) has_inner_text: bool,
    /// Whether unwrapping needs its captures.
    pub(super) captures_at_once: bool,
    pub(super) is_embedded: bool,
    pub(super) is_fallback: bool,
    /// Whether it is the message of a program, or a header that names one.
    pub(super) is_certain: bool,
    /// Whether it starts with any text that an administrator has chosen, as the log prefix of a firewall.
    pub(super) has_prefix: bool,
    /// Whether it is a header that counts only if the text after it has a format.
    pub(super) is_bare_tag: bool,
    /// Whether its values do not tell which program wrote the document's message, so that any format may follow.
    pub(super) is_reduced: bool,
}

impl Message {
    pub(super) fn patterns(&self) -> impl Iterator<Item = &Pattern> {
        [&self.pattern].into_iter().chain(self.values.iter().map(|value| &value.pattern))
    }

    pub(super) fn has_capture(&self, name: &str) -> bool {
        self.patterns().any(|pattern| pattern.has_capture(name))
    }
}

/// The format of one program's logs.
#[derive(Debug)]
pub struct Format {
    source: String,
    pub(super) definition: Definition,
    pub(super) messages: Vec<Message>,
    /// The fields that are derived for all messages.
    pub(super) fields: Vec<(String, Derived)>,
    pub(super) summary: Option<Summary>,
    pub(super) pattern_bytes: usize,
    pub(super) program: Option<Pattern>,
    pub(super) selector: Option<Selector>,
    time_layout: Option<TimeFormat>,
    continuation: Option<Pattern>,
    prelude: Option<Pattern>,
}

impl Format {
    /// Parses a definition.
    ///
    /// # Errors
    /// It is invalid or too large. Its samples are not checked.
    pub fn parse(source: &str) -> Result<Self, FormatError> {
        let format = Self::read(source)?;
        let first = &format.definition.messages[0];
        let start = first.get_ref().pattern.as_ref().map_or(first.span(), Spanned::span).start;

        Matcher::within_limit(format.patterns())
            .map_err(|message| FormatError::at(source, start, message))?;
        Ok(format)
    }

    /// Like [`Self::parse`], but leaves it to the caller to check the size of the compiled patterns.
    pub(super) fn read(source: &str) -> Result<Self, FormatError> {
        let definition = Definition::parse(source)?;
        let mut compiler = Compiler { source, definition: &definition, bytes_left: PATTERN_BYTES_MAX };
        compiler.check_header()?;

        let level = compiler.optional(LEVEL, definition.level.as_ref())?;
        let time = compiler.optional(TIME, definition.time.as_ref())?;
        let messages =
            definition.messages.iter().map(|message| compiler.message(message, level.clone(), time.clone()));

        Ok(Format {
            source: source.to_owned(),
            messages: messages.collect::<Result<_, _>>()?,
            fields: compiler.fields(&definition.fields)?,
            summary: compiler.summary(definition.summary.as_ref())?,
            program: definition.program.as_ref().map(|text| compiler.pattern(text)).transpose()?,
            selector: compiler.setting(definition.selector.as_ref(), parse_selector)?,
            time_layout: compiler.setting(definition.time_layout.as_ref(), TimeFormat::parse)?,
            continuation: definition.continuation.as_ref().map(|text| compiler.pattern(text)).transpose()?,
            prelude: definition.prelude.as_ref().map(|text| compiler.pattern(text)).transpose()?,
            pattern_bytes: PATTERN_BYTES_MAX - compiler.bytes_left,
            definition,
        })
    }

    pub(super) fn patterns(&self) -> impl Iterator<Item = &Pattern> {
        let others = [&self.program, &self.continuation, &self.prelude];

        self.messages.iter().flat_map(Message::patterns).chain(others.into_iter().flatten())
    }

    /// The names of the fields whose values need not occur in the entry, besides those that any format can generate.
    pub(super) fn constant_fields(&self) -> impl Iterator<Item = &str> {
        let derived = self.messages.iter().flat_map(|message| &message.fields).chain(&self.fields);

        derived.filter(|(name, value)| value.has_own_constant(name)).map(|(name, _)| name.as_str())
    }

    pub(super) fn has_control_characters(&self) -> bool {
        self.definition.multiline || self.definition.tabs == Some(true)
    }

    /// The layout of its timestamps, unless they are detected.
    pub fn time_layout(&self) -> Option<&TimeFormat> {
        self.time_layout.as_ref()
    }

    /// The value of the field `log_format`.
    pub fn name(&self) -> &str {
        self.definition.name.get_ref()
    }

    /// The program or device that writes it.
    pub fn description(&self) -> &str {
        &self.definition.description
    }

    /// An example of a search.
    pub fn search(&self) -> &str {
        &self.definition.search
    }

    /// The text of the definition.
    pub fn source(&self) -> &str {
        &self.source
    }

    /// The names of the fields that it captures or derives.
    pub fn fields(&self) -> BTreeSet<&str> {
        let captured = self.messages.iter().flat_map(Message::patterns).flat_map(Pattern::names);
        let derived = self.messages.iter().flat_map(|message| &message.fields).chain(&self.fields);

        captured.chain(derived.map(|(name, _)| name.as_str())).filter(|name| is_visible(name)).collect()
    }

    /// The lines of its samples.
    pub fn sample_lines(&self) -> impl Iterator<Item = &str> {
        self.definition.samples.iter().map(|sample| sample.line.get_ref().as_str())
    }

    /// The zone of timestamps that have none, unless it is the local one.
    pub fn time_zone(&self) -> Option<&str> {
        self.definition.time_zone.as_ref().map(|zone| zone.get_ref().as_str())
    }

    /// Whether following lines that start no event belong to an event of this format.
    pub fn is_multiline(&self) -> bool {
        self.definition.multiline
    }

    /// Whether this built-in format fits many programs. Their other output has no header either, so only lines such as those
    /// of a stack trace continue its events.
    pub fn takes_stack_traces(&self) -> bool {
        self.definition.fallback
            && self.continuation.is_some()
            && super::built_in().iter().any(|format| std::ptr::eq(&**format, self))
    }

    /// Whether a line belongs to a preceding event of this format, even if it looks like a start.
    pub fn is_continuation(&self, line: &[u8]) -> bool {
        self.continuation.as_ref().is_some_and(|pattern| pattern.is_match(line))
    }

    /// Whether a line belongs to the same event as the next one.
    pub fn is_prelude(&self, line: &[u8]) -> bool {
        self.prelude.as_ref().is_some_and(|pattern| pattern.is_match(line))
    }
}

/// Whether a capture is a field of the line.
pub(super) fn is_visible(name: &str) -> bool {
    !name.starts_with('_') && !matches!(name, LEVEL | TIME | FORMAT_FIELD)
}

fn parse_selector(text: &str) -> Result<Selector, String> {
    let matchers = parse_matchers(text)
        .map_err(|error| format!("invalid selector: {error}; write one such as '{{job=\"doors\"}}'"))?;

    Selector::compile(&matchers).map_err(|error| error.to_string())
}

struct Compiler<'a> {
    source: &'a str,
    definition: &'a Definition,
    bytes_left: usize,
}

impl Compiler<'_> {
    fn error<T>(&self, value: &Spanned<T>, message: impl Into<String>) -> FormatError {
        FormatError::at(self.source, value.span().start, message)
    }

    fn check_header(&self) -> Result<(), FormatError> {
        let Definition { name, messages, time_zone, .. } = self.definition;
        let is_name_byte = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_' | b'-');

        if !(1..=NAME_BYTES_MAX).contains(&name.get_ref().len()) || !name.get_ref().bytes().all(is_name_byte)
        {
            return Err(self.error(
                name,
                format!("the name must have 1 to {NAME_BYTES_MAX} lower-case letters, digits, hyphens and underscores")
            ));
        }
        if messages.is_empty() {
            return Err(self.error(name, "the format has no [[messages]]"));
        }

        match time_zone {
            Some(zone) if zone.get_ref() != "UTC" && jiff::tz::TimeZone::get(zone.get_ref()).is_err() => {
                Err(self.error(
                    zone,
                    format!(
                        "unknown time zone {:?}; use a name such as UTC or Europe/Berlin",
                        zone.get_ref()
                    ),
                ))
            }
            _ => Ok(()),
        }
    }

    fn pattern(&mut self, text: &Spanned<String>) -> Result<Pattern, FormatError> {
        Pattern::parse(text.get_ref(), &self.definition.define, &mut self.bytes_left).map_err(|error| {
            // In a string with escapes, only the start is known.
            let inside =
                self.source[text.span()].find(text.get_ref()).map_or(0, |start| start + error.offset);

            FormatError::at(self.source, text.span().start + inside, error.message)
        })
    }

    fn setting<T>(
        &self,
        text: Option<&Spanned<String>>,
        parse: fn(&str) -> Result<T, String>,
    ) -> Result<Option<T>, FormatError> {
        let Some(text) = text else { return Ok(None) };
        if text.get_ref().len() > SETTING_BYTES_MAX {
            return Err(self.error(text, format!("the value is longer than {SETTING_BYTES_MAX} bytes")));
        }

        parse(text.get_ref()).map(Some).map_err(|message| self.error(text, message))
    }

    fn values(&mut self, message: &MessageDefinition) -> Result<Vec<ValuePattern>, FormatError> {
        let mut values: Vec<ValuePattern> = Vec::new();

        for (table, is_required) in [(&message.values, true), (&message.optional_values, false)] {
            for (name, text) in table.iter().flatten() {
                check_field_name(name).map_err(|message| self.error(text, message))?;
                let pattern = self.pattern(text)?;
                if pattern.ends_with_message || has_inner_text(&pattern) {
                    return Err(self.error(text, "the pattern of a value can capture only fields"));
                }

                values.push(ValuePattern { name: name.clone(), pattern, is_required });
            }
        }
        Ok(values)
    }

    fn derived(&self, target: &str, value: &Spanned<ValueDefinition>) -> Result<Derived, FormatError> {
        Derived::compile(target, value.get_ref()).map_err(|message| self.error(value, message))
    }

    fn summary(&self, value: Option<&Spanned<ValueDefinition>>) -> Result<Option<Summary>, FormatError> {
        value
            .map(|value| Summary::compile(value.get_ref()).map_err(|message| self.error(value, message)))
            .transpose()
    }

    fn optional(
        &self,
        target: &str,
        value: Option<&Spanned<ValueDefinition>>,
    ) -> Result<Option<Arc<Derived>>, FormatError> {
        value.map(|value| self.derived(target, value).map(Arc::new)).transpose()
    }

    fn fields(&self, fields: &FieldDefinitions) -> Result<Vec<(String, Derived)>, FormatError> {
        if let Some(value) = fields.values().nth(DERIVED_FIELDS_MAX) {
            return Err(self.error(value, format!("the table has more than {DERIVED_FIELDS_MAX} fields")));
        }

        let compile = |(name, value): (&String, &Spanned<ValueDefinition>)| {
            check_field_name(name).map_err(|message| self.error(value, message))?;
            if !is_visible(name) {
                return Err(self.error(
                    value,
                    format!("`{name}` is reserved; `level` and `time` are set outside `fields`"),
                ));
            }
            Ok((name.clone(), self.derived(name, value)?))
        };
        fields.iter().map(compile).collect()
    }

    /// `level` and `time` are those of the format.
    fn message(
        &mut self,
        definition: &Spanned<MessageDefinition>,
        level: Option<Arc<Derived>>,
        time: Option<Arc<Derived>>,
    ) -> Result<Message, FormatError> {
        let message = definition.get_ref();
        let values = self.values(message)?;
        if message.pattern.is_none() && !values.iter().any(|value| value.is_required) {
            return Err(self.error(definition, "the message needs a `pattern` or `values`"));
        }

        let pattern =
            self.pattern(message.pattern.as_ref().unwrap_or(&Spanned::new(0..0, ".*".to_owned())))?;
        let has_capture = |name: &str| {
            pattern.has_capture(name) || values.iter().any(|value| value.pattern.has_capture(name))
        };
        let captured = |name: &str| has_capture(name).then(|| Arc::new(Derived::copy_of(name)));
        let header =
            |value: Arc<Derived>| HeaderValue { reads_pairs: value.reads(&|name| !has_capture(name)), value };
        let has_inner_text = has_inner_text(&pattern);
        let is_embedded = message.embedded == Some(true);

        Ok(Message {
            fields: self.fields(&message.fields)?,
            level: self
                .optional(LEVEL, message.level.as_ref())?
                .or(level)
                .or_else(|| captured(LEVEL))
                .map(header),
            time: self.optional(TIME, message.time.as_ref())?.or(time).or_else(|| captured(TIME)).map(header),
            summary: self.summary(message.summary.as_ref())?,
            changes_fields: has_inner_text
                || !self.definition.fallback
                || !values.is_empty()
                || !message.fields.is_empty()
                || !self.definition.fields.is_empty()
                || pattern.names().any(|name| name != LEVEL && name != TIME),
            has_inner_text,
            captures_at_once: has_inner_text || !values.is_empty() || pattern.has_capture(FIRST_WORD),
            is_embedded,
            is_fallback: self.definition.fallback || is_embedded,
            is_certain: !self.definition.fallback || pattern.has_capture(PROGRAM),
            has_prefix: pattern.has_capture("prefix"),
            is_bare_tag: pattern.has_capture("_bare_tag"),
            is_reduced: values.iter().any(|value| value.pattern.has_capture("_reduced")),
            has_pattern: message.pattern.is_some(),
            pattern,
            values,
        })
    }
}

fn has_inner_text(pattern: &Pattern) -> bool {
    pattern.roles.iter().any(|role| !matches!(role, Role::Field(_)))
}
