//! A batch of forwarded lines, in columns that compress about as well as a pack.

use std::collections::BTreeMap;

use bincode::{Decode, Encode};
use grapevine_ingest::push::formats::lines::{Line, StreamLines};
use grapevine_querier::export::page::{ITEM_BYTES, LINE_BYTES_MAX};
use grapevine_querier::response::result::Pairs;
use grapevine_storage::index::Day;

/// The maximum weight of a decoded batch. It has room for the largest line with its labels.
pub(super) const BATCH_BYTES_MAX: usize = LINE_BYTES_MAX + (2 << 20);

/// Ends a name or a value. Neither this byte nor [`END_OF_PAIRS`] occurs in UTF-8.
const END_OF_STRING: u8 = 0xFF;
const END_OF_PAIRS: u8 = 0xFE;

/// Lines of one day, stream by stream.
#[derive(Clone, Debug, Default, Encode, Decode)]
pub(super) struct Batch {
    /// For each stream, the number of lines, and the power of ten that divides all its timestamps.
    streams: Vec<(u32, u8)>,
    /// The names of each stream's labels, followed by those of the metadata of each of its lines.
    names: Vec<u8>,
    /// The values of each name.
    values: BTreeMap<String, Vec<u8>>,
    /// The time since the stream's previous line, or since midnight. Each of the six bytes has its own column.
    gaps: [Vec<u8>; 6],
    /// The number of line breaks within each line.
    line_breaks: Vec<u32>,
    /// The lines, each followed by a line break.
    text: Vec<u8>,
}

impl Batch {
    /// Encodes streams whose lines are within the day and sorted by time.
    pub(super) fn new(day: Day, streams: &[StreamLines]) -> Batch {
        let (mut batch, midnight) = (Batch::default(), *day.timestamps().start());
        for StreamLines { labels, lines } in streams {
            let divides = |exponent: &u8| {
                lines.iter().all(|line| (line.timestamp - midnight) % 10_i64.pow((*exponent).into()) == 0)
            };
            let exponent = (1..=9).rfind(divides).unwrap_or(0);
            batch.streams.push((lines.len() as u32, exponent));
            batch.add_pairs(labels);
            let mut previous = midnight;
            for line in lines {
                let gap = (line.timestamp - previous) / 10_i64.pow(exponent.into());
                previous = line.timestamp;
                batch.gaps.iter_mut().zip(gap.to_le_bytes()).for_each(|(column, byte)| column.push(byte));
                batch.add_pairs(&line.metadata);
                batch.line_breaks.push(memchr::memchr_iter(b'\n', &line.text).count() as u32);
                terminated(&mut batch.text, &line.text, b'\n');
            }
        }
        batch
    }

    fn add_pairs(&mut self, pairs: &[(String, String)]) {
        for (name, value) in pairs {
            terminated(&mut self.names, name.as_bytes(), END_OF_STRING);
            terminated(self.values.entry(name.clone()).or_default(), value.as_bytes(), END_OF_STRING);
        }
        self.names.push(END_OF_PAIRS);
    }

    /// Decodes an untrusted batch. Returns `None` if it is malformed or too large, or has a line of another day.
    pub(super) fn streams(&self, day: Day) -> Option<Vec<StreamLines>> {
        let values = self.values.iter().map(|(name, values)| (name.as_str(), &values[..])).collect();
        let mut reader = Reader {
            batch: self,
            names: &self.names,
            values,
            text: &self.text,
            lines_read: 0,
            bytes_left: BATCH_BYTES_MAX,
        };
        let streams = self
            .streams
            .iter()
            .map(|&(lines, exponent)| reader.stream(day, lines, exponent))
            .collect::<Option<_>>()?;
        reader.text.is_empty().then_some(streams)
    }
}

fn terminated(column: &mut Vec<u8>, bytes: &[u8], end: u8) {
    column.extend_from_slice(bytes);
    column.push(end);
}

/// Removes a value and its terminator from a column. The terminator occurs `inner` times within the value.
fn take<'a>(column: &mut &'a [u8], end: u8, inner: u32) -> Option<&'a [u8]> {
    let (value, rest) = column.split_at(memchr::memchr_iter(end, column).nth(inner as usize)?);
    *column = &rest[1..];
    Some(value)
}

/// The unread parts of the columns.
struct Reader<'a> {
    batch: &'a Batch,
    names: &'a [u8],
    values: BTreeMap<&'a str, &'a [u8]>,
    text: &'a [u8],
    lines_read: usize,
    bytes_left: usize,
}

impl Reader<'_> {
    fn stream(&mut self, day: Day, count: u32, exponent: u8) -> Option<StreamLines> {
        self.charge(0)?;
        let (labels, mut lines) = (self.pairs()?, Vec::new());
        let (mut timestamp, unit) = (*day.timestamps().start(), 10_i64.checked_pow(exponent.into())?);
        for _ in 0..count {
            let mut columns = self.batch.gaps.iter();
            let gap = columns
                .try_rfold(0_i64, |gap, column| Some(gap << 8 | i64::from(*column.get(self.lines_read)?)))?;
            timestamp = timestamp.checked_add(gap.checked_mul(unit)?).filter(|time| Day::of(*time) == day)?;
            let text = take(&mut self.text, b'\n', *self.batch.line_breaks.get(self.lines_read)?)?;
            self.charge(text.len())?;
            lines.push(Line { timestamp, text: text.to_vec(), metadata: self.pairs()? });
            self.lines_read += 1;
        }
        Some(StreamLines { labels, lines })
    }

    fn pairs(&mut self) -> Option<Pairs> {
        let (mut names, mut pairs) = (take(&mut self.names, END_OF_PAIRS, 0)?, Pairs::new());
        while !names.is_empty() {
            let name = std::str::from_utf8(take(&mut names, END_OF_STRING, 0)?).ok()?;
            let value = std::str::from_utf8(take(self.values.get_mut(name)?, END_OF_STRING, 0)?).ok()?;
            self.charge(name.len() + value.len())?;
            pairs.push((name.to_owned(), value.to_owned()));
        }
        pairs.shrink_to_fit();
        Some(pairs)
    }

    fn charge(&mut self, text_bytes: usize) -> Option<()> {
        self.bytes_left = self.bytes_left.checked_sub(ITEM_BYTES + text_bytes)?;
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use grapevine_cluster::rpc::message::{decode, encode};
    use grapevine_ingest::push::formats::lines::{Line, StreamLines};
    use grapevine_storage::index::Day;
    use proptest::collection::vec;
    use proptest::prelude::{Strategy, any, proptest};
    use proptest::sample::{Index, select};

    use super::{BATCH_BYTES_MAX, Batch, ITEM_BYTES};

    const DAY: Day = Day(20_000);

    fn streams() -> impl Strategy<Value = Vec<StreamLines>> {
        let string = || select(vec!["", "a", "b", "ÿþ\n"]).prop_map(str::to_owned);
        let pairs = || vec((string(), string()), 0..3);
        let line = (DAY.timestamps(), 0..12_u32, vec(select(vec![b'\n', b'x', 0, 0xFF]), 0..5), pairs());
        let line = line.prop_map(|(time, exponent, text, metadata)| Line {
            timestamp: time - time % 10_i64.pow(exponent),
            text,
            metadata,
        });
        let stream = (pairs(), vec(line, 0..5)).prop_map(|(labels, mut lines)| {
            lines.sort_by_key(|line| line.timestamp);
            StreamLines { labels, lines }
        });
        vec(stream, 0..4)
    }

    proptest! {
        #[test]
        fn a_batch_decodes_to_the_same_lines(streams in streams()) {
            assert_eq!(Batch::new(DAY, &streams).streams(DAY), Some(streams));
        }

        #[test]
        fn a_damaged_batch_never_has_lines_of_another_day(streams in streams(), at in any::<Index>(), byte in any::<u8>()) {
            let mut bytes = encode(&Batch::new(DAY, &streams)).unwrap().to_vec();
            *at.get_mut(&mut bytes) = byte;
            let decoded = decode::<Batch>(&bytes).ok().and_then(|batch| batch.streams(DAY)).unwrap_or_default();
            assert!(decoded.iter().flat_map(|stream| &stream.lines).all(|line| Day::of(line.timestamp) == DAY));
        }
    }

    #[test]
    fn empty_lines_count_toward_the_size_limit() {
        let lines = vec![Line::default(); BATCH_BYTES_MAX / ITEM_BYTES];
        assert!(Batch::new(Day(0), &[StreamLines { labels: Vec::new(), lines }]).streams(Day(0)).is_none());
    }
}
