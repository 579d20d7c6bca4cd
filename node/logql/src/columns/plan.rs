//! Decides whether a query can be evaluated on columns, and lists the columns that it needs.

use std::collections::BTreeSet;
use std::fmt;

use super::line_filters::LineFilters;
use crate::ast::{LabelFilter, LabelFormatSource, LabelSpec, MatchOp, Matcher, RangeOp, Stage};
use crate::formats::{self, Formats};
use crate::labels::{DUPLICATE_SUFFIX, ERROR_LABEL};
use crate::leaf_scan::LeafScan;
use crate::level::{LEVEL_LABEL, LevelSources};
use crate::pipeline::{Asked, Pipeline, Wanted};
use crate::plan::{Leaf, SeriesBy};
use crate::service::SERVICE_LABEL;
use crate::stage::fields::FieldParser;
use crate::{any_value, entry_filter, search};

/// The maximum number of columns in a plan. With more, parsing the lines is about as fast.
const COLUMNS_MAX: usize = 48;
/// The only label with two leading underscores that is an ordinary stream label.
const TENANT_LABEL: &str = "__tenant_id__";

/// What a column holds for each line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Source {
    /// The value of structured metadata with this name.
    Metadata(String),
    /// The first value that a parser extracts under this name.
    Field(FieldParser, String),
    /// An empty value if the parser fails on the line.
    Errors(FieldParser),
    /// The level that the line's metadata or text indicates.
    Level,
    /// The cell that decides the search terms with this name.
    Search(String),
    /// The level that a search sees in the line's metadata and text.
    SearchLevel,
    /// The message of the line.
    Message,
    /// The length of the line in bytes.
    Length,
}

impl Source {
    /// The name of the column. Within one release, columns of equal names have equal values.
    pub(super) fn name(&self, levels: Option<&LevelSources>, formats: &Formats) -> String {
        let custom =
            self.custom_formats(formats).map(|digest| format!(" formats {digest:x}")).unwrap_or_default();

        match self {
            Source::Level | Source::SearchLevel => {
                format!("{self} {:x}{custom}", levels.map_or(0, LevelSources::digest))
            }
            _ => format!("{self}{custom}"),
        }
    }

    /// The digest of the custom formats and the labels, if they can change the values. Shared columns know neither.
    pub(super) fn custom_formats(&self, formats: &Formats) -> Option<u128> {
        match self {
            Source::Field(FieldParser::Entry, name) => {
                formats.digest_for_field(|field| field.eq_ignore_ascii_case(name))
            }
            Source::Search(name) => formats.digest_for_field(|field| search::applies(name, field)),
            Source::SearchLevel => formats.digest_for_level(),
            Source::Message => formats.digest_for_field(|_| true),
            _ => None,
        }
    }

    pub(super) fn is_level(&self) -> bool {
        matches!(self, Source::Level | Source::SearchLevel)
    }

    /// Whether it has a column of its own in every block.
    pub(super) fn is_never_shared(&self) -> bool {
        self.is_level() || matches!(self, Source::Message | Source::Length)
    }

    /// The name of the label that the value can become.
    pub(super) fn label(&self) -> Option<&str> {
        match self {
            Source::Metadata(name) | Source::Field(_, name) => Some(name),
            Source::Errors(_)
            | Source::Level
            | Source::Search(_)
            | Source::SearchLevel
            | Source::Message
            | Source::Length => None,
        }
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Source::Metadata(name) => write!(f, "metadata `{name}`"),
            Source::Field(parser, name) => write!(f, "{parser} field `{name}`"),
            Source::Errors(parser) => write!(f, "{parser} errors"),
            Source::Level => f.write_str("level"),
            Source::Search(name) => write!(f, "search field `{name}`"),
            Source::SearchLevel => f.write_str("search level"),
            Source::Message => f.write_str("message"),
            Source::Length => f.write_str("line length"),
        }
    }
}

/// Why a query must process the lines themselves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RowsNeeded {
    /// The series are not grouped by a list of labels.
    #[error("the result depends on all labels of each line")]
    AllLabels,
    /// The query has a stage that columns cannot represent.
    #[error("columns support only `json`, `logfmt`, filters, renames, `drop` and `keep`")]
    Stage,
    /// The query has an `ip` filter, or reads a reserved label.
    #[error("the query uses an `ip` filter or a label that starts with `__`")]
    Label,
    /// The query reads too many labels.
    #[error("the query needs more than {COLUMNS_MAX} columns")]
    TooManyColumns,
    /// Columns would save nothing.
    #[error("the query does not filter or group by a field")]
    NoField,
}

/// What the stages of a plan produce.
#[derive(Debug)]
pub(super) enum Goal {
    /// The samples of a leaf.
    Samples {
        scan: Box<LeafScan>,
        /// The unwrapped label, if nothing but its numeric value matters.
        value_label: Option<String>,
    },
    /// The rows that pass these label filters.
    Rows(Box<Pipeline>),
}

impl Goal {
    fn searches_text(&self) -> bool {
        self.pipeline().search().is_some_and(|search| search.has_text)
    }

    pub(super) fn pipeline(&self) -> &Pipeline {
        match self {
            Goal::Samples { scan, .. } => scan.pipeline(),
            Goal::Rows(pipeline) => pipeline,
        }
    }
}

/// How a query is evaluated on columns.
#[derive(Debug)]
pub struct ColumnPlan {
    pub(super) goal: Goal,
    pub(super) sources: Vec<Source>,
    /// A plan that only selects rows leaves them to the scan of the text, which it needs anyway.
    pub(super) line_filters: LineFilters,
    /// The labels that can affect the outcome.
    pub(super) names: BTreeSet<String>,
    /// Values that every passing line has in a column or in a stream label.
    pub(super) required: Vec<String>,
}

impl ColumnPlan {
    /// Plans the complete evaluation of a leaf.
    ///
    /// # Errors
    /// The columns would not determine the samples.
    pub fn of_leaf(leaf: &Leaf) -> Result<Self, RowsNeeded> {
        leaf.stages.iter().try_for_each(check_stage)?;
        let SeriesBy::Only(grouping) = &leaf.by else { return Err(RowsNeeded::AllLabels) };
        let after_unwrap = leaf.unwrap.iter().flat_map(|unwrap| &unwrap.filters);
        let filters: Vec<&LabelFilter> = label_filters(&leaf.stages).chain(after_unwrap).collect();
        if filters
            .iter()
            .any(|filter| has_ip(filter) || filter.labels().into_iter().any(entry_filter::is_name))
        {
            return Err(RowsNeeded::Label);
        }
        let scan = Box::new(LeafScan::compile(leaf).map_err(|_| RowsNeeded::Stage)?);
        let (names, mut sources) = sources(scan.pipeline(), &leaf.stages)?;
        let errors = parsers(&leaf.stages).into_iter().filter(FieldParser::can_fail).map(Source::Errors);
        sources.extend(errors.filter(|errors| !sources.contains(errors)).collect::<Vec<_>>());
        sources
            .extend(matches!(leaf.op, RangeOp::BytesOverTime | RangeOp::BytesRate).then_some(Source::Length));
        let is_read = |label: &str| {
            let is_related =
                |name: &str| name != label && name.starts_with(label) || label.ends_with(DUPLICATE_SUFFIX);
            grouping.contains(label)
                || label == LEVEL_LABEL
                || filters.iter().any(|filter| filter.labels().contains(&label))
                || names.iter().any(|name| name.ends_with(DUPLICATE_SUFFIX) && is_related(name))
                || leaf.stages.iter().any(|stage| changes_by_value(stage, label))
        };
        let value_label =
            leaf.unwrap.as_ref().map(|unwrap| unwrap.label.clone()).filter(|label| !is_read(label));
        Self::new(Goal::Samples { scan, value_label }, sources, names, &leaf.stages)
    }

    /// Plans the label filters at the start of a pipeline, in order to find the only rows that can pass it.
    ///
    /// # Errors
    /// No filter can be evaluated on columns.
    pub fn of_filters(stages: &[Stage]) -> Result<Self, RowsNeeded> {
        // A search applies to the stored entry, wherever it is in the pipeline.
        let mut kept: Vec<Stage> =
            stages.iter().filter(|stage| search::text_of(stage).is_some()).cloned().collect();
        let mut reason = RowsNeeded::NoField;
        for stage in stages {
            match (stage, check_stage(stage)) {
                _ if search::is_fields_stage(stage) => kept.push(stage.clone()),
                // Such a parser overwrites labels, unless it is skipped because the query needs no others.
                _ if matches!(FieldParser::of(stage), Some(FieldParser::Named(_)))
                    && kept.iter().any(sets_labels) =>
                {
                    break;
                }
                // Leaving out a filter only lets more rows pass. Errors depend on parts of the line that no column holds.
                (Stage::LineFilter(_), _) => {}
                (Stage::LabelFilter(filter), _)
                    if has_ip(filter) || filter.labels().into_iter().any(is_reserved) => {}
                (_, Ok(())) => kept.push(stage.clone()),
                (_, Err(unsupported)) => {
                    reason = unsupported;
                    break;
                }
            }
        }
        let last = kept.iter().rposition(|stage| matches!(stage, Stage::LabelFilter(_))).ok_or(reason)?;
        kept.truncate(last + 1);
        kept.extend(stages.iter().find(|stage| formats::is_stage(stage)).cloned());

        let pipeline = Pipeline::compile_asking(Asked::InTurn, &kept, &Wanted::Only(BTreeSet::new()))
            .map_err(|_| RowsNeeded::Stage)?;
        let (names, sources) = sources(&pipeline, &kept)?;
        Self::new(Goal::Rows(pipeline.into()), sources, names, &kept)
    }

    /// The plans that read only the level: that of LogQL, and that of a search.
    pub fn of_levels() -> [Self; 2] {
        let stages = [empty_filter(LEVEL_LABEL), empty_filter(search::SEARCH_LABEL)];
        [1, 2].map(|count| Self::of_filters(&stages[..count]).expect("columns support a filter on the level"))
    }

    /// Plans only the searches of a pipeline. The first two columns are the level and the message.
    pub fn of_messages(stages: &[Stage]) -> Self {
        let kept = stages.iter().filter(|stage| search::text_of(stage).is_some() || formats::is_stage(stage));
        let kept: Vec<Stage> = kept.cloned().chain([empty_filter(search::SEARCH_LABEL)]).collect();
        let pipeline = Pipeline::compile(&kept, &Wanted::Only(BTreeSet::new()))
            .expect("searches have no steps that can fail");

        let fields =
            pipeline.search().into_iter().flat_map(|search| &search.fields).cloned().map(Source::Search);
        let sources =
            [Source::SearchLevel, Source::Message].into_iter().chain(fields).take(COLUMNS_MAX).collect();
        ColumnPlan {
            goal: Goal::Rows(pipeline.into()),
            sources,
            line_filters: LineFilters::default(),
            names: BTreeSet::new(),
            required: Vec::new(),
        }
    }

    fn new(
        goal: Goal,
        sources: Vec<Source>,
        names: BTreeSet<String>,
        stages: &[Stage],
    ) -> Result<Self, RowsNeeded> {
        let line_filters = LineFilters::of(stages).map_err(|_| RowsNeeded::Stage)?;
        match sources.len() {
            0 if matches!(goal, Goal::Samples { .. })
                && (goal.searches_text() || !line_filters.is_empty()) => {}
            0 => return Err(RowsNeeded::NoField),
            1..=COLUMNS_MAX => {}
            _ => return Err(RowsNeeded::TooManyColumns),
        }
        let mut required = Vec::new();
        // The level and the service are derived, so no column or label need have their values.
        if !names.contains(LEVEL_LABEL) && !names.contains(SERVICE_LABEL) {
            label_filters(stages).for_each(|filter| required_values(filter, &mut required));
        }
        Ok(ColumnPlan { goal, sources, line_filters, names, required })
    }

    /// Whether the plan produces the samples of a leaf. Otherwise it only selects rows.
    pub fn aggregates(&self) -> bool {
        matches!(self.goal, Goal::Samples { .. })
    }

    /// Whether the query searches for words or phrases, which spare most lines from being parsed.
    pub fn searches_text(&self) -> bool {
        self.goal.searches_text() || !self.line_filters.is_empty()
    }

    /// Whether it has line filters, and shapes can stand in for their lines.
    pub fn filters_shapes(&self) -> bool {
        self.line_filters.are_decided_by_shapes()
    }

    /// Whether building its columns always needs the text of the lines. The level may come from metadata.
    pub fn parses_text(&self) -> bool {
        !self.sources.iter().all(|source| matches!(source, Source::Metadata(_) | Source::Level))
    }
}

/// Lists the columns.
impl fmt::Display for ColumnPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shapes = self.searches_text().then(|| "shapes".to_owned());

        f.write_str(&self.sources.iter().map(Source::to_string).chain(shapes).collect::<Vec<_>>().join(", "))
    }
}

fn empty_filter(name: &str) -> Stage {
    Stage::LabelFilter(LabelFilter::Text(Matcher {
        name: name.to_owned(),
        op: MatchOp::Equal,
        value: String::new(),
    }))
}

fn check_stage(stage: &Stage) -> Result<(), RowsNeeded> {
    let is_supported = match stage {
        Stage::LineFilter(_) | Stage::LabelFilter(_) | Stage::Drop(_) | Stage::Keep(_) => true,
        Stage::LabelFormat(formats) => {
            formats.iter().all(|format| matches!(format.source, LabelFormatSource::Rename(_)))
        }
        parser => FieldParser::of(parser).is_some(),
    };
    if is_supported { Ok(()) } else { Err(RowsNeeded::Stage) }
}

fn sets_labels(stage: &Stage) -> bool {
    FieldParser::of(stage).is_some() || matches!(stage, Stage::LabelFormat(_))
}

fn is_reserved(name: &str) -> bool {
    name.starts_with("__") && name != TENANT_LABEL
}

/// The labels that can affect the outcome of a pipeline, and the columns that they can come from.
fn sources(pipeline: &Pipeline, stages: &[Stage]) -> Result<(BTreeSet<String>, Vec<Source>), RowsNeeded> {
    let needed = pipeline.needed_labels().ok_or(RowsNeeded::AllLabels)?;
    // A line with a field or metadata of this name has no columns, so only stages can set it. Finding such a field takes
    // a complete pass over the line, which the column of errors makes.
    let reads_errors = needed.contains(ERROR_LABEL);
    let needed = needed.iter().map(String::as_str).filter(|name| *name != ERROR_LABEL);
    let without_suffixes =
        |name| std::iter::successors(Some(name), |name: &&str| name.strip_suffix(DUPLICATE_SUFFIX));
    let names: BTreeSet<String> = needed.flat_map(without_suffixes).map(str::to_owned).collect();
    if names.iter().any(|name| is_reserved(name)) {
        return Err(RowsNeeded::Label);
    }
    let mut sources: Vec<Source> = names.iter().cloned().map(Source::Metadata).collect();
    for parser in parsers(stages) {
        let named = pipeline.named_parser(parser);
        let extracted = names.iter().filter(|name| named.is_none_or(|named| named.labels.contains(name)));
        sources.extend(extracted.map(|name| Source::Field(parser, name.clone())));
        sources.extend(
            (reads_errors && parser != FieldParser::Entry || named.is_some())
                .then_some(Source::Errors(parser)),
        );
    }
    let reads_level = pipeline.detects_level() && names.contains(LEVEL_LABEL);
    match pipeline.search() {
        None => sources.extend(reads_level.then_some(Source::Level)),
        Some(search) => {
            sources.extend(search.fields.iter().cloned().map(Source::Search));
            sources.extend((reads_level || search.has_level).then_some(Source::SearchLevel));
            sources.extend(search.has_message.then_some(Source::Message));
        }
    }
    Ok((names, sources))
}

fn parsers(stages: &[Stage]) -> BTreeSet<FieldParser> {
    stages.iter().filter_map(FieldParser::of).collect()
}

fn label_filters(stages: &[Stage]) -> impl Iterator<Item = &LabelFilter> {
    stages.iter().filter_map(|stage| match stage {
        Stage::LabelFilter(filter)
            if !entry_filter::is_stage(stage) || any_value::value_of(stage).is_some() =>
        {
            Some(filter)
        }
        _ => None,
    })
}

/// An `ip` filter passes every line with an error, so its outcome depends on the order of the fields in the line.
fn has_ip(filter: &LabelFilter) -> bool {
    match filter {
        LabelFilter::And(a, b) | LabelFilter::Or(a, b) => has_ip(a) || has_ip(b),
        other => matches!(other, LabelFilter::Ip { .. }),
    }
}

/// Whether a stage may move the value of a label, or removes the label depending on its value.
fn changes_by_value(stage: &Stage, label: &str) -> bool {
    match stage {
        Stage::LabelFormat(_) => true,
        Stage::Drop(specs) | Stage::Keep(specs) => {
            specs.iter().any(|spec| matches!(spec, LabelSpec::Matcher(matcher) if matcher.name == label))
        }
        _ => false,
    }
}

fn required_values(filter: &LabelFilter, values: &mut Vec<String>) {
    match filter {
        LabelFilter::Text(matcher) if matcher.op == MatchOp::Equal && matcher.name != ERROR_LABEL => {
            values.extend(Some(matcher.value.clone()).filter(|value| !value.is_empty()));
        }
        LabelFilter::And(a, b) => {
            required_values(a, values);
            required_values(b, values);
        }
        _ => {}
    }
}
