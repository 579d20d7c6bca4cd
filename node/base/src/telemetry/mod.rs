//! What the node reports about itself: metrics, problems, its own log and its version.

pub mod error_text;
pub mod logging;
pub mod metrics;
pub mod problem_kinds;
pub mod problems;
pub mod version;
