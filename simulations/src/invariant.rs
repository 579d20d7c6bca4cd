//! The names of the invariants. Each violation carries one in brackets, so that tests do not depend on its wording.

use std::fmt;

use clap::ValueEnum;

/// A property that runs are checked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum Invariant {
    /// A result without a warning has every acknowledged line.
    Completeness,
    /// No line is returned or counted twice.
    NoDuplicates,
    /// A result has only lines that were pushed and that match the query.
    NoInventedLines,
    /// Lines are returned in order.
    Order,
    /// Metric queries agree with log queries.
    MetricResults,
    /// A fault explains each warning.
    JustifiedWarnings,
    /// Warnings end, and `doctor` reports nothing, once the faults are over and nothing is lost.
    NoFalseAlarm,
    /// Queries return the lines that reachable nodes and stores have. A healthy hub responds to queries.
    Availability,
    /// Pushes are accepted whenever the manual says so.
    PushAvailability,
    /// The last copy of a line goes only by a fault, retention, a delete request, or an eviction for new logs.
    Durability,
    /// The files of other programs stay unchanged.
    ForeignFiles,
    /// Deleted lines leave all files, and do not return.
    Deletion,
    /// A known loss is reported until it is repaired or accepted.
    LossReporting,
    /// A settled site rewrites and copies nothing, and neither does a restart.
    Quiet,
    /// The operator's commands succeed on a healthy site.
    Maintenance,
    /// Queries finish in time.
    QueryLatency,
    /// Pushes finish in time.
    PushLatency,
    /// With a strict quorum, no push is acknowledged by too few nodes.
    Quorum,
    /// Requests succeed again after the faults end.
    Recovery,
    /// All nodes come up and agree on the ring.
    Membership,
    /// In the end, no replica misses a push.
    Replication,
    /// A node deletes its copy of a line only while as many other disks have it as there are replicas, and a pack
    /// that moves is always in one of the two stores.
    DurableCopies,
    /// In the end, no line is on more disks than it has replicas.
    NoSurplusCopies,
    /// Damaged packs are repaired.
    Repair,
    /// The chunk store holds lines no more often than they were pushed.
    Amplification,
    /// Lines are kept until they expire, and are then deleted.
    Retention,
    /// Heads and the WAL stay within their limits.
    SizeLimits,
    /// An idle node has no memory reserved for queries.
    MemoryRelease,
    /// A complete backup restores every line that was acknowledged before it began.
    Backups,
    /// Rule groups, saved searches and delete requests are returned unchanged.
    SavedState,
    /// No acknowledged edit of a dashboard is lost.
    DashboardEdits,
    /// A key rotation finishes, and the earlier key is then rejected.
    KeyRotation,
    /// A live tail sends every line, or a warning.
    TailCompleteness,
    /// A live tail sends no line twice.
    TailNoDuplicates,
    /// The agent delivers every line.
    AgentCompleteness,
    /// The agent delivers no line twice.
    AgentNoDuplicates,
    /// Each alert is notified when it fires and when it is resolved.
    AlertDelivery,
    /// No notification is repeated.
    AlertNoDuplicates,
    /// Alerts are notified in time.
    AlertLatency,
    /// A `for` timer survives a failover.
    AlertTimers,
    /// Rules keep being evaluated.
    RuleEvaluation,
    /// The hub gets every line that matches a forwarding rule.
    Forwarding,
    /// Every node lists each host with exactly its problems, and rejects invalid credentials.
    HostMonitoring,
    /// No node panics or exits without a reason.
    NoCrashes,
    /// No node sends to itself over the network.
    NoLoopback,
    /// Nodes log no unexpected errors, and all expected messages.
    LogMessages,
    /// The run exercised what its scenario checks.
    Coverage,
}

impl Invariant {
    /// The invariants that the output of a run names as violated.
    pub(crate) fn named_in(output: &str) -> impl Iterator<Item = Invariant> {
        Self::value_variants()
            .iter()
            .copied()
            .filter(move |invariant| output.contains(&invariant.to_string()))
    }

    /// Whether a violation means that data is lost or revived, or that a result is wrong without a warning.
    pub(crate) fn guards_data(self) -> bool {
        match self {
            Self::Completeness
            | Self::NoDuplicates
            | Self::NoInventedLines
            | Self::Order
            | Self::MetricResults
            | Self::Durability
            | Self::ForeignFiles
            | Self::Deletion
            | Self::LossReporting
            | Self::Quorum
            | Self::DurableCopies
            | Self::Retention
            | Self::Backups
            | Self::SavedState
            | Self::DashboardEdits
            | Self::TailCompleteness
            | Self::AgentCompleteness
            | Self::AlertDelivery
            | Self::HostMonitoring
            | Self::Forwarding => true,
            Self::JustifiedWarnings
            | Self::NoFalseAlarm
            | Self::Availability
            | Self::PushAvailability
            | Self::Quiet
            | Self::Maintenance
            | Self::QueryLatency
            | Self::PushLatency
            | Self::Recovery
            | Self::Membership
            | Self::Replication
            | Self::NoSurplusCopies
            | Self::Repair
            | Self::Amplification
            | Self::SizeLimits
            | Self::MemoryRelease
            | Self::KeyRotation
            | Self::TailNoDuplicates
            | Self::AgentNoDuplicates
            | Self::AlertNoDuplicates
            | Self::AlertLatency
            | Self::AlertTimers
            | Self::RuleEvaluation
            | Self::NoCrashes
            | Self::NoLoopback
            | Self::LogMessages
            | Self::Coverage => false,
        }
    }
}

impl fmt::Display for Invariant {
    /// Writes the name as in `[NoDuplicates]`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "[{self:?}]")
    }
}
