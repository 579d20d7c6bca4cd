//! Reports the state of the cluster to operators, to metrics and to load balancers.

pub(crate) mod gauges;
pub(crate) mod readiness;
pub mod report;
pub mod status;
