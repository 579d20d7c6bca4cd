//! Groups the tasks of a selection by the tables and the merged blocks that have their chunks.

use std::collections::BTreeMap;
use std::sync::Arc;

use grapevine_storage::columns::ColumnStore;
use grapevine_storage::index::{Day, PackId};

use super::format::{Directory, STRIPE_BLOCKS};
use super::merged::Member;
use super::task::{TableTask, TableUse};
use crate::columns::cache::{ColumnCache, is_low_volume};
use crate::scan::packs::Packs;
use crate::scan::scan_task::ScanTask;
use crate::scan::stream_parts::PackedChunk;
use crate::select::Collector;

/// The tasks that a query scans together.
pub(crate) struct Batch {
    wanted: TableUse,
    cache: Arc<ColumnCache>,
    packs: Arc<Packs>,
    in_tables: Vec<ScanTask>,
    others: Vec<ScanTask>,
    /// The day of the last task, and its tables.
    day: Option<Day>,
    open: BTreeMap<PackId, OpenTable>,
    closed: Vec<OpenTable>,
}

impl Batch {
    pub(crate) fn new(wanted: TableUse, cache: &Arc<ColumnCache>, packs: &Arc<Packs>) -> Self {
        Batch {
            wanted,
            cache: cache.clone(),
            packs: packs.clone(),
            in_tables: Vec::new(),
            others: Vec::new(),
            day: None,
            open: BTreeMap::new(),
            closed: Vec::new(),
        }
    }

    pub(crate) fn all_tasks(&self) -> impl Iterator<Item = &ScanTask> {
        self.others.iter().chain(&self.in_tables)
    }

    /// The tasks of the tables, and the scan tasks that are in none.
    pub(super) fn into_tasks(self) -> (Vec<TableTask>, Vec<ScanTask>) {
        let in_tables: Arc<Vec<ScanTask>> = Arc::new(self.in_tables);
        let tables = self.closed.into_iter().chain(self.open.into_values());

        (tables.flat_map(|table| table.into_tasks(&in_tables, self.wanted)).collect(), self.others)
    }
}

impl Collector for Batch {
    /// It reads files. The tasks of a day should be adjacent.
    fn add(&mut self, task: ScanTask) {
        let is_wanted: bool = self.wanted != TableUse::Never && task.is_run();
        let Some(chunk) = task.chunk().filter(|chunk| is_wanted && is_low_volume(chunk)) else {
            return self.others.push(task);
        };

        if self.day.replace(Day::of(task.first)) != self.day {
            let tables = std::mem::take(&mut self.open).into_values();
            self.closed.extend(tables.map(|table| OpenTable { directory: None, ..table }));
        }
        let table: &mut OpenTable =
            self.open.entry(chunk.pack).or_insert_with(|| OpenTable::new(&self.cache, chunk));

        match table.directory.as_ref().and_then(|directory| directory.find(chunk.chunk.number)) {
            Some((block, index)) => {
                let member = Member::new(index, (&task, self.in_tables.len()), chunk);

                table.blocks.entry(block).or_default().push(member);
                self.in_tables.push(task);
            }
            None => {
                if self.wanted == TableUse::Always && !std::mem::replace(&mut table.is_requested, true) {
                    self.cache.request_pack_of(&self.packs, chunk);
                }
                self.others.push(task);
            }
        }
    }

    fn count(&self) -> usize {
        self.in_tables.len() + self.others.len()
    }

    /// A table is read once for each batch.
    fn wants_whole_days(&self) -> bool {
        !self.in_tables.is_empty()
    }
}

/// The tasks in a table so far.
struct OpenTable {
    pack: PackId,
    store: Option<ColumnStore>,
    directory: Option<Directory>,
    blocks: BTreeMap<u32, Vec<Member>>,
    is_requested: bool,
}

impl OpenTable {
    fn new(cache: &ColumnCache, chunk: &PackedChunk) -> Self {
        let store: Option<ColumnStore> = cache.store_of(chunk);
        let directory = store.as_ref().and_then(|store| Some(Directory::open(store, chunk.pack)?.0));

        OpenTable { pack: chunk.pack, store, directory, blocks: BTreeMap::new(), is_requested: false }
    }

    /// A task for each stripe.
    fn into_tasks(self, tasks: &Arc<Vec<ScanTask>>, wanted: TableUse) -> impl Iterator<Item = TableTask> {
        let mut blocks = self.blocks.into_iter().peekable();

        std::iter::from_fn(move || {
            let stripe: u32 = blocks.peek()?.0 / STRIPE_BLOCKS;
            let own = std::iter::from_fn(|| blocks.next_if(|(block, _)| block / STRIPE_BLOCKS == stripe));

            Some(TableTask {
                store: self.store.clone()?,
                pack: self.pack,
                blocks: own.collect(),
                tasks: tasks.clone(),
                wanted,
            })
        })
    }
}
