//! The endpoints that query logs, and their limits.

pub(super) mod changes;
mod completeness;
pub mod cursor;
pub mod detected;
pub(super) mod errors;
pub mod estimate;
pub(super) mod export;
pub mod guard;
pub mod legacy;
pub mod partial;
pub mod patterns;
pub(super) mod problems;
pub mod published;
pub mod query;
pub(super) mod search_notes;
pub mod strict;
pub mod tail;
pub mod volume;
mod volume_chart;
