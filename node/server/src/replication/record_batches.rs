//! Saves the records of other nodes in batches.
//!
//! All records are one file, and a join changes the record of every node. Each node would otherwise rewrite that file once for
//! each member. This node's own record, a new member, and whatever a warning about lost lines rests on are saved at once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use grapevine_gossip::rpc::Method;
use tokio::time::sleep;

use super::metadata::maps::ReplicatedMap;
use crate::metadata::nodes::{NodeRecord, StoredRecord};
use crate::metadata::saved::{Entry, Name, Store, quota};

/// The longest time for which a routine change is only in memory. After a crash, the next sync brings it back.
const SAVE_INTERVAL: Duration = Duration::from_secs(30);

/// The records, as other nodes sync them.
#[derive(Debug)]
pub(crate) struct RecordBatches {
    pub(crate) store: Arc<Store<StoredRecord>>,
    pub(crate) own_key: Name,
}

impl ReplicatedMap for RecordBatches {
    type Key = Name;
    type Value = StoredRecord;

    const SYNC_METHOD: Method = StoredRecord::SYNC_METHOD;
    const NAME: &'static str = StoredRecord::PLURAL;
    const IS_CACHE: bool = true;

    fn entry_bytes(name: &Name, value: &StoredRecord) -> usize {
        quota::bytes(name, value)
    }

    fn snapshot(&self) -> Arc<BTreeMap<Name, StoredRecord>> {
        self.store.known()
    }

    async fn merge(&self, entries: Vec<(Name, StoredRecord)>) -> Result<()> {
        let known = self.store.known();
        let has_data = |node: &String| {
            let record = node.parse().ok().and_then(|node| known.get(&StoredRecord::key(&node))?.parse());
            record.is_some_and(|record| {
                record.has_shared_store || !record.stored_days.is_empty() || record.lacks_days()
            })
        };
        let essence = |record: &StoredRecord| record.parse().map(|record| without_routine(record, &has_data));
        let is_urgent = |name: &Name, old: &StoredRecord, new: &StoredRecord| {
            *name == self.own_key || essence(old) != essence(new)
        };

        Ok(self.store.learn_unsaved(entries, is_urgent).await?)
    }
}

impl RecordBatches {
    /// Runs until it is dropped.
    pub(crate) async fn keep_saving(&self) {
        loop {
            sleep(SAVE_INTERVAL).await;
            self.store.save().await;
        }
    }
}

/// Clears the fields that change on all nodes when one joins, leaves or restarts. Any other field, also a future one, is urgent.
fn without_routine(mut record: NodeRecord, has_data: &dyn Fn(&String) -> bool) -> NodeRecord {
    // A new node counts as forgotten wherever another node's roster arrives before its gossip.
    record.forgotten_on.retain(|node, _| has_data(node));
    record.stands_in_for.retain(has_data);

    NodeRecord {
        incarnation: 0,
        absent_since: BTreeMap::new(),
        ranges: None,
        temporary_ranges: Vec::new(),
        former_ranges: Vec::new(),
        is_syncing: false,
        needs_room: false,
        roster: BTreeSet::new(),
        ..record
    }
}

#[cfg(test)]
mod tests {
    use grapevine_base::runtime::env::Env;

    use super::{Arc, NodeRecord, RecordBatches, ReplicatedMap, Store, StoredRecord};

    #[tokio::test]
    async fn only_the_routine_changes_of_other_nodes_wait_for_a_batch() {
        let dir = tempfile::tempdir().unwrap();
        let key = |name: &str| StoredRecord::key(&name.parse().unwrap());
        let store = Arc::new(Store::open(Env::system(dir.path().to_owned())).await.unwrap());
        let batches = RecordBatches { store, own_key: key("me") };

        let saved = |name: &str| Store::<StoredRecord>::read_blocking(dir.path()).unwrap()[&key(name)].at;
        let learn = async |name: &str, at: i64, record: NodeRecord| {
            let record = StoredRecord { at, json: serde_json::to_string(&record).unwrap() };
            batches.merge(vec![(key(name), record)]).await.unwrap();

            assert_eq!(batches.snapshot()[&key(name)].at, at);
            saved(name)
        };
        let moved = |last: u64| NodeRecord { ranges: Some(vec![(0, last)]), ..NodeRecord::default() };

        assert_eq!(learn("other", 1, moved(1)).await, 1, "a new member");
        assert_eq!(learn("other", 2, moved(2)).await, 1);
        batches.store.save().await;
        assert_eq!(saved("other"), 2);

        assert_eq!(learn("other", 3, NodeRecord { evicted_days: [7].into(), ..moved(2) }).await, 3);

        let lacking = |node: &str| NodeRecord { forgotten_on: [(node.to_owned(), 7)].into(), ..moved(1) };
        assert_eq!(learn("third", 1, moved(1)).await, 1);
        assert_eq!(learn("third", 2, lacking("joining")).await, 1);
        assert_eq!(learn("third", 3, lacking("other")).await, 3);

        assert_eq!(learn("me", 1, moved(1)).await, 1);
        assert_eq!(learn("me", 2, moved(2)).await, 2);
    }
}
