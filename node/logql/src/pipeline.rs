//! Runs the stages of a query on each line.
//!
//! ```text
//! Pipeline::compile(stages, wanted)      once a query, shared by threads
//!     .stream(labels, options)           once a stream and thread
//!         .process(ts, line, metadata)   once a line: a line and its labels, or nothing
//! ```
//!
//! A line that a leading line filter drops costs only the search. Parsers extract only the labels that a later
//! stage reads or that are [`Wanted`] in the result, and then stop. They also evaluate label filters
//! early; see `stage::gate`.
//!
//! Line filters run as early as possible: right after the last preceding stage that rewrites the line. That includes
//! `decolorize`; Loki moves filters before it and then misses text that spans a color change. [`split_leading`] returns
//! the filters that see the stored line, so that whole blocks can be searched for them instead.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::any_value::AnyValues;
use crate::ast::{LabelFormatSource, LabelSpec, LineFilter, Stage};
use crate::compile_error::CompileError;
use crate::formats::{self, Formats};
use crate::labels::{DUPLICATE_SUFFIX, LabelSet};
use crate::level::{self, LEVEL_LABEL, LevelSources};
use crate::search::{SearchFilter, StreamSearch, is_fields_stage};
use crate::service::{SERVICE_LABEL, StreamServices};
use crate::stage::extract::Needs;
use crate::stage::fields::{FieldParser, Fields};
pub(crate) use crate::stage::gate::Asked;
use crate::stage::gate::gates;
pub use crate::stage::line_filter::{Term, held, terms};
use crate::stage::named::NamedParser;
use crate::stage::{Scratch, Step};
use crate::template::{Template, TemplateError};

/// The output labels that the caller needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Wanted {
    /// All.
    All,
    /// Only these. The output may or may not have others.
    Only(BTreeSet<String>),
}

/// Options for running a pipeline on a stream.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Options {
    /// Where `detected_level` is looked up, or `None` to disable level detection.
    pub levels: Option<Arc<LevelSources>>,
    /// The wall clock's time for templates, in ns since the Unix epoch.
    pub now: i64,
}

/// Compiled stages.
#[derive(Debug)]
pub struct Pipeline {
    steps: Vec<Step>,
    any_values: AnyValues<'static>,
    search: Option<SearchFilter>,
    formats: Formats,
    /// How many line filters come first.
    leading: usize,
    needs: Needs,
    level: LevelUse,
    /// Whether the query names `detected_service`. No other has that label.
    has_service: bool,
}

/// When a line's level is detected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LevelUse {
    Never,
    /// After the stages, for lines that passed. No stage uses the level, but the caller needs it.
    AtEnd,
    /// Before the stages: one of them may read or remove it.
    AtStart,
}

impl Pipeline {
    /// Compiles the stages of a query.
    pub fn compile(stages: &[Stage], wanted: &Wanted) -> Result<Pipeline, CompileError> {
        Self::compile_asking(Asked::AtOnce { behind: &[] }, stages, wanted)
    }

    /// Like [`compile`](Self::compile), with control over when label filters are evaluated.
    pub(crate) fn compile_asking(
        asked: Asked<'_>,
        stages: &[Stage],
        wanted: &Wanted,
    ) -> Result<Pipeline, CompileError> {
        let formats = Formats::of_stages(stages);
        let mut stages = reorder(stages);
        stages.retain(|stage| !formats::is_stage(stage));

        let any_values = AnyValues::extract(&mut stages);
        let search = SearchFilter::extract(&mut stages);
        let mut steps = Vec::with_capacity(stages.len());
        for (place, stage) in stages.iter().enumerate() {
            steps.push(Step::compile(stage, place, gates(&stages, place, asked)?)?);
        }
        let leading = steps.iter().take_while(|step| matches!(step, Step::LineFilter(_))).count();
        let reads = Reads::of(&stages)?;
        let level = reads.level_use(&stages, wanted);
        let has_service: bool = reads.names.contains(SERVICE_LABEL)
            || matches!(wanted, Wanted::Only(names) if names.contains(SERVICE_LABEL));
        let needs: Needs = reads.needs(wanted);

        Ok(Pipeline { steps, any_values, search, formats, leading, needs, level, has_service })
    }

    /// The labels that parsers extract, or `None` for all.
    pub(crate) fn needed_labels(&self) -> Option<&BTreeSet<String>> {
        match &self.needs {
            Needs::All => None,
            Needs::Only(names) => Some(names),
        }
    }

    /// The `__search__` filters, if there are any.
    pub(crate) fn search(&self) -> Option<&SearchFilter> {
        self.search.as_ref()
    }

    pub(crate) fn formats(&self) -> &Formats {
        &self.formats
    }

    /// The parsers with expressions.
    pub(crate) fn named_parsers(&self) -> impl Iterator<Item = &NamedParser> {
        self.steps.iter().filter_map(Step::named_parser)
    }

    pub(crate) fn named_parser(&self, id: FieldParser) -> Option<&NamedParser> {
        self.named_parsers().find(|named| named.id == Some(id))
    }

    /// Whether lines get a level, if detection is enabled.
    pub(crate) fn detects_level(&self) -> bool {
        self.level != LevelUse::Never
    }

    /// What gives the lines of a stream `detected_service`, if the query names that and the stream lacks such a label.
    pub(crate) fn services(&self, labels: &[(&str, &str)]) -> Option<StreamServices> {
        let is_needed: bool = self.has_service && labels.iter().all(|(name, _)| *name != SERVICE_LABEL);

        is_needed.then(|| StreamServices::new(labels))
    }

    /// Starts on a stream with these labels.
    pub fn stream(&self, labels: &[(&str, &str)], options: &Options) -> StreamPipeline<'_> {
        self.stream_with_formats(labels, options, &self.formats)
    }

    /// Like [`stream`](Self::stream), with these formats instead of those in the query.
    pub(crate) fn stream_with_formats(
        &self,
        labels: &[(&str, &str)],
        options: &Options,
        formats: &Formats,
    ) -> StreamPipeline<'_> {
        let formats = &formats.for_stream(labels);
        let mut set = LabelSet::new(labels);
        set.expect_metadata(options.levels.is_some().then_some(LEVEL_LABEL));
        let level = options.levels.as_ref().filter(|_| self.level != LevelUse::Never).map(|sources| Level {
            at: self.level,
            of_stream: sources.of_labels(labels.iter().copied()).map(str::to_owned),
            sources: sources.clone(),
            buffer: Vec::new(),
        });
        StreamPipeline {
            pipeline: self,
            any_values: self.any_values.for_stream(labels),
            search: self
                .search
                .as_ref()
                .map(|search| Box::new(search.for_stream(labels, options.levels.as_deref(), formats))),
            labels: set,
            scratch: Scratch::new(self.steps.len(), options.now, formats),
            level,
            services: self.services(labels),
        }
    }
}

/// A pipeline on the lines of one stream.
#[derive(Debug)]
pub struct StreamPipeline<'p> {
    pipeline: &'p Pipeline,
    any_values: AnyValues<'p>,
    search: Option<Box<StreamSearch<'p>>>,
    labels: LabelSet,
    scratch: Scratch,
    level: Option<Level>,
    services: Option<StreamServices>,
}

/// The level detection state of a stream.
#[derive(Debug)]
struct Level {
    at: LevelUse,
    sources: Arc<LevelSources>,
    /// The level given by the stream's labels, if any.
    of_stream: Option<String>,
    buffer: Vec<u8>,
}

/// The output of the pipeline for one line.
#[derive(Debug)]
pub struct Outcome<'o> {
    /// The line.
    pub line: &'o [u8],
    /// Its labels, sealed: all visible ones can be iterated.
    pub labels: &'o LabelSet,
}

impl<'p> StreamPipeline<'p> {
    pub(crate) fn search(&mut self) -> Option<&mut StreamSearch<'p>> {
        self.search.as_deref_mut()
    }
}

impl StreamPipeline<'_> {
    /// Runs the stages on a line with its timestamp in nanoseconds and its structured metadata. Returns `None` if a
    /// stage drops the line.
    pub fn process<'o>(
        &'o mut self,
        timestamp: i64,
        line: &'o [u8],
        metadata: &[(&str, &str)],
    ) -> Option<Outcome<'o>> {
        if !self.run(timestamp, line, metadata) {
            return None;
        }
        self.labels.seal();
        Some(Outcome { line: self.scratch.line(line), labels: &self.labels })
    }

    /// Like [`process`](Self::process), but leaves the labels unsealed so that `unwrap` can continue.
    pub(crate) fn run(&mut self, timestamp: i64, line: &[u8], metadata: &[(&str, &str)]) -> bool {
        self.scratch.reset(timestamp);
        let pipeline = self.pipeline;
        let (leading, rest) = pipeline.steps.split_at(pipeline.leading);
        // A line filter reads and writes no labels, so those of the line before may still be there.
        let run = |step: &Step, this: &mut Self| {
            step.run(line, metadata, &mut this.labels, &pipeline.needs, &mut this.scratch)
        };
        if !leading.iter().all(|step| run(step, self))
            || !self.any_values.passes(line, metadata)
            || self.search.as_mut().is_some_and(|search| !search.passes(line, metadata))
        {
            return false;
        }
        self.run_steps(rest, (line, None), metadata, run)
    }

    /// Like [`run`](Self::run) for the pipeline of a column plan, on the fields that were read from a line that has
    /// passed the line filters.
    pub(crate) fn replay(&mut self, metadata: &[(&str, &str)], fields: &Fields<'_>) -> bool {
        self.scratch.reset(0);
        let pipeline = self.pipeline;
        let replay = |step: &Step, this: &mut Self| {
            step.replay(fields, &mut this.labels, &pipeline.needs, &mut this.scratch)
        };
        self.run_steps(&pipeline.steps[pipeline.leading..], (b"", fields.level), metadata, replay)
    }

    /// Sets up the labels of a line, whose level may be known already, and runs some steps on them.
    fn run_steps(
        &mut self,
        steps: &[Step],
        line: (&[u8], Option<&str>),
        metadata: &[(&str, &str)],
        run: impl Fn(&Step, &mut Self) -> bool,
    ) -> bool {
        self.labels.reset();
        for (name, value) in metadata {
            let is_level = self.level.is_some() && *name == LEVEL_LABEL;
            if !is_level || self.search.is_none() {
                self.labels.add_metadata(name, if is_level { level::plain(value) } else { value });
            }
        }
        if let Some(services) = &mut self.services
            && metadata.iter().all(|(name, _)| *name != SERVICE_LABEL)
        {
            self.labels.add_metadata(SERVICE_LABEL, services.of_line(line.0, metadata));
        }

        self.add_level(LevelUse::AtStart, line, metadata);
        if !steps.iter().all(|step| run(step, self)) {
            return false;
        }
        self.add_level(LevelUse::AtEnd, line, metadata);
        true
    }

    pub(crate) fn labels_mut(&mut self) -> &mut LabelSet {
        &mut self.labels
    }

    pub(crate) fn labels(&self) -> &LabelSet {
        &self.labels
    }

    /// Adds the level of the stored line, if `at` is when it is needed.
    fn add_level(&mut self, at: LevelUse, (line, known): (&[u8], Option<&str>), metadata: &[(&str, &str)]) {
        let Some(level) = self.level.as_mut().filter(|level| level.at == at) else { return };
        if let Some(search) = &mut self.search {
            return self.labels.add_metadata(LEVEL_LABEL, search.level(line, metadata).name());
        }
        if metadata.iter().any(|(name, _)| *name == LEVEL_LABEL) {
            return;
        }
        let found = match level.of_stream.as_deref().or(known) {
            Some(level) => level,
            None => level.sources.detect(&[], metadata, line, &mut level.buffer),
        };
        self.labels.add_metadata(LEVEL_LABEL, found);
    }
}

/// Splits off the line filters that see the stored line. Returns them and the remaining stages in execution order.
pub fn split_leading(stages: &[Stage]) -> (Vec<LineFilter>, Vec<Stage>) {
    let mut filters = Vec::new();
    let mut rest = Vec::new();
    for stage in reorder(stages) {
        match stage {
            Stage::LineFilter(filter) if rest.is_empty() => filters.push(filter.clone()),
            stage => rest.push(stage.clone()),
        }
    }
    (filters, rest)
}

/// The stages in the order in which they run.
fn reorder(stages: &[Stage]) -> Vec<&Stage> {
    let mut order: Vec<&Stage> = Vec::with_capacity(stages.len());
    for stage in stages {
        let place = if matches!(stage, Stage::LineFilter(_)) { filter_place(&order) } else { order.len() };
        order.insert(place, stage);
    }
    order
}

/// The position at which a line filter that follows these stages runs. It moves ahead of stages that do not change the
/// line, which does not affect the result.
fn filter_place(before: &[&Stage]) -> usize {
    let changes = |stage: &&Stage| matches!(stage, Stage::LineFormat(_) | Stage::Unpack | Stage::Decolorize);
    let filter = |stage: &&Stage| matches!(stage, Stage::LineFilter(_));
    let behind_change = before.iter().rposition(changes).map_or(0, |i| i + 1);
    behind_change + before[behind_change..].iter().take_while(|stage| filter(stage)).count()
}

/// The labels that stages read.
struct Reads {
    names: BTreeSet<String>,
    /// A template may read any.
    any: bool,
}

impl Reads {
    fn of(stages: &[&Stage]) -> Result<Reads, TemplateError> {
        let mut reads = Reads { names: BTreeSet::new(), any: false };
        for stage in stages {
            match stage {
                _ if is_fields_stage(stage) => {}
                Stage::LabelFilter(filter) => filter.labels().into_iter().for_each(|name| reads.name(name)),
                Stage::LineFormat(source) => reads.template(source)?,
                Stage::LabelFormat(formats) => {
                    for format in formats {
                        match &format.source {
                            LabelFormatSource::Rename(name) => reads.name(name),
                            LabelFormatSource::Template(source) => reads.template(source)?,
                        }
                    }
                }
                Stage::Drop(specs) | Stage::Keep(specs) => {
                    for spec in specs {
                        if let LabelSpec::Matcher(matcher) = spec {
                            reads.name(&matcher.name);
                        }
                    }
                }
                _ => {}
            }
        }
        Ok(reads)
    }

    fn name(&mut self, name: &str) {
        self.names.insert(name.into());
    }

    fn template(&mut self, source: &str) -> Result<(), TemplateError> {
        match Template::parse(source)?.label_names() {
            Some(names) => self.names.extend(names),
            None => self.any = true,
        }
        Ok(())
    }

    /// What parsers must extract. A name that ends in `_extracted` may be that of a field without it.
    fn needs(&self, wanted: &Wanted) -> Needs {
        match wanted {
            Wanted::Only(wanted) if !self.any => {
                let mut names: BTreeSet<String> = self.names.union(wanted).cloned().collect();
                let bare = names.iter().filter_map(|name| name.strip_suffix(DUPLICATE_SUFFIX));
                let bare: Vec<String> = bare.map(Into::into).collect();
                names.extend(bare);
                Needs::Only(names)
            }
            _ => Needs::All,
        }
    }

    fn level_use(&self, stages: &[&Stage], wanted: &Wanted) -> LevelUse {
        let wanted = match wanted {
            Wanted::All => true,
            Wanted::Only(names) => names.contains(LEVEL_LABEL),
        };
        let touches = |stage: &&Stage| match stage {
            Stage::Drop(specs) => {
                specs.iter().any(|spec| matches!(spec, LabelSpec::Name(name) if name == LEVEL_LABEL))
            }
            Stage::Keep(_) => wanted,
            Stage::LabelFormat(formats) => formats.iter().any(|format| format.target == LEVEL_LABEL),
            _ => false,
        };
        if self.any || self.names.contains(LEVEL_LABEL) || stages.iter().any(touches) {
            LevelUse::AtStart
        } else if wanted {
            LevelUse::AtEnd
        } else {
            LevelUse::Never
        }
    }
}

#[cfg(test)]
mod tests;
