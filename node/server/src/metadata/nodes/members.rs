//! Draws conclusions from the records of all members: which settings differ, and which nodes need help. It does no I/O.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use grapevine_gossip::ring::NodeId;

use super::NodeRecord;
use super::copies::OverlapCache;

/// The records of the cluster's members, including this node. Nodes of older releases have none.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Members {
    pub(crate) records: BTreeMap<NodeId, NodeRecord>,
    /// The members that are down, or have not published a record since they started.
    pub(crate) unconfirmed: BTreeSet<NodeId>,
    /// Whether every member has a record here.
    pub(crate) is_complete: bool,
    /// The nodes that have dropped out of the ring. They may only be cut off, so they are in `records` until they are dismissed.
    pub(crate) forgotten: BTreeSet<NodeId>,
    /// Those of them whose lines the members have copied again, so that a later loss does not add to theirs.
    pub(crate) replaced: BTreeSet<NodeId>,
    /// The former members that lacked days. The nodes that took over from them may lack those days without knowing it.
    pub(crate) departed: BTreeMap<NodeId, NodeRecord>,
    /// The number of nodes in the ring.
    pub(crate) size: usize,
    pub(crate) replication_factor: usize,
    pub(crate) overlaps: OverlapCache,
}

impl Members {
    /// The distinct values among the nodes other than `me`.
    pub(crate) fn of_others<T: Clone + PartialEq>(
        &self,
        me: &NodeId,
        value: impl Fn(&NodeRecord) -> &T,
    ) -> Vec<T> {
        let mut values: Vec<T> = Vec::new();
        for (_, record) in self.records.iter().filter(|(node, _)| *node != me) {
            if !values.contains(value(record)) {
                values.push(value(record).clone());
            }
        }
        values
    }

    /// The records of the nodes that have neither left nor been forgotten.
    pub(crate) fn current(&self) -> impl Iterator<Item = (&NodeId, &NodeRecord)> {
        self.records.iter().filter(|(node, record)| !record.has_left && !self.forgotten.contains(*node))
    }

    /// Those of them that are up, so that their records are current.
    pub(crate) fn running(&self) -> impl Iterator<Item = (&NodeId, &NodeRecord)> {
        self.current().filter(|(node, _)| !self.unconfirmed.contains(*node))
    }

    /// The running nodes that could take over the notifications but have no receivers, if another node has some.
    pub(crate) fn without_receivers(&self) -> Vec<&str> {
        let is_wanted = self.records.values().any(|record| record.has_receivers && !record.has_left);
        let lacking = self
            .running()
            .filter(|(_, record)| is_wanted && record.settings.evaluates_rules && !record.has_receivers);

        lacking.map(|(node, _)| node.as_str()).collect()
    }

    /// Each cluster-wide setting that differs, with the nodes that do not have its most common value.
    pub(crate) fn differences(&self) -> BTreeMap<&str, Vec<&str>> {
        let records = || self.records.iter();
        let names: BTreeSet<&String> =
            records().flat_map(|(_, record)| record.settings.hashes.keys()).collect();
        let mut found: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for name in names {
            found.insert(
                name,
                outliers(records().map(|(node, record)| (node, record.settings.hashes.get(name)))),
            );
        }
        let with_files = records().filter_map(|(node, record)| Some((node, record.file_groups.as_ref()?)));
        found.insert("rules.directory", outliers(with_files));
        found.retain(|_, nodes| !nodes.is_empty());
        found
    }

    /// Whether a node is live, and may have no room for the result of a compaction. That can hold streams
    /// which the node has yet to fetch. `day` is `None` for a day of which no copies wait.
    pub(crate) fn needs_room(&self, node: &NodeId, day: Option<i32>) -> bool {
        let record = self.records.get(node).filter(|_| !self.unconfirmed.contains(node));
        record.is_some_and(|record| {
            record.needs_room
                || record.is_syncing
                || day.is_some_and(|day| record.waiting.days.contains(&day))
        })
    }

    /// Whether a node has evicted a day that at least half of the other nodes still store.
    pub(crate) fn evicts_before_others(&self, node: &NodeId) -> bool {
        let others = || self.current().filter(|(other, _)| *other != node);
        let is_still_stored = |day: &i32| {
            let storing = others().filter(|(_, record)| record.stored_days.contains(day)).count();
            2 * storing >= others().count() || injected::is("blames-zones-for-evictions")
        };

        self.records.get(node).is_some_and(|record| record.evicted_days.iter().any(is_still_stored))
    }

    /// The live nodes that reject pushes, as long as every stream has a replica that can flush for them.
    pub(crate) fn relieved_of_flushing(&self) -> BTreeSet<NodeId> {
        let full =
            self.records.iter().filter(|(node, record)| record.is_full && !self.unconfirmed.contains(*node));
        let full: BTreeSet<NodeId> = full.map(|(node, _)| node.clone()).collect();

        if full.len() + self.unconfirmed.len() < self.replication_factor.min(self.size) {
            full
        } else {
            BTreeSet::new()
        }
    }

    /// The nodes outside this node's ring that a running member still expects to boot.
    pub(crate) fn awaited_by_others(&self) -> impl Iterator<Item = &NodeId> {
        let is_running = |node: &NodeId| !self.unconfirmed.contains(node) && !self.forgotten.contains(node);
        let has_left = |node: &NodeId| self.records.get(node).is_some_and(|record| record.has_left);

        self.forgotten.difference(&self.replaced).filter(move |absent| {
            !has_left(absent)
                && self
                    .records
                    .iter()
                    .any(|(node, record)| is_running(node) && record.awaited.contains(absent.as_str()))
        })
    }

    /// The nodes that were left out of a restore of the whole cluster.
    pub(crate) fn unrestored(&self) -> Vec<&str> {
        let is_awaited = |(node, record): &(&NodeId, &NodeRecord)| {
            self.records
                .values()
                .any(|other| other.awaited_restores.get(node.as_str()) == Some(&record.restore_id))
        };
        self.records.iter().filter(is_awaited).map(|(node, _)| node.as_str()).collect()
    }
}

/// The nodes outside the largest group with equal values.
fn outliers<'a, T: Ord>(values: impl Iterator<Item = (&'a NodeId, T)>) -> Vec<&'a str> {
    let mut groups: BTreeMap<T, Vec<&str>> = BTreeMap::new();
    values.for_each(|(node, value)| groups.entry(value).or_default().push(node.as_str()));
    let mut groups: Vec<Vec<&str>> = groups.into_values().collect();
    groups.sort_by_key(|nodes| (Reverse(nodes.len()), nodes[0]));
    groups.into_iter().skip(1).flatten().collect()
}

#[cfg(test)]
mod tests {
    use crate::metadata::nodes::copies::tests::{name, nine};

    #[test]
    fn a_node_evicts_before_the_others_only_while_half_of_them_store_the_day() {
        for (evicting, expected) in [(0, false), (1, true), (5, true), (6, false), (9, false)] {
            let mut members = nine();
            for record in members.records.values_mut().take(evicting) {
                record.evicted_days = std::mem::take(&mut record.stored_days);
            }

            assert_eq!(members.evicts_before_others(&name(0)), expected, "{evicting} nodes evict");
        }
    }
}
