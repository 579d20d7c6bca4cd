//! The workers that scan the chunk store, and that recover the packs which it lacks.

mod compacted;
mod missing;
pub(super) mod reconcile;
pub mod recover;
mod rescan_schedule;
