//! One line in the response to a query or in a message of a live tail.

use std::sync::Arc;

use anyhow::{Context, Result};
use serde::Deserialize;

use crate::cli::output::summary::Summary;
use crate::cli::output::{LabelMap, Line, StreamLine};

/// A timestamp, a line, and what the client has requested in addition.
#[derive(Debug, Deserialize)]
pub(super) struct Entry(String, String, #[serde(default)] Additions);

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Additions {
    structured_metadata: LabelMap,
    parsed: LabelMap,
    summary: Summary,
}

impl Entry {
    /// With `has_fields`, the labels of the line include its metadata and parsed fields.
    pub(super) fn into_line(self, stream: &Arc<LabelMap>, has_fields: bool) -> Result<StreamLine> {
        let Entry(time, text, Additions { structured_metadata, parsed, summary }) = self;
        let timestamp: i64 =
            time.parse().with_context(|| format!("invalid timestamp `{time}` in the response"))?;

        let mut labels = Arc::clone(stream);
        if has_fields {
            Arc::make_mut(&mut labels).extend(structured_metadata.into_iter().chain(parsed));
        }
        Ok(StreamLine { line: Line { timestamp, labels, text }, stream: Arc::clone(stream), summary })
    }
}
