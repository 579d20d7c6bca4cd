//! Reads the rows of low-volume chunks from the tables of their packs.

use std::convert::Infallible;

use grapevine_logql::columns::{LazyBlock, listed_fields};
use grapevine_logql::service::StreamServices;

use super::{RowScan, Rows, Stored, WantedFields, levels_of};
use crate::columns::common::FIELDS_MAX;
use crate::columns::lazy::RecordBlock;
use crate::columns::records::{LAYOUT, Needs, key_of};
use crate::columns::tables::{PartBlock, Started, TableTask, TableUse};
use crate::columns::worker::ColumnWorker;
use crate::response::error::QueryError;
use crate::scan::Scanner;
use crate::scan::packs::Packs;
use crate::scan::scan_task::{ScanTask, TaskStream};

/// Receives a task with the rows of its merged block, of which only its own are selected.
pub(crate) type VisitMember<'a> = dyn FnMut(&ScanTask, &Rows) -> Result<(), QueryError> + 'a;

impl RowScan {
    pub(crate) fn table_use(&self) -> TableUse {
        if self.has_only_searches { TableUse::Always } else { TableUse::Never }
    }

    /// Visits the tasks that a table decides and that have selected rows. Returns those that it does not decide.
    ///
    /// # Errors
    /// An error that ends the whole query.
    pub(crate) fn read_table(
        &self,
        (packs, table): (&Packs, TableTask),
        scanner: &mut Scanner,
        ColumnWorker { classes, builder, .. }: &mut ColumnWorker,
        visit: &mut VisitMember<'_>,
    ) -> Result<Vec<ScanTask>, QueryError> {
        let mut started = Started::default();
        let start = |task: &ScanTask| {
            let labels: Vec<(&str, &str)> = task.stream.labels.iter().collect();
            let stream = self.plan.stream(&labels, &self.options.of(&task.stream.tenant));

            (!stream.has_own_formats()).then(|| Needs::new(stream, false))
        };

        table.read(&self.cache, packs, |block, members| {
            let parts = block.parts(members, |id, task| {
                Ok(classes.get_or_insert_with(id, || self.class_of(&task.stream)))
            })?;
            let codec = &mut builder.get_or_insert_default().codec;
            // All classes have the same columns of levels and messages.
            let mut decoded: Option<Option<Rows>> = None;

            block.evaluate(
                (parts, members),
                (&mut started, start),
                codec,
                |needs, inputs, mut part, members| {
                    let matching = |own: &PartBlock<'_>| {
                        Ok::<_, Infallible>(needs.stream.matching_rows(own).map(|rows| own.in_block(rows)))
                    };
                    let Ok(Some(mut selected)) = part.decide((block, inputs), matching) else {
                        return Ok(());
                    };

                    if !selected.is_empty() {
                        let Some(timestamps) = inputs.timestamps() else { return Ok(()) };
                        selected.retain(|row| self.span.contains(timestamps[*row]));
                    }

                    if !selected.is_empty() {
                        let rows =
                            decoded.get_or_insert_with(|| self.of_merged_block(inputs, needs)).as_mut();
                        let Some((rows, by_member)) = rows.zip(block.rows_by_member(&mut selected)) else {
                            return Ok(());
                        };
                        let Some(levels) = levels_of(&rows.level_cells, needs) else { return Ok(()) };
                        rows.levels = levels;

                        for (member, own) in by_member {
                            own.clone_into(&mut rows.selected);
                            visit(members.task(member), rows)?;
                        }
                    }

                    scanner.stats.lines_passed += selected.len() as u64;
                    members.finish(&part.members, &mut scanner.stats);
                    Ok(())
                },
            )
        })
    }

    /// A stream whose lines name their services has no class.
    fn class_of(&self, stream: &TaskStream) -> Option<u128> {
        let labels: Vec<(&str, &str)> = stream.labels.iter().collect();

        (!StreamServices::new(&labels).depends_on_lines())
            .then(|| self.plan.stream_class(&labels, &self.options.of(&stream.tenant)))
    }

    /// All rows of a block, of which none is selected.
    fn of_merged_block(&self, inputs: &RecordBlock<'_>, needs: &mut Needs<'_>) -> Option<Rows> {
        let stored = Stored {
            record: &|key| inputs.records.get_or_read(key),
            decode: &mut |record| inputs.decode(record),
        };

        self.has_fields_of_all_members(inputs)?.then_some(())?;
        self.decode(Vec::new(), inputs.timestamps()?.to_vec(), stored, needs)
    }

    /// A member with many fields, or with metadata of the same name, can cost the others the column of a wanted field.
    fn has_fields_of_all_members(&self, inputs: &RecordBlock<'_>) -> Option<bool> {
        if matches!(self.fields, WantedFields::Only([])) {
            return Some(true);
        }

        let all = listed_fields(&inputs.records.get_or_read(*LAYOUT)?)?;
        let count: usize = all.len();
        let listed = self.fields.among(all);

        let has_columns: bool = match self.fields {
            WantedFields::All(_) => count <= FIELDS_MAX,
            WantedFields::Only(_) => {
                listed.iter().all(|field| inputs.records.is_bundled(key_of(&field.column)))
            }
        };
        Some(has_columns && listed.is_sorted_by(|one, next| one.name < next.name))
    }
}
