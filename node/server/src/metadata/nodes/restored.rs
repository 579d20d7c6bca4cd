//! What a restore of the whole cluster has brought back, and for which lost days that is everything.

use std::collections::BTreeMap;

use grapevine_base::state_file::StateFile;
use serde::{Deserialize, Serialize};

use super::NodeRecord;

pub(crate) const RESTORED_DAYS: StateFile<RestoredDays> = StateFile::json("cluster/restored.json", 16 << 20);

/// It is empty after a restore that was incomplete, or limited to one tenant.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct RestoredDays {
    /// The lines of each restored day in the snapshot of each node.
    pub(crate) lines: BTreeMap<String, BTreeMap<i32, u64>>,
    /// The day of the newest snapshot. The earlier days had ended by then.
    pub(crate) taken_on: i32,
    /// Whether the restore was incomplete.
    pub(crate) is_partial: bool,
    /// The last day that it was to bring back, whether or not it was complete.
    pub(crate) last_day: Option<i32>,
}

impl RestoredDays {
    /// Whether the snapshots have all that a node had of a day when it lost its disk.
    pub(crate) fn repairs(&self, node: &str, record: &NodeRecord, day: i32) -> bool {
        match (&record.backed_up_lines, self.lines.get(node)) {
            (Some(before), Some(restored)) => {
                before.get(&day).is_some_and(|lines| restored.get(&day) >= Some(lines))
            }
            _ => self.has_whole_day(day),
        }
    }

    /// Whether the snapshots have a day, and were taken after its end.
    pub(crate) fn has_whole_day(&self, day: i32) -> bool {
        day < self.taken_on && self.lines.values().any(|days| days.contains_key(&day))
    }
}

#[cfg(test)]
mod tests {
    use super::{NodeRecord, RestoredDays};

    #[test]
    fn a_day_is_repaired_only_by_a_snapshot_that_has_all_its_lines() {
        let restored = RestoredDays {
            lines: [("a".to_owned(), [(1, 10), (2, 10), (3, 10)].into())].into(),
            taken_on: 3,
            ..RestoredDays::default()
        };
        let repaired = |backed_up_lines| {
            let record = NodeRecord { backed_up_lines, ..NodeRecord::default() };
            Vec::from_iter((0..5).filter(|day| restored.repairs("a", &record, *day)))
        };

        assert_eq!(repaired(None), [1, 2]);
        // Day 1 has grown since the last backup, and day 2 since the restored one.
        assert_eq!(repaired(Some([(0, 10), (2, 11), (3, 10)].into())), [3]);
    }
}
