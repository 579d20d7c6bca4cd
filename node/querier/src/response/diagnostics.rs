//! The diagnostics that accompany a query result: statistics, warnings and the output of `explain`.

use bincode::{Decode, Encode};

use super::result::Stats;
pub use super::warnings::unreached;
use crate::scan::executor::Warnings;

/// The maximum number of warnings, or of `explain` lines, that a node may send. Normal use stays far below it.
const TEXTS_MAX: usize = 4096;

/// The diagnostics of a query result.
#[derive(Clone, Debug, Default)]
pub struct QueryDiagnostics {
    /// Execution statistics.
    pub stats: Stats,
    /// Warnings about missing data.
    pub warnings: Warnings,
    /// The output of `explain`. Empty unless it was requested.
    pub explain: Vec<String>,
}

/// The wire format of [`QueryDiagnostics`].
#[derive(Clone, Debug, Encode, Decode)]
pub struct WireDiagnostics {
    stats: Stats,
    warnings: Vec<String>,
    explain: Vec<String>,
}

impl QueryDiagnostics {
    /// Adds the statistics and warnings of another part of the same query, but not its `explain` output.
    pub fn merge(&mut self, other: QueryDiagnostics) {
        self.stats.merge(&other.stats);
        self.warnings.merge(other.warnings);
    }

    /// Converts to the wire format.
    pub fn into_sent(self) -> WireDiagnostics {
        let QueryDiagnostics { stats, warnings, mut explain } = self;
        explain.truncate(TEXTS_MAX);
        WireDiagnostics { stats, warnings: warnings.into_texts(), explain }
    }
}

impl From<WireDiagnostics> for QueryDiagnostics {
    fn from(sent: WireDiagnostics) -> Self {
        let mut warnings = Warnings::default();
        sent.warnings.into_iter().for_each(|text| warnings.add(text));
        let mut explain = sent.explain;
        explain.truncate(TEXTS_MAX);
        QueryDiagnostics { stats: sent.stats, warnings, explain }
    }
}
