//! What a query returns: its result or error, statistics, warnings and plan.

pub mod diagnostics;
pub mod error;
pub mod explain;
#[cfg(test)]
mod reference;
pub mod result;
pub mod warnings;
