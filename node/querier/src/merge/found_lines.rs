//! The wire format of the lines in a result.

use std::collections::BTreeMap;
use std::sync::Arc;

use bincode::{Decode, Encode};
use grapevine_logql::series::SeriesLabels;
use grapevine_storage::stream::StreamId;

use super::line_labels::FieldFilter;
use crate::response::result::{LineLabels, LogLine, Pairs};
use crate::subquery::{ITEM_BYTES, pairs_weight};

/// Lines in result order.
#[derive(Clone, Debug, Default, Encode, Decode)]
pub struct FoundLines {
    /// The distinct label sets: those of the stream, the metadata and the parsed ones.
    labels: Vec<(Pairs, Pairs, Pairs)>,
    lines: Vec<FoundLine>,
}

#[derive(Clone, Debug, Encode, Decode)]
struct FoundLine {
    stream: u128,
    timestamp: i64,
    line: Vec<u8>,
    /// An index into the label sets.
    labels: u32,
}

/// Splits lines into items of about [`ITEM_BYTES`].
pub(crate) fn in_items(found: Vec<(StreamId, LogLine)>) -> impl Iterator<Item = FoundLines> + Send {
    let mut found = found.into_iter().peekable();

    std::iter::from_fn(move || {
        found.peek()?;
        let mut item = FoundLines::default();
        let mut known: BTreeMap<Arc<LineLabels>, u32> = BTreeMap::new();
        let mut bytes: usize = 0;

        while bytes < ITEM_BYTES {
            let Some((stream, LogLine { timestamp, line, labels })) = found.next() else { break };
            let labels: u32 = *known.entry(labels).or_insert_with_key(|labels| {
                let lists: [Pairs; 3] =
                    [&labels.stream, &labels.metadata, &labels.parsed].map(SeriesLabels::to_pairs);

                bytes += lists.iter().map(|pairs| pairs_weight(pairs)).sum::<usize>();
                item.labels.push(lists.into());
                item.labels.len() as u32 - 1
            });

            bytes += size_of::<FoundLine>() + line.len();
            item.lines.push(FoundLine { stream: stream.0, timestamp, line, labels });
        }
        Some(item)
    })
}

impl FoundLines {
    /// Removes the parsed labels that a query does not want.
    pub(super) fn retain_fields(&mut self, mut fields: FieldFilter) {
        self.labels.iter_mut().for_each(|(.., parsed)| parsed.retain(|(name, _)| fields.keeps(name)));
    }

    /// Converts from the wire format.
    ///
    /// # Errors
    /// A line refers to a label set that was not sent.
    pub(crate) fn into_lines(self) -> Result<Vec<(StreamId, LogLine)>, String> {
        let labels_of = |lists| Arc::new(LineLabels::new(<[Pairs; 3]>::from(lists).map(SeriesLabels::new)));
        let shared: Vec<Arc<LineLabels>> = self.labels.into_iter().map(labels_of).collect();

        let line = |FoundLine { stream, timestamp, line, labels }| {
            let missing = || format!("an entry refers to label set `{labels}`, which was not sent");
            let labels = shared.get(labels as usize).cloned().ok_or_else(missing)?;
            Ok((StreamId(stream), LogLine { timestamp, line, labels }))
        };
        self.lines.into_iter().map(line).collect()
    }
}
