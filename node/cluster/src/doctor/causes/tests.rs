//! Tests of the grouping of problems.

use std::error::Error;
use std::io;
use std::time::Duration;

use grapevine_gossip::rpc::CallError;
use grapevine_storage::chunk_store::{ChunkStore, StoreLocation, StoreOptions};
use grapevine_storage::index::IndexError;
use grapevine_storage::wal::WalError;
use proptest::collection::vec;
use proptest::prelude::proptest;

use super::{Errno, Evidence, Finding, KINDS, NO_DISK_SPACE, Observation, Per, RULES, Risk, group};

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

/// The message of an error with its sources, as a worker records it.
fn message(error: impl Error + Send + Sync + 'static) -> String {
    format!("{:#}", anyhow::Error::new(error))
}

/// Whether a problem of node `a` with this description is listed under the cause.
fn is_linked(cause: &str, kind: &str, description: &str) -> bool {
    let grouped = group(vec![observation(cause), observation(&format!("a|{kind}|effect|{description}"))]);

    grouped.iter().any(|one| one.cause.is_some())
}

#[tokio::test]
async fn real_errors_are_listed_under_their_causes_and_under_no_others() {
    let directory = tempfile::tempdir().unwrap();
    let store = ChunkStore::open(&StoreLocation::Directory(directory.path().into()), StoreOptions::default())
        .unwrap();
    store.expect_marker(Some("@owner"));
    let peer = ([127, 0, 0, 1], 1).into();
    let wal = WalError::DiskFull { path: "wal".into(), source: io::ErrorKind::StorageFull.into() };

    let causes = ["a|disk_full||", "a|store_empty|/s|", "b|node_down|b|"];
    for (expected, kind, error) in [
        (0, "worker_failed", message(std::fs::write("/dev/full", "line").unwrap_err())),
        (0, "worker_failed", message(io::Error::from(Errno::DQUOT))),
        (0, "worker_failed", message(IndexError::DiskFull)),
        (0, "wal_failing", message(wal)),
        (1, "worker_failed", message(store.folders("").await.unwrap_err())),
        (2, "pack_sync_failing", message(CallError::DeadlinePassed { peer })),
        (2, "pack_sync_failing", message(CallError::BackingOff { peer, wait: Duration::ZERO })),
    ] {
        for (position, cause) in causes.iter().enumerate() {
            assert_eq!(is_linked(cause, kind, &error), position == expected, "{cause} {error}");
        }
    }

    assert!(is_linked("a|wal_failing||", "worker_failed", &message(io::Error::from(Errno::ROFS))));
    assert!(!is_linked("a|wal_failing||", "worker_failed", &message(io::Error::from(Errno::ACCESS))));
}

#[test]
fn the_name_of_a_file_a_tenant_or_a_worker_links_nothing() {
    let texts = RULES.iter().flat_map(|rule| rule.2).flat_map(|evidence| match evidence {
        Evidence::Says(texts) => texts.to_vec(),
        _ => Vec::new(),
    });
    let no_space = io::Error::from(Errno::NOSPC).to_string();
    let names =
        texts.filter(|text| !text.contains('`')).chain(["store", "full", "replicas", "b", "", &no_space]);

    for name in names {
        let error = message(WalError::Io { action: "read", path: name.into(), source: Errno::ACCESS.into() });

        for cause in [
            "a|disk_full||",
            "a|store_unavailable|/s|",
            "a|chunk_store_unavailable|/s|",
            "b|node_down|b|",
            "a|damaged_pack||",
        ] {
            for kind in ["worker_failed", "pack_sync_failing", "failed_backup"] {
                assert!(!is_linked(cause, kind, &error), "{cause} {kind} {error}");
            }
        }
    }
}

/// The rows are as release 0.5.0 sends them.
#[test]
fn failing_pack_sync_is_the_cause_only_if_nothing_explains_it() {
    let rows = [
        "a|move_blocked|/cold|node `b` has another cold store",
        "b|worker_failed|missing|this node has not finished pack sync",
        "b|pack_sync_failing||this node cannot reach the cold store of the other nodes; mount it, or check `cold.store`",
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

/// The failures are as release 0.5.0 records them.
#[test]
fn a_failed_backup_is_listed_only_under_the_gap_that_it_reports() {
    for (cause, failure) in [
        ("a|damaged_wal|1|lost", "the directory `wal` has disappeared; see `grapevine damage`"),
        ("b|lost_days||entries of 2026-12-01", "it needs attention: entries of 2026-12-01"),
        ("a|incomplete_restore||did not finish", "a restore did not finish"),
        ("b|node_down|b|", "the node is cut off from its cluster"),
        ("b|node_down|b|", "all replicas of some streams are down"),
        ("b|node_down|b|", "node `b` failed to flush its heads"),
        ("b|node_down|b|", "failed to repair the replicas, so nothing was flushed"),
        ("a|forgotten_node|b|", "the nodes `c`, `b` dropped out of the ring; results may be missing entries"),
        ("a|missing_packs||", "pack `1` is missing on the node, and the backup has no good copy"),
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

    assert_eq!(outline(&rows), "disk_full@a +search_index_skipped@a; disk_full@c; search_index_skipped@b");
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
            observation(&format!("{node}|{}|{subject}|{number}: `0`: {NO_DISK_SPACE}", KINDS[*kind].name))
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
