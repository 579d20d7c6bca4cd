//! Runs the built-in scenarios. All invariants must hold, and two runs of a seed must have identical events.

use grapevine_simulations::scenario::text_of;
use tempfile::NamedTempFile;

use crate::harness::{assert_holds, assert_holds_and_replays, search};

/// Defines a test for each scenario, with the scenario's name and the given seeds.
macro_rules! scenarios {
    ($($name:ident: $seeds:expr,)+) => {$(
        #[test]
        fn $name() {
            assert_holds_and_replays(&search(stringify!($name).replace('_', "-"), ""), $seeds);
        }
    )+};
}

scenarios! {
    three_nodes: 10..12,
    five_nodes_two_zones: 10..12,
    all_power_lost: 10..11,
    one_rack_loses_power: 10..11,
    rolling_upgrade_at_peak: 10..11,
    grows_and_shrinks: 10..11,
    scale_out: 10..11,
    differing_retention: 0..1,
    unequal_disks: 0..1,
    empty_disks: 0..1,
    moving_packs: 0..1,
    partition_and_heal: 10..11,
    restart_behind_a_broken_switch: 10..12,
    leaves_as_a_switch_breaks: 10..12,
    little_memory: 10..11,
    needles_in_many_streams: 10..11,
    field_queries: 10..11,
    young_cluster: 10..14,
    flush_during_query: 10..11,
    strict_quorum: 10..11,
    one_of_three_goes_and_comes: 10..11,
    five_are_cut_in_two: 10..11,
    alerts_as_members_die: 10..12,
    alerts_without_a_node: 10..11,
    alerts_as_clocks_jump: 10..11,
    clean_stop_behind_a_partition: 10..11,
    agent_through_rotations: 10..26,
    agent_through_copies: 10..26,
    bit_rot: 10..14,
    bit_rot_on_one_node: 10..18,
    two_damaged_replicas: 10..11,
    wrong_clocks: 10..12,
    switched_off: 10..11,
    cloned_node: 10..12,
    dashboard_edits: 10..11,
    key_rotation: 10..12,
    pods: 10..11,
    reused_addresses: 10..11,
    backups: 10..14,
    two_flaky_shops_and_a_head_office: 2..3,
    fleet: 0..2,
    month_offline: 0..2,
}

/// Writes a copy of a built-in scenario with some settings changed.
fn modified(scenario: &str, settings: &[(&str, &str)]) -> NamedTempFile {
    let mut text = text_of(scenario).unwrap();
    for (key, value) in settings {
        // Use the last match, because the workload also has a setting named `quiet`.
        let at = text.rfind(&format!("\n{key} = ")).unwrap() + 1;
        let end = at + text[at..].find('\n').unwrap();
        text.replace_range(at..end, &format!("{key} = {value}"));
    }
    let file = NamedTempFile::new().unwrap();
    std::fs::write(&file, text).unwrap();
    file
}

#[test]
fn three_nodes_without_clients() {
    let file = modified("three-nodes", &[("streams", "0")]);
    assert_holds_and_replays(&search(file.path(), ""), 0..4);
}

#[test]
fn three_nodes_without_faults() {
    assert_holds_and_replays(&search("three-nodes", "--minutes 0.2 --events 0"), 0..2);
}

/// The source packs of a compaction are deleted after 15 minutes, or after 30 if the responsible node missed it.
#[test]
fn three_nodes_eventually_store_each_line_once() {
    let file = modified("three-nodes", &[("quiet", "\"35m\"")]);
    assert_holds_and_replays(&search(file.path(), "--minutes 0.5 --events 0"), 0..2);
}

/// Runs a variant of `three-nodes` in which the nodes flush every few seconds.
fn assert_variant_holds(settings: &[(&str, &str)]) {
    let file = modified("three-nodes", &[&[("age_max", "\"4s\""), ("quiet", "\"4m\"")], settings].concat());
    assert_holds_and_replays(&search(file.path(), ""), 10..11);
}

#[test]
fn three_nodes_without_replication() {
    assert_variant_holds(&[("replication_factor", "1"), ("write_acks", "1")]);
}

#[test]
fn two_nodes_with_frequent_faults() {
    assert_variant_holds(&[
        ("count", "2"),
        ("replication_factor", "2"),
        ("write_acks", "1"),
        ("per_minute", "25"),
    ]);
}

#[test]
fn seven_nodes_with_frequent_faults() {
    assert_variant_holds(&[("count", "7"), ("per_minute", "25"), ("quiet", "\"5m\"")]);
}

/// Cuts the node off at each step of its join.
#[test]
fn cut_off_while_joining() {
    for ms in (500..5000).step_by(400) {
        println!("the partition begins at {ms} ms");
        let file = modified("cut-off-while-joining", &[("at", &format!("\"{ms}ms\""))]);
        assert_holds(&search(file.path(), ""), 0..4);
    }
}
