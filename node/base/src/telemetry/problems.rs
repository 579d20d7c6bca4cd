//! The problems that a node currently has and that need an operator.
//!
//! The part that detects a problem reports it here and clears it when it is resolved. `grapevine doctor` lists the open
//! problems of every node, and the metric `grapevine_problems` counts them by kind. The list is not persistent: a part
//! whose problem outlives a restart reports it again at startup.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;

use super::problem_kinds::is_information;

/// Maximum number of open problems of one kind. Further ones are dropped, since the kind is already reported.
const PER_KIND_MAX: usize = 1000;

/// The kind of problem of a node whose restore did not finish. Every query repeats it as a warning.
pub const INCOMPLETE_RESTORE: &str = "incomplete_restore";

/// The kind of problem of a node whose data directory has disappeared. Such a node is not ready.
pub const DATA_DIR_LOST: &str = "data_dir_lost";

/// The kind of information about a pack whose loss an operator has acknowledged.
pub const ACCEPTED_LOSS: &str = "accepted_loss";

/// Labels of the metric `grapevine_problems`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(crate) struct ProblemLabel {
    /// The kind of problem, such as `damaged_pack`.
    pub(crate) kind: &'static str,
}

/// One open problem.
#[derive(Clone, Debug, PartialEq, Eq, bincode::Encode, bincode::Decode)]
pub struct Problem {
    /// What is wrong, as a sentence without a final period.
    pub description: String,
    /// The command that helps when run on the node. It must be safe to paste: a step that deletes lines, accepts their
    /// loss or locks out a sender belongs in a trailing comment, with its condition.
    pub fix: String,
}

type ByKind = BTreeMap<&'static str, BTreeMap<String, Problem>>;

/// The open problems of a node, by kind and subject.
#[derive(Debug)]
pub struct Problems {
    open: Mutex<ByKind>,
    gauge: Family<ProblemLabel, Gauge>,
}

impl Problems {
    /// An empty list that keeps `gauge` up to date.
    pub(crate) fn new(gauge: Family<ProblemLabel, Gauge>) -> Self {
        Problems { open: Mutex::default(), gauge }
    }

    /// Opens a problem, or updates its text. `subject` distinguishes problems of one kind, for example by a pack's key.
    /// Returns true if the problem was not open before, so that the caller can log it once.
    pub fn report(&self, kind: &'static str, subject: &str, problem: Problem) -> bool {
        let mut open = self.lock();
        let of_kind = open.entry(kind).or_default();
        if of_kind.len() >= PER_KIND_MAX && !of_kind.contains_key(subject) {
            return false;
        }
        let is_new = of_kind.insert(subject.to_owned(), problem).is_none();
        self.publish(kind, of_kind.len());
        is_new
    }

    /// Closes a problem. Returns true if it was open.
    pub fn clear(&self, kind: &'static str, subject: &str) -> bool {
        let mut open = self.lock();
        let of_kind = open.entry(kind).or_default();
        let was_open = of_kind.remove(subject).is_some();
        self.publish(kind, of_kind.len());
        was_open
    }

    /// Opens or closes the only problem of a kind. Its metric has no series before it first opens. Returns true if it is new.
    pub fn set(&self, kind: &'static str, description: Option<String>, fix: &str) -> bool {
        if let Some(description) = description {
            return self.report(kind, "", Problem { description, fix: fix.to_owned() });
        }

        if self.find(kind, "").is_some() {
            self.clear(kind, "");
        }
        false
    }

    /// Replaces all problems of one kind.
    pub fn replace(&self, kind: &'static str, problems: impl Iterator<Item = (String, Problem)>) {
        let problems: BTreeMap<String, Problem> = problems.take(PER_KIND_MAX).collect();
        let mut open = self.lock();
        self.publish(kind, problems.len());
        open.insert(kind, problems);
    }

    /// One open problem.
    pub fn find(&self, kind: &'static str, subject: &str) -> Option<Problem> {
        self.lock().get(kind)?.get(subject).cloned()
    }

    /// The open problems by kind and subject.
    pub fn all(&self) -> BTreeMap<&'static str, BTreeMap<String, Problem>> {
        self.lock().clone()
    }

    /// The open problems, grouped by kind and ordered by subject.
    pub fn by_kind(&self) -> Vec<(&'static str, Vec<Problem>)> {
        let open = self.lock();
        let kinds = open.iter().filter(|(_, problems)| !problems.is_empty());
        kinds.map(|(kind, problems)| (*kind, problems.values().cloned().collect())).collect()
    }

    fn publish(&self, kind: &'static str, count: usize) {
        if !is_information(kind) {
            self.gauge.get_or_create(&ProblemLabel { kind }).set(i64::try_from(count).unwrap_or(i64::MAX));
        }
    }

    fn lock(&self) -> MutexGuard<'_, ByKind> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::{PER_KIND_MAX, Problem};
    use crate::telemetry::metrics::Metrics;

    fn problem(description: &str) -> Problem {
        Problem { description: description.to_owned(), fix: "true".to_owned() }
    }

    #[test]
    fn a_problem_is_listed_and_counted_until_it_is_cleared() {
        let metrics = Metrics::new();
        assert!(metrics.problems.report("damaged_pack", "a", problem("first")));
        assert!(!metrics.problems.report("damaged_pack", "a", problem("updated")));
        assert_eq!(metrics.problems.by_kind(), [("damaged_pack", vec![problem("updated")])]);
        assert!(metrics.text().contains("grapevine_problems{kind=\"damaged_pack\"} 1\n"));

        assert!(metrics.problems.clear("damaged_pack", "a"));
        assert!(!metrics.problems.clear("damaged_pack", "a"));
        assert_eq!(metrics.problems.by_kind(), []);
        assert!(metrics.text().contains("grapevine_problems{kind=\"damaged_pack\"} 0\n"));
    }

    #[test]
    fn a_flood_of_one_kind_is_limited_and_does_not_hide_another_kind() {
        let metrics = Metrics::new();
        for number in 0..2 * PER_KIND_MAX {
            metrics.problems.report("damaged_pack", &number.to_string(), problem("damaged"));
        }
        assert!(metrics.problems.report("stale_backup", "", problem("stale")));
        let counts: Vec<_> =
            metrics.problems.by_kind().iter().map(|(kind, all)| (*kind, all.len())).collect();
        assert_eq!(counts, [("damaged_pack", PER_KIND_MAX), ("stale_backup", 1)]);
    }
}
