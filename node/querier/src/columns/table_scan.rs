//! Evaluates the plan of a log or metric query on the tables of packs.

use grapevine_logql::columns::{ColumnPlan, LazyBlock};
use grapevine_storage::stream::StreamId;

use super::lazy::RecordBlock;
use super::records::Needs;
use super::tables::{Members, MergedBlock, Part, PartBlock, Started, TableTask};
use super::{ColumnScan, ColumnWorker, ScanState};
use crate::response::error::QueryError;
use crate::scan::known_streams::KnownStreams;
use crate::scan::scan_task::{ScanTask, TaskStream};

/// Finishes some members of a block before the plan is evaluated on the others.
type Before<'a> =
    dyn FnMut(&MergedBlock, &mut Members<'_>, &mut ScanState<'_>) -> Result<(), QueryError> + 'a;

impl ColumnScan {
    /// Completes the tasks that a table decides, and returns the others. Those may have [candidates](ScanTask::candidates).
    ///
    /// # Errors
    /// The query has reached a limit.
    pub(crate) fn read_table(
        &self,
        table: TableTask,
        state: &mut ScanState<'_>,
        before: &mut Before<'_>,
    ) -> Result<Vec<ScanTask>, QueryError> {
        let mut started = Started::default();
        let blocks: u64 = state.scanner.stats.blocks;

        let rest = table.read(&self.cache, &self.packs, |block, members| {
            before(block, members, state)?;
            self.plan
                .as_deref()
                .map_or(Ok(()), |plan| self.read_merged(plan, (block, members), &mut started, state))
        });
        state.columns.report.table_blocks += state.scanner.stats.blocks - blocks;
        rest
    }

    /// A number that is equal for the streams on which the plan has to be started only once.
    pub(super) fn class_of(
        &self,
        plan: &ColumnPlan,
        (id, task): (StreamId, &ScanTask),
        known: &mut KnownStreams<Option<u128>>,
    ) -> u128 {
        let class = || {
            let stream: &TaskStream = &task.stream;
            let class: u128 =
                plan.stream_class(&Vec::from_iter(stream.labels.iter()), &self.options.of(&stream.tenant));
            Some(if self.depends_on_order { class ^ id.0 } else { class })
        };

        known.get_or_insert_with(id, class).unwrap_or_default()
    }

    fn read_merged<'p>(
        &'p self,
        plan: &ColumnPlan,
        (block, members): (&MergedBlock, &mut Members<'_>),
        started: &mut Started<'p>,
        state: &mut ScanState<'_>,
    ) -> Result<(), QueryError> {
        let known = &mut state.columns.classes;
        let parts = block.parts(members, |id, task| Ok(Some(self.class_of(plan, (id, task), known))))?;
        if let [Part { rows: None, members: all, .. }] = &parts[..]
            && self.count_merged_levels(block, members.task(all[0]), state)?
        {
            members.finish(all, &mut state.scanner.stats);
            state.scanner.unread_lines += block.rows() as u64;
            return Ok(());
        }

        let ScanState { columns: ColumnWorker { builder, outcomes, .. }, scanner, sums } = state;
        let stats = &mut scanner.stats;
        let start = |task: &ScanTask| self.start(task).ok().map(|(_, needs)| needs);
        let codec = &mut builder.get_or_insert_default().codec;

        block.evaluate((parts, members), (started, start), codec, |needs, inputs, mut part, members| {
            if !inputs.records.may_match(&needs.stream) {
                members.finish(&part.members, stats);
            } else if let Some(sums) = sums.as_deref_mut().filter(|_| plan.aggregates()) {
                sums.set_origin(members.task(part.members[0]).stream.id.token());
                let add =
                    |rows: &PartBlock<'_>| needs.stream.aggregate(std::slice::from_ref(rows), outcomes, sums);

                if let Some(lines) = part.decide((block, inputs), add)? {
                    stats.lines_passed += lines;
                    members.finish(&part.members, stats);
                }
            } else {
                let own = PartBlock::new(inputs, part.rows.as_deref());
                let rows = needs.stream.select_lazily(&own, outcomes).map(|rows| own.in_block(rows));
                let excluded =
                    rows.and_then(|rows| note_candidates((block, inputs), needs, (&part, rows), members));

                members.finish(&excluded.unwrap_or_default(), stats);
            }
            Ok(())
        })
    }
}

/// Tells the tasks of a part which of their rows can pass, and returns the members without any.
fn note_candidates(
    (block, inputs): (&MergedBlock, &RecordBlock<'_>),
    needs: &Needs<'_>,
    (part, mut rows): (&Part<u128>, Vec<usize>),
    members: &mut Members<'_>,
) -> Option<Vec<u8>> {
    if rows.is_empty() {
        return Some(part.members.clone());
    }

    let timestamps: &[i64] = inputs.timestamps()?;
    // Otherwise a task may exclude more with columns of its own.
    let is_complete: bool = inputs.records.is_complete(needs);
    let mut included: Vec<u8> = Vec::new();

    for (member, own) in block.rows_by_member(&mut rows)? {
        included.push(member);
        if is_complete {
            members.set_candidates(member, own.iter().map(|row| timestamps[*row]).collect());
        }
    }
    Some(part.members.iter().copied().filter(|member| included.binary_search(member).is_err()).collect())
}
