//! The syntax of a format's definition, and errors with their position in it.

use std::collections::BTreeMap;

use serde::Deserialize;
use toml::Spanned;

/// The maximum size of a definition with its samples.
const SOURCE_BYTES_MAX: usize = 64 << 10;

/// An invalid definition.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}, column {column}: {message}")]
pub struct FormatError {
    /// Counted from 1.
    pub line: usize,
    /// Counted in characters from 1.
    pub column: usize,
    /// What is wrong.
    pub message: String,
}

impl FormatError {
    pub(super) fn at(source: &str, offset: usize, message: impl Into<String>) -> Self {
        let before = &source[..source.floor_char_boundary(offset)];

        FormatError {
            line: 1 + before.matches('\n').count(),
            column: 1 + before.chars().rev().take_while(|c| *c != '\n').count(),
            message: message.into(),
        }
    }
}

pub(super) type FieldDefinitions = BTreeMap<String, Spanned<ValueDefinition>>;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Definition {
    pub(super) name: Spanned<String>,
    #[serde(default)]
    pub(super) description: String,
    #[serde(default)]
    pub(super) search: String,
    pub(super) time_zone: Option<Spanned<String>>,
    pub(super) time_layout: Option<Spanned<String>>,
    pub(super) program: Option<Spanned<String>>,
    pub(super) selector: Option<Spanned<String>>,
    /// Whether the messages of a built-in format have tabs or line breaks, which rsyslog escapes.
    pub(super) tabs: Option<bool>,
    #[serde(default)]
    pub(super) multiline: bool,
    pub(super) continuation: Option<Spanned<String>>,
    pub(super) prelude: Option<Spanned<String>>,
    #[serde(default)]
    pub(super) fallback: bool,
    pub(super) level: Option<Spanned<ValueDefinition>>,
    pub(super) time: Option<Spanned<ValueDefinition>>,
    pub(super) summary: Option<Spanned<ValueDefinition>>,
    #[serde(default)]
    pub(super) define: BTreeMap<String, String>,
    #[serde(default)]
    pub(super) fields: FieldDefinitions,
    pub(super) messages: Vec<Spanned<MessageDefinition>>,
    #[serde(default)]
    pub(super) samples: Vec<Sample>,
}

impl Definition {
    pub(super) fn parse(source: &str) -> Result<Self, FormatError> {
        if source.len() > SOURCE_BYTES_MAX {
            let message = format!("the definition is larger than {} KiB", SOURCE_BYTES_MAX >> 10);
            return Err(FormatError::at(source, SOURCE_BYTES_MAX, message));
        }

        toml::from_str(source).map_err(|error| {
            FormatError::at(source, error.span().map_or(0, |span| span.start), error.message())
        })
    }
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct MessageDefinition {
    pub(super) pattern: Option<Spanned<String>>,
    pub(super) values: Option<BTreeMap<String, Spanned<String>>>,
    pub(super) optional_values: Option<BTreeMap<String, Spanned<String>>>,
    /// Marks the built-in message that `requests` looks for inside a line.
    pub(super) embedded: Option<bool>,
    #[serde(default)]
    pub(super) fields: FieldDefinitions,
    pub(super) level: Option<Spanned<ValueDefinition>>,
    pub(super) time: Option<Spanned<ValueDefinition>>,
    pub(super) summary: Option<Spanned<ValueDefinition>>,
}

#[derive(Debug, Deserialize)]
#[serde(
    untagged,
    deny_unknown_fields,
    expecting = "expected a string, a table with `from` and `values`, or an array of those"
)]
pub(super) enum ValueDefinition {
    Template(String),
    FirstOf(Vec<ValueDefinition>),
    Lookup { from: String, values: BTreeMap<String, String> },
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Sample {
    pub(super) line: Spanned<String>,
    #[serde(default)]
    pub(super) fields: BTreeMap<String, Spanned<String>>,
    pub(super) level: Option<Spanned<String>>,
    pub(super) time: Option<Spanned<String>>,
    pub(super) summary: Option<Spanned<String>>,
}
