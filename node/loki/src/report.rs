//! The messages, progress and errors that an import reports to its caller.

use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use grapevine_storage::index::Day;

/// An error that ends the import and has its own exit code.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// The options or the Loki configuration are wrong.
    #[error("{0}")]
    Usage(String),
    /// The node does not respond.
    #[error("{0}")]
    Unreachable(String),
    /// The node rejects a request.
    #[error("{0}")]
    Rejected(String),
}

/// Something that the user should see while the import runs.
#[derive(Debug)]
pub enum Event {
    /// A message that does not affect the exit code.
    Warning(String),
    /// Some data is not imported. The import continues with the rest.
    Error(String),
    /// The number of objects that have been listed so far.
    Listed(u64),
    /// How far the transfer is.
    Progress(Progress),
}

/// How far the transfer is.
#[derive(Clone, Copy, Debug)]
pub struct Progress {
    /// The day that is being imported.
    pub day: Day,
    /// The finished share of the work.
    pub percent: u64,
    /// The estimated remaining time.
    pub remaining: Duration,
}

/// Passes events to the caller and counts the errors. Cheap to clone.
#[derive(Clone)]
pub struct Reporter {
    show: Arc<dyn Fn(Event) + Send + Sync>,
    errors: Arc<AtomicU64>,
}

impl fmt::Debug for Reporter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reporter").field("errors", &self.errors).finish_non_exhaustive()
    }
}

impl Reporter {
    /// Creates a reporter that calls `show` for each event.
    pub fn new(show: impl Fn(Event) + Send + Sync + 'static) -> Self {
        Reporter { show: Arc::new(show), errors: Arc::default() }
    }

    /// Reports an [`Event::Warning`].
    pub fn warn(&self, message: String) {
        self.send(Event::Warning(message));
    }

    /// Reports an [`Event::Error`].
    pub fn error(&self, message: String) {
        self.errors.fetch_add(1, Ordering::Relaxed);
        self.send(Event::Error(message));
    }

    /// The number of errors so far. The import is complete only if there is none.
    pub fn errors(&self) -> u64 {
        self.errors.load(Ordering::Relaxed)
    }

    /// Reports that a directory has no data. That is an error if its parent is missing too, because then Loki's disk is
    /// not where the configuration says.
    pub(crate) fn report_absent(&self, directory: &Path, message: String) {
        match directory.parent().is_some_and(|parent| !Path::new(".").join(parent).exists()) {
            true => self.error(message),
            false => self.warn(message),
        }
    }

    pub(crate) fn send(&self, event: Event) {
        (self.show)(event);
    }
}
