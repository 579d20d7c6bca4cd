//! The errors of a query.

use grapevine_base::pushdown::BadExpression;
use grapevine_logql::ast::{Expr, LogExpr, Stage};
use grapevine_logql::compile_error::CompileError;
use grapevine_logql::eval_error::EvalError;
use grapevine_logql::pipeline::{Pipeline, Wanted};
use grapevine_logql::print::to_query;
use grapevine_storage::index::IndexError;

/// The maximum number of streams that a query holds at once. Log and metric queries read more in ranges of stream
/// IDs.
pub const STREAMS_MAX: usize = 200_000;

/// The status of a [`QueryError::Elsewhere`] about intermediate results. Clients and other nodes get 400 instead.
pub(crate) const TOO_LARGE: u16 = 413;

/// Why a query failed. A problem that only makes the result partial is a warning instead.
#[derive(Debug, thiserror::Error)]
pub enum QueryError {
    /// The query is invalid. The message matches Loki's where Loki has one.
    #[error("{0}")]
    Bad(String),
    /// The query selects more streams than one query may.
    #[error("the query selects more than {STREAMS_MAX} streams; add matchers, or shorten its time range")]
    TooManyStreams,
    /// The evaluation failed.
    #[error("{0}")]
    Evaluation(#[from] EvalError),
    /// The query exceeded the tenant's `query_timeout`.
    #[error("the query took longer than query_timeout; narrow it, or raise the limit")]
    TimedOut,
    /// Another node or the memory budget rejected the query.
    #[error("{text}")]
    Elsewhere {
        /// The HTTP status code.
        status: u16,
        /// That node's error message, which is passed on unchanged.
        text: String,
    },
    /// This node is a replica of the requested data, but is still catching up.
    #[error("{0}")]
    Unlearnt(String),
    /// The index cannot be read.
    #[error("failed to read the index: {0}")]
    Index(#[from] IndexError),
}

impl From<BadExpression> for QueryError {
    fn from(error: BadExpression) -> Self {
        QueryError::Bad(error.0)
    }
}

impl QueryError {
    /// The HTTP status code for this error.
    pub fn status(&self) -> u16 {
        match self {
            QueryError::Bad(_)
            | QueryError::TooManyStreams
            | QueryError::Elsewhere { status: TOO_LARGE, .. } => 400,
            QueryError::Evaluation(error) if error.is_client_error() => 400,
            QueryError::TimedOut => 504,
            QueryError::Elsewhere { status, .. } => *status,
            QueryError::Unlearnt(_) => 503,
            QueryError::Evaluation(_) | QueryError::Index(_) => 500,
        }
    }

    /// Whether the error is about intermediate results, so that fewer steps may succeed.
    pub(crate) fn is_too_large(&self) -> bool {
        match self {
            QueryError::Evaluation(error) => matches!(
                error,
                EvalError::TooManyGroups { .. }
                    | EvalError::TooMuchState { .. }
                    | EvalError::TooManyPoints { .. }
            ),
            QueryError::Elsewhere { status, .. } => *status == TOO_LARGE,
            _ => false,
        }
    }

    /// Whether the error is specific to this node, so that another replica may succeed.
    pub(crate) fn is_of_one_node(&self) -> bool {
        match self {
            QueryError::Index(_) | QueryError::Unlearnt(_) => true,
            QueryError::Bad(_)
            | QueryError::TooManyStreams
            | QueryError::Evaluation(_)
            | QueryError::TimedOut
            | QueryError::Elsewhere { .. } => false,
        }
    }
}

/// Formats a stage that does not compile as Loki does: as a parse error that quotes the stage.
pub(crate) fn stage_error(stages: &[Stage], error: &CompileError) -> String {
    let fails = |stage: &&Stage| Pipeline::compile(std::slice::from_ref(*stage), &Wanted::All).is_err();
    let Some(stage) = stages.iter().find(fails) else { return format!("parse error : {error}") };
    let alone = LogExpr { selector: Vec::new(), stages: vec![stage.clone()] };
    let printed = to_query(&Expr::Log(alone));
    format!("parse error : stage '{}' : {error}", printed.trim_start_matches("{}").trim_start())
}
