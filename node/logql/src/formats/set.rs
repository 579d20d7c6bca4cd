//! The formats that apply to a query: the built-in ones, and those of the tenant.
//!
//! A tenant's formats are part of the query, as the stage `| __formats__="…"`. Every node and site that runs a subquery
//! therefore applies the same ones, and a cached result is never used after they have changed.

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, LazyLock, Mutex};

use xxhash_rust::xxh3::xxh3_128;

use super::built_in::built_in;
use super::definition::FormatError;
use super::derived::FORMAT_FIELD;
use super::document::{Roots, is_named, root_of};
use super::format::{Format, Message, PATTERN_BYTES_MAX};
use super::matcher::Matcher;
use super::text_index::BY_TEXT;
use super::transport::{is_first_word, names_program};
use crate::ast::{self, LabelFilter, MatchOp, Stage};
use crate::cancellation::is_cancelled;
use crate::labels::DUPLICATE_SUFFIX;
use crate::search::applies;
use crate::stage::json_scan::is_document;

/// The reserved label name of the stage.
pub(crate) const FORMATS_LABEL: &str = "__formats__";
/// The maximum size of a tenant's definitions, without comments and samples. Each subquery contains them.
const CUSTOM_BYTES_MAX: usize = 48 << 10;
/// The number of compiled sets that are kept.
const CACHED_SETS_MAX: usize = 16;
/// The keys of a definition that a query does not need.
const UNUSED_KEYS: [&str; 9] = [
    "samples",
    "description",
    "search",
    "time_zone",
    "time_layout",
    "multiline",
    "continuation",
    "prelude",
    "summary",
];

/// The built-in messages that match named values, each with the roots of the names that it requires.
pub(super) static BY_VALUES: LazyLock<Vec<(Roots, MessageId)>> = LazyLock::new(|| {
    let roots = |message: &Message| {
        let required = message.values.iter().filter(|value| value.is_required);
        required.fold(0, |roots, value| roots | root_of(value.name.as_bytes()))
    };
    let messages = by_priority(built_in(), false).filter(|(_, message)| !message.values.is_empty());

    messages.map(|(id, message)| (roots(message), id)).collect()
});
/// The built-in message for a request inside a line.
pub(super) static EMBEDDED: LazyLock<MessageId> = LazyLock::new(|| {
    by_priority(built_in(), false).find(|(_, message)| message.is_embedded).expect("`access-log` has it").0
});

/// A message of a format in a set. Of two built-in or two custom ones, the lower one has priority.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct MessageId {
    pub(super) is_custom: bool,
    is_in_fallback: bool,
    pub(super) format: usize,
    message: usize,
}

#[derive(Debug)]
struct Index {
    matcher: Matcher,
    ids: Vec<MessageId>,
}

impl Index {
    fn find(&self, text: &[u8]) -> Option<(MessageId, usize)> {
        self.matcher.find(text).map(|(pattern, end)| (self.ids[pattern], end))
    }
}

pub(super) fn by_priority(
    formats: &[Arc<Format>],
    is_custom: bool,
) -> impl Iterator<Item = (MessageId, &Message)> {
    let mut order: Vec<usize> = (0..formats.len()).collect();
    order.sort_by_key(|format| formats[*format].definition.fallback);

    order.into_iter().flat_map(move |format| {
        let is_in_fallback = formats[format].definition.fallback;
        let ids = (0..).map(move |message| MessageId { is_custom, is_in_fallback, format, message });
        ids.zip(&formats[format].messages)
    })
}

#[derive(Debug)]
struct Custom {
    formats: Vec<Arc<Format>>,
    index: Index,
    /// The exact readings of the Grok patterns in `index`, if it has any.
    exact: Option<Index>,
    /// The messages that need more than their pattern, by priority. They are not in the index.
    conditional: Vec<MessageId>,
    /// The value of the stage.
    encoded: String,
    /// One for each format.
    effects: Vec<Effects>,
}

/// Which columns a custom format can change.
#[derive(Debug)]
struct Effects {
    digest: u128,
    fields: BTreeSet<String>,
    sets_level: bool,
    /// Whether it has a message or pairs in it, which can have any field.
    has_envelope: bool,
}

impl Effects {
    fn of((format, source): (&Arc<Format>, &String)) -> Self {
        let is_envelope = |message: &Message| message.has_inner_text || message.pattern.ends_with_message;

        Effects {
            digest: xxh3_128(source.as_bytes()),
            fields: format.fields().into_iter().chain([FORMAT_FIELD]).map(str::to_owned).collect(),
            sets_level: format.messages.iter().any(|message| message.level.is_some()),
            has_envelope: format.messages.iter().any(is_envelope),
        }
    }
}

/// What formats can see of a stream.
#[derive(Debug)]
struct Stream {
    labels: Vec<(String, String)>,
    /// For each custom format, whether its selector matches.
    selected: Vec<bool>,
    /// Whether a label has the first word of each message, which affects all formats.
    has_first_word: bool,
}

/// A set of formats. The default has only the built-in ones.
#[derive(Clone, Debug, Default)]
pub struct Formats {
    custom: Option<Arc<Custom>>,
    stream: Option<Arc<Stream>>,
}

impl Formats {
    /// The built-in formats and these, of which the first one that matches a line applies.
    ///
    /// # Errors
    /// A definition is invalid, or together they are too large.
    pub fn with_custom(sources: &[&str]) -> Result<Self, FormatError> {
        Self::compile(sources, Format::parse)
    }

    fn compile(
        sources: &[&str],
        parse: fn(&str) -> Result<Format, FormatError>,
    ) -> Result<Self, FormatError> {
        let error = |message: &str| FormatError::at("", 0, message);
        let mut formats: Vec<Arc<Format>> = Vec::new();
        let mut stripped: Vec<String> = Vec::new();

        for source in sources {
            formats.push(Arc::new(parse(source)?));
            stripped.push(strip(source));

            if stripped.iter().map(String::len).sum::<usize>() > CUSTOM_BYTES_MAX
                || formats.iter().map(|format| format.pattern_bytes).sum::<usize>() > PATTERN_BYTES_MAX
            {
                return Err(error(
                    "the custom formats are too large together; delete or shorten some of them",
                ));
            }
        }
        if formats.is_empty() {
            return Ok(Formats::default());
        }

        let (plain, conditional): (Vec<_>, Vec<_>) =
            by_priority(&formats, true).partition(|(id, message)| {
                message.values.is_empty()
                    && formats[id.format].program.is_none()
                    && formats[id.format].selector.is_none()
            });
        let matcher =
            Matcher::within_limit(plain.iter().map(|(_, message)| &message.pattern)).map_err(error)?;
        if !conditional.is_empty() {
            Matcher::within_limit(formats.iter().flat_map(|format| format.patterns())).map_err(error)?;
        }
        let encoded = serde_json::to_string(&stripped).expect("strings can be serialized");

        let grok = Vec::from_iter(plain.iter().filter(|(_, message)| message.pattern.exact.is_some()));
        let exact = (!grok.is_empty()).then(|| Index {
            matcher: Matcher::of_exact(grok.iter().map(|(_, message)| &message.pattern)),
            ids: grok.iter().map(|(id, _)| *id).collect(),
        });

        let custom = Custom {
            exact,
            index: Index { matcher, ids: plain.iter().map(|(id, _)| *id).collect() },
            conditional: conditional.iter().map(|(id, _)| *id).collect(),
            encoded,
            effects: formats.iter().zip(&stripped).map(Effects::of).collect(),
            formats,
        };
        Ok(Formats { custom: Some(Arc::new(custom)), stream: None })
    }

    /// The formats of a pipeline. The query parser has rejected invalid ones.
    pub fn of_stages(stages: &[Stage]) -> Self {
        stages.iter().find_map(|stage| Self::of_stage(stage)?.ok()).unwrap_or_default()
    }

    /// The same formats for the lines of one stream. Without this, every selector matches.
    pub(crate) fn for_stream(&self, labels: &[(&str, &str)]) -> Self {
        let has_first_word = labels
            .iter()
            .any(|(name, value)| names_program(name.as_bytes()) && is_first_word(value.as_bytes()));
        if !has_first_word && self.conditional().is_empty() {
            return Formats { custom: self.custom.clone(), stream: None };
        }

        let is_selected =
            |format: &Arc<Format>| format.selector.as_ref().is_none_or(|own| own.matches_by_any_name(labels));
        let selected: Vec<bool> = self.custom().iter().map(is_selected).collect();
        if self.custom.is_some() && !selected.contains(&true) {
            return Formats::default().for_stream(labels);
        }

        let is_read = |name: &str| {
            let applying = self.conditional().iter().filter(|id| selected[id.format]);
            let mut values = applying.flat_map(|id| &self.message(*id).values);
            names_program(name.as_bytes()) || values.any(|value| is_named(name, &value.name))
        };
        let read = labels.iter().filter(|(name, _)| is_read(name));

        let stream = Stream {
            labels: read.map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect(),
            selected,
            has_first_word,
        };
        Formats { custom: self.custom.clone(), stream: Some(Arc::new(stream)) }
    }

    pub(super) fn knows_stream(&self) -> bool {
        self.stream.is_some()
    }

    /// The labels of the stream from which a field can get its value.
    pub(crate) fn labels(&self) -> impl Iterator<Item = (&str, &str)> {
        let labels = self.stream.as_ref().map(|stream| stream.labels.as_slice()).unwrap_or_default();

        labels.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// Whether a custom format can give a field or a label with this name a value that is not in the entry.
    pub fn has_constant(&self, name: &str) -> bool {
        let mut constants = self.custom().iter().flat_map(|format| format.constant_fields());

        constants.any(|field| {
            applies(name.trim_end_matches(DUPLICATE_SUFFIX), field.trim_end_matches(DUPLICATE_SUFFIX))
        })
    }

    /// The custom formats.
    pub fn custom(&self) -> &[Arc<Format>] {
        self.custom.as_ref().map(|custom| custom.formats.as_slice()).unwrap_or_default()
    }

    /// The stage that makes a pipeline apply the custom formats, if there are any.
    pub fn stage(&self) -> Option<Stage> {
        let value = self.custom.as_ref()?.encoded.clone();

        Some(Stage::LabelFilter(LabelFilter::Text(ast::Matcher {
            name: FORMATS_LABEL.to_owned(),
            op: MatchOp::Equal,
            value,
        })))
    }

    /// The formats of a stage, if it is a [`Self::stage`].
    pub(crate) fn of_stage(stage: &Stage) -> Option<Result<Self, FormatError>> {
        value_of(stage).map(Self::decode)
    }

    fn decode(encoded: &str) -> Result<Self, FormatError> {
        static CACHE: Mutex<VecDeque<(u128, Formats)>> = Mutex::new(VecDeque::new());
        let cache = || CACHE.lock().expect("nothing panics with the lock held");

        let key = xxh3_128(encoded.as_bytes());
        if let Some((_, formats)) = cache().iter().find(|(known, _)| *known == key) {
            return Ok(formats.clone());
        }

        let sources: Vec<String> = serde_json::from_str(encoded)
            .map_err(|_| FormatError::at("", 0, "expected a JSON array of definitions"))?;
        // A query uses only the messages, whose size is checked together.
        let formats = Self::compile(&Vec::from_iter(sources.iter().map(String::as_str)), Format::read)?;

        let mut cache = cache();
        cache.push_front((key, formats.clone()));
        cache.truncate(CACHED_SETS_MAX);
        Ok(formats)
    }

    /// A digest, if a field whose name passes a test can differ from what the built-in formats find in the entry alone.
    pub(crate) fn digest_for_field(&self, test: impl Fn(&str) -> bool) -> Option<u128> {
        self.digest(|format| format.fields.iter().any(|name| test(name)))
    }

    /// The same for the level.
    pub(crate) fn digest_for_level(&self) -> Option<u128> {
        self.digest(|format| format.sets_level)
    }

    fn digest(&self, has_effect: impl Fn(&Effects) -> bool) -> Option<u128> {
        let custom = self.custom.as_ref().map(|custom| custom.effects.as_slice()).unwrap_or_default();
        let applies = |format: &usize| self.stream.as_ref().is_none_or(|stream| stream.selected[*format]);
        let applying = || (0..custom.len()).filter(applies).map(|format| &custom[format]);

        // Formats for other streams are left out, so that saving one keeps the columns and the summaries of this stream.
        let has_effect: bool = applying().any(|format| format.has_envelope || has_effect(format));
        let has_first_word: bool = self.stream.as_ref().is_some_and(|stream| stream.has_first_word);
        if !has_effect && !has_first_word {
            return None;
        }

        // Only a format with conditions reads labels. Those of other streams must not matter.
        let reads_labels: bool = has_first_word || self.conditional().iter().any(|id| applies(&id.format));
        let labels = Vec::from_iter(self.labels().filter(|_| reads_labels));
        let digests = Vec::from_iter(applying().filter(|_| has_effect).map(|format| format.digest));

        Some(xxh3_128(format!("{digests:?} {labels:?}").as_bytes()))
    }

    /// The first message that matches a text, and the end of the match.
    pub(super) fn find_built_in(text: &[u8]) -> Option<(MessageId, usize)> {
        let has_format =
            |rest: &[u8]| is_document(rest) || BY_TEXT.find(rest).is_some_and(|(id, _)| !is_bare_tag(id));

        BY_TEXT
            .find(text)
            .filter(|(id, end)| !is_bare_tag(*id) || has_format(text[*end..].trim_ascii_start()))
    }

    /// A tag at the start of a text, if there are custom formats that may follow it.
    pub(super) fn find_tag_for_custom(&self, text: &[u8]) -> Option<(MessageId, usize)> {
        self.custom.as_ref().and_then(|_| BY_TEXT.find(text)).filter(|(id, _)| is_bare_tag(*id))
    }

    fn conditional(&self) -> &[MessageId] {
        self.custom.as_ref().map(|custom| custom.conditional.as_slice()).unwrap_or_default()
    }

    /// The custom messages with conditions that can apply to the stream, and have priority over another message.
    pub(super) fn conditional_before(&self, other: Option<MessageId>) -> impl Iterator<Item = MessageId> {
        let is_before = move |id: &MessageId| !is_cancelled() && other.is_none_or(|other| *id < other);
        let is_selected =
            |id: &MessageId| self.stream.as_ref().is_none_or(|stream| stream.selected[id.format]);

        self.conditional().iter().copied().take_while(is_before).filter(is_selected)
    }

    pub(super) fn find_custom(&self, text: &[u8]) -> Option<(MessageId, usize)> {
        let custom = self.custom.as_ref().filter(|_| !is_cancelled())?;
        let found = custom.index.find(text);
        let Some(exact) = &custom.exact else { return found };

        // Grok matches some texts that the lenient reading does not.
        let first = exact.matcher.find(text).map_or(exact.ids.len(), |(pattern, _)| pattern);
        let mut better =
            exact.ids[first..].iter().take_while(|id| found.is_none_or(|(other, _)| **id < other));

        better
            .find(|id| self.message(**id).pattern.is_exact_match(text))
            .map(|id| (*id, text.len()))
            .or(found)
    }

    pub(super) fn format(&self, id: MessageId) -> &Arc<Format> {
        match &self.custom {
            Some(custom) if id.is_custom => &custom.formats[id.format],
            _ => &built_in()[id.format],
        }
    }

    #[inline]
    pub(super) fn message(&self, id: MessageId) -> &Message {
        &self.format(id).messages[id.message]
    }
}

fn is_bare_tag(built_in_id: MessageId) -> bool {
    built_in()[built_in_id.format].messages[built_in_id.message].is_bare_tag
}

/// Whether a stage is a [`Formats::stage`].
pub fn is_stage(stage: &Stage) -> bool {
    value_of(stage).is_some()
}

fn value_of(stage: &Stage) -> Option<&str> {
    let Stage::LabelFilter(LabelFilter::Text(matcher)) = stage else { return None };

    (matcher.name == FORMATS_LABEL && matcher.op == MatchOp::Equal).then_some(&matcher.value)
}

fn strip(source: &str) -> String {
    let Ok(mut table) = source.parse::<toml::Table>() else { return source.to_owned() };

    table.retain(|key, _| !UNUSED_KEYS.contains(&key));
    let messages = table.get_mut("messages").and_then(toml::Value::as_array_mut);
    for message in messages.into_iter().flatten().filter_map(toml::Value::as_table_mut) {
        message.remove("summary");
    }
    table.to_string()
}
