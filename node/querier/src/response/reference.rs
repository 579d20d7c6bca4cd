//! Generates the reference of query warnings. A kind or a cause without an entry does not compile.

use grapevine_test_support::assert_current;
use serde_json::json;

use super::warnings::Kind;
use crate::gaps::Cause;

const INTRODUCTION: &str = "# Query warnings

A query that may lack lines says why in `warnings` and [`warningDetails`](durability.md#partial-results).
If a warning lasts, `grapevine doctor` names the cause and the command that helps. This page is generated from the code.

## Kinds

Grafana's alert rules accept `node_unreachable`, `missing_node` and `minority`, and fail on all other kinds.

| `kind` | Meaning |
| --- | --- |
";

const CAUSES: &str = "
## Causes

An `incomplete` warning about a known gap in the stored logs also has a `cause`, a `tenant`, a `firstDay` and a `lastDay`.
The days are in UTC, and `null` stands for no limit. Queries of other tenants and days do not get the warning.

| `cause` | Meaning |
| --- | --- |
";

/// Formats a row for each variant that has a text.
macro_rules! rows {
    ($type:ident: $($variant:ident => $text:literal,)*) => {
        [$($type::$variant),*].map(|value| match match value { $($type::$variant => $text),* } {
            "" => String::new(),
            text => format!("| `{}` | {text} |\n", json!(value).as_str().unwrap()),
        }).concat()
    };
}

#[test]
fn the_warning_reference_is_current() {
    let kinds = rows! { Kind:
        NodeUnreachable => "A node is unreachable, but its streams were read from other replicas. Recent pushes that only \
            unreachable nodes acknowledged can be missing.",
        RangesUnavailable => "So many nodes are unreachable that some streams had no replica to read from. Start them.",
        MissingNode => "A node has dropped out of the ring. The result can lack the entries that it acknowledged alone. \
            Start it, or run `grapevine cluster forget NAME`.",
        Minority => "At least half of the nodes have dropped out of this node's ring. If they are running, the result can \
            lack their entries and include deleted ones. Reconnect them, or run `grapevine cluster forget NAME` for each \
            lost one.",
        Incomplete => "Stored logs have a [gap](#causes), a read has failed, a delete request is held, a node must be \
            upgraded, the baseline of a comparison is not stored, the history of [new errors](errors.md) cannot be read, or \
            the result was truncated.",
        ReplicationLag => "Recent pushes may not have reached the replica that was read. Repeat the query.",
        DuplicateNode => "A node runs at two addresses. Stop the copy.",
        TailGap => "A live tail may have missed entries. Run a query of that time.",
        Site => "A [site](sites.md) did not respond, or has sent a warning. `siteWarnings` has the details.",
    };
    let causes = rows! { Cause:
        NoIndex => "The node started without an index. The warning ends when it has scanned its stores.",
        UnscannedStore => "No running node may have indexed some packs. The warning ends when the stores are scanned.",
        IncompleteIndex => "The index of a day is being rebuilt. Repeat the query later, or restore \
         the pack that the warning names.",
        MissingPack => "A pack is in no store. [Restore a backup](backup.md).",
        MoreMissingPacks => "The day has more missing packs than the result names.",
        DamagedWal => "The write-ahead log has lost records. Send them again, and run `grapevine damage acknowledge`.",
        UnfinishedRestore => "A restore was interrupted. Run it again.",
        UnrestoredNodes => "The cluster was restored without some nodes. Run the same restore on those.",
        Unsynced => "The node is still fetching packs, and no replica was better. Repeat the query later.",
        NotAReplica => "Another node was read in place of the replicas. Start them.",
        NoRoom => "The replica that was read has no room for its copies. Start the other replicas, or free disk space.",
        Evicted => "Some nodes have evicted the day. The warning ends when all have, or when a replica with the day returns.",
        LostDisks => "All replicas of some streams have lost the day. [Restore a backup](backup.md#clusters).",
        ForgottenNodes => "All replicas of some streams have dropped out of the ring. Start them, or restore a backup.",
        AbsentNodes => "The only copies of some streams may be on nodes that are down. Start them.",
        UnknownMembers => "The node is joining, and does not know all members yet. Repeat the query.",
        NewRanges => "",
        AcknowledgedEviction => "",
    };

    assert_current("warnings.md", &[INTRODUCTION, &kinds, CAUSES, &causes].concat());
}
