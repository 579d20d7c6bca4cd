//! Deduplicates the entries of a live tail, which receives each entry from several replicas.
//!
//! Entries are compared by ID rather than content, because pipeline stages can make different entries
//! identical. Release 0.1.0 sends no IDs, so entries are compared by content while such a node is subscribed
//! to. It also sends every entry that it receives through repair, so its entries are omitted if they are
//! older than the deduplication window.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use grapevine_ingest::ingester::subscribers::Missed;
use xxhash_rust::xxh3::Xxh3Default;

use crate::response::result::LogLine;

/// The minimum number of remembered entry IDs. The maximum is twice that, or about 10 MB. At 20,000 lines a second
/// this covers 20 s, and a replica that receives a push later than that does not send it to tails.
const REMEMBERED_IDS_MIN: usize = 400_000;

/// The number of slots for per-stream timestamps. Streams that share a slot use the newest of their timestamps.
const STREAM_SLOTS: usize = 4096;

/// The most recently sent lines.
#[derive(Debug, Default)]
pub(crate) struct SentLines {
    latest: Generation,
    before: Generation,
    /// The newest timestamps of sent lines whose content hashes are not remembered.
    forgotten: Newest,
    by_content: Arc<AtomicBool>,
    /// Whether a line was omitted since the last check.
    has_left_out: bool,
}

#[derive(Debug, Default)]
struct Generation {
    names: HashSet<u64>,
    newest: Newest,
    /// Whether a line was omitted while this was the latest generation.
    has_left_out: bool,
}

/// The latest timestamp of some lines, for each stream.
#[derive(Debug)]
struct Newest(Vec<i64>);

impl Default for Newest {
    fn default() -> Self {
        Newest(vec![i64::MIN; STREAM_SLOTS])
    }
}

impl Newest {
    fn of(&mut self, line: &LogLine) -> &mut i64 {
        let mut hasher = Xxh3Default::new();
        line.labels.stream.iter().for_each(|(name, value)| add_pair(&mut hasher, (name, value)));
        &mut self.0[hasher.digest() as usize % STREAM_SLOTS]
    }

    fn note(&mut self, line: &LogLine) {
        let newest = self.of(line);
        *newest = line.timestamp.max(*newest);
    }

    fn merge(&mut self, other: &Newest) {
        self.0.iter_mut().zip(&other.0).for_each(|(own, other)| *own = *other.max(own));
    }
}

impl SentLines {
    /// The flag to set when there is a subscription to a node that sends no entry IDs.
    pub(crate) fn by_content(&self) -> Arc<AtomicBool> {
        self.by_content.clone()
    }

    /// Whether a line has not been sent yet. `name` is its entry ID, or zero.
    pub(crate) fn is_new(&mut self, name: u128, line: &LogLine) -> bool {
        if name == 0 && line.timestamp <= *self.forgotten.of(line) {
            self.has_left_out |= !std::mem::replace(&mut self.latest.has_left_out, true);
            return false;
        }
        let by_content = self.by_content.load(Ordering::Relaxed);
        if by_content { &mut self.latest.newest } else { &mut self.forgotten }.note(line);
        let looks_new = !by_content || self.add(content_hash(line));
        // Both are recorded, because the next node may send only one of them.
        let is_new = name == 0 || self.add(name as u64);
        looks_new && is_new || injected::is("tells-what-was-told")
    }

    /// Whether lines were omitted that may not have been sent. It is true at most once for each generation.
    pub(crate) fn take_omitted(&mut self) -> bool {
        std::mem::take(&mut self.has_left_out)
    }

    /// Whether this dropped entry has not been reported yet.
    pub(crate) fn is_newly_missed(&mut self, missed: &Missed) -> bool {
        let mut hasher = Xxh3Default::new();
        hasher.update(b"missed");
        hasher.update(&missed.timestamp.to_le_bytes());
        missed.labels.iter().for_each(|pair| add_pair(&mut hasher, pair));
        self.add(hasher.digest())
    }

    fn add(&mut self, name: u64) -> bool {
        if self.before.names.contains(&name) || !self.latest.names.insert(name) {
            return false;
        }
        if self.latest.names.len() >= REMEMBERED_IDS_MIN {
            self.forgotten.merge(&self.before.newest);
            self.before = std::mem::take(&mut self.latest);
        }
        true
    }
}

fn content_hash(line: &LogLine) -> u64 {
    let mut hasher = Xxh3Default::new();
    hasher.update(&line.timestamp.to_le_bytes());
    hasher.update(&line.line);
    let labels = [&line.labels.stream, &line.labels.metadata, &line.labels.parsed];
    let pairs = labels.into_iter().flatten();
    pairs.for_each(|(name, value)| add_pair(&mut hasher, (name.as_str(), value.as_str())));
    hasher.digest()
}

fn add_pair(hasher: &mut Xxh3Default, (name, value): (&str, &str)) {
    for text in [name, value] {
        hasher.update(&(text.len() as u64).to_le_bytes());
        hasher.update(text.as_bytes());
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::Ordering;

    use grapevine_ingest::ingester::subscribers::Missed;
    use grapevine_storage::stream::Labels;

    use super::{REMEMBERED_IDS_MIN, SentLines};
    use crate::response::result::{LineLabels, LogLine};

    fn line(text: &str) -> LogLine {
        let pair = vec![("app".to_owned(), "a".to_owned())];
        let labels = LineLabels { stream: pair, metadata: Vec::new(), parsed: Vec::new() };
        LogLine { timestamp: 7, line: text.into(), labels: Arc::new(labels) }
    }

    #[test]
    fn an_entry_is_sent_once_and_equal_entries_with_different_ids_are_both_sent() {
        let mut known = SentLines::default();
        assert_eq!([1, 2, 1, 2].map(|name| known.is_new(name, &line("x"))), [true, true, false, false]);
    }

    #[test]
    fn lines_without_ids_are_deduplicated_by_content_even_against_lines_with_ids() {
        let mut known = SentLines::default();
        known.by_content().store(true, Ordering::Relaxed);
        let told = [(1, "x"), (0, "x"), (0, "y"), (2, "y"), (3, "z")];
        assert_eq!(
            told.map(|(name, text)| known.is_new(name, &line(text))),
            [true, false, true, false, true]
        );
    }

    #[test]
    fn old_entry_ids_are_forgotten() {
        let mut known = SentLines::default();
        assert!((1..=2 * REMEMBERED_IDS_MIN as u64).all(|name| known.add(name)));
        assert!(!known.add(2 * REMEMBERED_IDS_MIN as u64));
        assert!(known.add(1), "memory is bounded");
    }

    #[test]
    fn a_repeated_line_without_an_id_is_omitted_even_after_the_deduplication_window() {
        let at = |timestamp| LogLine { timestamp, ..line("x") };
        let mut known = SentLines::default();
        // Before the subscription to that node, and then for longer than the deduplication window.
        assert!(known.is_new(1, &at(1)));
        known.by_content().store(true, Ordering::Relaxed);
        assert!(!known.is_new(0, &at(1)) && known.take_omitted());
        let last = 3 * REMEMBERED_IDS_MIN as i64 / 2;
        assert!((2..last).all(|n| known.is_new(n as u128, &at(n))) && !known.take_omitted());
        assert!((1..last).all(|n| !known.is_new(0, &at(n))));
        assert_eq!([(); 2].map(|()| known.take_omitted()), [true, false]);
        assert!(known.is_new(0, &at(last)), "it is not older");
        let late = LogLine { timestamp: 1, ..line("late") };
        assert!(!known.is_new(0, &late) && known.is_new(u128::MAX, &late), "whoever names it is believed");
        let labels = LineLabels { stream: Vec::new(), metadata: Vec::new(), parsed: Vec::new() };
        assert!(known.is_new(0, &LogLine { labels: Arc::new(labels), ..at(1) }), "it is of another stream");
    }

    #[test]
    fn a_line_that_several_nodes_dropped_is_reported_once() {
        let missed = |timestamp| Missed { labels: Labels::new([("app", "a")]), timestamp };
        let mut known = SentLines::default();
        assert_eq!([1, 1, 2].map(|at| known.is_newly_missed(&missed(at))), [true, false, true]);
    }
}
