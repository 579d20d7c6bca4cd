//! Runs queries within the node's memory budget, and estimates the memory that their parts take.

use std::time::Duration;

use grapevine_base::runtime::budget::{self, Admission, Busy};
use grapevine_base::runtime::env::Env;
use grapevine_logql::eval_error::EvalError;
use grapevine_logql::regex_cost;
use grapevine_logql::reservation::{MemoryExhausted, Reservation};
use tokio::time::Instant;

use crate::response::error::{QueryError, TOO_LARGE};

/// A filter is compiled for whole blocks, for single lines, and for the pipeline.
const REGEX_COPIES: usize = 3;
/// Syntax tree, plan and pipeline, for each byte of a query.
const BYTES_PER_QUERY_BYTE: usize = 64;

impl From<MemoryExhausted> for QueryError {
    fn from(error: MemoryExhausted) -> Self {
        QueryError::Elsewhere { status: TOO_LARGE, text: error.to_string() }
    }
}

impl From<Busy> for QueryError {
    fn from(error: Busy) -> Self {
        QueryError::Elsewhere { status: Busy::STATUS, text: error.to_string() }
    }
}

/// The admission of a query that arrives now and may wait for memory for `timeout`.
pub fn admission(env: &Env, timeout: Duration) -> Admission {
    Admission { arrived: env.clock.now(), deadline: Instant::now() + timeout, is_subquery: false }
}

/// Runs a query with a memory account. See [`budget::Budget::run`].
pub(crate) async fn within_budget<T, F: Future<Output = Result<T, QueryError>>>(
    env: &Env,
    timeout: Duration,
    attempt: impl FnMut() -> F,
) -> Result<T, QueryError> {
    let (result, account) = env.exec.budget().run(admission(env, timeout), attempt).await?;
    result.map_err(|error| {
        account.on_failure();
        naming_the_budget(env, error)
    })
}

/// The evaluator reports an exhausted account as too much state. This gives that error the text that names the setting.
pub(crate) fn naming_the_budget(env: &Env, error: QueryError) -> QueryError {
    match error {
        QueryError::Evaluation(EvalError::TooMuchState { limit })
            if limit == env.exec.budget().query_bytes_max() =>
        {
            MemoryExhausted { limit }.into()
        }
        error => error,
    }
}

/// The approximate memory of a query once it is compiled.
pub fn compiled_bytes(query: &str) -> usize {
    regex_cost::of_query(query)
        .saturating_mul(REGEX_COPIES)
        .saturating_add(query.len() * BYTES_PER_QUERY_BYTE)
}

/// Reserves the memory for compiling a query.
pub(crate) fn reserve_compiled(query: &str) -> Result<Reservation, MemoryExhausted> {
    budget::reserve(compiled_bytes(query))
}

/// The approximate memory of a string in a set or a map.
pub(crate) fn string_bytes(text: &str) -> usize {
    text.len() + 72
}

/// The approximate memory of a stream's labels in a set or a map.
pub(crate) fn labels_bytes<'a>(labels: impl Iterator<Item = (&'a str, &'a str)>) -> usize {
    72 + labels.map(|(name, value)| name.len() + value.len() + 8).sum::<usize>()
}

/// The approximate memory of a list of owned labels.
pub(crate) fn pairs_bytes(pairs: &[(String, String)]) -> usize {
    pairs.iter().map(|(name, value)| name.len() + value.len() + 128).sum()
}
