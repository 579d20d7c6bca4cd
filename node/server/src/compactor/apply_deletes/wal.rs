//! Decides when the lines of a delete request have left the WAL. This state machine does no I/O.
//!
//! A segment keeps the text of flushed lines until it is closed and all its other lines are flushed too.

/// Lines whose primary is another node also keep a segment. All nodes therefore flush in their first two rounds: by the
/// second, the others have closed their segments.
const CLUSTER_FLUSHES: u8 = 2;
/// After this many rounds, a replica flushes its heads itself. A primary that has erased their lines has no pack to announce.
const PRIMARY_ROUNDS: u8 = 4;

/// The segments for which one request waits. The methods get those in its time range, oldest first.
#[derive(Debug, Default)]
pub(super) struct WalProgress {
    rounds: u8,
    /// Later segments have only other lines of that time, which may keep arriving.
    last_segment: Option<u64>,
}

impl WalProgress {
    /// Begins a round, and returns whether the node must flush.
    pub(super) fn begin_round(&mut self, segments: &[u64], is_in_heads: bool, is_cluster: bool) -> bool {
        if self.rounds == 0 || is_in_heads {
            self.last_segment = segments.last().copied();
        }
        self.rounds = self.rounds.saturating_add(1);

        self.is_pending(segments) || (is_cluster && self.rounds <= CLUSTER_FLUSHES)
    }

    pub(super) fn has_waited_for_primaries(&self) -> bool {
        self.rounds > PRIMARY_ROUNDS
    }

    pub(super) fn is_pending(&self, segments: &[u64]) -> bool {
        segments.first().is_some_and(|oldest| Some(*oldest) <= self.last_segment)
    }
}

#[cfg(test)]
mod tests {
    use super::WalProgress;

    #[test]
    fn later_segments_count_only_if_heads_may_have_matching_lines() {
        let mut progress = WalProgress::default();

        assert!(progress.begin_round(&[1, 2], false, false));
        assert!(progress.is_pending(&[2, 3]));
        assert!(!progress.begin_round(&[3], false, false));
        assert!(progress.begin_round(&[3], true, false));
    }

    #[test]
    fn a_node_without_such_segments_flushes_only_for_other_nodes() {
        for is_cluster in [false, true] {
            let mut progress = WalProgress::default();
            let flushes = [(); 3].map(|()| progress.begin_round(&[], false, is_cluster));

            assert_eq!(flushes, [is_cluster, is_cluster, false]);
        }
    }
}
