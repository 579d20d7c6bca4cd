//! Records when this node last stopped listing data for queries because another node's pack holds it.
//!
//! Before a query reads, every node lists what a replica may be missing: pushes in its heads, and packs that
//! it still has to announce. The lists are not taken at the same instant. A push can move from a node that is
//! asked late to one that was asked early, and then neither lists it. Such a move always includes a *handoff*
//! on the node that is asked late, so each node reports how long ago its last handoff was. If one may fall
//! within the round of requests, the querying node asks again.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use grapevine_base::runtime::exec::lock;
use tokio::time::Instant;

/// The most recent handoffs of this node. Each is recorded after the other node's pack exists, and before this node stops
/// listing the data.
#[derive(Debug, Default)]
pub(crate) struct Handoffs {
    of_pushes: Mutex<Option<Instant>>,
    of_packs: Mutex<Option<Instant>>,
    /// The first [`Moment::turn`](grapevine_querier::read_repair::Moment::turn) after the latest release of pushes whose pack
    /// this node does not index.
    unindexed_turn: AtomicU64,
}

impl Handoffs {
    /// Pushes are about to leave the heads, because another node's pack holds them.
    pub(crate) fn on_pushes(&self) {
        *lock(&self.of_pushes) = Some(Instant::now());
    }

    /// The same on a fallback replica, which does not index that pack. `turn` is the current one.
    pub(crate) fn on_unindexed_pushes(&self, turn: u64) {
        self.on_pushes();
        self.unindexed_turn.fetch_max(turn + 1, Ordering::SeqCst);
    }

    /// A pack is no longer announced, because a compaction has replaced it.
    pub(crate) fn on_pack(&self) {
        *lock(&self.of_packs) = Some(Instant::now());
    }

    /// Whether pushes that this node listed at `turn` may since have moved to a pack that it does not index.
    pub(crate) fn has_unindexed_since(&self, turn: u64) -> bool {
        self.unindexed_turn.load(Ordering::SeqCst) > turn
    }

    /// The time since the last handoff of a pack, or of pushes too. Call it after the list was taken.
    pub(crate) fn age(&self, with_pushes: bool) -> Duration {
        let of_pushes = lock(&self.of_pushes).filter(|_| with_pushes);
        of_pushes.max(*lock(&self.of_packs)).map_or(Duration::MAX, |at| at.elapsed())
    }
}

/// Whether a handoff of this age may have happened after a round began, if its report arrived `elapsed` into the round. The
/// two durations come from different clocks; an eighth covers the difference in their rates.
pub(crate) fn may_overlap(age: Duration, elapsed: Duration) -> bool {
    age <= elapsed + elapsed / 8
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Handoffs, may_overlap};

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn only_a_handoff_within_the_round_overlaps_it() {
        let handoffs = Handoffs::default();
        assert!(!may_overlap(handoffs.age(true), 1000 * SECOND));
        handoffs.on_pack();
        tokio::time::advance(8 * SECOND).await;
        handoffs.on_pushes();
        tokio::time::advance(2 * SECOND).await;
        assert_eq!([handoffs.age(true), handoffs.age(false)], [2 * SECOND, 10 * SECOND]);
        assert!(may_overlap(handoffs.age(true), 2 * SECOND));
        assert!(!may_overlap(handoffs.age(true), SECOND));
    }
}
