//! The error messages of a period by service, and which of them are new.
//!
//! 1. One pass counts the errors of the period.
//! 2. Further passes read the *history* backwards, only for the services that still have an error without a predecessor.
//! 3. The index tells how old these services are, or else their hosts.
//! 4. For a service with many errors, further passes read its usual number, until that shows that they are no surge.
//!
//! Nothing is remembered between calls, so late lines, deletions, retention and access by label apply as in any query.

mod purpose;
mod report;
mod run;
pub(crate) mod samples;
pub(crate) mod subquery;
mod surge;
mod table;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use grapevine_logql::ast::LogExpr;
use grapevine_macros::compile_once;

pub use self::purpose::Purpose;
pub use self::report::{ErrorReport, ErrorRow, ServiceRow};
use self::run::Run;
use crate::changes::Period;
use crate::changes::selection::all_services;
pub use crate::columns::error_summaries::ERROR_TERMS;
use crate::response::error::QueryError;
use crate::{Querier, QueryContext};

pub use self::surge::Surge;
pub use self::table::{HISTORY, LEARNING};
pub use crate::changes::selection::{any_of, streams_of};

/// The arguments of [`find`].
#[derive(Clone, Debug)]
pub struct ErrorQuery {
    /// It selects the lines that are counted. Whether a message is new depends on all streams of its service.
    pub log: LogExpr,
    pub period: Period,
    /// Older lines must not be read.
    pub earliest: i64,
    pub purpose: Purpose,
    /// Whether rows get a sample, which needs one more subquery.
    pub has_samples: bool,
    /// The services that are counted, without the cost of the others' history.
    pub services: Services,
}

/// A choice of services by their names in the result.
#[derive(Clone, Debug)]
pub enum Services {
    Only(BTreeSet<String>),
    Except(BTreeSet<String>),
}

impl Services {
    fn contains(&self, name: &str) -> bool {
        match self {
            Services::Only(names) => names.contains(name),
            Services::Except(names) => !names.contains(name),
        }
    }
}

impl ErrorQuery {
    /// The errors of all services.
    pub fn all(period: Period) -> Self {
        let log = LogExpr { selector: vec![all_services()], stages: Vec::new() };

        ErrorQuery {
            log,
            period,
            earliest: 0,
            purpose: Purpose::List,
            has_samples: true,
            services: Services::Except(BTreeSet::new()),
        }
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
    Run::new(querier, context, &query).complete(&query).await
}
