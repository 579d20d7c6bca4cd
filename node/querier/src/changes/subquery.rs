//! The subquery of a comparison: one pass over one period on one shard.

use std::ops::ControlFlow;
use std::sync::Arc;

use bincode::{Decode, Encode};
use grapevine_base::pushdown;
use grapevine_base::runtime::budget;
use grapevine_base::runtime::exec::Lane;
use grapevine_cluster::rpc::methods;
use grapevine_gossip::rpc::{Method, Refusal};
use grapevine_logql::ast::{Expr, LogExpr, Matcher};
use grapevine_logql::pipeline::Pipeline;
use grapevine_logql::print::to_query;
use grapevine_logql::regex_cost;
use grapevine_logql::reservation::{MemoryExhausted, Reservation};
use grapevine_storage::index::{Day, TimeRange};
use grapevine_storage::scan::{LineFilter, ParsedLabel};

use super::candidates::CANDIDATES_MAX;
use super::counter::{Counter, Tables};
use super::counts::{Counts, Kind, Period, Subject};
use super::tally::Tally;
use super::template;
use crate::formats::rewrite::{checked_text, without_formats};
use crate::request::memory::reserve_compiled;
use crate::request::pipeline_options::OptionsOf;
use crate::response::diagnostics::QueryDiagnostics;
use crate::response::error::{QueryError, stage_error};
use crate::scan::executor::{Job, Reading, drive, reserve_blocks};
use crate::scan::packs::Packs;
use crate::scan::{Scanner, Span};
use crate::select::scan_task::{Fetched, ScanTask, Unreadable};
use crate::sites::labels::SITE_LABEL;
use crate::sites::subquery::SiteSubquery;
use crate::subquery::selectors::{invalid, log_of};
use crate::subquery::{Subquery, SubqueryContext, Taken, runs};
use crate::{Querier, QueryContext};

/// The memory of one survey, which is enough for about 20,000 messages and values.
pub(super) const SURVEY_BYTES_MAX: usize = 8 << 20;

/// What a pass counts.
#[derive(Clone, Debug, Encode, Decode)]
pub(crate) struct Pass {
    pub(super) period: Period,
    /// The subjects to count exactly. Without any, the pass is a survey.
    pub(super) subjects: Vec<Subject>,
    pub(super) survey_bytes: usize,
    /// The pass warns about streams whose lines of this time have expired.
    pub(super) baseline_start: i64,
}

#[derive(Clone, Debug)]
pub(crate) struct ChangeSubquery {
    pub(super) log: LogExpr,
    pub(super) pass: Pass,
}

/// The result of a pass.
#[derive(Debug)]
pub(crate) struct PassResult {
    pub(super) tables: Tables,
    memory: Reservation,
    /// The values of the label `site` that another node has sent, up to the second one.
    sites: Vec<String>,
}

/// The wire format of a part of the result.
#[derive(Debug, Default, Encode, Decode)]
pub(crate) struct PassItem {
    entries: Vec<(Subject, Counts)>,
    tally: Tally,
    is_truncated: bool,
}

impl PassResult {
    fn new(subjects: usize, survey_bytes: usize) -> Self {
        PassResult {
            tables: Tables::new(subjects, survey_bytes),
            memory: budget::reservation(),
            sites: Vec::new(),
        }
    }

    /// A survey is copied when it shrinks and when it is read.
    fn reserve(&mut self) -> Result<(), MemoryExhausted> {
        self.memory.resize(2 * self.tables.survey.bytes())
    }

    fn add(&mut self, item: PassItem) -> Result<(), MemoryExhausted> {
        self.tables.survey.extend(item.entries);
        self.tables.survey.is_truncated |= item.is_truncated;
        self.tables.tally.merge(&item.tally);
        self.reserve()
    }
}

impl ChangeSubquery {
    pub(crate) fn of_wire((query, mut pass): (String, Pass)) -> Result<Self, Refusal> {
        if pass.subjects.len() > CANDIDATES_MAX {
            return Err(invalid(&format!("a comparison can count at most {CANDIDATES_MAX} subjects")));
        }

        pass.survey_bytes = pass.survey_bytes.min(SURVEY_BYTES_MAX);
        Ok(ChangeSubquery { log: log_of(&query)?, pass })
    }

    fn span(&self) -> Span {
        Span { first: self.pass.period.start, last: self.pass.period.end.saturating_sub(1), forward: true }
    }

    fn compile(&self, options: OptionsOf) -> Result<PassJob, QueryError> {
        let Pass { period, subjects, .. } = &self.pass;
        let stages = &self.log.stages;

        let mut memory = reserve_compiled(&self.log.to_string())?;
        for message in subjects.iter().filter(|subject| subject.kind == Kind::Message) {
            memory.grow(regex_cost::of_string(&template::regex(&message.value)))?;
        }

        let counter = Counter::new(*period, subjects).map_err(|error| QueryError::Bad(error.to_string()))?;
        Ok(PassJob {
            pipeline: Pipeline::compile(stages, &counter.wanted())
                .map_err(|error| QueryError::Bad(stage_error(stages, &error)))?,
            filter: pushdown::of_stages(stages)?.filter,
            parsed_labels: pushdown::parsed_labels(stages)?,
            span: self.span(),
            options,
            counter,
            _memory: memory,
        })
    }

    /// Only the node that stores a stream knows its retention, which can differ between streams and between sites.
    fn has_expired_baseline(&self, querier: &Querier, tasks: &[ScanTask], now: i64) -> bool {
        let retention = querier.deletes.retention();
        let day = Day::of(self.pass.baseline_start);

        self.pass.subjects.is_empty()
            && tasks
                .iter()
                .any(|task| retention.is_expired(&task.stream.tenant, &task.stream.labels, day, now))
    }
}

impl Subquery for ChangeSubquery {
    const METHOD: Method = methods::COUNT_CHANGES;
    type Wire = (String, Pass);
    type Found = PassResult;
    type Item = PassItem;

    fn wire(&self) -> Self::Wire {
        (to_query(&Expr::Log(self.log.clone())), self.pass.clone())
    }

    fn range(&self) -> TimeRange {
        self.span().range()
    }

    fn log(&self) -> Option<LogExpr> {
        Some(self.log.clone())
    }

    fn with_log(&self, log: LogExpr) -> Result<Self, QueryError> {
        checked_text(&Expr::Log(log.clone()))?;
        Ok(ChangeSubquery { log, pass: self.pass.clone() })
    }

    fn nothing(&self, _: &QueryContext) -> PassResult {
        PassResult::new(self.pass.subjects.len(), self.pass.survey_bytes)
    }

    async fn read(
        &self,
        querier: &Querier,
        context: &SubqueryContext,
        notes: &mut QueryDiagnostics,
    ) -> Result<PassResult, QueryError> {
        let exec = &querier.env.exec;
        let subquery = self.clone();
        let options = OptionsOf::of_piece(context);
        let job = Arc::new(exec.run(Lane::Scan, move || subquery.compile(options)).await?);

        let share = exec.budget().query_bytes_max() / 8 / querier.worker_count();
        let empty = || PassResult::new(self.pass.subjects.len(), self.pass.survey_bytes.min(share));
        let mut workers = querier.workers(|| (Scanner::new(), empty()));

        let mut batches = querier.choose(context, &self.log.selector, &job.filter, &job.parsed_labels)?;
        while let Some(tasks) = batches.next(job.span, notes).await? {
            if self.has_expired_baseline(querier, &tasks, context.now) {
                let text =
                    "the baseline is outside the retention period of some streams; their lines may seem new";
                notes.warnings.add(text.to_owned());
            }
            workers = drive(exec, &querier.packs, &job, tasks, workers, &mut notes.warnings).await?;
        }
        workers.iter().for_each(|(scanner, _)| notes.stats.merge(&scanner.stats));

        let mut all = self.nothing(&context.asker);
        let merge = move || {
            workers.into_iter().flat_map(|(_, part)| Self::items(part)).try_for_each(|item| all.add(item))?;
            Ok(all)
        };
        exec.run(Lane::Scan, merge).await
    }

    fn items(found: PassResult) -> impl Iterator<Item = PassItem> + Send {
        let PassResult { mut tables, memory, .. } = found;
        let parts = runs(tables.survey.take(), |(subject, _)| subject.name.len() + subject.value.len());

        let last = std::iter::once_with(move || {
            drop(memory);
            PassItem { entries: Vec::new(), tally: tables.tally, is_truncated: tables.survey.is_truncated }
        });
        parts.map(|entries| PassItem { entries, ..PassItem::default() }).chain(last)
    }

    fn take(&self, item: PassItem, into: &mut PassResult) -> Result<Taken, QueryError> {
        for (subject, _) in &item.entries {
            if !subject.is_valid() {
                return Ok(Taken::Unfit("a comparison has an invalid name or message".to_owned()));
            }
            if subject.kind == Kind::Label && subject.name == SITE_LABEL && into.sites.len() < 2 {
                into.sites.push(subject.value.clone());
            }
        }

        into.add(item)?;
        Ok(Taken::More)
    }

    fn merge(&self, part: PassResult, into: &mut PassResult) -> Result<(), QueryError> {
        Ok(Self::items(part).try_for_each(|item| into.add(item))?)
    }
}

impl SiteSubquery for ChangeSubquery {
    const IS_ADDITIVE: bool = true;

    fn selectors(&self) -> &[Vec<Matcher>] {
        std::slice::from_ref(&self.log.selector)
    }

    fn text(&self) -> String {
        without_formats(&self.log).to_string()
    }

    fn is_from(&self, site: &str, found: &PassResult) -> bool {
        let is_foreign = |(subject, counts): (&Subject, &Counts)| {
            subject.kind == Kind::Label
                && subject.name == SITE_LABEL
                && subject.value != site
                && counts.total() > 0
        };

        (found.sites.is_empty() || found.sites == [site])
            && !self.pass.subjects.iter().zip(&found.tables.tally.counts).any(is_foreign)
    }
}

struct PassJob {
    pipeline: Pipeline,
    filter: LineFilter,
    parsed_labels: Vec<ParsedLabel>,
    span: Span,
    options: OptionsOf,
    counter: Counter,
    _memory: Reservation,
}

impl Job for PassJob {
    type Local = (Scanner, PassResult);

    fn filter(&self) -> &LineFilter {
        &self.filter
    }

    fn parsed_labels(&self) -> &[ParsedLabel] {
        &self.parsed_labels
    }

    fn reads_text(&self) -> bool {
        true
    }

    fn reading(&self) -> Reading {
        Reading::AnyOrder
    }

    fn is_done_before(&self, _: &ScanTask) -> bool {
        false
    }

    fn scanner(local: &mut Self::Local) -> &mut Scanner {
        &mut local.0
    }

    fn process(
        &self,
        packs: &Packs,
        task: &ScanTask,
        fetched: &Fetched,
        (scanner, result): &mut Self::Local,
    ) -> Result<Result<(), Unreadable>, QueryError> {
        let _blocks = reserve_blocks(task)?;
        let labels: Vec<(&str, &str)> = task.stream.labels.iter().collect();
        let mut stages = self.pipeline.stream(&labels, &self.options.of(&task.stream.tenant));

        let read =
            task.lines::<MemoryExhausted>(packs, fetched, scanner, &self.filter, self.span, &mut |line| {
                if let Some(outcome) = stages.process(line.timestamp, line.line, line.metadata) {
                    self.counter.add(&labels, line.timestamp, &outcome, &mut result.tables);
                }
                result.reserve().map_or_else(ControlFlow::Break, ControlFlow::Continue)
            });
        Counter::end_stream(&labels, &mut result.tables);

        match read {
            Ok(ControlFlow::Break(error)) => Err(error.into()),
            read => Ok(read.map(drop)),
        }
    }
}
