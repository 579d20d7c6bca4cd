//! Finds the streams that match a selector in the heads and in the index, and creates the scan tasks for their data in a
//! time range.

pub(super) mod batches;
mod day;
mod slice;
mod streams;

use std::collections::BTreeSet;
use std::sync::Arc;

use grapevine_base::policy::stream_filter::StreamFilter;
use grapevine_base::pushdown::matches_by_any_name;
pub use grapevine_base::pushdown::{compile, matches};
use grapevine_ingest::deletes::Deletes;
use grapevine_ingest::ingester::Ingester;
use grapevine_logql::ast::Matcher as AstMatcher;
use grapevine_logql::reservation::Reservation;
use grapevine_storage::head::Head;
use grapevine_storage::index::{Index, Matcher, StreamRef};
use grapevine_storage::scan::{LineFilter, ParsedLabel};
use grapevine_storage::stream::StreamId;

use super::request::context::TENANT_LABEL;
use super::response::error::QueryError;
use crate::scan::packs::Packs;
use crate::scan::scan_task::ScanTask;
use crate::scan::stream_parts::PackedChunk;
use crate::subquery::SubqueryContext;
use crate::view::View;

/// With more tasks, a batch would not fit in the CPU caches.
const BATCH_TASKS: injected::Limit<usize> = injected::Limit { real: 2048, simulated: 64 };

/// Compiles a selector into the tenants that it selects and the matchers for their streams. In a multi-tenant query,
/// matchers on [`TENANT_LABEL`] apply to the tenants.
///
/// # Errors
/// A regular expression does not compile.
pub(crate) fn compile_for(
    tenants: &[Arc<str>],
    selector: &[AstMatcher],
) -> Result<(Vec<Arc<str>>, Vec<Matcher>), QueryError> {
    let several = tenants.len() > 1;
    let (of_tenant, of_stream): (Vec<_>, Vec<_>) =
        compile(selector)?.into_iter().partition(|m: &Matcher| several && m.name == TENANT_LABEL);
    let chosen = tenants.iter().filter(|tenant| of_tenant.iter().all(|m| m.matches(tenant)));
    Ok((chosen.cloned().collect(), of_stream))
}

/// What a query looks for in its shard. It skips the chunks that cannot contain a match.
struct Search {
    ingester: Arc<Ingester>,
    index: Arc<Index>,
    deletes: Arc<Deletes>,
    packs: Arc<Packs>,
    /// The keys of the packs that are known to be damaged.
    damaged: BTreeSet<String>,
    context: SubqueryContext,
    matchers: Vec<Matcher>,
    /// Further matchers, which the index cannot look up.
    by_any_name: Vec<Matcher>,
    view: Arc<View>,
    sought: LineFilter,
    parsed: Vec<ParsedLabel>,
    /// The memory at which a batch ends, even within a day.
    bytes_max: usize,
}

impl Search {
    fn selects_head(&self, head: &Head, visible: &StreamFilter) -> bool {
        self.context.share.holds(head.id)
            && matches(&self.matchers, &head.labels)
            && matches_by_any_name(&self.by_any_name, &|name| head.labels.get(name))
            && visible.allows(&head.labels)
    }

    /// The same for a stream that the index has found for the matchers.
    fn selects_indexed(&self, stream: &StreamRef<'_>, visible: &StreamFilter) -> bool {
        let value_of = |name: &str| stream.labels().iter().find(|label| label.0 == name).map(|label| label.1);

        self.context.share.holds(stream.id)
            && matches_by_any_name(&self.by_any_name, &value_of)
            && visible.allows_indexed(stream)
    }
}

/// Receives the tasks of a batch, on the thread that selects them.
pub(crate) trait Collector: Send + 'static {
    fn add(&mut self, task: ScanTask);

    /// May process a stream's day without tasks, and returns whether it has. The chunks have all its lines, once each, and the
    /// query shows those lines with these labels.
    fn take_chunks(&mut self, _tenant: &str, _labels: &[(&str, &str)], _chunks: &[PackedChunk]) -> bool {
        false
    }

    /// The number of tasks, and of chunks that it has taken.
    fn count(&self) -> usize;

    /// Whether a day should be divided only if it does not fit in memory.
    fn wants_whole_days(&self) -> bool;
}

impl Collector for Vec<ScanTask> {
    fn add(&mut self, task: ScanTask) {
        self.push(task);
    }

    fn count(&self) -> usize {
        self.len()
    }

    fn wants_whole_days(&self) -> bool {
        true
    }
}

/// One batch.
struct Selection<C: ?Sized = dyn Collector> {
    /// The number of streams that no earlier batch had.
    streams: usize,
    /// The ID in results and the stored ID of each stream, if they differ.
    renamed: Vec<(StreamId, StreamId)>,
    memory: Reservation,
    tasks: C,
}

impl Selection {
    fn has_many_tasks(&self) -> bool {
        self.tasks.count() >= BATCH_TASKS.get()
    }
}
