//! The agent as a host in the list of a node.

pub(crate) mod alterations;
pub(crate) mod health;
pub(crate) mod lag;
pub(crate) mod losses;
pub(crate) mod name;
mod progress;
pub(crate) mod reporter;

use crate::files::links::ADVICE;
use crate::metrics::Metrics;

/// Describes the links that an agent refuses at the moment, for a node that runs the agent itself.
pub fn refused_links(metrics: &Metrics) -> Vec<String> {
    metrics.health.problems().into_iter().filter(|problem| problem.ends_with(ADVICE)).collect()
}
