//! The unit in which a worker reads a table.

use std::sync::Arc;

use grapevine_base::runtime::budget;
use grapevine_storage::columns::{ColumnStore, StripeReader};
use grapevine_storage::index::PackId;

use super::merged::{Member, Members, MergedBlock};
use crate::columns::cache::ColumnCache;
use crate::columns::records::TABLE;
use crate::response::error::QueryError;
use crate::scan::packs::Packs;
use crate::scan::scan_task::ScanTask;

/// The memory of a row while its block is evaluated.
const ROW_BYTES: usize = 256;

/// Whether a query reads tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TableUse {
    Never,
    IfBuilt,
    /// A missing one is built in the background.
    Always,
}

/// The tasks whose chunks are in one stripe of a table. Each reads its whole chunk, and overlaps nothing.
#[derive(Debug)]
pub(crate) struct TableTask {
    pub(super) store: ColumnStore,
    pub(super) pack: PackId,
    /// The number of each block, and its selected members.
    pub(super) blocks: Vec<(u32, Vec<Member>)>,
    /// Those of all tables in the batch. Most are never visited, and freeing them in their order is much faster than by block.
    pub(super) tasks: Arc<Vec<ScanTask>>,
    pub(super) wanted: TableUse,
}

impl TableTask {
    pub(crate) fn members(&self) -> impl Iterator<Item = (&Member, &ScanTask)> {
        self.blocks.iter().flat_map(|(_, members)| members).map(|member| (member, member.task(&self.tasks)))
    }

    /// Visits each block with its tasks, and returns those that the visitor has not finished.
    pub(in crate::columns) fn read(
        self,
        cache: &ColumnCache,
        packs: &Packs,
        mut visit: impl FnMut(&MergedBlock, &mut Members<'_>) -> Result<(), QueryError>,
    ) -> Result<Vec<ScanTask>, QueryError> {
        let mut reader: Option<StripeReader> = StripeReader::open(&self.store, self.pack, *TABLE);
        let ahead = reader.as_ref().filter(|_| self.blocks.len() > 1).map(StripeReader::read_ahead_bytes);
        let ahead = ahead.and_then(|bytes| budget::reserve(bytes / 2).ok());
        let mut rest: Vec<ScanTask> = Vec::new();

        for (number, selected) in self.blocks {
            let stored = reader.as_mut().and_then(|reader| reader.chunk(number));
            let stored = stored.map(|stored| if ahead.is_some() { stored.read_ahead() } else { stored });

            // The table can have been damaged, evicted or built again since its directory was read.
            let Some(block) = stored.and_then(MergedBlock::open).filter(|block| block.has(&selected)) else {
                if let Some(chunk) =
                    selected[0].task(&self.tasks).chunk().filter(|_| self.wanted == TableUse::Always)
                {
                    cache.request_pack_of(packs, chunk);
                }
                rest.extend(selected.iter().map(|member| member.task(&self.tasks).clone()));
                continue;
            };

            let _memory = budget::reserve(block.rows() * ROW_BYTES)?;
            let mut members: Members<'_> = block.members(selected, &self.tasks);
            visit(&block, &mut members)?;
            rest.extend(members.into_tasks());
        }
        Ok(rest)
    }
}
