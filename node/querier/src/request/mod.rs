//! What a query runs with: its tenants, limits and memory.

pub mod context;
pub mod memory;
pub(crate) mod pipeline_options;
