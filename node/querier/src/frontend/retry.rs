//! Decides whether a subquery is repeated, because its warnings come from a restart, join or leave and will end in seconds.
//!
//! Each attempt takes a new snapshot of the cluster and has all the warnings that apply to it. A wrong decision can therefore
//! cost time or leave a needless warning, but cannot hide a gap.

use std::time::Duration;

use grapevine_cluster::failures::transitions::Transitions;
use grapevine_gossip::ring::NodeId;
use tokio::time::{Instant, sleep};

use crate::gaps::Cause;
use crate::response::warnings::{Kind, Warning, Warnings};

/// How the warnings of a failed read repair begin. Replicas send them without a cause, so they must not change.
pub const UNSYNCED_NODE: &str = "results may be missing entries from a node that rejoined";
pub const UNSYNCED_PACKS: &str = "results may be missing packs of";
pub const UNFETCHED_PUSHES: &str = "results may be missing recent entries that node";
/// What such a warning says if the other node did not respond.
pub const SYNC_TIMED_OUT: &str = "pack sync timed out";

/// For how long one subquery is repeated, however often the membership changes.
const RETRYING_MAX: Duration = Duration::from_secs(15);
/// The limits of the pause before an attempt, which is otherwise as long as the previous attempt took.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The timing of the attempts of one subquery.
pub(super) struct Attempts {
    /// When the current attempt began.
    began: Instant,
    first_failed: Option<Instant>,
    /// By when a further attempt must be expected to end.
    limit: Instant,
}

impl Attempts {
    pub(super) fn until(limit: Instant) -> Self {
        Attempts { began: Instant::now(), first_failed: None, limit }
    }

    pub(super) fn has_time(&self) -> bool {
        self.first_failed.is_none_or(|at| at.elapsed() < RETRYING_MAX)
            && Instant::now() + self.pause() + self.began.elapsed() < self.limit
    }

    /// Waits until the next attempt is due.
    pub(super) async fn wait(&mut self) {
        self.first_failed.get_or_insert_with(Instant::now);
        sleep(self.pause()).await;
        self.began = Instant::now();
    }

    fn pause(&self) -> Duration {
        self.began.elapsed().clamp(PAUSE_MIN, PAUSE_MAX)
    }
}

/// Whether a snapshot that is newer than the one from `taken` may avoid some of these warnings. Reports to `transitions` if they
/// show that the nodes disagree.
pub(super) fn are_transient(warnings: &Warnings, transitions: &Transitions, taken: Instant) -> bool {
    if warnings.is_empty() || injected::is("warns-during-transitions") {
        return false;
    }

    let (absences, others): (Vec<Warning>, Vec<Warning>) =
        warnings.clone().into_details().partition(|warning| {
            matches!(warning.kind, Kind::NodeUnreachable | Kind::RangesUnavailable)
                && warning.subject.is_some()
        });
    let is_planned = |absence: &Warning| {
        let node: Option<NodeId> = absence.subject.as_ref().and_then(|name| name.parse().ok());
        node.is_some_and(|node| transitions.explains_absence(&node, taken))
            || injected::is("awaits-failed-nodes")
    };

    if absences.iter().any(|absence| absence.kind == Kind::RangesUnavailable && !is_planned(absence)) {
        return false;
    }
    if absences.is_empty() && others.iter().any(shows_disagreement) {
        transitions.on_disagreement(None);
    }

    absences.iter().any(is_planned)
        || transitions.any_since(taken) && others.iter().any(depends_on_membership)
}

/// Whether a replica has responded promptly with another view of the cluster.
fn shows_disagreement(warning: &Warning) -> bool {
    match &warning.gap {
        Some(gap) => gap.cause == Cause::NotAReplica,
        None => warning.text.starts_with(UNSYNCED_NODE) && !warning.text.contains(SYNC_TIMED_OUT),
    }
}

fn depends_on_membership(warning: &Warning) -> bool {
    match (&warning.gap, warning.kind) {
        (Some(gap), _) => {
            matches!(
                gap.cause,
                Cause::Unsynced | Cause::NotAReplica | Cause::UnknownMembers | Cause::AbsentNodes
            )
        }
        (None, Kind::RangesUnavailable | Kind::ReplicationLag) => true,
        (None, _) => [UNSYNCED_NODE, UNSYNCED_PACKS, UNFETCHED_PUSHES]
            .iter()
            .any(|start| warning.text.starts_with(start)),
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::{
        Attempts, Cause, Duration, Instant, NodeId, RETRYING_MAX, Transitions, Warnings, are_transient,
    };
    use crate::gaps::{Days, Gap};

    fn node(name: &str) -> NodeId {
        name.parse().unwrap()
    }

    fn text(text: &str) -> Warnings {
        let mut warnings = Warnings::default();
        warnings.add(text.to_owned());
        warnings
    }

    fn gap(cause: Cause) -> Warnings {
        let mut warnings = Warnings::default();
        warnings.add_gaps([Gap::new(cause, Days::ALL)]);
        warnings
    }

    fn unreachable(mut warnings: Warnings, name: &str) -> Warnings {
        warnings.add_unreachable(&node(name));
        warnings
    }

    /// Whether the warnings cause a retry in a quiet cluster, and while the node `a` restarts.
    fn retries(warnings: &Warnings) -> [bool; 2] {
        let restart = Transitions::default();
        restart.on_withdrawal(&node("a"));

        [Transitions::default(), restart]
            .map(|transitions| are_transient(warnings, &transitions, Instant::now()))
    }

    #[tokio::test(start_paused = true)]
    async fn the_warnings_of_a_failed_read_repair_are_recognized() {
        let rejoined = "results may be missing entries from a node that rejoined";

        assert_eq!(retries(&text(&format!("{rejoined}: node `a` has just joined or left"))), [true, true]);
        assert_eq!(retries(&gap(Cause::NotAReplica)), [true, true]);
        for timeout in [
            format!("{rejoined}: pack sync timed out: deadline has elapsed"),
            "results may be missing packs of 2026-01-01 that node `a` wrote: pack sync timed out".to_owned(),
            "results may be missing recent entries that node `a` holds".to_owned(),
        ] {
            assert_eq!(retries(&text(&timeout)), [false, true], "{timeout}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn no_query_waits_for_a_failed_node_or_for_lost_data() {
        assert_eq!(retries(&unreachable(Warnings::default(), "a")), [false, true]);
        assert_eq!(retries(&unreachable(Warnings::default(), "b")), [false, false]);
        assert_eq!(retries(&gap(Cause::MissingPack)), [false, false]);
        assert_eq!(retries(&text("failed to read a pack")), [false, false]);

        let mut stand_in = unreachable(gap(Cause::NotAReplica), "b");
        assert_eq!(retries(&stand_in), [false, true]);
        stand_in.mark_ranges_unavailable();
        assert_eq!(retries(&stand_in), [false, false]);
    }

    #[tokio::test(start_paused = true)]
    async fn attempts_end_in_time() {
        let slow = Attempts::until(Instant::now() + Duration::from_secs(10));
        advance(Duration::from_secs(4)).await;
        assert!(slow.has_time());
        advance(Duration::from_secs(1)).await;
        assert!(!slow.has_time());

        let mut fast = Attempts::until(Instant::now() + 10 * RETRYING_MAX);
        let began = Instant::now();
        while fast.has_time() {
            fast.wait().await;
        }
        assert_eq!(began.elapsed().as_secs(), RETRYING_MAX.as_secs());
    }
}
