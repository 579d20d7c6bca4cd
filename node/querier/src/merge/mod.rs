//! The subqueries of log and metric queries: they compute and merge ordered entries or partial aggregates.

mod counter;
mod disjoint;
pub(crate) mod found_lines;
pub(crate) mod line_labels;
mod log_job;
pub mod log_query;
mod metric_job;
pub mod metric_query;
mod union;
