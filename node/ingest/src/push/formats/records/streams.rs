//! The distinct streams of one request. The label string of each is built only once.

use std::collections::HashMap;
use std::sync::Arc;

use super::options::Options;
use crate::push::batch::{BatchBuilder, STREAMS_MAX, Span};
use crate::push::body::size_limit;
use crate::push::error::{ErrorCode, PushError};
use crate::push::labeling::labels::LabelString;
use crate::push::labeling::stream_cache::NamedStream;
use crate::push::request::Context;

/// Maximum size of the label strings of a request. A label from the URL is repeated in every stream, so the size of the
/// body does not limit them.
const LABEL_BYTES_MAX: usize = 16 << 20;

/// The table of streams.
#[derive(Debug, Default)]
pub(super) struct Streams {
    pub(super) named: Vec<Arc<NamedStream>>,
    /// The key is the label values, each followed by a byte that is not UTF-8. Nothing iterates over this map.
    by_key: HashMap<Vec<u8>, usize>,
    key: Vec<u8>,
    previous_key: Vec<u8>,
    previous: usize,
    label_bytes: usize,
}

impl Streams {
    /// The position of the stream that has these values for [`Options::labels`]. An empty value is an absent label.
    pub(super) fn find(
        &mut self,
        values: &[Span],
        builder: &BatchBuilder,
        options: &Options,
        context: &Context<'_>,
    ) -> Result<usize, PushError> {
        self.key.clear();
        for value in values {
            self.key.extend_from_slice(builder.text(*value));
            self.key.push(0xFF);
        }
        if self.key != self.previous_key {
            self.previous = match self.by_key.get(&self.key) {
                Some(at) => *at,
                None => self.add(values, builder, options, context)?,
            };
            std::mem::swap(&mut self.key, &mut self.previous_key);
        }
        Ok(self.previous)
    }

    fn add(
        &mut self,
        values: &[Span],
        builder: &BatchBuilder,
        options: &Options,
        context: &Context<'_>,
    ) -> Result<usize, PushError> {
        let pairs = options.labels.iter().zip(values).filter(|(_, value)| !value.is_empty());
        let pairs: Vec<_> = pairs
            .map(|(label, value)| (label.name.as_str(), String::from_utf8_lossy(builder.text(*value))))
            .collect();
        let text = LabelString(pairs.iter().map(|(name, value)| (*name, &**value))).to_string();
        self.label_bytes += text.len();
        if self.named.len() == STREAMS_MAX || self.label_bytes > size_limit::bytes(LABEL_BYTES_MAX) {
            let text = "request contains too many streams; send smaller batches, or use fewer labels";
            return Err(PushError::new(ErrorCode::TooLarge, text));
        }
        self.named.push(context.cache.stream(context.naming(), &text)?);
        self.by_key.insert(self.key.clone(), self.named.len() - 1);
        Ok(self.named.len() - 1)
    }
}
