//! Tests of the lower crates that need a whole node.

mod hosts;
mod ingester;
pub(crate) mod pipeline;
mod protocols;
pub(crate) mod querier;
mod safeguards;
mod service_label;
mod soft_limits;
