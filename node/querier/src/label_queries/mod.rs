//! Queries about streams rather than entries: labels, series, statistics, volumes and detected fields.

pub mod count;
mod extents;
pub mod fields;
pub mod series;
pub mod volume;
