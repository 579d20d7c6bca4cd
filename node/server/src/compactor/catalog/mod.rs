//! Keeps the index in agreement with the packs in the chunk store and the spool.

mod foreign;
mod missing;
pub mod pack_footer;
pub mod rebuild;
pub(super) mod reconcile;
pub mod recover;
pub mod replaced;
mod rescan_schedule;
