//! Runs the built-in scenarios. All invariants must hold, and two runs of a seed must have identical events.

use crate::harness::{assert_holds, search};

/// Defines a test for the first seed of each scenario, and a long test for its replay and for the other seeds.
macro_rules! scenarios {
    ($($name:ident: $seeds:expr,)+) => {
        $(
            #[test]
            fn $name() {
                let first = ($seeds).start;
                assert_holds(&search(stringify!($name).replace('_', "-"), ""), first..first + 1);
            }
        )+

        mod long {
            use crate::harness::{assert_holds, assert_holds_and_replays, search};

            $(
                #[test]
                fn $name() {
                    let scenario = search(stringify!($name).replace('_', "-"), "");
                    let seeds = $seeds;

                    assert_holds_and_replays(&scenario, seeds.start..seeds.start + 1);
                    assert_holds(&scenario, seeds.start + 1..seeds.end);
                }
            )+
        }
    };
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
    flush_during_replay: 10..12,
    needles_in_many_streams: 10..11,
    exports: 0..2,
    field_queries: 10..11,
    young_cluster: 10..14,
    flush_during_query: 10..11,
    strict_quorum: 10..11,
    one_of_three_goes_and_comes: 10..11,
    five_are_cut_in_two: 10..11,
    alerts_as_members_die: 10..12,
    new_errors: 10..14,
    hung_disks: 10..12,
    node_problems: 10..13,
    alerts_without_a_node: 10..11,
    alerts_as_clocks_jump: 10..11,
    clean_stop_behind_a_partition: 10..11,
    agent_through_rotations: 10..26,
    agent_through_copies: 10..26,
    agent_through_edits: 10..18,
    agent_at_sea: 10..42,
    agent_follows_nodes: 10..14,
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
    cut_off_while_joining: 0..1,
    lone_node: 0..1,
}
