//! The table of everything that `grapevine doctor` can report. `manual/findings.md` is generated from it.

use serde::{Deserialize, Serialize};

/// Whether lines are at risk, from the least to the most serious.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Risk {
    /// Information about a result of the configuration or of an operator's decision. It is not a problem.
    Intended,
    None,
    Redundancy,
    Unreadable,
    NewLines,
    Loss,
    /// It depends on the error, or another release has reported it.
    #[default]
    #[serde(other)]
    Unknown,
}

impl Risk {
    /// A sentence for the operator.
    pub fn text(self) -> &'static str {
        match self {
            Risk::Intended => "This is intended, and needs no action.",
            Risk::None => "No lines are at risk.",
            Risk::Redundancy => "Lines are at risk if something else fails.",
            Risk::Unreadable => "Some lines cannot be read until this is fixed.",
            Risk::NewLines => "New lines are at risk if this lasts.",
            Risk::Loss => "Lines may have been lost.",
            Risk::Unknown => "Whether lines are at risk depends on the error.",
        }
    }
}

/// Which problems of one kind form one finding. Those with the same nonempty subject always do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Per {
    /// Those of one node.
    Node,
    /// Those with one subject. Each node that has the problem is listed.
    Subject,
    /// Those with one subject. All nodes report the same fact, so it is listed once.
    Cluster,
}

/// A kind of problem.
#[derive(Debug)]
pub struct Kind {
    /// Its name in JSON and in `grapevine_problems`.
    pub name: &'static str,
    pub per: Per,
    pub risk: Risk,
    /// Completes "It affects". It is empty if each description already states the effect and the risk.
    pub affects: &'static str,
    pub meaning: &'static str,
}

impl Kind {
    /// Returns `None` for a kind that only another release has.
    pub fn named(name: &str) -> Option<&'static Kind> {
        KINDS.iter().find(|kind| kind.name == name)
    }
}

/// Whether a kind is shown without counting as a problem.
pub fn is_information(name: &str) -> bool {
    Kind::named(name).is_some_and(|kind| kind.risk == Risk::Intended)
}

const fn kind(
    name: &'static str,
    per: Per,
    risk: Risk,
    affects: &'static str,
    meaning: &'static str,
) -> Kind {
    Kind { name, per, risk, affects, meaning }
}

/// All kinds, in the order of `doctor`'s output. A cause precedes its consequences.
#[rustfmt::skip]
pub static KINDS: &[Kind] = &[
    kind("invalid_config", Per::Node, Risk::NewLines, "the start of the node",
        "The node does not respond, and the configuration on this host has an error or cannot be read."),
    kind("no_response", Per::Node, Risk::NewLines, "pushes and queries on this node",
        "The command cannot reach the node's HTTP API."),
    kind("data_dir_lost", Per::Node, Risk::NewLines, "pushes to this node",
        "The data directory was unmounted, moved or deleted while the node ran."),
    kind("node_stuck", Per::Node, Risk::NewLines, "pushes, queries and rules on this node",
        "The node runs, but its disk has not completed a write for ten seconds, or another operation hangs."),
    kind("repeated_crashes", Per::Node, Risk::NewLines, "pushes, queries and rules on this node",
        "The node has started three times in 24 hours without a clean stop, most recently within the last hour."),
    kind("cluster_key_rejected", Per::Node, Risk::NewLines, "pushes and queries on this node",
        "The cluster key was rotated without this node."),
    kind("cloned_node", Per::Node, Risk::Redundancy, "replication to this node",
        "A copy of a node's data directory runs on another host."),
    kind("loopback_address", Per::Node, Risk::Redundancy, "replication to this node",
        "The node advertises an address that other hosts cannot reach."),
    kind("address_changed", Per::Node, Risk::Redundancy, "replication, and queries on this node",
        "The host has lost the node's address, or the node has reached no other one at its new address."),
    kind("isolated_node", Per::Node, Risk::Redundancy, "replication, and queries on this node",
        "The node that runs the check reaches none of the others."),
    kind("many_nodes_down", Per::Cluster, Risk::Redundancy, "the copies on those nodes",
        "A whole zone, or at least three nodes, do not respond."),
    kind("old_version", Per::Node, Risk::Redundancy, "the copies on that node",
        "A node is more than one release behind the newest ones, which treat it as down."),
    kind("node_down", Per::Cluster, Risk::Redundancy, "the copies on that node",
        "A node is stopped, hangs, or is cut off."),
    kind("forgotten_node", Per::Cluster, Risk::Redundancy, "the copies on that node",
        "A node was down for longer than `cluster.forget_after`."),
    kind("broken_link", Per::Node, Risk::Redundancy, "replication between the two nodes",
        "Two running nodes have not been able to connect for 30 seconds."),
    kind("clock_skew", Per::Node, Risk::None, "retention and alert rules",
        "The node's clock is more than five seconds from those of the others."),
    kind("few_inodes", Per::Node, Risk::NewLines, "pushes to this node",
        "The disk has less than 5% of its inodes left."),
    kind("disk_full", Per::Node, Risk::NewLines, "pushes to this node, and maintenance",
        "The disk is above `disk.refuse_percent`, and no eviction makes room."),
    kind("wal_failing", Per::Node, Risk::NewLines, "pushes to this node",
        "The last write to the write-ahead log failed, for example because of a quota or a read-only disk."),
    kind("eviction_stopped", Per::Node, Risk::NewLines, "free disk space",
        "The disk stays above `disk.retention_percent`, because of other files or because too few old days are left."),
    kind("disk_filling", Per::Node, Risk::NewLines, "pushes to this node",
        "At the rate of the last days, the disk reaches `disk.refuse_percent` within a week, and eviction is off."),
    kind("history_shrinking", Per::Subject, Risk::Loss, "queries of the oldest days",
        "Eviction takes far more days than usual, an import, or streams with a longer retention period of their own."),
    kind("unresolved_name", Per::Subject, Risk::None, "requests to that host",
        "A host name in the configuration cannot be resolved."),
    kind("store_empty", Per::Subject, Risk::Unreadable, "queries and uploads that use this store",
        "A store that had data is empty, as a mount point without its share is."),
    kind("chunk_store_unavailable", Per::Subject, Risk::Unreadable, "queries of flushed lines, and uploads",
        "The shared chunk store fails or does not respond. New packs wait on the nodes' disks."),
    kind("store_unavailable", Per::Subject, Risk::Unreadable, "queries of the days in this store",
        "The cold store or a previous chunk store fails or does not respond."),
    kind("store_differs", Per::Subject, Risk::Unreadable, "queries of flushed lines",
        "The nodes do not all use the same chunk store."),
    kind("store_not_owned", Per::Subject, Risk::None, "retention, compaction and delete requests",
        "Another node or cluster has claimed the store, or this node was moved or reinstalled."),
    kind("incomplete_restore", Per::Node, Risk::Loss, "queries of the restored days",
        "A restore was interrupted."),
    kind("lost_days", Per::Subject, Risk::Loss, "queries and backups of those days",
        "All replicas of some streams lost their disks, or only some nodes were restored."),
    kind("missing_packs", Per::Subject, Risk::Loss, "queries and backups of their days",
        "Something other than Grapevine has removed packs from the chunk store."),
    kind("damaged_pack", Per::Node, Risk::Loss, "queries and backups of its day",
        "A pack is damaged or missing, and no replica has an intact copy."),
    kind("damaged_wal", Per::Node, Risk::Loss, "queries of that time",
        "Acknowledged records of the write-ahead log could not be read at startup."),
    kind("unindexed_pack", Per::Node, Risk::Loss, "queries of that day",
        "A file in the store cannot be read as a pack."),
    kind("archived_pack", Per::Node, Risk::Unreadable, "queries of its day",
        "The bucket has moved a pack to a storage class that cannot be read."),
    kind("index_state_lost", Per::Node, Risk::Loss, "queries of that day",
        "An index was rebuilt without the day's tombstones, or without a compacted pack."),
    kind("all_replicas_down", Per::Cluster, Risk::Unreadable, "queries of some streams",
        "Absent nodes may have all copies of some streams."),
    kind("waiting_to_rejoin", Per::Node, Risk::NewLines, "pushes to this node",
        "After a clean stop, the node waits for a node that stayed up."),
    kind("not_in_ring", Per::Node, Risk::NewLines, "pushes and queries on this node",
        "The node is not ready, because it has not joined the ring yet."),
    kind("too_few_nodes", Per::Cluster, Risk::Redundancy, "the number of copies",
        "The cluster has fewer nodes than `cluster.replication_factor`."),
    kind("unequal_zones", Per::Subject, Risk::None, "the balance of the disks",
        "The zones give a node far more than the average share."),
    kind("large_stream", Per::Node, Risk::None, "the balance of the disks",
        "One stream makes up much of a node's data."),
    kind("missing_copies", Per::Subject, Risk::Redundancy, "the number of copies of those days",
        "A node has no room for the copies that it should take over."),
    kind("pack_sync_failing", Per::Subject, Risk::Redundancy, "replication, and queries on this node",
        "The node has failed to get the packs of another node for 20 seconds. A joining node cannot become active."),
    kind("rebalancing_blocked", Per::Node, Risk::None, "the balance of the disks",
        "The node cannot split its packs, usually for lack of space."),
    kind("move_blocked", Per::Subject, Risk::None, "free space in the store that has the packs",
        "Packs cannot be moved to the cold store, or out of a previous store."),
    kind("search_index_skipped", Per::Node, Risk::None, "the speed of queries",
        "The disk has no room for search indexes and columns."),
    kind("retention_paused", Per::Subject, Risk::None, "retention",
        "The clock has jumped, and the new time is not confirmed yet."),
    kind("readable_logs", Per::Node, Risk::None, "who can read the logs",
        "Every account on the host can read files in the data directory or in a store."),
    kind("held_delete_request", Per::Subject, Risk::None, "lines that should be deleted",
        "A delete request waits, because it could delete lines that arrived after it."),
    kind("differing_setting", Per::Cluster, Risk::None, "the feature that the setting controls",
        "A setting that applies to the whole cluster differs between nodes."),
    kind("unfinished_key_rotation", Per::Subject, Risk::None, "the security of the cluster",
        "A key rotation was interrupted, so the old key is still valid."),
    kind("unreachable", Per::Node, Risk::Unknown, "this report",
        "A node did not send its list of problems."),
    kind("worker_paused", Per::Subject, Risk::None, "the task of that worker",
        "An operator has paused a background worker."),
    kind("worker_failed", Per::Subject, Risk::Unknown, "the task of that worker",
        "The last round of a background worker failed. The worker retries by itself."),
    kind("audit_trail", Per::Subject, Risk::NewLines, "the audit trail",
        "Audit records wait in memory, or were dropped."),
    kind("failed_backup", Per::Node, Risk::Redundancy, "restores",
        "The last backup failed, or found that the node has lost lines of an earlier snapshot."),
    kind("stale_backup", Per::Node, Risk::Redundancy, "restores",
        "The last complete backup is older than `housekeeping.backup_age_max`."),
    kind("certificate_expiry", Per::Node, Risk::NewLines, "all HTTPS clients",
        "The HTTPS certificate or its CA has expired, or is [due for renewal](alerts.md#built-in-alerts)."),
    kind("unencrypted_store", Per::Subject, Risk::None, "encryption at rest",
        "A bucket does not confirm the encryption that `sse` requests."),
    kind("invalid_pipeline_file", Per::Subject, Risk::None, "the pipeline, and the next start",
        "The pipeline file has an error, so the previous pipeline still runs."),
    kind("ineffective_selector", Per::Subject, Risk::None, "the rule that has the selector",
        "A selector in the configuration or the pipeline can never match."),
    kind("outdated_selector", Per::Subject, Risk::None, "the rule or the user that has the selector",
        "A selector names a journal, a syslog file or a replica in `service_name`, which now names the service."),
    kind("invalid_rule_files", Per::Subject, Risk::None, "the rules in that file",
        "A file in `rules.directory` has an error."),
    kind("invalid_receivers", Per::Subject, Risk::None, "notifications",
        "The receivers file has an error."),
    kind("missing_receivers", Per::Cluster, Risk::None, "notifications while the other nodes are down",
        "Some nodes have no receivers, although others have."),
    kind("undelivered_notifications", Per::Subject, Risk::None, "notifications",
        "A receiver or an Alertmanager keeps failing."),
    kind("dropped_notifications", Per::Subject, Risk::None, "notifications",
        "Notifications were dropped within the last day."),
    kind("ldap_server_failed", Per::Subject, Risk::None, "logins",
        "The last login on an LDAP server failed because of that server."),
    kind("hub_link_down", Per::Subject, Risk::None, "forwarding, and queries at the hub",
        "This site cannot reach its hub, or the hub rejects it."),
    kind("site_duplicate", Per::Cluster, Risk::Unreadable, "queries of that site",
        "Two unrelated stores use the token of one site."),
    kind("site_offline", Per::Cluster, Risk::Unreadable, "queries of that site",
        "A site has been offline for longer than `hub.alert_after`."),
    kind("site_clock", Per::Cluster, Risk::None, "queries of that site",
        "The clocks of a site and of the hub differ by more than a minute."),
    kind("site_lagging", Per::Cluster, Risk::None, "the hub's copies of that site's lines",
        "Forwarding is behind by more than `hub.alert_after`."),
    kind("host_all_silent", Per::Cluster, Risk::NewLines, "the logs of all hosts",
        "No agent reaches the node."),
    kind("host_silent", Per::Cluster, Risk::NewLines, "the logs of that host",
        "A host has stopped reporting or sending."),
    kind("host_unknown_credential", Per::Cluster, Risk::NewLines, "the logs of that host",
        "A host is rejected because the node does not know its credential, as after a restore."),
    kind("host_missing_lines", Per::Cluster, Risk::Loss, "the logs of that host",
        "A host has delivered lines that a restored backup lacks."),
    kind("host_losing_lines", Per::Cluster, Risk::Loss, "the logs of that host",
        "An agent has lost lines in the last 24 hours, and nobody has acknowledged that."),
    kind("host_failing", Per::Cluster, Risk::NewLines, "the logs of that host",
        "An agent cannot read a source or deliver its lines."),
    kind("host_over_budget", Per::Cluster, Risk::NewLines, "the logs of that host",
        "A host sends more than its budget, so its lines are delayed."),
    kind("host_lagging", Per::Cluster, Risk::NewLines, "the logs of that host",
        "An agent is behind by more than `hosts.lag_after`."),
    kind("host_wrong_clock", Per::Cluster, Risk::NewLines, "the timestamps of that host",
        "The clocks of a host and of the node differ by more than a minute."),
    kind("host_cloned", Per::Cluster, Risk::None, "the host name on those lines",
        "Several agents use one credential."),
    kind("host_outdated", Per::Cluster, Risk::None, "the features of that agent",
        "An agent runs an older release than the node."),
    kind("too_many_host_names", Per::Subject, Risk::None, "the label `host` and the list of hosts",
        "A sender has more values than its limit in a field that is taken for the host, such as the visitors of a web server."),
    kind("invalid_encoding", Per::Subject, Risk::None, "the characters outside ASCII in the lines of that sender",
        "A syslog sender uses another encoding than `syslog.encoding`, so some of its bytes are replaced."),
    kind("host_list_full", Per::Cluster, Risk::None, "the monitoring of further hosts",
        "The list of hosts has reached its limit."),
    kind("unsafe_link", Per::Node, Risk::NewLines, "the lines of that file",
        "The agent inside the node does not collect a file, because an account that cannot read it can have linked to it."),
    kind("few_open_files", Per::Subject, Risk::NewLines, "connections and queries under load",
        "The limit of open files is below 4096."),
    kind("unsuitable_disk", Per::Node, Risk::Redundancy, "",
        "The data directory is in memory, in a container's writable layer, or on a network file system."),
    kind("unmatched_selector", Per::Node, Risk::Intended, "",
        "A retention rule matches no stored stream, or the pipeline tests a usual field as a label that no stream has."),
    kind("evicted_days", Per::Subject, Risk::Intended, "queries of those days",
        "Some nodes have evicted days to stay within their disk limits."),
    kind("accepted_loss", Per::Node, Risk::Intended, "queries of its day",
        "An operator has acknowledged the loss of a pack. Queries warn until it is restored or expires."),
];
