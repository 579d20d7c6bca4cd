//! Groups the problems of all nodes, so that one cause is one finding and its consequences are listed under it.

use grapevine_base::planted;
use grapevine_base::telemetry::problem_kinds::{KINDS, Kind, Per, Risk, is_information};
use serde::{Deserialize, Serialize};

use super::Finding;

/// One problem of one node, and an element of the response of `POST /doctor`. Release 0.4.0 has only `finding`.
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
            Evidence::NamesSubject => self.finding.problem.contains(&format!("`{}`", cause.subject)),
            Evidence::Quotes => self.finding.problem.contains(&cause.finding.problem),
            Evidence::Says(texts) => texts.iter().any(|text| self.finding.problem.contains(text)),
        })
    }
}

/// What shows that a problem follows from another one, and does not merely coincide with it.
pub(super) enum Evidence {
    SameNode,
    SameSubject,
    NamesSubject,
    /// The description of the consequence includes that of the cause.
    Quotes,
    /// The description of the consequence has one of these texts. Nodes exchange the errors of workers only as text.
    Says(&'static [&'static str]),
}

/// Kinds of causes, the kinds of their consequences, and the evidence, all of which is needed.
type Rule = (&'static [&'static str], &'static [&'static str], &'static [Evidence]);

const NO_SPACE: &[&str] = &["No space left", "uota exceeded", "full", "no room"];
const ABSENT: &[&str] = &["node_down", "forgotten_node"];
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
    use Evidence::{NamesSubject, Quotes, SameNode, SameSubject, Says};

    &[
        (&["invalid_config"], &["no_response"], &[]),
        (&["data_dir_lost"], ERRORS, &[SameNode]),
        (&["data_dir_lost"], &["wal_failing", "missing_packs", "damaged_pack"], &[SameNode]),
        (&["cluster_key_rejected", "loopback_address"], &["isolated_node", "node_down", "not_in_ring"], &[SameNode]),
        (&["address_changed"], &["isolated_node"], &[SameNode]),
        (&["cluster_key_rejected", "address_changed", "isolated_node"], ABSENT, &[]),
        (&["node_down"], &["forgotten_node"], &[SameSubject]),
        (&["node_down", "old_version"], &["unreachable"], &[SameNode]),
        (ABSENT, &["all_replicas_down", "waiting_to_rejoin", "not_in_ring", "too_few_nodes"], &[]),
        (ABSENT, &["lost_days", "worker_failed", "failed_backup"], &[NamesSubject]),
        (ABSENT, ERRORS, &[Says(&["replicas", "quorum", "cut off", "absent nodes"])]),
        (&["not_in_ring", "node_down"], ERRORS, &[Says(&["have not said yet"])]),
        (&["forgotten_node"], &["missing_copies"], &[]),
        (&["clock_skew"], &["retention_paused"], &[SameNode]),
        (&["few_inodes", "disk_full"], &["wal_failing"], &[SameNode, Says(NO_SPACE)]),
        (&["disk_full"], &["eviction_stopped"], &[SameNode]),
        (NO_ROOM, &["missing_copies", "search_index_skipped"], &[SameNode]),
        (NO_ROOM, ERRORS, &[SameNode, Says(NO_SPACE)]),
        (&["wal_failing"], ERRORS, &[SameNode, Says(&["Read-only file system", "Input/output error"])]),
        (&["unequal_zones"], &["missing_copies"], &[SameNode]),
        (&["store_empty"], &["chunk_store_unavailable", "store_unavailable", "store_differs"], &[SameSubject]),
        (&["chunk_store_unavailable"], &["store_differs"], &[SameSubject, SameNode]),
        (BAD_STORE, ERRORS, &[NamesSubject]),
        (&["store_empty"], ERRORS, &[SameNode, Says(&["not to be mounted"])]),
        (&["chunk_store_unavailable"], ERRORS, &[Says(&["chunk store"])]),
        (&["store_unavailable"], ERRORS, &[SameNode, Says(&["the store is unavailable"])]),
        (&["missing_packs"], &["damaged_pack"], &[SameNode, Says(&["missing"])]),
        (&["damaged_pack", "archived_pack"], ERRORS, &[NamesSubject]),
        (&["damaged_pack", "archived_pack"], ERRORS, &[SameNode, Says(&["damaged packs"])]),
        (ABSENT, &["pack_sync_failing"], &[NamesSubject]),
        (ABSENT, &["pack_sync_failing"], &[Says(&["unreachable", "did not respond", "membership"])]),
        (&["cloned_node", "loopback_address"], &["pack_sync_failing"], &[Says(&["membership", "advertise"])]),
        (BAD_STORE, &["pack_sync_failing"], &[Says(&["store"])]),
        (&["store_empty", "store_differs", "missing_packs"], &["pack_sync_failing"], &[Says(&["sync the packs"])]),
        (&["pack_sync_failing"], &["worker_failed", "failed_backup"], &[SameNode, Says(&["pack sync"])]),
        (&["pack_sync_failing"], &["move_blocked"], &[Says(&["has another cold store"])]),
        (&["damaged_pack"], &["unindexed_pack"], &[NamesSubject]),
        (&["damaged_wal"], &["failed_backup"], &[SameNode, Says(&["grapevine damage"])]),
        (&["missing_packs"], &["failed_backup"], &[SameNode, Says(&["is missing on the node"])]),
        (&["missing_copies"], &["failed_backup"], &[SameNode, Says(&["missing copies"])]),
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
    if planted::is("reports-effects-as-causes") {
        return None;
    }

    let mut rules = RULES.iter().filter(|(_, effects, _)| effects.contains(&one.kind.as_str()));
    rules.find_map(|(causes, _, evidence)| {
        let explains =
            |cause: &Observation| causes.contains(&cause.kind.as_str()) && one.follows_from(cause, evidence);

        groups.iter().position(|group| group.iter().any(explains))
    })
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::proptest;

    use super::{Finding, KINDS, Observation, Per, RULES, Risk, group};

    /// Parses `NODE|KIND|SUBJECT|DESCRIPTION`.
    fn observation(row: &str) -> Observation {
        let parts: Vec<&str> = row.split('|').collect();
        let finding = Finding { node: parts[0].into(), problem: parts[3].into(), mend: "true".into() };

        Observation::new(parts[1], parts[2], finding)
    }

    fn outline(rows: &[&str]) -> String {
        let word = |one: Observation| {
            format!("{}{}@{}", if one.cause.is_some() { " +" } else { "; " }, one.kind, one.finding.node)
        };

        String::from_iter(group(rows.iter().copied().map(observation).collect()).into_iter().map(word))
            .split_off(2)
    }

    #[test]
    fn failing_pack_sync_is_the_cause_only_if_nothing_explains_it() {
        let rows = [
            "a|move_blocked|/cold|node `b` has another cold store",
            "b|worker_failed|missing|this node has not finished pack sync",
            "b|pack_sync_failing||this node cannot reach the cold store",
            "b|store_unavailable|/cold|",
        ];

        let sync = "pack_sync_failing@b +move_blocked@a +worker_failed@b";
        assert_eq!(outline(&rows[..3]), sync);
        assert_eq!(outline(&rows), format!("store_unavailable@b +{sync}"));
    }

    #[test]
    fn a_store_that_fails_everywhere_is_one_finding_and_other_failures_stay_separate() {
        let rows = [
            "a|worker_failed|merge|cannot list `/cold`",
            "b|worker_failed|merge|the index is damaged",
            "a|store_unavailable|/cold|",
            "b|store_unavailable|/cold|",
            "b|store_unavailable|/old|",
        ];

        assert_eq!(
            outline(&rows),
            "store_unavailable@a +store_unavailable@b +worker_failed@a; store_unavailable@b; worker_failed@b"
        );
    }

    #[test]
    fn packs_that_several_nodes_miss_are_one_finding() {
        let rows = ["a|damaged_pack|1|", "a|damaged_pack|2|", "b|damaged_pack|1|", "b|damaged_pack|2|"];

        assert_eq!(outline(&rows), "damaged_pack@a +damaged_pack@a +damaged_pack@b +damaged_pack@b");
    }

    #[test]
    fn a_failed_backup_is_listed_only_under_the_gap_that_it_reports() {
        for (cause, failure) in [
            ("a|damaged_wal|1|lost", "the directory `wal` has disappeared; see `grapevine damage`"),
            ("b|lost_days||entries of 2026-12-01", "it needs attention: entries of 2026-12-01"),
            ("a|incomplete_restore||did not finish", "a restore did not finish"),
            ("b|node_down|b|", "the node is cut off from its cluster"),
            ("a|missing_packs||", "pack `1` is missing on the node"),
            ("a|missing_copies||", "run the backup again once `grapevine ring` shows no missing copies"),
        ] {
            assert!(outline(&[cause, &format!("a|failed_backup||{failure}")]).ends_with(" +failed_backup@a"));
            assert!(outline(&[cause, "a|failed_backup||access denied"]).ends_with("; failed_backup@a"));
        }
    }

    #[test]
    fn a_pack_that_is_too_damaged_to_be_indexed_is_one_finding() {
        assert_eq!(
            outline(&["a|unindexed_pack|day|`1`", "a|damaged_pack|1|"]),
            "damaged_pack@a +unindexed_pack@a"
        );
    }

    #[test]
    fn a_full_disk_explains_only_the_problems_of_its_node() {
        let rows = ["a|search_index_skipped||", "b|search_index_skipped||", "a|disk_full||", "c|disk_full||"];

        assert_eq!(
            outline(&rows),
            "disk_full@a +search_index_skipped@a; disk_full@c; search_index_skipped@b"
        );
    }

    #[test]
    fn a_dead_node_is_listed_once_with_the_risk_of_its_consequences() {
        let rows = ["a|lost_days||`c` lost them", "a|forgotten_node|c|", "b|forgotten_node|c|"];

        assert_eq!(outline(&rows), "forgotten_node@a +lost_days@a");
        assert_eq!(group(rows.map(observation).into())[0].risk, Risk::Loss);
    }

    #[test]
    fn a_kind_of_a_later_release_is_a_problem_and_precedes_information() {
        assert_eq!(outline(&["a|evicted_days||", "b|new||"]), "new@b; evicted_days@a");
    }

    #[test]
    fn each_cause_precedes_its_consequences_in_the_table() {
        let position = |name: &&str| KINDS.iter().position(|kind| kind.name == *name).expect(name);

        for (causes, effects, _) in RULES {
            assert!(causes.iter().map(position).max() < effects.iter().map(position).min(), "{causes:?}");
        }
    }

    proptest! {
        #[test]
        fn grouping_hides_nothing(drawn in vec((0..3, 0..KINDS.len(), 0..3), 0..40)) {
            let given = Vec::from_iter(drawn.iter().enumerate().map(|(number, (node, kind, subject))| {
                observation(&format!("{node}|{}|{subject}|{number}: `0` is full", KINDS[*kind].name))
            }));
            let grouped = group(given.clone());

            for (one, (_, kind, _)) in given.iter().zip(drawn) {
                let is_same = |other: &&Observation| match KINDS[kind].per {
                    Per::Cluster => (&other.kind, &other.subject) == (&one.kind, &one.subject),
                    _ => other.finding == one.finding,
                };
                assert_eq!(grouped.iter().filter(is_same).count(), 1);
            }
            assert!(grouped.iter().filter_map(|one| one.cause).all(|cause| grouped[cause].cause.is_none()));
        }
    }
}
