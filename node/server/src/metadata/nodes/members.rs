//! Draws conclusions from the records of all members: which settings differ, and which days lack copies. It does no I/O.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use grapevine_gossip::ring::NodeId;
use grapevine_storage::index::{Day, TimeRange};

use super::NodeRecord;

/// The records of the cluster's members, including this node. Nodes of older releases have none.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Members {
    pub(crate) records: BTreeMap<NodeId, NodeRecord>,
    /// The members that are down, or have not published a record since they started.
    pub(crate) unconfirmed: BTreeSet<NodeId>,
    /// Whether every member that publishes a record has one here.
    pub(crate) is_complete: bool,
    /// Whether any member runs a release without records, so that nothing is known about it.
    pub(crate) has_older_release: bool,
    /// The number of copies of each line.
    pub(crate) copies: usize,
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

    /// Whether a live node among these has asked to pause compaction.
    pub(crate) fn any_needs_room<'a>(&self, mut nodes: impl Iterator<Item = &'a NodeId>) -> bool {
        nodes.any(|node| {
            !self.unconfirmed.contains(node) && self.records.get(node).is_some_and(|record| record.needs_room)
        })
    }

    /// The live nodes that reject pushes, as long as every stream has a replica that can flush for them.
    pub(crate) fn relieved_of_flushing(&self) -> BTreeSet<NodeId> {
        let full =
            self.records.iter().filter(|(node, record)| record.is_full && !self.unconfirmed.contains(*node));
        let full: BTreeSet<NodeId> = full.map(|(node, _)| node.clone()).collect();
        if !self.has_older_release && full.len() + self.unconfirmed.len() < self.copies {
            full
        } else {
            BTreeSet::new()
        }
    }

    /// The nodes that lack days of a range which are still stored, starting with the one that has evicted the latest day.
    pub(crate) fn evicted_by(&self, range: TimeRange) -> Vec<NodeId> {
        let latest = |record: &NodeRecord| {
            within(&record.evicted_days, range).filter(|day| self.is_stored(*day)).max()
        };
        let nodes = self.records.iter().filter_map(|(node, record)| Some((Reverse(latest(record)?), node)));
        nodes.collect::<BTreeSet<_>>().into_iter().map(|(_, node)| node.clone()).collect()
    }

    /// Warns about the days of a range that `reader` returns only in part. A day that all nodes have evicted is simply gone.
    pub(crate) fn eviction_warning(&self, reader: &NodeId, range: TimeRange) -> Option<String> {
        let own = &self.records.get(reader)?.evicted_days;
        let mut days: BTreeSet<i32> =
            self.records.values().flat_map(|record| within(&record.evicted_days, range)).collect();
        // If all replicas have evicted a day, a node that takes their ranges over lacks it too.
        days.retain(|day| self.is_stored(*day) && (own.contains(day) || !self.is_replicated(*day)));
        Some(format!(
            "some nodes have evicted {} to free disk space; results may be missing entries of that time",
            describe(&days)?
        ))
    }

    /// Warns about the days of a range that were on lost disks, if so many nodes lack them that no copy may be left.
    pub(crate) fn loss_warning(&self, range: TimeRange) -> Option<String> {
        let mut days: BTreeSet<i32> =
            self.records.values().flat_map(|record| within(&record.lost_days, range)).collect();
        days.retain(|day| !self.is_replicated(*day));
        let nodes: BTreeSet<&str> =
            days.iter().flat_map(|day| self.lacking(*day)).map(NodeId::as_str).collect();
        Some(format!(
            "entries of {} may be missing, because `{}` lost their data at the same time; restore those days from a backup",
            describe(&days)?,
            Vec::from_iter(nodes).join("`, `")
        ))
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

    pub(crate) fn restore_warning(&self) -> Option<String> {
        let nodes = self.unrestored().join("`, `");
        (!nodes.is_empty()).then(|| {
            format!("restored entries may be missing, because the cluster was restored without `{nodes}`")
        })
    }

    /// Whether too few nodes lack a day to include all replicas of a line.
    pub(crate) fn is_replicated(&self, day: i32) -> bool {
        self.lacking(day).count() < self.copies
    }

    /// Whether every line of a day is sure to have a copy on a live node.
    pub(crate) fn has_copy_of(&self, day: i32) -> bool {
        self.lacking(day).chain(&self.unconfirmed).collect::<BTreeSet<_>>().len() < self.copies
    }

    fn is_stored(&self, day: i32) -> bool {
        self.has_older_release || self.records.values().any(|record| record.stored_days.contains(&day))
    }

    fn lacking(&self, day: i32) -> impl Iterator<Item = &NodeId> {
        let lacks =
            move |record: &NodeRecord| record.evicted_days.contains(&day) || record.lost_days.contains(&day);
        self.records.iter().filter(move |(_, record)| lacks(record)).map(|(node, _)| node)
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

fn within(days: &BTreeSet<i32>, range: TimeRange) -> impl Iterator<Item = i32> {
    days.range(Day::of(range.first).0..).copied().take_while(move |day| *day <= Day::of(range.last).0)
}

fn describe(days: &BTreeSet<i32>) -> Option<String> {
    let (first, last) = (Day(*days.first()?), Day(*days.last()?));
    Some(if first == last { first.to_string() } else { format!("{first} to {last}") })
}
