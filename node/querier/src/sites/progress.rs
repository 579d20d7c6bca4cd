//! The intermediate results of a log query that waits for sites.

use std::sync::Arc;

use crate::response::result::LogLine;

/// What a log query has found so far. Each value replaces the previous one.
#[derive(Clone, Debug, Default)]
pub struct Progress {
    /// The lines in result order, up to the limit.
    pub lines: Vec<LogLine>,
    /// The sites that have not responded yet.
    pub pending: Vec<Arc<str>>,
}
