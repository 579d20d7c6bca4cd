//! Notices duplicate packs that their primary does not compact, so that a replica can do so itself.
//!
//! A primary that has compacted a pack and then split the result ignores that pack for good. A replica that was down
//! meanwhile still has it, and receives a part that does not name it as a source.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use grapevine_base::runtime::exec::lock;
use grapevine_storage::index::Day;
use tokio::time::Instant;

/// Two rounds of compaction. If the primary is only busy, both nodes write the same pack.
const WAIT: Duration = Duration::from_secs(120);

/// For each day, a hash of the duplicates that this node leaves to others, and when it first saw them.
#[derive(Debug, Default)]
pub(crate) struct OverdueDuplicates(Mutex<BTreeMap<Day, (u64, Instant)>>);

impl OverdueDuplicates {
    /// Records the current duplicates of a day. Any change restarts the wait.
    pub(super) fn observe(&self, day: Day, hash: Option<u64>) {
        let mut days = lock(&self.0);
        let unchanged = days.remove(&day).filter(|(before, _)| Some(*before) == hash);

        days.extend(hash.map(|hash| (day, unchanged.unwrap_or((hash, Instant::now())))));
    }

    /// Whether the wait has ended, or `None` if the day has no such duplicates.
    pub(super) fn is_due(&self, day: Day) -> Option<bool> {
        lock(&self.0).get(&day).map(|(_, since)| since.elapsed() >= WAIT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_unchanged_duplicates_become_due() {
        let overdue = OverdueDuplicates::default();
        let days = [Day(1), Day(2), Day(3)];
        days.iter().for_each(|day| overdue.observe(*day, Some(7)));

        tokio::time::advance(WAIT).await;
        days.iter().zip([Some(7), Some(8), None]).for_each(|(day, hash)| overdue.observe(*day, hash));

        assert_eq!(days.map(|day| overdue.is_due(day)), [Some(true), Some(false), None]);
    }
}
