//! Evaluates a plan on the columns of a stream's blocks.

use std::collections::HashMap;
use std::sync::Arc;

use foldhash::fast::RandomState;
use xxhash_rust::xxh3::Xxh3;

use super::classes::{Numbers, RowClasses};
use super::extractor::Extractor;
use super::plan::{ColumnPlan, Goal, Source};
use super::shared::{Layout, Origin, Resolver};
use crate::eval_error::EvalError;
use crate::formats::Formats;
use crate::labels::DUPLICATE_SUFFIX;
use crate::leaf_scan::{LeafScan, Replayed};
use crate::level::{LEVEL_LABEL, LevelSources};
use crate::pipeline::{Options, StreamPipeline};
use crate::range::{Accumulator, SeriesId};
use crate::reservation::Reservation;
use crate::search::column::SearchValues;
use crate::stage::fields::{FieldParser, Fields};

/// The memory of one remembered outcome, including the spare capacity of its table.
const OUTCOME_BYTES: usize = 80;

/// The dictionary-encoded values of one column in one block.
pub trait Column {
    /// The code of each row: 0 if the row has no value, and otherwise at most [`Self::distinct`].
    fn codes(&self) -> &[u32];
    /// The number of distinct values.
    fn distinct(&self) -> u32;
    /// The text of the value with this code. `buffer` is scratch space.
    fn text<'a>(&'a self, code: u32, buffer: &'a mut String) -> &'a str;
    /// The value with this code as a number, if that is known without parsing it.
    fn number(&self, code: u32) -> Option<f64>;
}

/// The columns of one block.
#[derive(Debug)]
pub struct Block<C> {
    /// The timestamp of each row.
    pub timestamps: Vec<i64>,
    /// The columns, in the order of [`StreamColumns::names`]. Each has a code for every timestamp.
    pub columns: Vec<C>,
}

/// What a pipeline does with a combination of values.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Outcome {
    Dropped,
    /// The row passes the filters of a plan that only selects rows, or may pass them.
    Selected,
    Sample(SeriesId, f64),
    /// The line itself must be processed.
    Undecided,
}

/// The outcomes of the combinations of values that one thread has seen. They are valid for one plan and one accumulator.
#[derive(Debug)]
pub struct Outcomes {
    /// By the hash of the values. The map is never iterated, so its random seed affects no result.
    known: HashMap<u128, Outcome, RandomState>,
    count_max: usize,
    memory: Reservation,
}

impl Outcomes {
    /// Creates an empty table that uses at most `bytes_max` of a reservation.
    pub fn new(bytes_max: usize, memory: Reservation) -> Self {
        Outcomes { known: HashMap::default(), count_max: bytes_max / OUTCOME_BYTES, memory }
    }

    fn insert(&mut self, key: u128, outcome: Outcome) -> Outcome {
        if self.known.len() >= self.count_max || self.memory.grow(OUTCOME_BYTES).is_err() {
            self.known = HashMap::default();
            self.memory.shrink(self.memory.bytes());
        }
        self.known.insert(key, outcome);
        outcome
    }
}

/// The samples of some blocks. They are added to the result only once it is certain that no line is needed.
#[derive(Debug, Default)]
struct Found {
    /// A series, a timestamp and a value.
    samples: Vec<(SeriesId, i64, f64)>,
    /// If the query only counts lines: a series, an elementary interval and a number of lines.
    counts: Vec<(SeriesId, usize, u64)>,
}

/// A plan for the blocks of one stream.
#[derive(Debug)]
pub struct StreamColumns<'p> {
    plan: &'p ColumnPlan,
    sources: Vec<&'p Source>,
    pipeline: StreamPipeline<'p>,
    formats: Formats,
    levels: Option<Arc<LevelSources>>,
    /// The hash of everything about the stream that can affect an outcome.
    seed: u128,
    /// The plan's required values that no stream label has.
    required: Vec<&'p str>,
    /// The unwrapped label, if its value can come only from a column and nothing else reads it.
    value_label: Option<&'p str>,
    buffers: Vec<String>,
}

impl ColumnPlan {
    /// Starts on a stream with these labels.
    pub fn stream(&self, labels: &[(&str, &str)], options: &Options) -> StreamColumns<'_> {
        let (pipeline, value_label) = match &self.goal {
            Goal::Samples { scan, value_label } => (scan.pipeline(), value_label.as_deref()),
            Goal::Rows(pipeline) => (pipeline, None),
        };
        let levels = options.levels.as_ref();
        let own_level = levels.and_then(|levels| levels.of_labels(labels.iter().copied()));
        let detects_level = levels.is_some() && own_level.is_none();
        let sources: Vec<&Source> =
            self.sources.iter().filter(|source| detects_level || **source != Source::Level).collect();
        let relevant = labels.iter().copied().filter(|(name, _)| self.names.contains(*name));
        let own_level = own_level.filter(|_| self.names.contains(LEVEL_LABEL)).map(|level| ("", level));
        let pipeline = pipeline.stream(labels, options);
        let mut seed = Xxh3::with_seed(u64::from(levels.is_some()));
        for text in
            relevant.chain(own_level).chain(pipeline.search_inputs()).flat_map(|(name, value)| [name, value])
        {
            seed.update(&text.len().to_le_bytes());
            seed.update(text.as_bytes());
        }
        let required = self.required.iter().map(String::as_str);
        StreamColumns {
            plan: self,
            buffers: vec![String::new(); sources.len()],
            sources,
            pipeline,
            formats: self.goal.pipeline().formats().for_stream(labels),
            levels: options.levels.clone(),
            seed: seed.digest128(),
            required: required.filter(|required| labels.iter().all(|(_, value)| value != required)).collect(),
            value_label: value_label.filter(|label| labels.iter().all(|(name, _)| name != label)),
        }
    }
}

impl<'p> StreamColumns<'p> {
    /// The name of each column. Within one release, columns of equal names have equal values.
    pub fn names(&self) -> impl Iterator<Item = String> {
        self.sources.iter().map(|source| source.name(self.levels.as_deref(), &self.formats))
    }

    /// The origin of each column in a block with this layout.
    #[doc(hidden)]
    pub fn origins(&self, layout: Option<&[u8]>) -> Vec<Origin> {
        let layout = layout.and_then(Layout::decode);
        let resolver = layout.as_ref().map(|layout| Resolver {
            layout,
            pipeline: self.plan.goal.pipeline(),
            formats: &self.formats,
        });

        self.sources
            .iter()
            .map(|source| {
                resolver.as_ref().and_then(|resolver| resolver.origin(source)).unwrap_or(Origin::OWN)
            })
            .collect()
    }

    /// The fields from which the columns with these indexes may be derived, or `None` if a layout helps with none of them.
    #[doc(hidden)]
    pub fn shared_fields(&self, columns: &[usize]) -> Option<Vec<String>> {
        let named = |parser: &FieldParser| self.plan.goal.pipeline().named_parser(*parser);
        let fields_of = |column: &usize| match self.sources[*column] {
            source if source.custom_formats(&self.formats).is_some() => None,
            Source::Search(name) => Some(vec![name.clone()]),
            Source::Field(parser, name) => match named(parser) {
                Some(named) => Some(vec![named.path_of(name)?.name.clone()]),
                None => Some(vec![name.clone()]),
            },
            Source::Errors(parser) => {
                named(parser).is_none_or(|named| named.has_plain_paths()).then(Vec::new)
            }
            Source::Metadata(_) | Source::Level | Source::SearchLevel | Source::Length => None,
        };

        columns.iter().filter_map(fields_of).reduce(|all, more| [all, more].concat())
    }

    /// Creates an extractor for the columns with these indexes.
    pub fn extractor(&self, columns: &[usize]) -> Extractor<'p> {
        Extractor::new(
            columns.iter().map(|column| self.sources[*column]),
            self.levels.clone(),
            self.plan.goal.pipeline(),
            &self.formats,
        )
    }

    /// Whether a block may have a row that passes, given whether the column with an index may contain a value.
    pub fn may_match(&self, may_contain: impl Fn(usize, &str) -> bool) -> bool {
        let columns = || (0..self.sources.len()).filter(|column| self.sources[*column].label().is_some());
        self.required.iter().all(|value| columns().any(|column| may_contain(column, value)))
    }

    /// Returns the rows of a block that may pass the filters.
    ///
    /// # Panics
    /// If the plan [aggregates](ColumnPlan::aggregates).
    pub fn select<C: Column>(&mut self, columns: &[C], rows: usize, outcomes: &mut Outcomes) -> Vec<usize> {
        assert!(!self.plan.aggregates(), "the plan must select rows");
        let mut classes = RowClasses::new(columns, None, rows);
        let mut of_class: Vec<Option<Outcome>> = vec![None; classes.count];
        let is_selected = |row: &usize| {
            let outcome = of_class[classes.of_row[*row] as usize].get_or_insert_with(|| {
                let key = classes.key(self.seed, *row);
                outcomes.known.get(&key).copied().unwrap_or_else(|| {
                    let passes = self.replay(columns, *row, false, |pipeline, metadata, fields| {
                        pipeline.replay(metadata, fields)
                    });
                    outcomes
                        .insert(key, if passes == Some(false) { Outcome::Dropped } else { Outcome::Selected })
                })
            });
            *outcome == Outcome::Selected
        };
        (0..rows).filter(is_selected).collect()
    }

    /// Adds the samples of some blocks to `into`, and returns their number. Returns `None`, and adds nothing, if the
    /// lines must be processed instead. `outcomes` must always be used with the same accumulator.
    ///
    /// # Errors
    /// The accumulator has reached its limits.
    ///
    /// # Panics
    /// If the plan does not [aggregate](ColumnPlan::aggregates).
    pub fn aggregate<C: Column>(
        &mut self,
        blocks: &[Block<C>],
        outcomes: &mut Outcomes,
        into: &mut Accumulator,
    ) -> Result<Option<u64>, EvalError> {
        let Goal::Samples { scan, .. } = &self.plan.goal else { panic!("the plan must aggregate") };
        let mut found = Found::default();
        for block in blocks {
            if !self.collect(scan, block, (outcomes, into), &mut found)? {
                return Ok(None);
            }
        }
        found
            .counts
            .iter()
            .try_for_each(|(series, interval, lines)| into.add_count(*series, *interval, *lines))?;
        found.samples.iter().try_for_each(|(series, ts, value)| into.add(*series, *ts, *value))?;
        Ok(Some(found.samples.len() as u64 + found.counts.iter().map(|(.., lines)| lines).sum::<u64>()))
    }

    /// Adds the samples of one block to `found`. Returns `false` if its lines must be processed instead.
    fn collect<C: Column>(
        &mut self,
        scan: &LeafScan,
        Block { timestamps, columns }: &Block<C>,
        (outcomes, into): (&mut Outcomes, &mut Accumulator),
        found: &mut Found,
    ) -> Result<bool, EvalError> {
        let (numbers, counts_lines) = (self.numbers(scan, columns), into.counts_lines());
        let mut classes = RowClasses::new(columns, numbers.as_ref(), timestamps.len());
        // The outcome of each class, and the index of its latest count.
        let mut of_class: Vec<(Option<Outcome>, Option<usize>)> = vec![(None, None); classes.count];
        for (interval, rows) in into.windows().covered_rows(timestamps) {
            let first_count = found.counts.len();
            for row in rows {
                let (known, latest_count) = &mut of_class[classes.of_row[row] as usize];
                let outcome = match *known {
                    Some(outcome) => outcome,
                    None => {
                        let key = classes.key(self.seed, row);
                        *known.insert(match outcomes.known.get(&key) {
                            Some(outcome) => *outcome,
                            None => outcomes.insert(key, self.sample(scan, columns, row, into)?),
                        })
                    }
                };
                match outcome {
                    Outcome::Dropped => {}
                    Outcome::Sample(series, _) if counts_lines => match *latest_count {
                        Some(index) if index >= first_count => found.counts[index].2 += 1,
                        _ => {
                            *latest_count = Some(found.counts.len());
                            found.counts.push((series, interval, 1));
                        }
                    },
                    Outcome::Sample(series, value) => {
                        let own = numbers.as_ref().and_then(|numbers| numbers.of_row(columns, row));
                        found.samples.push((series, timestamps[row], own.unwrap_or(value)));
                    }
                    Outcome::Selected | Outcome::Undecided => return Ok(false),
                }
            }
        }
        Ok(true)
    }

    /// Converts the dictionary of the column that holds the samples' values, if there is exactly one such column.
    fn numbers<C: Column>(&mut self, scan: &LeafScan, columns: &[C]) -> Option<Numbers> {
        let holds_values = |column: &usize| match self.sources[*column] {
            Source::Length => true,
            source => {
                self.value_label.is_some()
                    && source.label() == self.value_label
                    && columns[*column].distinct() > 0
            }
        };
        let mut candidates = (0..columns.len()).filter(holds_values);
        let column = candidates.next().filter(|_| candidates.next().is_none())?;
        let (values, buffer) = (&columns[column], &mut self.buffers[column]);
        let is_plain = scan.unwrap().is_none_or(|unwrap| unwrap.takes_numbers());
        let number = |code: u32| match (values.number(code).filter(|_| is_plain), scan.unwrap()) {
            (Some(number), _) => Some(number),
            (None, Some(unwrap)) => unwrap.convert(values.text(code, buffer)),
            (None, None) => values.text(code, buffer).parse().ok(),
        };
        Some(Numbers {
            column,
            by_code: [None].into_iter().chain((1..=values.distinct()).map(number)).collect(),
        })
    }

    fn sample<C: Column>(
        &mut self,
        scan: &LeafScan,
        columns: &[C],
        row: usize,
        into: &mut Accumulator,
    ) -> Result<Outcome, EvalError> {
        let replayed = self.replay(columns, row, Ok(Replayed::Dropped), |pipeline, metadata, fields| {
            scan.replay(pipeline, metadata, fields, into)
        });
        Ok(match replayed.transpose()? {
            Some(Replayed::Dropped) => Outcome::Dropped,
            Some(Replayed::Sample(series, value)) => Outcome::Sample(series, value),
            Some(Replayed::NeedsLine) | None => Outcome::Undecided,
        })
    }

    /// Calls `run` with the values of one row, unless the search has `dropped` it. Returns `None` if the values do not
    /// determine the outcome.
    fn replay<C: Column, T>(
        &mut self,
        columns: &[C],
        row: usize,
        dropped: T,
        run: impl FnOnce(&mut StreamPipeline<'p>, &[(&str, &str)], &Fields<'_>) -> T,
    ) -> Option<T> {
        let (mut metadata, mut fields, mut search) = (Vec::new(), Fields::default(), SearchValues::default());
        for ((source, column), buffer) in self.sources.iter().zip(columns).zip(&mut self.buffers) {
            let value = match column.codes()[row] {
                0 => continue,
                code => column.text(code, buffer),
            };
            match source {
                Source::Metadata(name) => metadata.push((name.as_str(), value)),
                Source::Field(parser, name) => fields.values.push((*parser, name.as_str(), value)),
                Source::Errors(parser) => fields.failed.push((*parser, value)),
                Source::Search(name) => search.fields.push((name, value)),
                Source::SearchLevel => search.level = Some(value),
                Source::Level => fields.level = Some(value),
                Source::Length => {}
            }
        }
        match self.pipeline.replay_search(&search) {
            Some(false) => return Some(dropped),
            None if self.plan.aggregates() => return None,
            _ => {}
        }
        // The fields `a` and `a_extracted` can both become the label `a_extracted`, and the first in the line wins.
        let mut bare =
            fields.values.iter().filter_map(|(of, name, _)| Some((of, name.strip_suffix(DUPLICATE_SUFFIX)?)));
        if bare.any(|(of, bare)| fields.values.iter().any(|(parser, name, _)| parser == of && *name == bare))
        {
            return None;
        }
        Some(run(&mut self.pipeline, &metadata, &fields))
    }
}
