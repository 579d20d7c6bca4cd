//! Reports pack sync as a problem when it keeps failing. Single rounds fail whenever nodes come and go.

use std::time::Duration;

use grapevine_base::telemetry::problems::Problems;
use tokio::time::Instant;

const PACK_SYNC_FAILING: &str = "pack_sync_failing";
const FIX: &str = "grapevine workers run learn # after fixing the cause";
/// Nodes agree on a change of the membership well within this time.
const GRACE_PERIOD: Duration = Duration::from_secs(20);

/// The rounds that have failed since the last success.
#[derive(Default)]
pub(super) struct Failures {
    since: Option<Instant>,
}

impl Failures {
    /// Opens or closes the problem after a round.
    pub(super) fn on_round(&mut self, outcome: &anyhow::Result<()>, now: Instant, problems: &Problems) {
        let Err(error) = outcome else {
            self.since = None;
            problems.set(PACK_SYNC_FAILING, None, FIX);
            return;
        };

        let since = *self.since.get_or_insert(now);
        if now.duration_since(since) >= GRACE_PERIOD {
            let description = format!("pack sync keeps failing: {error:#}");
            problems.set(PACK_SYNC_FAILING, Some(description), FIX);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use grapevine_base::telemetry::metrics::Metrics;
    use tokio::time::Instant;

    use super::{Failures, PACK_SYNC_FAILING};

    #[test]
    fn only_uninterrupted_failures_are_a_problem() {
        let metrics = Metrics::new();
        let mut failures = Failures::default();
        let start = Instant::now();

        for (second, fails, is_open) in
            [(0, true, false), (19, true, false), (20, true, true), (21, false, false), (99, true, false)]
        {
            let outcome = if fails { Err(anyhow::anyhow!("refused")) } else { Ok(()) };
            failures.on_round(&outcome, start + Duration::from_secs(second), &metrics.problems);

            assert_eq!(metrics.problems.find(PACK_SYNC_FAILING, "").is_some(), is_open, "{second}");
        }
    }
}
