//! The commands that read logs, and the pagination that they share.

pub(super) mod changes;
pub(super) mod delete;
mod entry;
pub(super) mod errors;
pub(super) mod formats;
pub(crate) mod labels;
mod long_range;
pub(crate) mod pages;
pub(super) mod patterns;
pub(super) mod problems;
pub(crate) mod query;
pub(super) mod search;
pub(super) mod service_label;
pub(crate) mod tail;
mod tail_position;
