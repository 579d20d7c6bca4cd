//! The error messages of a period by service, and which of them are new.
//!
//! 1. One pass counts the errors of the period.
//! 2. Further passes read the *history* backwards, only for the services that still have an error without a predecessor.
//! 3. The index tells how old these services are.
//!
//! Nothing is remembered between calls, so late lines, deletions, retention and access by label apply as in any query.

mod report;
mod run;
pub(crate) mod subquery;
mod table;
#[cfg(test)]
mod tests;

use grapevine_logql::ast::{LogExpr, MatchOp, Matcher};
use grapevine_macros::compile_once;

pub use self::report::{ErrorReport, ErrorRow, ServiceRow};
use self::run::Run;
use crate::changes::Period;
use crate::changes::table::SERVICE_LABEL;
pub use crate::columns::error_summaries::ERROR_TERMS;
use crate::response::error::QueryError;
use crate::{Querier, QueryContext};

pub use self::table::{HISTORY, LEARNING};

/// The arguments of [`find`].
#[derive(Clone, Debug)]
pub struct ErrorQuery {
    /// It selects the lines that are counted. Whether a message is new depends on all streams of its service.
    pub log: LogExpr,
    pub period: Period,
    /// Older lines must not be read.
    pub earliest: i64,
    /// Leaves out the errors that are not new, and the services without a new one.
    pub only_new: bool,
}

impl ErrorQuery {
    /// The errors of all services.
    pub fn all(period: Period) -> Self {
        let selector =
            vec![Matcher { name: SERVICE_LABEL.to_owned(), op: MatchOp::Regex, value: ".+".to_owned() }];

        ErrorQuery { log: LogExpr { selector, stages: Vec::new() }, period, earliest: 0, only_new: false }
    }
}

/// Lists the errors of a period. All passes together have one query timeout.
///
/// # Errors
/// The query is invalid, or the period itself cannot be read within the limits. An unreadable history causes a warning.
#[compile_once]
pub async fn find(
    querier: &Querier,
    context: &QueryContext,
    query: ErrorQuery,
) -> Result<ErrorReport, QueryError> {
    Run::new(querier, context, query.log, query.period).complete(query.earliest, query.only_new).await
}
