//! Groups the problems of all nodes, so that one cause is one finding and its consequences are listed under it.

#[cfg(test)]
mod tests;

use grapevine_base::telemetry::error_text as text;
use grapevine_base::telemetry::problem_kinds::{KINDS, Kind, Per, Risk, is_information};
use grapevine_gossip::rpc::{BACKING_OFF, DEADLINE_PASSED};
use grapevine_storage::error_text::{IN_CHUNK_STORE, NO_DISK_SPACE, STORE_EMPTY, STORE_UNAVAILABLE};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

use super::Finding;

/// One problem of one node, and an element of the response of `POST /doctor`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Observation {
    #[serde(flatten)]
    pub finding: Finding,
    #[serde(default)]
    pub kind: String,
    /// The store, node, pack or worker that has the problem, if the kind has several.
    #[serde(default)]
    pub subject: String,
    #[serde(default)]
    pub affects: String,
    #[serde(default)]
    pub risk: Risk,
    /// The position of the element under which this one is listed. It is absent if this one begins a finding.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<usize>,
}

impl Observation {
    /// A problem that is not grouped yet.
    pub fn new(kind: &str, subject: &str, finding: Finding) -> Self {
        let known = Kind::named(kind);

        Observation {
            finding,
            kind: kind.to_owned(),
            subject: subject.to_owned(),
            affects: known.map_or("", |kind| kind.affects).to_owned(),
            risk: known.map_or(Risk::Unknown, |kind| kind.risk),
            cause: None,
        }
    }

    fn repeats(&self, other: &Self, per: Per) -> bool {
        let is_same_subject = self.subject == other.subject && (per != Per::Node || !self.subject.is_empty());
        let is_same_node = per == Per::Node && self.finding.node == other.finding.node;

        self.kind == other.kind && (is_same_subject || is_same_node)
    }

    fn follows_from(&self, cause: &Self, evidence: &[Evidence]) -> bool {
        evidence.iter().all(|evidence| match evidence {
            Evidence::SameNode => self.finding.node == cause.finding.node,
            Evidence::SameSubject => {
                self.subject.trim_end_matches('/') == cause.subject.trim_end_matches('/')
            }
            Evidence::NamesSubject => !cause.subject.is_empty() && self.says(&format!("`{}`", cause.subject)),
            Evidence::NamesNode => self.says(&format!("node `{}`", cause.subject)),
            Evidence::Quotes => self.finding.problem.contains(&cause.finding.problem),
            Evidence::Says(texts) => texts.iter().any(|text| self.says(text)),
            Evidence::OsError(numbers) => {
                numbers.iter().any(|number| self.says(&std::io::Error::from(*number).to_string()))
            }
        })
    }

    /// Whether the description has this text outside of backticks, which enclose paths, tenants and other text of users.
    fn says(&self, text: &str) -> bool {
        let description = &self.finding.problem;

        description
            .match_indices(text)
            .any(|(at, _)| description[..at].matches('`').count().is_multiple_of(2))
    }
}

/// What shows that a problem follows from another one, and does not merely coincide with it.
pub(super) enum Evidence {
    SameNode,
    SameSubject,
    NamesSubject,
    /// The subject is named as a node, since a tenant or a worker can have the same name.
    NamesNode,
    /// The description of the consequence includes that of the cause.
    Quotes,
    /// The description of the consequence has one of these constants, with which the error was written.
    Says(&'static [&'static str]),
    /// It quotes one of these errors of the operating system.
    OsError(&'static [Errno]),
}

/// Kinds of causes, the kinds of their consequences, and the evidence, all of which is needed.
type Rule = (&'static [&'static str], &'static [&'static str], &'static [Evidence]);

const NO_SPACE: &[Errno] = &[Errno::NOSPC, Errno::DQUOT];
pub(super) const ABSENT: &[&str] = &["node_down", "forgotten_node"];
const NO_ROOM: &[&str] = &["few_inodes", "disk_full", "wal_failing", "eviction_stopped"];
const BAD_STORE: &[&str] =
    &["store_empty", "chunk_store_unavailable", "store_unavailable", "store_not_owned"];
/// The kinds that quote an error, which can have any cause.
const ERRORS: &[&str] = &[
    "worker_failed",
    "move_blocked",
    "rebalancing_blocked",
    "failed_backup",
    "audit_trail",
    "pack_sync_failing",
];

#[rustfmt::skip]
pub(super) static RULES: &[Rule] = {
    use Evidence::{NamesNode, NamesSubject, OsError, Quotes, SameNode, SameSubject, Says};

    &[
        (&["invalid_config"], &["no_response"], &[]),
        (&["data_dir_lost", "node_stuck"], ERRORS, &[SameNode]),
        (&["node_stuck"], &["unreachable", "missing_copies"], &[SameNode]),
        (&["node_stuck"], ERRORS, &[NamesNode]),
        (&["data_dir_lost"], &["wal_failing", "missing_packs", "damaged_pack"], &[SameNode]),
        (&["cluster_key_rejected", "loopback_address"], &["isolated_node", "node_down", "not_in_ring"], &[SameNode]),
        (&["address_changed"], &["isolated_node"], &[SameNode]),
        (&["cluster_key_rejected", "address_changed", "isolated_node"], ABSENT, &[]),
        (&["cluster_key_rejected", "address_changed", "isolated_node"], &["many_nodes_down"], &[]),
        (&["many_nodes_down"], ABSENT, &[]),
        (&["old_version"], &["node_down"], &[SameNode]),
        (&["node_down"], &["forgotten_node"], &[SameSubject]),
        (&["address_changed", "loopback_address", "cloned_node"], &["broken_link"], &[]),
        (&["node_down"], &["broken_link"], &[NamesNode]),
        (&["broken_link"], ERRORS, &[SameNode, Says(&[BACKING_OFF, DEADLINE_PASSED])]),
        (&["node_down", "old_version"], &["unreachable"], &[SameNode]),
        (ABSENT, &["all_replicas_down", "waiting_to_rejoin", "not_in_ring", "too_few_nodes"], &[]),
        (ABSENT, &["lost_days"], &[NamesSubject]),
        (ABSENT, &["worker_failed", "failed_backup"], &[NamesNode]),
        (ABSENT, &["failed_backup"], &[NamesSubject, Says(&[text::DROPPED_OUT, text::LOST_TOGETHER, text::RESTORED_WITHOUT])]),
        (ABSENT, ERRORS, &[Says(&[text::ALL_REPLICAS_DOWN, text::REPLICAS_NOT_REPAIRED, text::NO_QUORUM])]),
        (ABSENT, ERRORS, &[Says(&[text::CUT_OFF, text::ABSENT_NODES])]),
        (&["not_in_ring", "node_down"], ERRORS, &[Says(&[text::OWNER_UNKNOWN])]),
        (&["forgotten_node"], &["missing_copies"], &[]),
        (&["clock_skew"], &["retention_paused"], &[SameNode]),
        (&["few_inodes", "disk_full"], &["wal_failing"], &[SameNode, Says(&[NO_DISK_SPACE])]),
        (&["disk_full"], &["eviction_stopped", "disk_filling"], &[SameNode]),
        (NO_ROOM, &["missing_copies", "search_index_skipped"], &[SameNode]),
        (NO_ROOM, ERRORS, &[SameNode, OsError(NO_SPACE)]),
        (NO_ROOM, ERRORS, &[SameNode, Says(&[NO_DISK_SPACE, text::PUSHES_REJECTED, text::TOO_FULL])]),
        (&["wal_failing"], ERRORS, &[SameNode, OsError(&[Errno::ROFS, Errno::IO])]),
        (&["unequal_zones"], &["missing_copies"], &[SameNode]),
        (&["store_empty"], &["chunk_store_unavailable", "store_unavailable", "store_differs"], &[SameSubject]),
        (&["chunk_store_unavailable"], &["store_differs"], &[SameSubject, SameNode]),
        (BAD_STORE, ERRORS, &[NamesSubject]),
        (&["store_empty"], ERRORS, &[SameNode, Says(&[STORE_EMPTY])]),
        (&["chunk_store_unavailable"], ERRORS, &[Says(&[IN_CHUNK_STORE, text::STORE_NOT_MEASURED])]),
        (&["store_unavailable"], ERRORS, &[SameNode, Says(&[STORE_UNAVAILABLE])]),
        (&["missing_packs"], &["damaged_pack"], &[SameNode, Says(&[text::PACK_MISSING])]),
        (&["damaged_pack", "archived_pack"], ERRORS, &[NamesSubject]),
        (&["damaged_pack", "archived_pack"], ERRORS, &[SameNode, Says(&[text::DAMAGE_LISTED])]),
        (ABSENT, &["pack_sync_failing"], &[NamesNode]),
        (ABSENT, &["pack_sync_failing"], &[Says(&[BACKING_OFF, DEADLINE_PASSED, text::MEMBERSHIP_DIFFERS])]),
        (&["cloned_node", "loopback_address"], &["pack_sync_failing"],
            &[Says(&[text::MEMBERSHIP_DIFFERS, text::UNKNOWN_ADDRESS])]),
        (BAD_STORE, &["pack_sync_failing"], &[Says(&[IN_CHUNK_STORE, text::COLD_STORE_NOT_REACHED, text::PACK_NOT_FOUND])]),
        (&["store_empty", "store_differs", "missing_packs"], &["pack_sync_failing"], &[Says(&[text::DAY_NOT_SYNCED])]),
        (&["pack_sync_failing"], &["worker_failed", "failed_backup"], &[SameNode, Says(&[text::NOT_SYNCED])]),
        (&["pack_sync_failing"], &["move_blocked"], &[Says(&[text::ANOTHER_COLD_STORE])]),
        (&["damaged_pack"], &["unindexed_pack"], &[NamesSubject]),
        (&["damaged_wal"], &["failed_backup"], &[SameNode, Says(&[text::WAL_LOSS_LISTED])]),
        (&["missing_packs"], &["failed_backup"], &[SameNode, Says(&[text::PACK_MISSING]), Says(&[text::NO_GOOD_COPY])]),
        (&["missing_copies"], &["failed_backup"], &[SameNode, Says(&[text::COPIES_MISSING])]),
        (&["lost_days", "incomplete_restore"], &["failed_backup"], &[Quotes]),
        (&["failed_backup"], &["stale_backup"], &[SameNode]),
        (&["differing_setting"], &["missing_receivers"], &[NamesSubject]),
        (&["undelivered_notifications"], &["dropped_notifications"], &[SameSubject]),
        (&["host_silent", "host_failing", "host_over_budget"], &["host_lagging"], &[SameSubject]),
    ]
};

/// Orders problems so that each cause is followed by its consequences, which refer to it. Information comes last.
/// Only the repetitions of a fact about the whole cluster are left out.
pub fn group(mut observations: Vec<Observation>) -> Vec<Observation> {
    observations.sort_by_cached_key(|one| {
        (is_information(&one.kind), KINDS.iter().take_while(|kind| kind.name != one.kind).count())
    });

    let mut groups: Vec<Vec<Observation>> = Vec::new();
    for one in observations {
        let per = Kind::named(&one.kind).map_or(Per::Subject, |kind| kind.per);
        let repeated = groups
            .iter()
            .position(|group| group[0].kind == one.kind && group.iter().any(|other| one.repeats(other, per)));
        if per == Per::Cluster && groups.iter().flatten().any(|other| one.repeats(other, per)) {
            continue;
        }

        match explaining_group(&groups, &one).or(repeated) {
            Some(position) => groups[position].push(one),
            None => groups.push(vec![one]),
        }
    }

    let mut ordered: Vec<Observation> = Vec::new();
    for mut group in groups {
        let risks = group.iter().map(|one| one.risk).filter(|risk| *risk != Risk::Unknown);
        group[0].risk = risks.max().unwrap_or_default();
        group[1..].iter_mut().for_each(|one| one.cause = Some(ordered.len()));
        ordered.extend(group);
    }
    ordered
}

/// The first rule that applies decides.
fn explaining_group(groups: &[Vec<Observation>], one: &Observation) -> Option<usize> {
    if injected::is("reports-effects-as-causes") {
        return None;
    }

    let mut rules = RULES.iter().filter(|(_, effects, _)| effects.contains(&one.kind.as_str()));
    rules.find_map(|(causes, _, evidence)| {
        let explains =
            |cause: &Observation| causes.contains(&cause.kind.as_str()) && one.follows_from(cause, evidence);

        groups.iter().position(|group| group.iter().any(explains))
    })
}
