//! Evaluates a plan on the columns of a stream's blocks.

use std::collections::HashMap;
use std::sync::Arc;

use foldhash::fast::RandomState;
use xxhash_rust::xxh3::{Xxh3, xxh3_64_with_seed, xxh3_128_with_seed};

use super::block::{Column, LazyBlock, Loaded};
use super::classes::RowClasses;
use super::extractor::Extractor;
use super::matches::{BlockSearch, Matches, Truth};
use super::plan::{ColumnPlan, Goal, Source};
use super::shared::{CommonColumns, Layout, LineKinds, Origin, Resolver};
use crate::formats::Formats;
use crate::labels::DUPLICATE_SUFFIX;
use crate::level::{LEVEL_LABEL, LevelSources};
use crate::pipeline::{Options, Pipeline, StreamPipeline};
use crate::range::SeriesId;
use crate::reservation::Reservation;
use crate::search::level::{EntryLevel, LevelReader};
use crate::service::{SERVICE_LABEL, StreamServices};
use crate::stage::fields::{FieldParser, Fields};

/// The memory of one remembered outcome, including the spare capacity of its table.
const OUTCOME_BYTES: usize = 80;

/// What a pipeline does with a combination of values.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Outcome {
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
    /// An empty list that keeps its capacity from one task to the next.
    pub(super) spare_counts: Vec<(SeriesId, usize, u64)>,
}

impl Outcomes {
    /// Creates an empty table that uses at most `bytes_max` of a reservation.
    pub fn new(bytes_max: usize, memory: Reservation) -> Self {
        Outcomes {
            known: HashMap::default(),
            count_max: bytes_max / OUTCOME_BYTES,
            memory,
            spare_counts: Vec::new(),
        }
    }

    #[inline]
    pub(super) fn get(&self, key: u128) -> Option<Outcome> {
        self.known.get(&key).copied()
    }

    pub(super) fn insert(&mut self, key: u128, outcome: Outcome) -> Outcome {
        if self.known.len() >= self.count_max || self.memory.grow(OUTCOME_BYTES).is_err() {
            self.known = HashMap::default();
            self.memory.shrink(self.memory.bytes());
        }
        self.known.insert(key, outcome);
        outcome
    }
}

/// A plan for the blocks of one stream.
#[derive(Debug)]
pub struct StreamColumns<'p> {
    pub(super) plan: &'p ColumnPlan,
    sources: Vec<&'p Source>,
    /// Those that the stages after the search read, each with its index.
    pub(super) label_sources: Vec<(usize, &'p Source)>,
    pipeline: StreamPipeline<'p>,
    formats: Formats,
    levels: Option<Arc<LevelSources>>,
    needs_lines: bool,
    /// The hash of everything about the stream that can affect an outcome.
    seed: u128,
    /// The plan's required values that no stream label has.
    required: Vec<&'p str>,
    /// The unwrapped label, if its value can come only from a column and nothing else reads it.
    pub(super) value_label: Option<&'p str>,
    buffers: Vec<String>,
}

impl ColumnPlan {
    /// A hash of the settings and formats that decide the values of a stream's columns.
    pub fn rules_digest(&self, labels: &[(&str, &str)], options: &Options) -> u128 {
        let formats: Formats = self.goal.pipeline().formats().for_stream(labels);
        let digests = [formats.digest_for_level(), formats.digest_for_field(|_| true)];
        let digests: [[u8; 16]; 2] = digests.map(|digest| digest.unwrap_or(0).to_le_bytes());

        xxh3_128_with_seed(digests.as_flattened(), options.levels.as_deref().map_or(0, LevelSources::digest))
    }

    /// A hash that is equal for streams in which equal columns have the same outcome, so that one [`StreamColumns`] serves all of
    /// them. It costs far less than starting on a stream.
    pub fn stream_class(&self, labels: &[(&str, &str)], options: &Options) -> u128 {
        let pipeline: &Pipeline = self.goal.pipeline();
        let levels: Option<&LevelSources> = options.levels.as_deref();
        let mut hash = u128::from(levels.is_some()).wrapping_add(self.rules_digest(labels, options));
        let mut add = |role: u64, (name, value): (&str, &str)| {
            let seed: u64 = xxh3_64_with_seed(name.as_bytes(), role);
            hash = hash.wrapping_add(xxh3_128_with_seed(value.as_bytes(), seed));
        };

        labels.iter().filter(|(name, _)| self.names.contains(*name)).for_each(|label| add(0, *label));
        if let Some(level) = levels.and_then(|levels| levels.of_labels(labels.iter().copied())) {
            add(1, ("", level));
        }

        if let Some(search) = pipeline.search() {
            search.tested_labels(labels).into_iter().for_each(|label| add(2, label));
            if let Some(level) = LevelReader::new(levels).of_pairs(labels) {
                add(3, ("", level.word()));
            }
        }

        let services =
            [pipeline.services(labels), pipeline.search().and_then(|search| search.services(labels))];
        for services in services.iter().flatten() {
            add(
                4 + u64::from(services.has_units()) + u64::from(services.depends_on_lines()),
                ("", services.name()),
            );
        }
        hash
    }

    /// Starts on a stream with these labels.
    pub fn stream(&self, labels: &[(&str, &str)], options: &Options) -> StreamColumns<'_> {
        let (pipeline, value_label) = match &self.goal {
            Goal::Samples { scan, value_label } => (scan.pipeline(), value_label.as_deref()),
            Goal::Rows(pipeline) => (&**pipeline, None),
        };
        let levels = options.levels.as_ref();
        let own_level = levels.and_then(|levels| levels.of_labels(labels.iter().copied()));
        let detects_level = levels.is_some() && own_level.is_none();
        let services: Option<StreamServices> = pipeline.services(labels);
        let is_needed = |source: &&Source| detects_level || **source != Source::Level;
        let sources: Vec<&Source> = self.sources.iter().filter(is_needed).collect();
        let service = services.as_ref().map(|services| (SERVICE_LABEL, services.name()));
        let relevant = labels.iter().copied().filter(|(name, _)| self.names.contains(*name));
        let own_level = own_level.filter(|_| self.names.contains(LEVEL_LABEL)).map(|level| ("", level));
        let mut pipeline = pipeline.stream(labels, options);
        let search_level = pipeline
            .search()
            .filter(|_| self.names.contains(LEVEL_LABEL))
            .map(|search| ("", search.stream_level().word()));
        let mut seed = Xxh3::with_seed(u64::from(levels.is_some()));
        for text in relevant
            .chain(own_level)
            .chain(search_level)
            .chain(service)
            .flat_map(|(name, value)| [name, value])
        {
            seed.update(&text.len().to_le_bytes());
            seed.update(text.as_bytes());
        }
        let required = self.required.iter().map(String::as_str);
        let is_label = |(_, source): &(usize, &Source)| match source {
            Source::Search(_) | Source::Message => false,
            Source::SearchLevel => self.names.contains(LEVEL_LABEL),
            _ => true,
        };

        StreamColumns {
            plan: self,
            label_sources: sources.iter().copied().enumerate().filter(is_label).collect(),
            buffers: vec![String::new(); sources.len()],
            sources,
            pipeline,
            formats: self.goal.pipeline().formats().for_stream(labels),
            levels: options.levels.clone(),
            needs_lines: services.as_ref().is_some_and(StreamServices::depends_on_lines),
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

    /// Whether the query names the service, and only the lines of this stream tell it. No column can serve then.
    pub fn needs_lines(&self) -> bool {
        self.needs_lines
    }

    pub(super) fn sources(&self) -> &[&'p Source] {
        &self.sources
    }

    /// Whether the layout of a block can change the origin of a column.
    pub fn uses_layout(&self) -> bool {
        !self.sources.iter().all(|source| source.is_never_shared())
    }

    /// The origin of each column in a block with this layout.
    pub fn origins(&self, layout: Option<&[u8]>) -> Vec<Origin> {
        self.origins_with_shapes(layout, false)
    }

    /// The same for a block that may have [shapes](LazyBlock::shapes), with which fewer searches need columns of their own.
    pub fn origins_with_shapes(&self, layout: Option<&[u8]>, has_shapes: bool) -> Vec<Origin> {
        let layout = layout.and_then(Layout::decode);
        let resolver = layout.as_ref().map(|layout| Resolver {
            layout,
            pipeline: self.plan.goal.pipeline(),
            formats: &self.formats,
            has_shapes,
        });

        self.sources
            .iter()
            .map(|source| {
                resolver.as_ref().and_then(|resolver| resolver.origin(source)).unwrap_or(Origin::OWN)
            })
            .collect()
    }

    /// The fields from which the columns with these indexes may be derived, or `None` if a layout helps with none of them.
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
            Source::Metadata(_) | Source::Level | Source::SearchLevel | Source::Message | Source::Length => {
                None
            }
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
        self.select_lazily(&Loaded { rows, timestamps: &[], columns }, outcomes)
            .expect("the caller passes all columns")
    }

    /// Like [`Self::select`]. Returns `None` if a column is needed but not available.
    pub fn select_lazily(&mut self, block: &impl LazyBlock, outcomes: &mut Outcomes) -> Option<Vec<usize>> {
        assert!(!self.plan.aggregates(), "the plan must select rows");
        let matches = self.search(block).map_or(Matches::All(Truth::Yes), |mut search| search.by_columns());
        if matches.are_all(Truth::No) {
            return Some(Vec::new());
        }

        let truths = matches.into_rows(block.rows());
        let columns = self.label_columns(block)?;
        let classes = RowClasses::new(&columns, None, truths.len());
        let mut of_class: Vec<Option<Outcome>> = vec![None; classes.count];
        let is_selected = |row: &usize| {
            let outcome = of_class[classes.of_row[*row] as usize].get_or_insert_with(|| {
                let codes = classes.codes(*row);
                let key = self.key(&columns, &codes, None);

                outcomes.get(key).unwrap_or_else(|| {
                    let passes = self.replay(&columns, &codes, StreamPipeline::replay);
                    outcomes
                        .insert(key, if passes == Some(false) { Outcome::Dropped } else { Outcome::Selected })
                })
            });
            *outcome == Outcome::Selected
        };
        Some((0..truths.len()).filter(|row| truths[*row] != Truth::No).filter(is_selected).collect())
    }

    /// The rows that the searches accept, or `None` if lines are needed but not available.
    pub fn matching_rows(&mut self, block: &impl LazyBlock) -> Option<Vec<usize>> {
        let truths = self.exact_matches(block)?.into_rows(block.rows());

        Some((0..truths.len()).filter(|row| truths[*row] == Truth::Yes).collect())
    }

    /// The `detected_level` for a value in the column of levels, if the plan has a search.
    pub fn level_name(&mut self, cell: &str) -> Option<&'static str> {
        Some(self.pipeline.search()?.level_of_cell(cell).name())
    }

    /// Whether a value in the column of levels is that of a crash.
    pub fn is_crash(&self, cell: &str) -> bool {
        matches!(EntryLevel::decode(cell), EntryLevel::Crashed(_))
    }

    /// Whether custom formats or labels can give the lines other fields than the shared columns have.
    pub fn has_own_formats(&self) -> bool {
        Source::Message.custom_formats(&self.formats).is_some()
    }

    /// Starts to read the common columns of a block with the formats of this stream.
    pub fn common_columns<'t>(&self, text: &'t [u8]) -> CommonColumns<'t> {
        CommonColumns::with_formats(text, self.levels.as_deref(), &self.formats, LineKinds::default())
    }

    fn search<'b, B: LazyBlock>(&mut self, block: &'b B) -> Option<BlockSearch<'_, 'b, 'p, B>> {
        Some(BlockSearch { search: self.pipeline.search()?, sources: &self.sources, block })
    }

    pub(super) fn exact_matches<'b, B: LazyBlock>(&mut self, block: &'b B) -> Option<Matches<'b, B::Column>> {
        let filters = &self.plan.line_filters;
        let matches = self.search(block).map_or(Matches::All(Truth::Yes), |mut search| search.by_columns());
        let mut search = self.pipeline.search();

        filters.narrow(matches, block).decided(block, &mut |line, metadata| {
            filters.passes(line) && search.as_mut().is_none_or(|search| search.passes(line, metadata))
        })
    }

    pub(super) fn label_columns<'b, B: LazyBlock>(&self, block: &'b B) -> Option<Vec<&'b B::Column>> {
        self.label_sources.iter().map(|(index, _)| block.column(*index)).collect()
    }

    /// The hash of the values with these codes. Unlike the codes, it is also valid in other blocks. All values of the
    /// `number_column` count as one.
    #[inline]
    pub(super) fn key<C: Column>(
        &mut self,
        columns: &[&C],
        codes: &impl Fn(usize) -> u32,
        number_column: Option<usize>,
    ) -> u128 {
        let mut key = self.seed;

        for (index, column) in columns.iter().enumerate().filter(|(index, _)| codes(*index) > 0) {
            let hash = |value: &[u8]| xxh3_128_with_seed(value, index as u64);

            // No text has the byte 0xFF.
            key = key.wrapping_add(match column.ipv4_address(codes(index)).map(|address| address.octets()) {
                _ if number_column == Some(index) => hash(&[0xFF]),
                Some([a, b, c, d]) => hash(&[0xFF, a, b, c, d]),
                None => hash(column.text(codes(index), &mut self.buffers[index]).as_bytes()),
            });
        }
        key
    }

    /// Calls `run` with the values that have these codes. Returns `None` if they do not determine the outcome.
    pub(super) fn replay<C: Column, T>(
        &mut self,
        columns: &[&C],
        codes: &dyn Fn(usize) -> u32,
        run: impl FnOnce(&mut StreamPipeline<'p>, &[(&str, &str)], &Fields<'_>) -> T,
    ) -> Option<T> {
        let mut metadata = Vec::new();
        let mut fields = Fields::default();
        let mut search_level = None;

        for (index, ((_, source), buffer)) in self.label_sources.iter().zip(&mut self.buffers).enumerate() {
            let value = match codes(index) {
                0 => continue,
                code => columns[index].text(code, buffer),
            };
            match source {
                Source::Metadata(name) => metadata.push((name.as_str(), value)),
                Source::Field(parser, name) => fields.values.push((*parser, name.as_str(), value)),
                Source::Errors(parser) => fields.failed.push((*parser, value)),
                Source::SearchLevel => search_level = Some(value),
                Source::Level => fields.level = Some(value),
                Source::Length | Source::Search(_) | Source::Message => {}
            }
        }
        if let Some(search) = self.pipeline.search() {
            search.set_level(search_level);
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
