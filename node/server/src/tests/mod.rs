//! Tests of the lower crates that need a whole node.

mod ingester;
pub(crate) mod pipeline;
pub(crate) mod querier;
mod safeguards;
