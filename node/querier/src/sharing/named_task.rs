//! Names scan tasks in a request, and finds them in the helper's index. The ID of a pack is the hash of its content, so a
//! name means the same lines on every node.

use std::collections::BTreeMap;
use std::ops::Range;

use bincode::{Decode, Encode};
use grapevine_logql::ast::Matcher;
use grapevine_storage::scan::LineFilter;

use crate::Querier;
use crate::response::diagnostics::QueryDiagnostics;
use crate::response::error::QueryError;
use crate::scan::Span;
use crate::scan::scan_task::{ScanTask, Source};
use crate::subquery::SubqueryContext;

/// The request of [`grapevine_cluster::rpc::methods::SCAN_CHUNKS`]: a log or metric subquery, and the tasks to run it on.
#[derive(Debug, Encode, Decode)]
pub(crate) struct ScanRequest {
    /// The tasks, in scan order.
    pub(crate) tasks: Vec<NamedTask>,
    /// The ID and the version of the subquery's method.
    pub(crate) method: (u16, u16),
    pub(crate) body: Vec<u8>,
}

/// The ID of a pack, and the number of a chunk in it.
type ChunkName = (u128, u32);

/// The wire format of a [`ScanTask`] that reads only packs.
#[derive(Debug, Encode, Decode)]
pub(crate) struct NamedTask {
    parts: Vec<(ChunkName, Range<usize>)>,
    first: i64,
    last: i64,
}

fn name_of(source: &Source) -> Option<ChunkName> {
    if let Source::Packed(chunk) = source { Some((chunk.pack.0, chunk.chunk.number)) } else { None }
}

impl NamedTask {
    /// Returns `None` if the task reads a head.
    pub(super) fn of(task: &ScanTask) -> Option<Self> {
        let parts = task.parts.iter().map(|(source, blocks)| Some((name_of(source)?, blocks.clone())));
        Some(NamedTask { parts: parts.collect::<Option<_>>()?, first: task.first, last: task.last })
    }
}

/// Builds the named tasks from the chunks of `selected`, which may group them differently. Returns `None` if a block is
/// missing, or a delete request covers one.
fn resolve(named: &[NamedTask], selected: &[ScanTask]) -> Option<Vec<ScanTask>> {
    let mut chunks = BTreeMap::new();
    for task in selected {
        chunks.extend(
            task.parts.iter().filter_map(|(source, _)| Some((name_of(source)?, (&task.stream, source)))),
        );
    }
    let task_of = |named: &NamedTask| {
        let (stream, _) = *chunks.get(&named.parts.first()?.0)?;
        let mut task = ScanTask::new(stream, Default::default(), (named.first, named.last));
        for (name, blocks) in &named.parts {
            let (owner, source) = *chunks.get(name)?;
            let is_valid = owner.id == stream.id && !blocks.is_empty() && blocks.end <= source.times().len();
            task.parts.push(is_valid.then(|| (source.clone(), blocks.clone()))?);
        }
        (!task.needs_each_line()).then_some(task)
    };
    named.iter().map(task_of).collect()
}

impl Querier {
    /// The tasks that another replica has delegated, or `None` in an ordinary subquery. They come from a normal selection,
    /// so the tenants, the policy and the view apply.
    pub(crate) async fn delegated_tasks(
        &self,
        context: &SubqueryContext,
        selector: &[Matcher],
    ) -> Result<Option<Vec<ScanTask>>, QueryError> {
        let Some(named) = &self.delegated else { return Ok(None) };
        let first = named.iter().map(|task| task.first).min().unwrap_or(0);
        let last = named.iter().map(|task| task.last).fold(first, i64::max);
        // With a filter, a chunk that this node's skip indexes exclude would appear to be missing.
        let all = LineFilter::new(&[]).expect("an empty filter is valid");
        let cursor = self.choose(context, selector, &all, &[])?;
        let selected =
            cursor.all(Span { first, last, forward: true }, &mut QueryDiagnostics::default()).await?;
        let missing = || QueryError::Unlearnt("this node cannot scan all of the requested chunks".into());
        resolve(named, &selected).map(Some).ok_or_else(missing)
    }
}
