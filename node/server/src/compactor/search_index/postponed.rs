//! Lets compaction go first when past days are imported, so that their lines are not indexed twice.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use grapevine_base::runtime::exec::lock;
use grapevine_storage::index::{Day, PackId, PackRecord};

use super::TEXT_BYTES_MIN;
use crate::compactor::compaction::{Candidate, is_over, plan, without_finished};

/// The packs that have waited for a round. None waits twice, because compaction may be paused or plan differently.
#[derive(Debug, Default)]
pub(crate) struct PostponedPacks(Mutex<BTreeSet<PackId>>);

impl PostponedPacks {
    /// Returns the packs that this round should skip.
    pub(super) fn select<'a>(
        &self,
        packs: impl Iterator<Item = (PackId, &'a PackRecord)>,
        now: i64,
    ) -> BTreeSet<PackId> {
        let mut days: BTreeMap<Day, Vec<Candidate>> = BTreeMap::new();
        for (id, record) in packs {
            let day = Day::of(record.first_ts);
            if is_over(day, now) && record.text_bytes >= TEXT_BYTES_MIN {
                let pack = Candidate {
                    id,
                    record: record.clone(),
                    streams: BTreeSet::new(),
                    live_bytes: record.bytes,
                };
                days.entry(day).or_default().push(pack);
            }
        }

        let batches = days.into_values().flat_map(|packs| plan(without_finished(packs, false), true));
        let sources: BTreeSet<PackId> = batches.flatten().map(|pack| pack.id).collect();
        let waited = std::mem::replace(&mut *lock(&self.0), sources.clone());

        &sources - &waited
    }
}

#[cfg(test)]
mod tests {
    use super::{PostponedPacks, TEXT_BYTES_MIN};
    use crate::compactor::compaction::tests::pack;

    #[test]
    fn only_the_small_packs_of_a_past_day_wait_and_only_once() {
        let mut packs = [pack(1, "a", 10), pack(2, "a", 10), pack(3, "a", 100), pack(4, "b", 10)];
        packs.iter_mut().for_each(|pack| pack.record.text_bytes = TEXT_BYTES_MIN);

        let postponed = PostponedPacks::default();
        let round = |now| {
            let skipped = postponed.select(packs.iter().map(|pack| (pack.id, &pack.record)), now);
            Vec::from_iter(skipped.iter().map(|id| id.0))
        };

        assert_eq!([0, i64::MAX, i64::MAX].map(round), [vec![], vec![1, 2], vec![]]);
    }
}
