//! The sentence that describes a gap in query warnings, `doctor` and backups.

use std::fmt;

use grapevine_base::telemetry::error_text::{
    ABSENT_NODES, DROPPED_OUT, LOST_TOGETHER, NOT_SYNCED, RESTORED_WITHOUT,
};

use super::{Cause, Gap};

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let days = &self.days;
        let node = self.node.as_deref().unwrap_or_default();
        let names = self.details.join("`, `");

        f.write_str(&match self.cause {
            Cause::NoIndex => "the node started without an index and has not been able to scan the chunk store yet; \
                               results may be incomplete"
                .to_owned(),
            Cause::UnscannedStore => "the last nodes that indexed some packs may have left the cluster, and the chunk \
                                      store has not been scanned yet; results may be incomplete"
                .to_owned(),
            Cause::IncompleteIndex if !names.is_empty() => format!(
                "the index of {days} is incomplete until the pack `{names}` is repaired; results may be missing entries"
            ),
            Cause::IncompleteIndex => {
                format!("the index of {days} is incomplete until it is rebuilt; results may be missing entries of that day")
            }
            Cause::MissingPack => format!(
                "pack `{names}` is missing from the chunk store and no node has a copy; its lines are missing from the results"
            ),
            Cause::MoreMissingPacks => {
                format!("{names} more packs of {days} are missing; their lines are missing from the results")
            }
            Cause::UnfinishedRestore => format!("a restore of this node did not finish: lines of {days} may be missing"),
            Cause::Unsynced | Cause::NewRanges => {
                format!("node `{node}` {NOT_SYNCED}; results may be missing entries")
            }
            Cause::NotAReplica => format!(
                "node `{node}` was queried for streams of which it is not a replica; results may be missing older entries"
            ),
            Cause::NoRoom => format!(
                "node `{node}` has no room for its copies of {days}; results that it reads may be missing entries while \
                 they wait for room"
            ),
            Cause::Evicted | Cause::AcknowledgedEviction => {
                format!("some nodes have evicted {days} to free disk space; results may be missing entries of that time")
            }
            Cause::LostDisks => format!(
                "entries of {days} may be missing, because `{names}` {LOST_TOGETHER}, or are \
                 down; start those that are down, or restore those days from a backup"
            ),
            Cause::ForgottenNodes => format!(
                "the nodes `{names}` {DROPPED_OUT}; results may be missing entries of {days} that only they \
                 stored (see `grapevine doctor`)"
            ),
            Cause::AbsentNodes => {
                format!("{ABSENT_NODES} of some streams; results may be missing entries of {days}")
            }
            Cause::UnknownMembers => "this node does not know all members yet; results may be missing entries".to_owned(),
            Cause::UnrestoredNodes => {
                format!("restored entries of {days} may be missing, because {RESTORED_WITHOUT} `{names}`")
            }
            Cause::DamagedWal => names,
        })
    }
}
