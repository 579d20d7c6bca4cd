//! Builds a push from lines that are already decoded: those of syslog, journal uploads and the embedded agent.

use bytes::Bytes;

use crate::push::batch::{BatchBuilder, PushBatch};
use crate::push::error::PushError;
use crate::push::labeling::labels::LabelString;
use crate::push::labeling::stream_cache::{Naming, StreamCache};

/// Lines of one stream.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StreamLines {
    /// Names and values, in any order.
    pub labels: Vec<(String, String)>,
    /// The lines, in any order.
    pub lines: Vec<Line>,
}

/// One line.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Line {
    /// The timestamp in nanoseconds since 1970.
    pub timestamp: i64,
    /// The line's bytes, without a trailing newline.
    pub text: Vec<u8>,
    /// Structured metadata, names and values.
    pub metadata: Vec<(String, String)>,
}

/// Builds a batch from the lines.
///
/// # Errors
/// A label is invalid, or the push exceeds a size limit: see [`crate::push::batch`].
pub fn batch(
    streams: &[StreamLines],
    naming: Naming<'_>,
    cache: &StreamCache,
) -> Result<PushBatch, PushError> {
    batch_of(streams.iter(), naming, cache)
}

/// Like [`batch`], for streams that are not in one slice.
pub fn batch_of<'a>(
    streams: impl Iterator<Item = &'a StreamLines>,
    naming: Naming<'_>,
    cache: &StreamCache,
) -> Result<PushBatch, PushError> {
    let mut builder = BatchBuilder::new(Bytes::new());
    for stream in streams {
        for line in &stream.lines {
            let mark = builder.metadata_mark();
            for (name, value) in &line.metadata {
                let (name, value) = (builder.add_text(name.as_bytes())?, builder.add_text(value.as_bytes())?);
                builder.metadata(name, value)?;
            }
            let text = builder.add_text(&line.text)?;
            builder.entry(line.timestamp, text, mark)?;
        }
        let labels = stream.labels.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        builder.stream(cache.stream(naming, &LabelString(labels).to_string())?)?;
    }
    builder.times_are_exact();
    builder.finish()
}
