//! Replays the sites in which nodes were unavailable, wasted work or raised false alarms.

use crate::harness::{assert_detects, assert_holds, file, path, search, simulate};

#[test]
fn a_comparison_is_not_called_exact_while_a_replica_is_missing() {
    let site = file(
        "layout.nodes = 2
         config = { 'cluster.replication_factor' = '1', 'cluster.write_acks' = '1' }",
    );

    assert_detects(&search(site.path(), ""), 1..2, "hides-comparison-warnings", "Completeness");
    assert_holds(&search(site.path(), ""), 1..2);
}

#[test]
fn errors_are_counted_exactly_from_summaries_unless_a_replica_is_missing() {
    let site = file(
        "layout = { nodes = 2, old_days = 2, error_lines = true }
         config = { 'cluster.replication_factor' = '1', 'cluster.write_acks' = '1', 'disk.background_columns' = 'true' }",
    );

    for bug in ["skips-first-error-of-summaries", "hides-error-warnings"] {
        assert_detects(&search(site.path(), ""), 1..2, bug, "Completeness");
    }
    assert_holds(&search(site.path(), ""), 1..2);
}

#[test]
fn a_table_adds_only_the_chunks_that_a_query_has_selected() {
    let site = file(
        "steps = [{ action = 'burst', wait = '1m20s' }]
         layout = { nodes = 1, old_days = 2, varied_queries = true }
         config = { 'disk.background_columns' = 'true' }",
    );

    assert_detects(&search(site.path(), ""), 1..4, "counts-unselected-members", "NoDuplicates");
}

#[test]
fn results_warn_about_copies_that_wait_for_room() {
    let site = file(include_str!("../fixed_faults/waiting-copies.toml"));
    assert_detects(&search(site.path(), ""), 1..2, "hides-waiting-copies", "Completeness");
}

#[test]
fn primaries_take_turns_to_merge_cold_duplicates() {
    let site =
        file(include_str!("../fixed_faults/restored-cold-packs-are-merged-with-their-newer-versions.toml"));
    assert_detects(&search(site.path(), ""), 4038..4046, "merges-cold-packs-at-once", "Amplification");
}

#[test]
fn cold_duplicates_are_compacted() {
    let site = file(
        "steps = [
           { action = 'backup' },
           { action = 'take-image', nodes = [0] },
           { action = 'join', wait = '20s' },
           { action = 'delete-lines' },
           { action = 'join', wait = '20s' },
           { action = 'switched-off', length = '8h', wait = '1m20s' },
           { action = 'restore', wait = '20s' },
           { action = 'revert', nodes = [0] },
         ]
         [layout]
         cold_store = true
         nodes = 4
         old_days = 3
         [config]
         'cluster.forget_after' = '30s'",
    );

    // Most seeds have a known fault; see ANY-SITE.md.
    let failures = search(site.path(), "").run(21634..21642, false, &|_, _| ()).unwrap();
    let output = failures[0].1.to_string();
    assert!(output.lines().any(|line| line.ends_with(" violated=Amplification")), "{output}");
}

fn assert_stops_cleanly(fault: &str) {
    let site = file(&format!(
        "steps = [
           {{ action = '{fault}', length = '90s', value = 'chunk', wait = '10s' }},
           {{ action = 'stop', length = '20s', nodes = [2] }},
         ]
         layout = {{ nodes = 3, shared_store = true, tenants = 2 }}"
    ));
    let (code, output) =
        simulate(&["explain", path(&site), "--seed=1", "--log=grapevine_server::replication=info"]);

    // Every run ends with one more restart.
    assert_eq!((code, output.matches("queries stay complete").count()), (0, 2), "{output}");
}

#[test]
fn a_node_stops_cleanly_while_the_shared_store_hangs() {
    assert_stops_cleanly("store-hangs");
}

#[test]
fn a_node_stops_cleanly_while_the_shared_store_fails() {
    assert_stops_cleanly("store-out");
}

#[test]
fn drawn_sites_replay_and_hold() {
    let (code, output) = simulate(&["hunt", "any-site", "--seeds=0..8", "--twice", "--all", "--jobs=1"]);

    assert_eq!(code, 0, "{output}");
    assert!(output.contains("pairs of features and actions are not yet combined"), "{output}");
}
