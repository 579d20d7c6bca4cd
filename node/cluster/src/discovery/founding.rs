//! Decides when nodes that see no ring may found one. It does no I/O.
//!
//! Two rings with the same key merge when they meet, but until then each returns incomplete results without a warning.
//! A ring is therefore founded only by a majority of the listed nodes. While a DNS record grows, only the first node in it
//! can find itself alone, and all later nodes find that one.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::Instant;

/// How long a majority waits for the remaining nodes, which may have a ring already.
const MINORITY_WAIT: Duration = Duration::from_secs(20);
/// The maximum number of names and addresses in a message.
const REPORTED_MAX: usize = 5;

/// The state of the nodes that `cluster.peers` lists.
#[derive(Debug, Default)]
pub(super) struct Census {
    /// The addresses of live nodes, including this one.
    pub(super) reached: BTreeSet<SocketAddr>,
    pub(super) unreached: BTreeSet<SocketAddr>,
    /// An error for each name without an address. Each counts as one node.
    pub(super) unresolved: Vec<String>,
}

#[derive(Debug, Default)]
pub(super) struct Founding {
    /// `cluster.expected_nodes`.
    expected: usize,
    majority_since: Option<Instant>,
}

impl Founding {
    pub(super) fn new(expected: usize) -> Self {
        Founding { expected, majority_since: None }
    }

    /// Why no ring may be founded now, or `None` if one may.
    pub(super) fn obstacle(&mut self, now: Instant, census: &Census) -> Option<String> {
        let missing = census.unreached.len() + census.unresolved.len();
        self.majority_since = (census.reached.len() > missing).then(|| self.majority_since.unwrap_or(now));
        if self.majority_since.is_some_and(|since| missing == 0 || now >= since + MINORITY_WAIT) {
            let (reached, expected) = (census.reached.len(), self.expected);
            return (reached < expected).then(|| {
                format!("waiting for more nodes: found {reached}, but `cluster.expected_nodes` is {expected}")
            });
        }
        let unreached = census.unreached.iter().map(|address| format!("failed to reach {address}"));
        let reasons: Vec<String> =
            census.unresolved.iter().cloned().chain(unreached).take(REPORTED_MAX).collect();
        let advice = match census.unreached.is_empty() {
            true => "check that DNS also lists nodes that are not ready",
            false => "check that the nodes run, have the same cluster key, and are reachable over UDP",
        };
        Some(format!("waiting for the nodes of `cluster.peers`: {}; {advice}", reasons.join(", ")))
    }
}

#[cfg(test)]
mod tests {
    use super::{Census, Founding, Instant, MINORITY_WAIT, SocketAddr};

    /// Whether a ring may be founded immediately, and after the wait.
    fn may_found(reached: u16, unreached: u16, unresolved: usize) -> [bool; 2] {
        let addresses = |count| (0..count).map(|port| SocketAddr::from(([10, 0, 0, 1], port))).collect();
        let unresolved = vec![String::new(); unresolved];
        let census = Census { reached: addresses(reached), unreached: addresses(unreached), unresolved };
        let (now, mut founding) = (Instant::now(), Founding::default());
        [now, now + MINORITY_WAIT].map(|now| founding.obstacle(now, &census).is_none())
    }

    #[test]
    fn all_nodes_found_a_ring_immediately_a_majority_later_and_others_never() {
        assert_eq!([may_found(1, 0, 0), may_found(3, 0, 0)], [[true, true]; 2]);
        assert_eq!([may_found(2, 1, 0), may_found(2, 0, 1)], [[false, true]; 2]);
        assert_eq!([may_found(0, 0, 1), may_found(1, 1, 0), may_found(2, 1, 1)], [[false, false]; 3]);
    }

    #[test]
    fn fewer_nodes_than_expected_never_found_a_ring() {
        let census = Census {
            reached: [1, 2].map(|port| SocketAddr::from(([10, 0, 0, 1], port))).into(),
            ..Census::default()
        };
        assert_eq!(Founding::new(2).obstacle(Instant::now(), &census), None);
        assert!(Founding::new(3).obstacle(Instant::now(), &census).unwrap().contains("found 2"));
    }
}
