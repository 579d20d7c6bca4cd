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
use super::format::{Format, Message, PATTERN_BYTES_MAX};
use super::matcher::Matcher;
use super::pattern::Pattern;
use crate::ast::{self, LabelFilter, MatchOp, Stage};
use crate::cancellation::is_cancelled;

/// The reserved label name of the stage.
pub(crate) const FORMATS_LABEL: &str = "__formats__";
/// The maximum size of a tenant's definitions, without comments and samples. Each subquery contains them.
const CUSTOM_BYTES_MAX: usize = 48 << 10;
/// The number of compiled sets that are kept.
const CACHED_SETS_MAX: usize = 16;
/// The keys of a definition that a query does not need.
const UNUSED_KEYS: [&str; 7] =
    ["samples", "description", "search", "time_zone", "multiline", "continuation", "prelude"];

/// The built-in messages for text, and those for JSON. Patterns that start with any word would slow JSON down.
static TEXT: LazyLock<Index> = LazyLock::new(|| Index::built_in(false));
static JSON: LazyLock<Index> = LazyLock::new(|| Index::built_in(true));

/// A message of a format in a set.
#[derive(Clone, Copy, Debug)]
pub(super) struct MessageId {
    pub(super) is_custom: bool,
    format: usize,
    message: usize,
}

#[derive(Debug)]
struct Index {
    matcher: Matcher,
    ids: Vec<MessageId>,
}

impl Index {
    fn built_in(is_json: bool) -> Self {
        let (ids, patterns): (_, Vec<&Pattern>) = by_priority(built_in(), false)
            .filter(|(_, message)| message.is_json == is_json)
            .map(|(id, message)| (id, &message.pattern))
            .unzip();

        Index { matcher: Matcher::unlimited(patterns.into_iter()), ids }
    }

    fn find(&self, text: &[u8]) -> Option<(MessageId, usize)> {
        self.matcher.find(text).map(|(pattern, end)| (self.ids[pattern], end))
    }
}

fn by_priority(formats: &[Arc<Format>], is_custom: bool) -> impl Iterator<Item = (MessageId, &Message)> {
    let mut order: Vec<usize> = (0..formats.len()).collect();
    order.sort_by_key(|format| formats[*format].definition.fallback);

    order.into_iter().flat_map(move |format| {
        let ids = (0..).map(move |message| MessageId { is_custom, format, message });
        ids.zip(&formats[format].messages)
    })
}

#[derive(Debug)]
struct Custom {
    formats: Vec<Arc<Format>>,
    index: Index,
    /// The value of the stage.
    encoded: String,
    digest: u128,
    fields: BTreeSet<String>,
    sets_level: bool,
    /// Whether a format has a message or pairs in it, which can have any field.
    has_envelope: bool,
}

/// A set of formats. The default has only the built-in ones.
#[derive(Clone, Debug, Default)]
pub struct Formats(Option<Arc<Custom>>);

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
            return Ok(Formats(None));
        }

        let (ids, messages): (_, Vec<&Message>) = by_priority(&formats, true).unzip();
        let matcher =
            Matcher::within_limit(messages.iter().map(|message| &message.pattern)).map_err(error)?;
        let encoded = serde_json::to_string(&stripped).expect("strings can be serialized");

        Ok(Formats(Some(Arc::new(Custom {
            index: Index { matcher, ids },
            digest: xxh3_128(encoded.as_bytes()),
            encoded,
            fields: formats
                .iter()
                .flat_map(|format| format.fields())
                .chain([FORMAT_FIELD])
                .map(str::to_owned)
                .collect(),
            sets_level: messages.iter().any(|message| message.level.is_some()),
            has_envelope: messages
                .iter()
                .any(|message| message.has_inner_text || message.pattern.ends_with_message),
            formats,
        }))))
    }

    /// The custom formats.
    pub fn custom(&self) -> &[Arc<Format>] {
        self.0.as_ref().map(|custom| custom.formats.as_slice()).unwrap_or_default()
    }

    /// The stage that makes a pipeline apply the custom formats, if there are any.
    pub fn stage(&self) -> Option<Stage> {
        let value = self.0.as_ref()?.encoded.clone();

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

    /// The digest of the custom formats, if they can change a field whose name passes a test.
    pub(crate) fn digest_for_field(&self, test: impl Fn(&str) -> bool) -> Option<u128> {
        let custom = self.0.as_ref()?;

        (custom.has_envelope || custom.fields.iter().any(|name| test(name))).then_some(custom.digest)
    }

    /// The digest of the custom formats, if they can change a level.
    pub(crate) fn digest_for_level(&self) -> Option<u128> {
        self.0.as_ref().filter(|custom| custom.has_envelope || custom.sets_level).map(|custom| custom.digest)
    }

    /// The first message that matches a text, and the end of the match.
    pub(super) fn find_built_in(text: &[u8]) -> Option<(MessageId, usize)> {
        if text.starts_with(b"{") { JSON.find(text) } else { TEXT.find(text) }
    }

    pub(super) fn find_custom(&self, text: &[u8]) -> Option<(MessageId, usize)> {
        self.0.as_ref().filter(|_| !is_cancelled())?.index.find(text)
    }

    pub(super) fn format(&self, id: MessageId) -> &Arc<Format> {
        match &self.0 {
            Some(custom) if id.is_custom => &custom.formats[id.format],
            _ => &built_in()[id.format],
        }
    }

    pub(super) fn message(&self, id: MessageId) -> &Message {
        &self.format(id).messages[id.message]
    }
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
    table.to_string()
}
