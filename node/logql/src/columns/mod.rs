//! Evaluates pipelines on dictionary-encoded columns instead of lines.
//!
//! The result of a pipeline that only parses and filters depends on a few fields of each line. [`ColumnPlan`] lists
//! those fields, and [`Extractor`] reads them from lines, so that the caller can store them as columns.
//! [`StreamColumns`] then runs the ordinary stages once for each distinct combination of values, with each parser
//! replaying its fields, and applies the outcome to all rows with that combination.
//!
//! **Invariant:** the result equals that of processing each line. Wherever the fields do not determine the outcome, the
//! caller is told to process the lines.

mod aggregate;
mod block;
mod classes;
mod evaluate;
mod extractor;
#[cfg(test)]
mod lazy_tests;
mod line_filters;
mod matches;
mod plan;
mod shared;
pub mod summary;
#[cfg(test)]
mod summary_tests;
#[cfg(test)]
mod tests;

pub use self::block::{Column, WordPlaces};
pub use self::block::{LazyBlock, LineTest};
pub use self::evaluate::{Outcomes, StreamColumns};
pub use self::extractor::{Extracted, Extractor};
pub use self::plan::{ColumnPlan, RowsNeeded};
pub use self::shared::LineKinds;
pub use self::shared::{
    BlockFields, Cells, CommonColumns, ListedField, Origin, RULES_VERSION, View, is_structured, listed_fields,
};
pub use crate::search::shape::ShapeReader;
