//! Applies a tail's matchers and pipeline to a push, in parts, because parsed lines can be much larger than their push.

use std::sync::Arc;

use grapevine_ingest::deletes::matcher::Deletion;
use grapevine_ingest::push::batch::{PushBatch, PushStream};
use grapevine_logql::ast::{LogExpr, MatchOp, Matcher};
use grapevine_logql::pipeline::{Options, Pipeline, Wanted};
use grapevine_storage::entry::EntryRef;
use xxhash_rust::xxh3::xxh3_128;

use crate::merge::line_labels::SharedLabels;
use crate::response::error::{QueryError, stage_error};
use crate::response::result::LogLine;
use crate::select::compile;
use crate::view::View;
use crate::view::labels::FORWARDED_LABEL;

/// The approximate memory of a line, if it shares its labels with no other.
pub fn line_bytes(LogLine { line, labels, .. }: &LogLine) -> usize {
    160 + line.len() + labels.bytes()
}

/// The next entry of a push.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Progress {
    stream: usize,
    entry: usize,
}

impl Progress {
    pub(super) fn is_at_end_of(self, push: &PushBatch) -> bool {
        self.stream >= push.streams().len()
    }
}

/// A compiled query.
#[derive(Debug)]
pub(super) struct TailFilter {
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
    pub(super) fn new(log: &LogExpr, options: Options, view: Arc<View>) -> Result<Self, QueryError> {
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

    /// Returns the next matching lines of a push, until they have `bytes_max`. Each comes with its entry ID, which is the
    /// same on every node and is never zero.
    pub(super) fn next_lines(
        &self,
        push: &PushBatch,
        at: &mut Progress,
        is_wanted: impl Fn(&PushStream) -> bool,
        deletions: &[Arc<Deletion>],
        bytes_max: usize,
    ) -> Vec<(u128, LogLine)> {
        let (mut lines, mut bytes) = (Vec::new(), 0);

        while let Some(stream) = push.streams().get(at.stream) {
            let value = |name: &str| stream.labels().get(name).unwrap_or("");
            if self.matchers.iter().all(|matcher| matcher.matches(value(&matcher.name))) && is_wanted(stream)
            {
                at.entry = self.visit_lines(push, stream, at.entry, deletions, &mut |id, line| {
                    bytes += line_bytes(&line);
                    lines.push((id, line));
                    bytes < bytes_max
                });
                if bytes >= bytes_max && !lines.is_empty() {
                    break;
                }
            }
            *at = Progress { stream: at.stream + 1, entry: 0 };
        }
        lines
    }

    /// Visits the matching lines of a stream from an entry on, until `visit` returns false. Returns the next entry.
    fn visit_lines(
        &self,
        push: &PushBatch,
        stream: &PushStream,
        mut index: usize,
        deletions: &[Arc<Deletion>],
        visit: &mut dyn FnMut(u128, LogLine) -> bool,
    ) -> usize {
        let (stored, shown) = (Vec::from_iter(stream.labels().iter()), self.view.labels(stream.labels()));
        let deletions = deletions.iter().filter(|deletion| deletion.selects(stream.labels()));
        let mut deletions = Vec::from_iter(deletions.map(|deletion| deletion.stream(&stored)));

        let shown: Vec<(&str, &str)> = shown.iter().collect();
        let mut stages = self.pipeline.stream(&shown, &self.options);
        let (mut known, mut goes_on) = (SharedLabels::default(), true);

        while goes_on && index < stream.len() {
            push.with_entry(stream, index, |entry: EntryRef<'_>| {
                if deletions.iter_mut().any(|deletion| deletion.covers(&entry)) {
                    return;
                }
                let Some(outcome) = stages.process(entry.timestamp, entry.line, entry.metadata) else {
                    return;
                };

                let id = [stream.id().0.to_le_bytes(), entry.hash().0.to_le_bytes()].concat();
                let id = xxh3_128(&[&id[..], &entry.timestamp.to_le_bytes()].concat()).max(1);
                let labels = known.of(outcome.labels).0;
                goes_on =
                    visit(id, LogLine { timestamp: entry.timestamp, line: outcome.line.to_vec(), labels });
            });
            index += 1;
        }
        index
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;
    use grapevine_ingest::push::batch::BatchBuilder;
    use grapevine_ingest::push::labeling::stream_cache::Naming;
    use grapevine_logql::parse::parse_log;
    use grapevine_logql::pipeline::Options;

    use super::{Progress, TailFilter};

    #[test]
    fn parts_of_any_size_have_each_matching_line_once_after_the_pipeline() {
        let mut builder = BatchBuilder::new(Bytes::new());
        for app in ["a", "b", "c"] {
            for (timestamp, line) in [(1, "x1"), (2, "y"), (3, "x3")] {
                let (line, mark) = (builder.add_text(line.as_bytes()).unwrap(), builder.metadata_mark());
                builder.entry(timestamp, line, mark).unwrap();
            }
            let naming = Naming { tenant: "t", service_name_sources: &[] };
            builder.stream(Arc::new(naming.stream(vec![("app".into(), app.into())]))).unwrap();
        }
        let push = builder.finish().unwrap();
        let log = parse_log(r#"{app=~"a|c"} |= "x" | line_format "{{.app}} {{__line__}}""#).unwrap();
        let filter = TailFilter::new(&log, Options::default(), Arc::default()).unwrap();

        for (bytes_max, largest) in [(1, 1), (usize::MAX, 4)] {
            let (mut at, mut parts) = (Progress::default(), Vec::new());
            while !at.is_at_end_of(&push) {
                parts.push(filter.next_lines(&push, &mut at, |_| true, &[], bytes_max));
            }

            let mut texts = Vec::from_iter(parts.iter().flatten().map(|(_, line)| line.line.as_slice()));
            texts.sort_unstable();
            assert_eq!(texts, [b"a x1", b"a x3", b"c x1", b"c x3"]);
            assert_eq!(parts.iter().map(Vec::len).max(), Some(largest));
        }
    }
}
