//! The subquery that counts the lines of one period on one shard. Comparisons and the list of errors each define what is counted.

use std::sync::Arc;

use bincode::{Decode, Encode};
use grapevine_base::runtime::exec::Lane;
use grapevine_gossip::rpc::Method;
use grapevine_logql::ast::{Expr, LogExpr, Matcher, Stage};
use grapevine_logql::reservation::{MemoryExhausted, Reservation};
use grapevine_storage::index::TimeRange;

use super::counts::Period;
use super::naming::marked;
use crate::columns::ColumnWorker;
use crate::columns::tables::{Batch, TableJob, read_tables};
use crate::formats::rewrite::{checked_text, without_formats};
use crate::request::memory::reserve_compiled;
use crate::request::pipeline_options::OptionsOf;
use crate::response::diagnostics::QueryDiagnostics;
use crate::response::error::QueryError;
use crate::scan::executor::{Job, drive};
use crate::scan::{Scanner, Span};
use crate::subquery::site::SiteSubquery;
use crate::subquery::{Subquery, SubqueryContext, Taken};
use crate::{Querier, QueryContext};

/// The parameters of a pass, which are sent to other nodes, and how it counts.
pub(crate) trait CountingPass: Copy + Encode + Decode<()> + Send + Sync + 'static {
    const METHOD: Method;

    /// The counts, and their memory.
    type Table: Send + 'static;
    /// The wire format of part of a table.
    type Item: Encode + Decode<()> + Send + 'static;
    type Job: TableJob<Local = (Scanner, ColumnWorker, Self::Table)>;

    fn period(&self) -> Period;

    fn span(&self) -> Span {
        Span { first: self.period().start, last: self.period().end.saturating_sub(1), forward: true }
    }

    /// An empty table, which is limited to the size that the pass allows, and to `bytes_max`.
    fn table(&self, bytes_max: usize) -> Self::Table;

    /// The job keeps `memory`, which covers the compiled stages.
    fn compile(
        &self,
        stages: &[Stage],
        querier: &Querier,
        options: OptionsOf,
        memory: Reservation,
    ) -> Result<Self::Job, QueryError>;

    /// The warning that the streams of a batch call for.
    fn warning(&self, _: &Querier, _: &Batch, _now: i64) -> Option<String> {
        None
    }

    /// As [`Subquery::items`].
    fn items(table: Self::Table) -> impl Iterator<Item = Self::Item> + Send;

    /// As [`Subquery::take`].
    fn take(&self, item: Self::Item, into: &mut Self::Table) -> Result<Taken, QueryError>;

    fn merge(part: Self::Table, into: &mut Self::Table) -> Result<(), MemoryExhausted>;

    /// As [`SiteSubquery::is_from`].
    fn is_from(site: &str, table: &Self::Table) -> bool;
}

/// A pass over the lines of a query.
#[derive(Clone, Debug)]
pub(crate) struct PassSubquery<P> {
    pub(crate) log: LogExpr,
    pub(crate) pass: P,
}

impl<P: CountingPass> Subquery for PassSubquery<P> {
    const METHOD: Method = P::METHOD;
    type Wire = (String, P);
    type Found = P::Table;
    type Item = P::Item;

    fn wire(&self) -> Self::Wire {
        (marked(&self.log), self.pass)
    }

    fn range(&self) -> TimeRange {
        self.pass.span().range()
    }

    fn log(&self) -> Option<LogExpr> {
        Some(self.log.clone())
    }

    fn with_log(&self, log: LogExpr) -> Result<Self, QueryError> {
        checked_text(&Expr::Log(log.clone()))?;
        Ok(PassSubquery { log, pass: self.pass })
    }

    fn nothing(&self, _: &QueryContext) -> P::Table {
        self.pass.table(usize::MAX)
    }

    async fn read(
        &self,
        querier: &Querier,
        context: &SubqueryContext,
        diagnostics: &mut QueryDiagnostics,
    ) -> Result<P::Table, QueryError> {
        let (exec, pass) = (&querier.env.exec, self.pass);
        let (log, own, options) = (self.log.clone(), querier.clone(), OptionsOf::of_context(context));
        let compile = move || pass.compile(&log.stages, &own, options, reserve_compiled(&log.to_string())?);
        let job = Arc::new(exec.run(Lane::Scan, compile).await?);

        let share = exec.budget().query_bytes_max() / 4 / querier.worker_count();
        let mut workers = querier.workers(|| (Scanner::new(), querier.column_worker(), pass.table(share)));

        let mut batches = querier.choose(context, &self.log.selector, job.filter(), job.parsed_labels())?;
        let empty = || Batch::new(job.table_use(), &querier.columns, &querier.packs);
        while let Some(batch) = batches.next_with(pass.span(), empty(), diagnostics).await? {
            if let Some(text) = pass.warning(querier, &batch, context.now) {
                diagnostics.warnings.add(text);
            }

            let (tasks, idle) = read_tables(exec, &querier.packs, &job, batch, workers).await?;
            workers = drive(exec, &querier.packs, &job, tasks, idle, &mut diagnostics.warnings).await?;
        }
        workers.iter().for_each(|(scanner, ..)| diagnostics.stats.merge(&scanner.stats));

        let mut all = self.nothing(&context.query);
        let merge = move || {
            workers.into_iter().try_for_each(|(.., part)| P::merge(part, &mut all))?;
            Ok(all)
        };
        exec.run(Lane::Scan, merge).await
    }

    fn items(found: P::Table) -> impl Iterator<Item = Self::Item> + Send {
        P::items(found)
    }

    fn take(&self, item: Self::Item, into: &mut P::Table) -> Result<Taken, QueryError> {
        self.pass.take(item, into)
    }

    fn merge(&self, part: P::Table, into: &mut P::Table) -> Result<(), QueryError> {
        Ok(P::merge(part, into)?)
    }
}

impl<P: CountingPass> SiteSubquery for PassSubquery<P> {
    const IS_ADDITIVE: bool = true;

    fn selectors(&self) -> &[Vec<Matcher>] {
        std::slice::from_ref(&self.log.selector)
    }

    fn text(&self) -> String {
        without_formats(&self.log).to_string()
    }

    fn is_from(&self, site: &str, found: &P::Table) -> bool {
        P::is_from(site, found)
    }
}
