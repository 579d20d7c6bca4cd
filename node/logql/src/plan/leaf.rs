//! A leaf of a plan: one range aggregation and everything that was pushed down into it.

use std::collections::BTreeSet;

use crate::ast::{
    Grouping, LabelFilter, LabelFormat, LabelFormatSource, LineFilter, LineOp, LineOperand, LogExpr, MatchOp,
    Matcher, RangeAggregation, RangeOp, Stage, Unwrap, VectorAggregation, VectorOp,
};
use crate::labels::ERROR_LABEL;
use crate::level::LEVEL_LABEL;
use crate::pipeline::{Wanted, split_leading};
use crate::range::{Steps, Windows};
use crate::series::SeriesLabels;
use crate::service::SERVICE_LABEL;
use crate::template::Template;
use crate::{entry_filter, formats, search};

use super::PlanOptions;

/// One range aggregation.
#[derive(Clone, Debug, PartialEq)]
pub struct Leaf {
    /// The stream selector.
    pub selector: Vec<Matcher>,
    /// The pipeline stages. As in Loki, parsers whose labels are unused are removed, so a line that fails to parse is
    /// then not an error.
    pub stages: Vec<Stage>,
    /// The label that provides the values, and the filters after it.
    pub unwrap: Option<Unwrap>,
    /// The function.
    pub op: RangeOp,
    /// The quantile of `quantile_over_time`.
    pub parameter: Option<f64>,
    /// Length of a window in ns.
    pub interval: i64,
    /// How far windows lie in the past, in ns; may be negative.
    pub offset: i64,
    /// The labels that identify a series. The unwrapped label is already excluded unless the grouping keeps it.
    pub by: SeriesBy,
    /// Whether the enclosing vector aggregation was pushed down into this leaf, and `by` is its grouping.
    pub takes_in: bool,
    /// The labels that the stages must output, in addition to those that they read themselves.
    pub wanted: Wanted,
    /// Whether lines are grouped by labels before the function is applied. Label filters are then not evaluated early.
    pub is_grouped: bool,
    /// Whether the line text is needed. If false, not even its length is needed.
    pub reads_text: bool,
    /// The line filters on the stored line, if nothing else needs the text. Only the number of matching lines between
    /// two window edges then matters. `None` if the text is needed for anything else.
    pub hit_filters: Option<Vec<LineFilter>>,
    /// Whether lines with a parser error are counted like other lines, because the query uses `__error__`. Otherwise
    /// they are reported by [`add_failure`](crate::range::Accumulator::add_failure), like lines that failed another
    /// stage.
    pub keeps_errors: bool,
    /// The labels used by filters or for grouping, or `None` for all. Only meaningful with `hit_filters`: if all of
    /// them are stream labels, the stream's lines form one series. See [`Self::is_settled_by`].
    pub uses: Option<BTreeSet<String>>,
}

/// The labels of a line that identify its series.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SeriesBy {
    /// Those listed, and no other.
    Only(BTreeSet<String>),
    /// All but those listed.
    Without(BTreeSet<String>),
}

impl SeriesBy {
    fn of(grouping: &Grouping) -> Self {
        let labels = grouping.labels.iter().cloned().collect();
        if grouping.without { SeriesBy::Without(labels) } else { SeriesBy::Only(labels) }
    }

    /// Whether a label of this name stays.
    pub fn keeps(&self, name: &str) -> bool {
        match self {
            SeriesBy::Only(labels) => labels.contains(name),
            SeriesBy::Without(labels) => !labels.contains(name),
        }
    }

    /// Whether all lines are one series.
    pub(crate) fn is_one_series(&self) -> bool {
        matches!(self, SeriesBy::Only(labels) if labels.is_empty())
    }

    fn leave_out(&mut self, name: &str) {
        match self {
            SeriesBy::Only(labels) => {
                labels.remove(name);
            }
            SeriesBy::Without(labels) => {
                labels.insert(name.to_owned());
            }
        }
    }
}

/// Whether the vector aggregation directly above a range aggregation can be pushed down into the leaf. The samples of a
/// group then form one series from the start.
pub(super) fn takes_in(range: &RangeAggregation, outer: VectorOp) -> bool {
    use RangeOp::{BytesOverTime, BytesRate, CountOverTime, MaxOverTime, MinOverTime, Rate, SumOverTime};
    range.grouping.is_none()
        && match outer {
            VectorOp::Sum => {
                matches!(range.op, Rate | CountOverTime | BytesRate | BytesOverTime | SumOverTime)
            }
            VectorOp::Min => range.op == MinOverTime,
            VectorOp::Max => range.op == MaxOverTime,
            _ => false,
        }
}

impl Leaf {
    /// `outer` is the enclosing vector aggregation, if it [can be pushed down](takes_in).
    pub(super) fn new(
        range: &RangeAggregation,
        outer: Option<&VectorAggregation>,
        options: PlanOptions,
    ) -> Self {
        let LogExpr { selector, stages } = range.range.log.clone();
        let unwrap = range.range.unwrap.clone();
        let by = series_by(range, outer);
        let mut leaf = Leaf {
            selector,
            stages,
            unwrap,
            op: range.op,
            parameter: range.parameter,
            interval: range.range.interval,
            offset: range.range.offset,
            by,
            takes_in: outer.is_some(),
            wanted: Wanted::All,
            is_grouped: is_grouped(range, outer),
            reads_text: true,
            hit_filters: None,
            keeps_errors: false,
            uses: None,
        };
        leaf.derive(outer, options);
        leaf
    }

    /// Computes the derived fields.
    fn derive(&mut self, outer: Option<&VectorAggregation>, options: PlanOptions) {
        let asked = self.labels_asked_for();
        if let SeriesBy::Only(labels) = &self.by {
            let mut wanted: BTreeSet<String> = labels.union(&self.labels_unwrapped()).cloned().collect();
            self.uses = Some(labels.union(&asked).cloned().collect());
            // Loki pushes the outer grouping down only for a sum.
            let known = outer.is_none_or(|outer| outer.op == VectorOp::Sum);
            self.keeps_errors = known && (labels.contains(ERROR_LABEL) || asked.contains(ERROR_LABEL));
            if options.discover_levels && self.shows_errors() {
                wanted.insert(LEVEL_LABEL.to_owned());
            }
            self.wanted = Wanted::Only(wanted);
            if labels.is_empty() && asked.is_empty() {
                self.stages.retain(|stage| !is_parser(stage));
            }
        }
        self.find_text_use(options);
    }

    /// An equivalent leaf without the empty line filter that Grafana's query builder starts with, and without empty searches if
    /// it does not use the level that they define. It may need no text.
    #[must_use]
    pub fn simplified(&self, options: PlanOptions) -> Self {
        let mut leaf = self.clone();
        leaf.stages.drain(..self.stages.iter().take_while(|stage| is_empty_filter(stage)).count());

        let is_search = |stage: &Stage| search::text_of(stage) == Some("") || formats::is_stage(stage);
        if !self.may_use(LEVEL_LABEL)
            && !self.shows_errors()
            && leaf.stages.iter().all(|stage| is_search(stage) || !stage_reads_text(stage))
        {
            leaf.stages.retain(|stage| !is_search(stage));
            leaf.uses.iter_mut().for_each(|uses| {
                uses.retain(|name| name != search::SEARCH_LABEL && name != formats::FORMATS_LABEL)
            });
        }

        leaf.find_text_use(options);
        leaf
    }

    fn find_text_use(&mut self, options: PlanOptions) {
        self.hit_filters = self.find_hit_filters(options);
        self.reads_text = self.hit_filters.as_ref().is_none_or(|filters| !filters.is_empty());
    }

    fn find_hit_filters(&self, options: PlanOptions) -> Option<Vec<LineFilter>> {
        let (filters, rest) = split_leading(&self.stages);
        let reads = self.needs_value()
            || rest.iter().any(stage_reads_text)
            || (options.discover_levels && self.may_use(LEVEL_LABEL))
            || self.names_service();
        (!reads).then_some(filters)
    }

    /// Whether the lines get `detected_service`, which can depend on their text.
    pub(crate) fn names_service(&self) -> bool {
        self.uses.as_ref().is_some_and(|uses| uses.contains(SERVICE_LABEL))
            || self.labels_asked_for().contains(SERVICE_LABEL)
    }

    fn may_use(&self, name: &str) -> bool {
        match &self.uses {
            Some(uses) => uses.contains(name),
            None => self.by.keeps(name) || self.labels_asked_for().contains(name),
        }
    }

    /// Whether a label is part of the series. A vector aggregation with `without` treats an empty label as absent.
    pub(crate) fn keeps(&self, name: &str, value: &str) -> bool {
        let is_none = value.is_empty() && self.takes_in && matches!(self.by, SeriesBy::Without(_));
        self.by.keeps(name) && !is_none
    }

    /// Whether lines that a parser failed on are counted by all their labels: Loki does not group them, and only a
    /// vector aggregation above would.
    pub(crate) fn shows_errors(&self) -> bool {
        self.keeps_errors && !self.takes_in && self.op != RangeOp::AbsentOverTime
    }

    /// Whether the stream labels alone, without metadata, determine the series of its lines and whether they pass the
    /// stages other than [`hit_filters`](Self::hit_filters).
    pub fn is_settled_by(&self, stream: &[(&str, &str)]) -> bool {
        let known = |name: &String| stream.iter().any(|(label, _)| label == name);
        self.hit_filters.is_some() && self.uses.as_ref().is_some_and(|uses| uses.iter().all(known))
    }

    /// Whether the function needs a value from each line, and not just its presence.
    fn needs_value(&self) -> bool {
        self.unwrap.is_some()
            || !matches!(self.op, RangeOp::Rate | RangeOp::CountOverTime | RangeOp::AbsentOverTime)
    }

    /// The labels read by the stages, by `unwrap` and by the filters after it.
    fn labels_asked_for(&self) -> BTreeSet<String> {
        let mut asked = self.labels_unwrapped();
        self.stages.iter().for_each(|stage| ask_stage(stage, &mut asked));
        asked
    }

    /// The labels read by `unwrap` and by the filters after it.
    fn labels_unwrapped(&self) -> BTreeSet<String> {
        let mut asked = BTreeSet::new();
        if let Some(unwrap) = &self.unwrap {
            asked.insert(unwrap.label.clone());
            asked.extend(unwrap.filters.iter().flat_map(names));
        }
        asked
    }

    /// The windows of this leaf for a query's evaluation times.
    pub fn windows(&self, steps: &Steps) -> Windows {
        Windows::new(steps, self.interval, self.offset)
    }

    /// The labels of `absent_over_time`'s series: those an equality matcher of the selector, and no other
    /// matcher, fixes.
    pub(crate) fn absent_labels(&self) -> Option<SeriesLabels> {
        if self.op != RangeOp::AbsentOverTime {
            return None;
        }
        let alone = |name: &str| self.selector.iter().filter(|other| other.name == name).count() == 1;
        let fixed = self.selector.iter().filter(|m| m.op == MatchOp::Equal && !m.value.is_empty());
        let labels = fixed.filter(|m| alone(&m.name)).map(|m| (m.name.as_str(), m.value.as_str()));
        Some(labels.collect())
    }
}

/// Whether Loki groups the lines themselves by labels: as the range aggregation says, or a sum above it.
fn is_grouped(range: &RangeAggregation, outer: Option<&VectorAggregation>) -> bool {
    let sum = outer.filter(|outer| outer.op == VectorOp::Sum);
    let grouping = sum.map_or(range.grouping.as_ref(), |sum| sum.grouping.as_ref());
    grouping.is_some_and(|grouping| !grouping.without && !grouping.labels.is_empty())
}

fn series_by(range: &RangeAggregation, outer: Option<&VectorAggregation>) -> SeriesBy {
    if range.op == RangeOp::AbsentOverTime {
        return SeriesBy::Only(BTreeSet::new());
    }
    let grouping = match (outer, &range.grouping) {
        // A vector aggregation without grouping produces a single series.
        (Some(outer), _) => {
            Some(outer.grouping.as_ref().map_or(SeriesBy::Only(BTreeSet::new()), SeriesBy::of))
        }
        (None, grouping) => grouping.as_ref().map(SeriesBy::of),
    };
    let mut by = grouping.unwrap_or(SeriesBy::Without(BTreeSet::new()));
    let Some(unwrap) = &range.range.unwrap else { return by };
    // The unwrapped label is the value and not part of the series, unless it is listed in the grouping that Loki
    // applies to the lines: the range aggregation's own, or that of an enclosing sum.
    let named = matches!(by, SeriesBy::Only(_)) && outer.is_none_or(|outer| outer.op == VectorOp::Sum);
    if !named {
        by.leave_out(&unwrap.label);
    }
    by
}

fn is_empty_filter(stage: &Stage) -> bool {
    matches!(stage, Stage::LineFilter(LineFilter { op: LineOp::Contains | LineOp::Regex, operands, .. })
        if matches!(&operands[..], [LineOperand::Text(text)] if text.is_empty()))
}

/// Whether a stage only adds labels. `unpack` may also change the line, but Loki removes it anyway.
fn is_parser(stage: &Stage) -> bool {
    matches!(
        stage,
        Stage::Json(_) | Stage::Logfmt { .. } | Stage::Pattern(_) | Stage::Regexp(_) | Stage::Unpack
    )
}

pub(crate) fn stage_reads_text(stage: &Stage) -> bool {
    match stage {
        Stage::LabelFilter(_) => entry_filter::is_stage(stage),
        Stage::Drop(_) | Stage::Keep(_) => false,
        Stage::LabelFormat(formats) => {
            formats.iter().any(|format| matches!(format.source, LabelFormatSource::Template(_)))
        }
        _ => true,
    }
}

fn ask_stage(stage: &Stage, asked: &mut BTreeSet<String>) {
    match stage {
        Stage::LabelFilter(filter) => asked.extend(names(filter)),
        Stage::LineFormat(template) => ask_template(template, asked),
        Stage::LabelFormat(formats) => formats.iter().for_each(|format| ask_format(format, asked)),
        // A label that `drop` or `keep` reads affects only that label.
        _ => {}
    }
}

fn names(filter: &LabelFilter) -> impl Iterator<Item = String> {
    filter.labels().into_iter().map(str::to_owned)
}

fn ask_format(format: &LabelFormat, asked: &mut BTreeSet<String>) {
    match &format.source {
        LabelFormatSource::Rename(source) => {
            asked.insert(source.clone());
        }
        LabelFormatSource::Template(template) => ask_template(template, asked),
    }
}

/// A template that may read any label is recorded under its source text, which is not a valid label name. The set is
/// then non-empty, and no stream can satisfy it.
fn ask_template(source: &str, asked: &mut BTreeSet<String>) {
    let names = Template::parse(source).ok().and_then(|template| template.label_names());
    asked.extend(names.unwrap_or_else(|| BTreeSet::from([source.to_owned()])));
}
