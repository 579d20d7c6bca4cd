//! Queries about streams rather than entries: labels, series, statistics, volumes and detected fields.

pub mod count;
pub mod fields;
pub mod series;
pub mod volume;
