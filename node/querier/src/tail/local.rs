//! A live tail: returns recent entries, then each new entry as it becomes durable.
//!
//! The tail subscribes before it queries the history, so that no entry falls between the two; an entry that
//! appears in both is sent once. With a delay, entries are held for that long and sent in timestamp order,
//! which orders the entries of senders that are late by less than the delay. [`Tailer`] is a state machine
//! without a clock or a socket.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use grapevine_cluster::token_ranges::TokenRangeSet;
use grapevine_ingest::ingester::subscribers::Missed;
use grapevine_ingest::push::batch::{PushBatch, PushStream};
use grapevine_logql::ast::{LogExpr, MatchOp, Matcher};
use grapevine_logql::pipeline::{Options, Pipeline, Wanted};
use grapevine_storage::entry::EntryRef;
use grapevine_storage::stream::Labels;
use xxhash_rust::xxh3::xxh3_128;

use crate::merge::log_query::share;
use crate::response::error::{QueryError, stage_error};
use crate::response::result::{LineLabels, LogLine};
use crate::select::compile;
use crate::view::View;
use crate::view::labels::FORWARDED_LABEL;

/// The maximum number of lines that wait for their delay. Further lines are reported as dropped.
const WAITING_MAX: usize = 20_000;

/// Identifies a line by its content, to recognize lines that were already sent with the history.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct LineKey {
    timestamp: i64,
    text_hash: u128,
    labels: Arc<LineLabels>,
}

fn line_key(line: &LogLine) -> LineKey {
    LineKey { timestamp: line.timestamp, text_hash: xxh3_128(&line.line), labels: line.labels.clone() }
}

/// Applies a query's matchers and pipeline to pushes.
#[derive(Debug)]
pub(crate) struct TailFilter {
    pipeline: Pipeline,
    options: Options,
    /// The matchers for stored labels.
    pub(super) matchers: Vec<grapevine_storage::index::Matcher>,
    pub(super) view: Arc<View>,
}

impl TailFilter {
    /// Compiles a query.
    ///
    /// # Errors
    /// A stage or a matcher does not compile.
    pub(crate) fn new(log: &LogExpr, options: Options) -> Result<Self, QueryError> {
        Self::with_view(log, options, Arc::default())
    }

    pub(super) fn with_view(log: &LogExpr, options: Options, view: Arc<View>) -> Result<Self, QueryError> {
        let pipeline = Pipeline::compile(&log.stages, &Wanted::All)
            .map_err(|error| QueryError::Bad(stage_error(&log.stages, &error)))?;
        let mut selector = view.stored_selector(&log.selector);
        // Sites send their new lines to a tail themselves, before the forwarded copies arrive.
        if view.is_stored() && !selector.iter().any(|matcher| matcher.name == FORWARDED_LABEL) {
            selector.push(Matcher {
                name: FORWARDED_LABEL.to_owned(),
                op: MatchOp::Equal,
                value: String::new(),
            });
        }
        Ok(TailFilter { pipeline, options, matchers: compile(&selector)?, view })
    }

    /// Visits the lines of a push that are in the shard and pass the pipeline. Each comes with its entry ID, which is
    /// the same on every node and is never zero.
    pub(crate) fn each(
        &self,
        batch: &PushBatch,
        share: &TokenRangeSet,
        mut visit: impl FnMut(&PushStream, u128, LogLine),
    ) {
        for stream in batch.streams().iter().filter(|stream| share.holds(stream.id())) {
            let labels = stream.labels();
            let wanted = |m: &grapevine_storage::index::Matcher| m.matches(labels.get(&m.name).unwrap_or(""));
            if self.matchers.iter().all(wanted) {
                self.each_of(batch, stream, &mut visit);
            }
        }
    }

    fn each_of(
        &self,
        batch: &PushBatch,
        stream: &PushStream,
        visit: &mut impl FnMut(&PushStream, u128, LogLine),
    ) {
        let labels = self.view.labels(stream.labels());
        let labels: Vec<(&str, &str)> = labels.iter().collect();
        let mut stages = self.pipeline.stream(&labels, &self.options);
        let mut known: BTreeMap<u128, Arc<LineLabels>> = BTreeMap::new();
        let mut of_batch: BTreeSet<u128> = BTreeSet::new();
        batch.for_each_entry(stream, |entry: EntryRef<'_>| {
            let name = [stream.id().0.to_le_bytes(), entry.hash().0.to_le_bytes()].concat();
            let name = xxh3_128(&[&name[..], &entry.timestamp.to_le_bytes()].concat()).max(1);
            // Duplicates within a push are stored as one entry.
            if !of_batch.insert(name) {
                return;
            }
            let Some(outcome) = stages.process(entry.timestamp, entry.line, entry.metadata) else { return };
            let labels = share(&mut known, outcome.labels);
            let line = LogLine { timestamp: entry.timestamp, line: outcome.line.to_vec(), labels };
            visit(stream, name, line);
        });
    }
}

/// Turns pushes into the lines that match a query, without duplicates.
#[derive(Debug)]
pub struct Tailer {
    sieve: TailFilter,
    delay: Duration,
    /// Lines from the history that may still arrive in a push.
    past: BTreeSet<LineKey>,
    /// Delayed lines, with the time at which each is due.
    waiting: Vec<(Duration, LogLine)>,
    missed: Vec<Missed>,
}

impl Tailer {
    /// Compiles a query.
    ///
    /// # Errors
    /// A stage or a matcher does not compile.
    pub fn new(log: &LogExpr, options: Options, delay: Duration) -> Result<Self, QueryError> {
        let (past, waiting, missed) = (BTreeSet::new(), Vec::new(), Vec::new());
        Ok(Tailer { sieve: TailFilter::new(log, options)?, delay, past, waiting, missed })
    }

    /// Records the lines that were already sent with the history.
    pub fn note_past(&mut self, lines: &[LogLine]) {
        self.past = lines.iter().map(line_key).collect();
    }

    /// Processes a push that arrived at `now`.
    pub fn take(&mut self, batch: &PushBatch, now: Duration) {
        self.take_share(batch, &TokenRangeSet::all(), now);
    }

    /// Processes the streams of a push that are in a shard.
    pub(crate) fn take_share(&mut self, batch: &PushBatch, share: &TokenRangeSet, now: Duration) {
        let due = now + self.delay;
        self.sieve.each(batch, share, |stream, _, line| {
            let timestamp = line.timestamp;
            if !wait(&mut self.past, &mut self.waiting, line, due) {
                self.missed.push(Missed { labels: stream.labels().clone(), timestamp });
            }
        });
    }

    /// Adds lines that arrived at `now` and have already passed the pipeline on another node.
    pub fn take_lines(&mut self, lines: Vec<LogLine>, now: Duration) {
        for line in lines {
            let (timestamp, labels) = (line.timestamp, line.labels.clone());
            if !wait(&mut self.past, &mut self.waiting, line, now + self.delay) {
                self.missed.push(Missed { labels: Labels::new(labels.stream.clone()), timestamp });
            }
        }
    }

    /// When the next line is due.
    pub fn next_due(&self) -> Option<Duration> {
        self.waiting.iter().map(|(due, _)| *due).min()
    }

    /// Takes the lines that are due at `now`, oldest first.
    pub fn due(&mut self, now: Duration) -> Vec<LogLine> {
        let (due, waiting): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.waiting).into_iter().partition(|(due, _)| *due <= now);
        self.waiting = waiting;
        let mut lines: Vec<LogLine> = due.into_iter().map(|(_, line)| line).collect();
        lines.sort_by_key(|line| line.timestamp);
        lines
    }

    /// Takes the lines that were dropped because the buffer was full.
    pub fn take_missed(&mut self) -> Vec<Missed> {
        std::mem::take(&mut self.missed)
    }
}

/// Queues a line until it is due, unless it was already sent. Returns `false` if the buffer is full.
fn wait(
    past: &mut BTreeSet<LineKey>,
    waiting: &mut Vec<(Duration, LogLine)>,
    line: LogLine,
    due: Duration,
) -> bool {
    if past.remove(&line_key(&line)) {
        return true;
    }
    let fits = waiting.len() < WAITING_MAX;
    if fits {
        waiting.push((due, line));
    }
    fits
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use bytes::Bytes;
    use grapevine_ingest::push::batch::{BatchBuilder, PushBatch};
    use grapevine_ingest::push::labeling::stream_cache::Naming;
    use grapevine_logql::parse::parse_log;
    use grapevine_logql::pipeline::Options;

    use super::{Tailer, WAITING_MAX};

    fn batch(app: &str, entries: &[(i64, &str)]) -> PushBatch {
        let mut builder = BatchBuilder::new(Bytes::new());
        for (timestamp, line) in entries {
            let line = builder.add_text(line.as_bytes()).unwrap();
            let mark = builder.metadata_mark();
            builder.entry(*timestamp, line, mark).unwrap();
        }
        let naming = Naming { tenant: "t", service_name_sources: &[] };
        builder.stream(Arc::new(naming.stream(vec![("app".into(), app.into())]))).unwrap();
        builder.finish().unwrap()
    }

    fn tailer(query: &str, delay: u64) -> Tailer {
        Tailer::new(&parse_log(query).unwrap(), Options::default(), Duration::from_secs(delay)).unwrap()
    }

    fn texts(tailer: &mut Tailer, at: u64) -> Vec<String> {
        let lines = tailer.due(Duration::from_secs(at));
        lines.iter().map(|line| String::from_utf8_lossy(&line.line).into_owned()).collect()
    }

    #[test]
    fn a_tail_returns_only_matching_lines_after_applying_the_pipeline() {
        let mut tailer = tailer(r#"{app="a"} |= "x" | line_format "<{{__line__}}>""#, 0);
        tailer.take(&batch("a", &[(2, "x2"), (1, "x1"), (3, "y")]), Duration::ZERO);
        tailer.take(&batch("b", &[(4, "x4")]), Duration::ZERO);
        assert_eq!(texts(&mut tailer, 0), ["<x1>", "<x2>"]);
        assert_eq!(tailer.next_due(), None);
    }

    #[test]
    fn a_delay_puts_late_lines_in_order() {
        let mut tailer = tailer(r#"{app="a"}"#, 5);
        tailer.take(&batch("a", &[(2, "second")]), Duration::from_secs(1));
        tailer.take(&batch("a", &[(1, "first")]), Duration::from_secs(1));
        tailer.take(&batch("a", &[(3, "third")]), Duration::from_secs(4));
        assert_eq!(tailer.next_due(), Some(Duration::from_secs(6)));
        assert_eq!(texts(&mut tailer, 5), [""; 0]);
        assert_eq!(texts(&mut tailer, 6), ["first", "second"]);
        assert_eq!(texts(&mut tailer, 9), ["third"]);
    }

    #[test]
    fn lines_from_the_history_are_not_sent_again() {
        let mut tailer = tailer(r#"{app="a"}"#, 0);
        tailer.take(&batch("a", &[(1, "told")]), Duration::ZERO);
        let past = tailer.due(Duration::ZERO);
        tailer.note_past(&past);
        tailer.take(
            &batch("a", &[(1, "told"), (2, "told"), (1, "new"), (3, "twice"), (3, "twice")]),
            Duration::ZERO,
        );
        assert_eq!(texts(&mut tailer, 0), ["new", "told", "twice"]);
    }

    #[test]
    fn lines_that_overflow_the_buffer_are_reported_as_dropped() {
        let mut tailer = tailer(r#"{app="a"}"#, 5);
        let lines: Vec<(i64, &str)> = (0..WAITING_MAX as i64 + 2).map(|n| (n, "x")).collect();
        tailer.take(&batch("a", &lines), Duration::ZERO);
        let missed: Vec<i64> = tailer.take_missed().iter().map(|missed| missed.timestamp).collect();
        assert_eq!(missed, [WAITING_MAX as i64, WAITING_MAX as i64 + 1]);
        assert_eq!(tailer.take_missed(), []);
    }
}
