//! The table of all exemptions from the invariants. Each has the sentence of the manual that allows it.

use std::cell::RefCell;
use std::collections::BTreeSet;

macro_rules! exemptions {
    ($($(#[$effect:meta])+ $name:ident: $page:literal, $sentence:literal;)+) => {
        /// A situation in which a check does not apply.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub(super) enum Exemption {
            $($(#[$effect])+ $name,)+
        }

        /// The page and the sentence of each exemption, in the order of the variants.
        const SOURCES: &[(&str, &str)] = &[$(($page, $sentence),)+];
    };
}

exemptions! {
    // `Completeness`, `LossReporting` and `Durability`: a line may be missing without a warning that reports a gap.

    /// `node_unreachable` is enough for a recent line that only the named nodes may have acknowledged.
    AcknowledgedAlone: "durability.md", "only recent pushes that no other node acknowledged can be missing";
    /// A line that was pushed late may be missing while a node is forgotten.
    ForgottenNode: "durability.md", "They can miss late lines and delete requests that only that node has accepted.";
    /// A line has expired, or its whole day is evicted.
    ExpiredOrEvicted: "durability.md", "Queries do not warn about days that have expired or that all nodes have evicted.";
    /// The operator has accepted the loss.
    AcceptedLoss: "durability.md", "They also do not warn about a loss that you accepted";
    /// No node remembers the lost lines or the delete requests.
    AllDisksLost: "durability.md", "If all nodes lose their disks at once, no record of the logs is left.";
    /// Faults have destroyed as many copies of a recent line as its push was promised, and no pack or intact WAL has it.
    AllWalsLost: "durability.md", "If all nodes that had a push lose it from their write-ahead logs at once, the warning ends";
    /// A clone may have accepted the line while its original was down.
    AcceptedByClone: "durability.md", "The cluster misses the pushes that an isolated copy of a node accepted.";
    /// A virtual machine that had the last copy was reverted.
    RevertedDisk: "durability.md", "A node that is reverted to a disk image cannot know what it has lost.";
    /// Results are not checked while a site that has lost all its disks runs without its share.
    UnknownShare: "storage.md", "A new node would otherwise mistake the empty mount point for a new store.";
    /// A site that has lost all its disks neither reads nor deletes in a store that is no longer configured.
    UnknownPreviousStore: "storage.md", "Only the data directory records the previous store";

    // `Deletion`: a deleted line may be returned or stored.

    /// Another node has accepted the request, and the queried node may have had no contact with one that has it.
    RequestNotReceived: "durability.md", "A change reaches live nodes at once, and the others when they return.";
    /// Only forgotten nodes have the request, and the queried node is not in a minority.
    RequestOnForgottenNode: "durability.md", "They can miss late lines and delete requests that only that node has accepted.";
    /// The result warns that the request is held.
    HeldRequest: "durability.md", "If it could then delete such newer lines, queries warn";

    // `Availability`: a result that warns may lack a line of which a copy is reachable.

    /// Requests fail at random, or the site has changed in the last minute.
    UnsteadySite: "durability.md", "If data may be missing, a query returns what is available with status 200";
    /// The other side of a partition has accepted the line, and has stored it in a share.
    BehindPartition: "durability.md", "Queries warn, and miss the other side's entries until the network is repaired.";
    /// No replica of a stream may be complete, and the query is a metric query.
    MetricFromOneReplica: "durability.md", "a metric query counts only one replica";
    /// The line is only in a share, its replicas may all be away, and a disk has no room for an index entry.
    NoRoomToIndex: "durability.md", "To read the shared packs of absent replicas, a node needs disk space to index them.";
    /// The reachable packs with the line were replaced by one in an unreachable share.
    ReplacedPack: "durability.md", "A query never falls back to a replaced pack, which may contain deleted lines.";

    // `Replication`, `NoSurplusCopies`, `Quiet`, `NoFalseAlarm` and `Backups`.

    /// After a loss or an eviction, findings may stay. So may warnings about the affected days, whose copies are not counted.
    AfterLoss: "storage.md", "Damage that remains appears in `grapevine doctor`, and queries warn about it.";
    /// Near a disk limit, findings may stay, and the number of copies is not checked.
    NoRoomForCopies: "storage.md", "Near a disk limit, compaction and copies from other nodes wait for room.";
    /// A backup that ran while data moved need not have every line.
    BackupDuringMove: "backup.md", "If a node joined or left meanwhile, repeat the runs";
}

/// The exemptions that a run has used.
#[derive(Debug, Default)]
pub(super) struct Exemptions(RefCell<BTreeSet<Exemption>>);

impl Exemptions {
    pub(super) fn record(&self, exemption: Exemption) {
        self.0.borrow_mut().insert(exemption);
    }

    /// Returns `applies`, and records the exemption if it does.
    pub(super) fn allow(&self, exemption: Exemption, applies: bool) -> bool {
        if applies {
            self.record(exemption);
        }
        applies
    }

    pub(super) fn used(&self) -> Vec<Exemption> {
        self.0.borrow().iter().copied().collect()
    }
}

impl Exemption {
    pub(super) fn describe(self) -> String {
        let (page, sentence) = SOURCES[self as usize];

        format!("the run has used the exemption {self:?}; {page} says: {sentence}")
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::SOURCES;

    #[test]
    fn the_manual_has_the_sentence_of_each_exemption() {
        let manual = Path::new(env!("CARGO_MANIFEST_DIR")).join("../node/manual");
        let is_missing = |(page, sentence): &&(&str, &str)| {
            let text = std::fs::read_to_string(manual.join(page)).unwrap();
            !Vec::from_iter(text.split_whitespace()).join(" ").contains(sentence)
        };

        let missing = Vec::from_iter(SOURCES.iter().filter(is_missing));
        assert!(missing.is_empty(), "update these quotes, or remove their exemptions: {missing:#?}");
    }
}
