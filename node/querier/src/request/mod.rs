//! What a query runs with: its tenants, limits, access policy and memory.

pub mod context;
pub mod memory;
pub(crate) mod pipeline_options;
pub(crate) mod restriction;
