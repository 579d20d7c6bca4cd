//! Runs scenarios with several nodes through the executable.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on should say where")]

use std::path::PathBuf;

use grapevine_simulations::hunt::{Hunt, Verdict};
use grapevine_simulations::scenario::text_of;

fn hunt(arguments: &[&str], twice: bool) -> Hunt {
    let program = PathBuf::from(env!("CARGO_BIN_EXE_grapevine-sim"));
    Hunt { program, arguments: arguments.iter().map(Into::into).collect(), twice, jobs: 2 }
}

/// Writes a copy of a built-in scenario with some settings changed.
fn changed(scenario: &str, keys: &[(&str, &str)]) -> (tempfile::TempDir, String) {
    let mut text = text_of(scenario).unwrap();
    for (key, value) in keys {
        // Use the last match, because the workload also has a setting named `quiet`.
        let at = text.rfind(&format!("\n{key} = ")).unwrap() + 1;
        let end = at + text[at..].find('\n').unwrap();
        text.replace_range(at..end, &format!("{key} = {value}"));
    }
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("changed.toml");
    std::fs::write(&path, text).unwrap();
    (dir, path.to_str().unwrap().to_owned())
}

#[test]
fn members_agree_on_the_ring_after_every_fault_and_each_seed_replays_event_by_event() {
    let (_dir, path) = changed("three-nodes", &[("streams", "0")]);
    let found = hunt(&[&path], true).run(0..4, true, &|_, _| ()).unwrap();
    assert_eq!(found, []);
}

#[test]
fn whatever_node_is_pushed_to_and_asked_nothing_is_lost_and_each_seed_replays_event_by_event() {
    let found = hunt(&["three-nodes", "--minutes", "0.2", "--events", "0"], true)
        .run(0..2, true, &|_, _| ())
        .unwrap();
    assert_eq!(found, []);
}

/// Under the faults of these scenarios, no line is lost, duplicated, invented or omitted without a warning. Afterwards
/// the cluster recovers, agrees on the ring and has all replicas. Two runs of a seed have identical events.
#[test]
fn scenarios_that_come_along_hold_and_replay_event_by_event() {
    let scenarios = [
        ("three-nodes", 2),
        ("five-nodes-two-zones", 2),
        ("all-power-lost", 1),
        ("one-rack-loses-power", 1),
        ("rolling-upgrade-at-peak", 1),
        ("grows-and-shrinks", 1),
        ("partition-and-heal", 1),
        ("restart-behind-a-broken-switch", 2),
        ("leaves-as-a-switch-breaks", 2),
        ("little-memory", 1),
        ("needles-in-many-streams", 1),
        ("field-queries", 1),
        ("young-cluster", 4),
        ("flush-during-query", 1),
        ("strict-quorum", 1),
        ("one-of-three-goes-and-comes", 1),
        ("five-are-cut-in-two", 1),
        ("alerts-as-members-die", 2),
        ("alerts-without-a-node", 1),
        ("alerts-as-clocks-jump", 1),
        ("clean-stop-behind-a-partition", 1),
        ("agent-through-rotations", 16),
        ("agent-through-copies", 16),
        ("bit-rot", 4),
        ("bit-rot-on-one-node", 8),
        ("two-damaged-replicas", 1),
        ("wrong-clocks", 2),
        ("switched-off", 1),
        ("cloned-node", 2),
        ("dashboard-edits", 1),
        ("key-rotation", 2),
        ("pods", 1),
        ("reused-addresses", 1),
    ];
    for (scenario, seeds) in scenarios {
        let found = hunt(&[scenario], true).run(10..10 + seeds, true, &|_, _| ()).unwrap();
        assert_eq!(found, [], "{scenario}");
    }
}

#[test]
fn a_complete_backup_restores_every_line_acknowledged_before_it_began() {
    assert_eq!(hunt(&["backups"], true).run(10..14, true, &|_, _| ()).unwrap(), []);
}

/// The source packs of a compaction are deleted after 15 minutes, or after 30 if the responsible node missed it.
#[test]
fn the_store_holds_each_line_once_after_a_while() {
    let (_dir, path) = changed("three-nodes", &[("quiet", "\"35m\"")]);
    let arguments = [&path, "--minutes", "0.5", "--events", "0"];
    assert_eq!(hunt(&arguments, true).run(0..2, true, &|_, _| ()).unwrap(), []);
}

#[test]
fn seeds_that_once_lost_lines_or_left_them_out_without_a_warning_hold() {
    let seeds: [(&[&str], u64); 11] = [
        // A reading node did not know all packs.
        (&["three-nodes"], 4),
        (&["three-nodes"], 5),
        (&["all-power-lost"], 2),
        // A suspended node did not know that another node had restarted.
        (&["three-nodes", "--minutes", "2"], 31),
        // A disk error made packs unreadable for hours, so they were not compacted.
        (&["three-nodes", "--minutes", "2"], 101),
        // A node that had just started assumed that it held all streams, and marked other nodes' packs for deletion.
        (&["five-nodes-two-zones"], 1),
        // Packs of streams that had moved to other nodes were logged as missing, with an ERROR.
        (&["five-nodes-two-zones"], 11),
        // Only one replica was asked about an unconfirmed push, although it might not hold all of its streams.
        (&["five-nodes-two-zones"], 121),
        // A single disk error during the rebuild of a day marked all of its packs as damaged.
        (&["five-nodes-two-zones"], 193),
        // A node rejoined with its tokens, and accepted a push while it was alone in its ring.
        (&["grows-and-shrinks"], 3),
        // Acknowledging only every tenth packet stalled all pushes for minutes.
        (&["two-flaky-shops-and-a-head-office"], 2),
    ];
    for (arguments, seed) in seeds {
        let found = hunt(arguments, true).run(seed..seed + 1, true, &|_, _| ()).unwrap();
        assert_eq!(found, [], "{arguments:?}");
    }
}

/// The node was paused just before its shutdown, so closing its connections took longer than its notifications wait for
/// the other nodes.
#[test]
fn a_node_that_is_shutting_down_does_not_repeat_the_notifications_of_another() {
    assert_eq!(hunt(&["alerts-as-members-die"], false).run(219..220, true, &|_, _| ()).unwrap(), []);
}

/// Regression seeds for `three-nodes` with other node counts and replication factors. All nodes flush every few
/// seconds.
#[test]
fn seeds_of_clusters_of_other_sizes_that_once_broke_a_promise_hold() {
    let often = [("age_max", "\"4s\""), ("quiet", "\"4m\"")];
    let two = [("count", "2"), ("replication_factor", "2"), ("write_acks", "1"), ("per_minute", "25")];
    let seven = [("count", "7"), ("per_minute", "25"), ("quiet", "\"5m\"")];
    let one_copy = [("replication_factor", "1"), ("write_acks", "1")];
    let seeds: [(&[(&str, &str)], u64); 5] =
        [(&one_copy, 40_032), (&one_copy, 46_013), (&two, 41_088), (&seven, 40_034), (&seven, 41_016)];
    for (keys, seed) in seeds {
        let (_dir, path) = changed("three-nodes", &[&often, keys].concat());
        let found = hunt(&[&path], true).run(seed..seed + 1, true, &|_, _| ()).unwrap();
        assert_eq!(found, [], "{keys:?}");
    }
}

/// This many seeds are enough to detect each injected bug.
const SEEDS: u64 = 8;

/// Each injected bug (see [`grapevine_base::planted`]), with a scenario and faults that expose it.
const PLANTED: &[(&str, &[&str])] = &[
    ("answers-unsynced", &["all-power-lost", "--minutes", "0.5"]),
    ("answers-unheld", &["three-nodes", "--faults", "power,pause", "--events", "30", "--minutes", "1"]),
    ("forgets-repairs", &["three-nodes"]),
    ("forgets-a-day", &["grows-and-shrinks"]),
    ("reads-unlearnt", &["grows-and-shrinks", "--minutes", "1"]),
    ("lets-go-unindexed", &["three-nodes"]),
    ("doubts-nothing", &["three-nodes"]),
    ("asks-replicas-once", &["flush-during-query"]),
    ("ignores-strict-quorum", &["strict-quorum"]),
    ("keeps-silent", &["partition-and-heal", "--minutes", "1"]),
    ("reads-twice", &["three-nodes", "--minutes", "0.2", "--events", "0"]),
    ("waits-for-the-dead", &["one-of-three-goes-and-comes"]),
    ("tells-what-was-told", &["one-of-three-goes-and-comes", "--minutes", "0.2", "--events", "0"]),
    ("waits-for-the-dead", &["five-are-cut-in-two"]),
    ("doubts-nothing", &["cut-off-while-joining"]),
    ("hides-gaps", &["five-are-cut-in-two"]),
    ("moves-positions-early", &["agent-through-rotations"]),
    ("knows-files-by-inode", &["agent-through-rotations"]),
    ("compares-copies-by-head", &["agent-through-copies"]),
    ("alerts-with-others", &["alerts-as-members-die", "--minutes", "1", "--events", "0"]),
    ("begins-alerts-anew", &["alerts-as-members-die", "--faults", "crash", "--events", "8"]),
    ("waits-for-complete-results", &["alerts-without-a-node"]),
    ("drops-failed-notifications", &["alerts-as-members-die", "--events", "0"]),
    ("misses-delayed-lines", &["alerts-as-members-die", "--minutes", "1", "--events", "0"]),
    ("stalls-after-set-back", &["alerts-as-clocks-jump"]),
    ("repeats-after-jumps", &["alerts-as-clocks-jump"]),
    ("breaks-stop-promise", &["clean-stop-behind-a-partition"]),
    ("retires-full-heads", &["needles-in-many-streams", "--faults", "disk-full", "--minutes", "0.7"]),
    ("misnumbers-chunks", &["needles-in-many-streams", "--events", "0"]),
    ("trusts-missing-columns", &["field-queries", "--events", "0", "--minutes", "0.5"]),
    ("caches-across-packs", &["field-queries", "--events", "0", "--minutes", "1"]),
    ("skips-index-checksum", &["bit-rot-on-one-node", "--faults", "rot-index"]),
    ("skips-state-checksum", &["bit-rot-on-one-node", "--faults", "rot-state"]),
    ("hides-damaged-packs", &["bit-rot-on-one-node", "--faults", "rot-pack"]),
    ("hides-wal-loss", &["bit-rot-on-one-node", "--faults", "rot-wal"]),
    ("scrubs-nothing", &["two-damaged-replicas"]),
    ("repairs-nothing", &["two-damaged-replicas"]),
    ("accepts-damaged-copies", &["two-damaged-replicas"]),
    ("leaks-cancelled-queries", &["little-memory", "--minutes", "0.1", "--events", "0"]),
    ("trusts-the-clock", &["wrong-clocks", "--faults", "wrong-clock"]),
    ("ignores-clones", &["cloned-node", "--faults", "clone"]),
    ("skips-pack-in-backup", &["backups", "--events", "0"]),
    ("drops-conflicting-edits", &["dashboard-edits"]),
    ("rotates-without-dead-nodes", &["key-rotation", "--minutes", "0.5"]),
    ("trusts-retired-keys", &["key-rotation", "--minutes", "0.5"]),
    ("founds-ring-alone", &["pods", "--minutes", "0.5"]),
    ("trusts-addresses", &["reused-addresses"]),
];

#[test]
fn bugs_planted_in_the_nodes_of_a_cluster_are_found() {
    for &(canary, arguments) in PLANTED {
        let arguments = [arguments, &["--canary", canary]].concat();
        let found = hunt(&arguments, false).run(0..SEEDS, false, &|_, _| ()).unwrap();
        let broken = |(_, verdict): &(u64, Verdict)| matches!(verdict, Verdict::Broken(_));
        assert!(found.iter().any(broken), "{canary}: {found:?}");
    }
}

#[test]
fn at_whatever_step_a_joiner_is_cut_off_no_answer_is_short_without_a_warning() {
    for ms in (500..5000).step_by(400) {
        let (_dir, path) = changed("cut-off-while-joining", &[("at", &format!("\"{ms}ms\""))]);
        assert_eq!(hunt(&[&path], false).run(0..4, true, &|_, _| ()).unwrap(), [], "at {ms} ms");
    }
}
