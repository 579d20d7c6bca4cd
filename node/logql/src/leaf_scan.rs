//! Runs lines through a leaf's pipeline and into its accumulator.
//!
//! A scanner with a fast path, such as counting timestamps or matches between window edges, calls the accumulator
//! directly. All other lines pass through here.

use std::collections::BTreeMap;

use crate::ast::RangeOp;
use crate::compile_error::CompileError;
use crate::eval_error::EvalError;
use crate::labels::{LabelSet, PRESERVE_ERROR_LABEL};
use crate::level::LEVEL_LABEL;
use crate::pipeline::{Asked, Options, Pipeline, StreamPipeline, split_leading};
use crate::plan::{Leaf, stage_reads_text};
use crate::range::{Accumulator, SeriesId};
use crate::stage::fields::Fields;
use crate::unwrap::Unwrap;

/// Maximum number of label sets whose series is cached per stream. A stream with more, for example with an ID among the
/// labels, would rarely hit the cache anyway.
const KNOWN_SERIES_MAX: usize = 1024;

/// What a stream's labels determine about all of its lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// None of its lines counts.
    Dropped,
    /// Lines that pass the leaf's [`hit_filters`](Leaf::hit_filters) belong to this series. The others do not count.
    Series(SeriesId),
    /// Each line must be processed.
    Lines,
}

/// The outcome for a line of which only some fields are known.
pub(crate) enum Replayed {
    Dropped,
    /// Its series, and its value unless that is the length of the line.
    Sample(SeriesId, f64),
    /// The line has an error that is reported with all its labels.
    NeedsLine,
}

/// A compiled leaf, shared by the threads that scan for it.
#[derive(Debug)]
pub struct LeafScan {
    pipeline: Pipeline,
    unwrap: Option<Unwrap>,
    counts_bytes: bool,
    leaf: Leaf,
    /// The stages after the leading line filters, if none of them reads the line.
    settling: Option<Pipeline>,
    /// There are no such stages and the level is not needed, so the stream labels determine the series directly.
    groups_as_stored: bool,
}

impl LeafScan {
    /// Compiles the stages of a leaf.
    ///
    /// # Errors
    /// A stage fails to compile, so the query is rejected.
    pub fn compile(leaf: &Leaf) -> Result<Self, CompileError> {
        let (_, rest) = split_leading(&leaf.stages);
        let settles = leaf.hit_filters.is_some() && leaf.uses.is_some();
        let behind = leaf.unwrap.as_ref().map_or(&[][..], |unwrap| &unwrap.filters);
        let asked = if leaf.is_grouped { Asked::InTurn } else { Asked::AtOnce { behind } };
        Ok(LeafScan {
            groups_as_stored: rest.is_empty() && !leaf.by.keeps(LEVEL_LABEL),
            settling: settles.then(|| Pipeline::compile(&rest, &leaf.wanted)).transpose()?,
            pipeline: Pipeline::compile_asking(asked, &leaf.stages, &leaf.wanted)?,
            unwrap: leaf.unwrap.as_ref().map(Unwrap::compile).transpose()?,
            counts_bytes: matches!(leaf.op, RangeOp::BytesOverTime | RangeOp::BytesRate),
            leaf: leaf.clone(),
        })
    }

    /// Classifies a stream by its labels. Calling this first may avoid reading the lines.
    ///
    /// # Errors
    /// The accumulator has reached its limits.
    pub fn settle(
        &self,
        labels: &[(&str, &str)],
        options: &Options,
        into: &mut Accumulator,
    ) -> Result<Fate, EvalError> {
        let Some(pipeline) = self.settling.as_ref().filter(|_| self.leaf.is_settled_by(labels)) else {
            return Ok(Fate::Lines);
        };
        if self.groups_as_stored && labels.is_sorted() {
            let kept = labels.iter().copied().filter(|(name, value)| self.leaf.keeps(name, value));
            return Ok(Fate::Series(into.series(kept)?));
        }
        let mut stages = pipeline.stream(labels, options);
        match stages.process(0, b"", &[]) {
            None => Ok(Fate::Dropped),
            // Every line fails in the same way, but that is an error only for lines inside a window.
            Some(outcome) if outcome.labels.error().is_some() => Ok(Fate::Lines),
            Some(outcome) => {
                Ok(Fate::Series(series(&mut BTreeMap::new(), &self.leaf, into, outcome.labels)?))
            }
        }
    }

    /// Whether the text of the lines can affect the result. Unlike [`Leaf::reads_text`], it is false for an `unwrap` of
    /// structured metadata.
    pub fn needs_text(&self, detects_levels: bool) -> bool {
        let has_labels_from_text = self.leaf.stages.iter().any(stage_reads_text)
            || self.leaf.names_service()
            || detects_levels && self.pipeline.detects_level();
        let unwraps_metadata = self.unwrap.is_some() && !has_labels_from_text;
        let reads_level = self.pipeline.needed_labels().is_some_and(|names| names.contains(LEVEL_LABEL));
        self.leaf.reads_text && !unwraps_metadata || detects_levels && reads_level
    }

    pub(crate) fn pipeline(&self) -> &Pipeline {
        &self.pipeline
    }

    pub(crate) fn unwrap(&self) -> Option<&Unwrap> {
        self.unwrap.as_ref()
    }

    /// Decides what [`LeafStream::add`] would do with the line that `fields` were read from.
    pub(crate) fn replay(
        &self,
        pipeline: &mut StreamPipeline<'_>,
        metadata: &[(&str, &str)],
        fields: &Fields<'_>,
        into: &mut Accumulator,
    ) -> Result<Replayed, EvalError> {
        if !pipeline.replay(metadata, fields) {
            return Ok(Replayed::Dropped);
        }
        let value =
            match self.unwrap.as_ref().map(|unwrap| unwrap.finish(pipeline).map(|sample| sample.value)) {
                Some(None) => return Ok(Replayed::Dropped),
                Some(Some(value)) => value,
                None => {
                    pipeline.labels_mut().seal();
                    1.0
                }
            };
        let (leaf, labels) = (&self.leaf, pipeline.labels());
        if labels.error().is_some() && (leaf.shows_errors() || !(leaf.keeps_errors && labels.parser_failed()))
        {
            return Ok(Replayed::NeedsLine);
        }
        Ok(Replayed::Sample(series_of(leaf, into, labels)?, value))
    }

    /// Starts processing a stream with these labels. All of its output must go to one accumulator.
    pub fn stream(&self, labels: &[(&str, &str)], options: &Options) -> LeafStream<'_> {
        LeafStream { scan: self, pipeline: self.pipeline.stream(labels, options), known: BTreeMap::new() }
    }
}

/// The state of a leaf for one stream.
#[derive(Debug)]
pub struct LeafStream<'p> {
    scan: &'p LeafScan,
    pipeline: StreamPipeline<'p>,
    /// The series of label sets seen before, by their hash.
    known: BTreeMap<u128, SeriesId>,
}

impl LeafStream<'_> {
    /// Runs a line through the stages and adds the result to `into`, which must be the same in every call. `ts` is in
    /// nanoseconds. Returns whether the line produced a sample or an error.
    ///
    /// # Errors
    /// The accumulator has reached its limits.
    pub fn add(
        &mut self,
        into: &mut Accumulator,
        ts: i64,
        line: &[u8],
        metadata: &[(&str, &str)],
    ) -> Result<bool, EvalError> {
        if !into.wants(ts) {
            return Ok(false);
        }
        let scan = self.scan;
        let (value, labels) = match &scan.unwrap {
            Some(unwrap) => match unwrap.sample(&mut self.pipeline, ts, line, metadata) {
                Some(sample) => (sample.value, sample.labels),
                None => return Ok(false),
            },
            None => match self.pipeline.process(ts, line, metadata) {
                Some(outcome) if scan.counts_bytes => (outcome.line.len() as f64, outcome.labels),
                Some(outcome) => (1.0, outcome.labels),
                None => return Ok(false),
            },
        };
        let series = match labels.error() {
            // A line with a parser error is kept if the query selects errors. Any other error still fails the query.
            Some(error) if !(scan.leaf.keeps_errors && labels.parser_failed()) => {
                into.add_failure(ts, error.name(), labels.iter().map(|label| (label.name, label.value)));
                return Ok(true);
            }
            Some(_) if scan.leaf.shows_errors() => series_of_failed(into, labels)?,
            _ => series(&mut self.known, &scan.leaf, into, labels)?,
        };
        into.add(series, ts, value)?;
        Ok(true)
    }
}

fn series(
    known: &mut BTreeMap<u128, SeriesId>,
    leaf: &Leaf,
    into: &mut Accumulator,
    labels: &LabelSet,
) -> Result<SeriesId, EvalError> {
    let hash = if leaf.by.is_one_series() { 0 } else { labels.hash() };
    if let Some(series) = known.get(&hash) {
        return Ok(*series);
    }
    let series = series_of(leaf, into, labels)?;
    if known.len() >= KNOWN_SERIES_MAX {
        known.clear();
    }
    known.insert(hash, series);
    Ok(series)
}

fn series_of(leaf: &Leaf, into: &mut Accumulator, labels: &LabelSet) -> Result<SeriesId, EvalError> {
    let pairs = labels.iter().map(|label| (label.name, label.value));
    let mut kept: Vec<(&str, &str)> = Vec::with_capacity(32);
    kept.extend(pairs.filter(|(name, value)| leaf.keeps(name, value)));
    into.series(kept.iter().copied())
}

/// The series of a line whose error the query selects: all of its labels, plus `__preserve_error__`.
fn series_of_failed(into: &mut Accumulator, labels: &LabelSet) -> Result<SeriesId, EvalError> {
    let pairs = labels.iter().map(|label| (label.name, label.value));
    let mut pairs: Vec<_> = pairs.filter(|(name, _)| *name != PRESERVE_ERROR_LABEL).collect();
    pairs.push((PRESERVE_ERROR_LABEL, "true"));
    pairs.sort_unstable();
    into.series(pairs.iter().copied())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{ProptestConfig, any, prop_assert_eq, proptest};

    use super::{Fate, LeafScan};
    use crate::eval_limits::EvalLimits;
    use crate::parse::parse;
    use crate::pipeline::Options;
    use crate::plan::{Leaf, Plan, PlanOptions};
    use crate::range::{Accumulator, Steps};

    const STREAM: [(&str, &str); 2] = [("app", "x"), ("n", "7")];

    /// Queries for which the labels of [`STREAM`] determine the series.
    const SETTLED: [&str; 8] = [
        "sum(count_over_time({app=\"x\"}[20s]))",
        "sum by (app) (count_over_time({app=\"x\"}[20s] offset 5s))",
        "sum by (n) (rate({app=\"x\"} | n > 5 [20s]))",
        "sum by (n) (rate({app=\"x\"} | n > 8 [20s]))",
        "sum by (app) (rate({app=\"x\"} |= \"a\" [20s]))",
        "sum by (app) (rate({app=\"x\"} |= \"a\" != \"b\" | drop n [20s]))",
        "sum by (n) (rate({app=\"x\"} | app > 5 [20s]))",
        "absent_over_time({app=\"x\"} |= \"a\" [20s])",
    ];

    fn leaf(query: &str) -> Leaf {
        match Plan::new(&parse(query).unwrap(), PlanOptions::default()).unwrap() {
            Plan::Metric(plan) => plan.leaves.into_iter().next().unwrap(),
            Plan::Log(_) => panic!("`{query}` asks for lines"),
        }
    }

    fn fate(query: &str) -> Fate {
        let leaf = leaf(query);
        let mut into = Accumulator::new(&leaf, leaf.windows(&Steps::instant(0)), EvalLimits::DEFAULT);
        LeafScan::compile(&leaf).unwrap().settle(&STREAM, &Options::default(), &mut into).unwrap()
    }

    #[test]
    fn labels_of_a_stream_settle_what_they_can() {
        assert!(matches!(fate(SETTLED[2]), Fate::Series(_)));
        assert_eq!(fate(SETTLED[3]), Fate::Dropped);
        // `app` is not a number, so every line is an error, and each line's timestamp matters.
        assert_eq!(fate(SETTLED[6]), Fate::Lines);
        assert_eq!(fate("sum by (trace) (rate({app=\"x\"}[20s]))"), Fate::Lines);
        assert_eq!(fate("sum by (app) (rate({app=\"x\"} | logfmt [20s]))"), Fate::Lines);
        assert_eq!(fate("rate({app=\"x\"}[20s])"), Fate::Lines);
    }

    /// Whether the line `a=1` is counted.
    fn counts(query: &str) -> bool {
        let leaf = leaf(query);
        let mut into = Accumulator::new(&leaf, leaf.windows(&Steps::instant(0)), EvalLimits::DEFAULT);
        let scan = LeafScan::compile(&leaf).unwrap();
        scan.stream(&STREAM, &Options::default()).add(&mut into, 0, b"a=1", &[]).unwrap()
    }

    #[test]
    fn filters_wait_for_their_turn_where_lines_are_grouped_by_labels() {
        assert!(counts("sum by (a) (count_over_time({app=\"x\"} | a=\"\" | logfmt [20s]))"));
        assert!(counts("max_over_time({app=\"x\"} | a=\"\" | logfmt | unwrap n [20s]) by (a)"));
        assert!(!counts("count_over_time({app=\"x\"} | a=\"\" | logfmt [20s])"));
        assert!(!counts("sum(count_over_time({app=\"x\"} | a=\"\" | logfmt [20s]))"));
        assert!(!counts("sum without (a) (count_over_time({app=\"x\"} | a=\"\" | logfmt [20s]))"));
        assert!(!counts("max by (a) (max_over_time({app=\"x\"} | a=\"\" | logfmt | unwrap n [20s]))"));
    }

    #[test]
    fn parsers_ask_the_filter_behind_an_unwrap_if_it_is_alone() {
        let unwrap = |filters: &str, by: &str| {
            let stages = "| logfmt | label_format a=\"2\" | unwrap n";
            counts(&format!("max_over_time({{app=\"x\"}} {stages} {filters} [20s]) {by}"))
        };
        assert!(unwrap("", ""));
        assert!(!unwrap("| a=\"2\"", ""));
        assert!(unwrap("| a=\"2\" | n=\"7\"", ""));
        assert!(unwrap("| a=\"2\"", "by (a)"));
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(200))]

        #[test]
        fn a_settled_stream_counts_what_its_lines_would(
            query in proptest::sample::select(SETTLED.to_vec()),
            lines in proptest::collection::vec((0i64..100, any::<bool>(), any::<bool>()), 0..30),
        ) {
            const SECOND: i64 = 1_000_000_000;
            let (leaf, steps) = (leaf(query), Steps::range(10 * SECOND, 90 * SECOND, 10 * SECOND).unwrap());
            let scan = LeafScan::compile(&leaf).unwrap();
            let new = || Accumulator::new(&leaf, leaf.windows(&steps), EvalLimits::DEFAULT);
            let (mut one_by_one, mut settled) = (new(), new());
            let fate = scan.settle(&STREAM, &Options::default(), &mut settled).unwrap();
            let filters = leaf.hit_filters.clone().unwrap();
            let mut stream = scan.stream(&STREAM, &Options::default());
            for (second, a, b) in lines {
                let (ts, line) = (second * SECOND, format!("{}{}", if a { "a" } else { "" }, if b { "b" } else { "" }));
                stream.add(&mut one_by_one, ts, line.as_bytes(), &[("trace", "t")]).unwrap();
                let hit = (filters.is_empty() || a) && (filters.len() < 2 || !b);
                match (fate, settled.windows().interval_of(ts)) {
                    (Fate::Series(series), Some(interval)) if hit => settled.add_count(series, interval, 1).unwrap(),
                    (Fate::Lines, _) => {
                        let mut line_by_line = scan.stream(&STREAM, &Options::default());
                        line_by_line.add(&mut settled, ts, line.as_bytes(), &[]).unwrap();
                    }
                    _ => {}
                }
            }
            match (one_by_one.finish(), settled.finish()) {
                (Ok(one_by_one), Ok(settled)) => prop_assert_eq!(one_by_one, settled),
                (one_by_one, settled) => prop_assert_eq!(one_by_one.is_err(), settled.is_err()),
            }
        }
    }
}
