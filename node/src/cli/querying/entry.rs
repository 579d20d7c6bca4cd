//! One line in the response to a query or in a message of a live tail.

use anyhow::{Context, Result};
use serde::Deserialize;

use crate::cli::output::summary::Summary;
use crate::cli::output::{LabelMap, Labels, Line, StreamLine};

/// A timestamp, a line, and what the client has requested in addition.
#[derive(Debug, Deserialize)]
pub(super) struct Entry(String, String, #[serde(default)] Additions);

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Additions {
    structured_metadata: LabelMap,
    parsed: LabelMap,
    summary: Option<Box<Summary>>,
}

impl Entry {
    /// With `has_fields`, the labels of the line include its metadata and parsed fields.
    pub(super) fn into_line(self, stream: &Labels, has_fields: bool) -> Result<StreamLine> {
        let Entry(time, text, Additions { structured_metadata, parsed, summary }) = self;
        let timestamp: i64 =
            time.parse().with_context(|| format!("invalid timestamp `{time}` in the response"))?;

        let fields = structured_metadata.iter().chain(&parsed).filter(|_| has_fields);
        let labels: Labels = stream.with(fields.map(|(name, value)| (name.as_str(), value.as_str())));
        Ok(StreamLine { line: Line { timestamp, labels, text }, stream: stream.clone(), summary })
    }
}
