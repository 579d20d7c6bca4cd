//! The exit codes of all commands. Scripts depend on them.

use std::process::ExitCode;

use grapevine_base::config::ConfigError;
use grapevine_cluster::node_state::NodeStateError;

/// Shown at the end of `--help` and in the man page.
pub const HELP: &str = "\
Exit codes:
  0  success
  1  failure; see the error message
  2  invalid command line or configuration
  3  the node is unreachable or not ready
  4  the node rejected the request
  5  the result or the data is incomplete; warnings say what is missing";

/// The exit code of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// Success.
    Done,
    /// Anything that has no code of its own.
    Failed,
    /// Invalid arguments or configuration.
    Usage,
    /// No connection, or 503.
    Unreachable,
    /// Another 4xx or 5xx.
    Refused,
    /// Data is missing or damaged, and a warning says which.
    Incomplete,
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        ExitCode::from(match exit {
            Exit::Done => 0,
            Exit::Failed => 1,
            Exit::Usage => 2,
            Exit::Unreachable => 3,
            Exit::Refused => 4,
            Exit::Incomplete => 5,
        })
    }
}

/// An error with a specific exit code.
#[derive(Debug)]
pub(crate) struct ExitError {
    /// The code.
    pub exit: Exit,
    /// The error message.
    pub message: String,
}

impl std::fmt::Display for ExitError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for ExitError {}

/// The exit code for an error.
pub fn of(error: &anyhow::Error) -> Exit {
    let of_cause = |cause: &(dyn std::error::Error + 'static)| {
        let exit = cause.downcast_ref::<ExitError>().map(|error| error.exit);
        exit.or_else(|| cause.downcast_ref::<NodeStateError>().map(of_home))
            .or_else(|| cause.is::<ConfigError>().then_some(Exit::Usage))
    };
    error.chain().find_map(of_cause).unwrap_or(Exit::Failed)
}

fn of_home(error: &NodeStateError) -> Exit {
    match error {
        NodeStateError::OtherCluster { .. }
        | NodeStateError::OtherName { .. }
        | NodeStateError::Founded(_) => Exit::Usage,
        NodeStateError::File(_) | NodeStateError::Key(_) => Exit::Failed,
    }
}
