//! The *table* of a pack has the columns of its low-volume chunks, so that a query's work follows their lines and not their
//! streams.
//!
//! The lines of up to 256 chunks, the *members*, are merged by time into one block, which has an ordinary bundle and summary.
//! A query selects its chunks as usual, so the index, the access policy, deletions and overlaps apply before any table does.
//! What a table cannot decide for a chunk is left to that chunk's scan task.

mod batch;
pub(super) mod build;
mod format;
mod merged;
mod part;
mod run;
mod task;

pub(crate) use self::batch::Batch;
pub(super) use self::merged::Started;
pub(crate) use self::merged::{Members, MergedBlock};
pub(super) use self::part::{Part, PartBlock};
pub(crate) use self::run::{TableJob, read_tables};
pub(crate) use self::task::{TableTask, TableUse};
