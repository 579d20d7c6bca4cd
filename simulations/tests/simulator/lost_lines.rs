//! Replays the sites in which nodes have lost lines, revived them, or left them out without a warning.

use crate::harness::{assert_detects, assert_holds, file, search};

#[test]
fn a_reverted_node_reads_the_packs_that_have_replaced_those_in_its_index() {
    let site = file(
        "steps = [
           { action = 'take-image', nodes = [0] },
           { action = 'delete-lines', wait = '1m20s' },
           { action = 'revert', nodes = [0] },
         ]
         layout = { nodes = 1, shared_store = true }",
    );

    assert_holds(&search(site.path(), ""), 43..44);
}

#[test]
fn a_restore_after_a_join_evicts_nothing() {
    let site = file(
        "steps = [
           { action = 'backup' },
           { action = 'join', wait = '20s' },
           { action = 'outage', length = '45s', nodes = [0, 2], value = 'never', wait = '5s' },
           { action = 'restore', wait = '20s' },
         ]
         [layout]
         disk_limit = 'retention_percent'
         foreign_files = true
         nodes = 3
         old_days = 3
         zones = 2
         [config]
         'cluster.forget_after' = '30s'
         'cluster.strict_quorum' = 'true'
         'cluster.transfer_rate_max' = '10KB'
         'limits.retention_period' = '4d'",
    );

    assert_holds(&search(site.path(), ""), 5535..5536);
}

#[test]
fn a_replica_keeps_an_unreadable_pack_that_a_former_replica_has_released() {
    let site = file(
        "steps = [
           { action = 'shutdown', length = '45s', nodes = [0] },
           { action = 'late-lines', wait = '5s' },
           { action = 'join', wait = '20s' },
           { action = 'power-cut', length = '2m', nodes = [1], wait = '2m' },
           { action = 'outage', length = '10s', nodes = [0], wait = '20s' },
           { action = 'read-error', length = '2m', nodes = [1], wait = '20s' },
         ]
         [layout]
         disk_limit = 'size_max'
         nodes = 2
         old_days = 2
         weights = [50, 100]
         zones = 2
         [config]
         'cluster.forget_after' = '30s'
         'cluster.replication_factor' = '2'
         'cluster.write_acks' = '1'
         'disk.background_columns' = 'true'
         'head.age_max' = '30s'",
    );

    assert_holds(&search(site.path(), ""), 6121..6122);
}

#[test]
fn a_restore_evicts_nothing_for_copies_that_wait_for_room() {
    let site = file(
        "steps = [
           { action = 'backup' },
           { action = 'restore-drill', wait = '20s' },
           { action = 'replace-disk', length = '1s', nodes = [0] },
           { action = 'restore' },
         ]
         [layout]
         disk_limit = 'retention_percent'
         foreign_files = true
         nodes = 9
         old_days = 2
         room_percent = 8
         [config]
         'cluster.write_acks' = '1'",
    );

    assert_holds(&search(site.path(), ""), 5539..5540);
}

#[test]
fn a_loss_without_a_warning_is_detected() {
    let site = file(
        "steps = [{ action = 'replace-disk', nodes = [0, 1], length = '1s' }]
         layout.nodes = 3
         config.'cluster.replication_factor' = '2'",
    );

    assert_holds(&search(site.path(), ""), 1..2);
    assert_detects(&search(site.path(), ""), 1..2, "ignores-lost-disks", "LossReporting");
}

#[test]
fn a_delete_request_reaches_a_store_that_is_mounted_after_it_was_processed() {
    let site = file(
        "steps = [
           { action = 'change-store', value = 'own' },
           { action = 'store-unmounted', length = '2m', value = 'cold', wait = '5s' },
           { action = 'replace-disk', length = '1s', nodes = [0], wait = '5s' },
           { action = 'delete-lines', wait = '20s' },
         ]
         [layout]
         cold_store = true
         nodes = 1
         old_days = 2
         [config]
         'disk.background_columns' = 'true'",
    );

    assert_holds(&search(site.path(), ""), 7021..7022);
}

#[test]
fn a_node_without_room_evicts_nothing_while_replaced_nodes_rejoin() {
    let site = file(
        "steps = [
           { action = 'join', wait = '20s' },
           { action = 'replace-disk', length = '45s', nodes = [1, 2], wait = '5s' },
           { action = 'leave', nodes = [1], wait = '5s' },
         ]
         [layout]
         disk_limit = 'retention_percent'
         foreign_files = true
         nodes = 3
         old_days = 3
         room_percent = 8
         weights = [50, 100, 100]
         [config]
         'cluster.strict_quorum' = 'true'
         'disk.read_cache_percent' = '5'
         'limits.retention_period' = '4d'",
    );

    assert_holds(&search(site.path(), ""), 7649..7650);
}

#[test]
fn queries_find_the_shared_packs_whose_replicas_all_have_new_disks() {
    let site = file(
        "steps = [
           { action = 'backup' },
           { action = 'replace-disk', length = '1s', nodes = [4], wait = '5s' },
           { action = 'restore-drill', wait = '20s' },
           { action = 'store-unmounted', length = '2m', nodes = [5], value = 'cold' },
           { action = 'replace-disk', length = '1s', nodes = [2, 5], wait = '5s' },
           { action = 'restore', wait = '1m20s' },
         ]
         [layout]
         cold_store = true
         nodes = 7
         old_days = 3
         shared_store = true
         tenants = 2
         zones = 3
         [config]
         'cluster.replication_factor' = '1'
         'cluster.strict_quorum' = 'true'
         'cluster.transfer_rate_max' = '10KB'
         'cluster.write_acks' = '1'",
    );

    assert_holds(&search(site.path(), ""), 9147..9148);
}

#[test]
fn a_restore_keeps_the_tombstones_that_a_reverted_node_needs() {
    let site = file(
        "steps = [
           { action = 'backup' },
           { action = 'take-image', nodes = [2] },
           { action = 'store-unmounted', length = '2m', nodes = [3], value = 'chunk' },
           { action = 'join', wait = '20s' },
           { action = 'delete-lines', wait = '20s' },
           { action = 'switched-off', length = '2d8h', wait = '20s' },
           { action = 'backup' },
           { action = 'restore', wait = '20s' },
           { action = 'revert', nodes = [2], wait = '20s' },
         ]
         [layout]
         foreign_files = true
         nodes = 3
         old_days = 3
         shared_store = true
         zones = 2
         [config]
         'cluster.forget_after' = '30s'
         'cluster.replication_factor' = '2'
         'disk.read_cache_percent' = '5'",
    );

    assert_holds(&search(site.path(), ""), 9150..9151);
}

#[test]
fn the_only_survivor_of_a_power_cut_warns_until_it_has_scanned_the_store() {
    let site = file(
        "steps = [
           { action = 'store-unmounted', length = '2m', value = 'chunk', wait = '20s' },
           { action = 'store-unmounted', length = '2m', nodes = [0], value = 'cold' },
           { action = 'power-cut', length = '2m', nodes = [0], value = 'never', wait = '2m' },
         ]
         [layout]
         cold_store = true
         foreign_files = true
         nodes = 2
         old_days = 2
         shared_store = true
         tenants = 2
         zones = 2
         [config]
         'cluster.forget_after' = '30s'
         'cluster.replication_factor' = '1'
         'cluster.write_acks' = '1'
         'disk.background_columns' = 'true'",
    );

    assert_holds(&search(site.path(), ""), 20046..20047);
}

#[test]
fn packs_stay_in_a_previous_store_if_they_would_cause_an_eviction() {
    let site = file(
        "steps = [
           { action = 'change-store', value = 'no-cold', wait = '5s' },
           { action = 'rot', nodes = [0], value = 'pack', wait = '20s' },
         ]
         [layout]
         cold_store = true
         disk_limit = 'retention_percent'
         foreign_files = true
         nodes = 1
         old_days = 2
         room_percent = 8
         tenants = 2
         [config]
         'disk.background_columns' = 'true'
         'disk.read_cache_percent' = '5'",
    );

    assert_holds(&search(site.path(), ""), 21011..21012);
}

#[test]
fn a_chunk_store_that_is_mounted_late_is_indexed_during_an_outage_of_the_cold_store() {
    let site = file(
        "steps = [
           { action = 'store-unmounted', length = '2m', value = 'chunk' },
           { action = 'replace-disk', length = '1s', nodes = [0] },
           { action = 'late-lines', wait = '1m20s' },
           { action = 'store-out', length = '2m', value = 'cold' },
           { action = 'store-unmounted', length = '2m', value = 'cold' },
           { action = 'change-store', value = 'own' },
         ]
         [layout]
         cold_store = true
         nodes = 1
         old_days = 2
         shared_store = true
         tenants = 2",
    );

    assert_holds(&search(site.path(), ""), 21245..21246);
}

#[test]
fn a_node_keeps_a_previous_store_that_it_has_never_seen_mounted() {
    let site = file(
        "steps = [
           { action = 'join', wait = '20s' },
           { action = 'store-unmounted', length = '2m', value = 'chunk', wait = '5s' },
           { action = 'store-unmounted', length = '2m', nodes = [3], value = 'chunk' },
           { action = 'replace-disk', length = '45s', nodes = [2], wait = '5s' },
           { action = 'change-store', value = 'shared', wait = '20s' },
           { action = 'late-lines', wait = '1m20s' },
         ]
         [layout]
         nodes = 5
         old_days = 3
         shared_store = true
         tenants = 2
         [config]
         'cluster.forget_after' = '30s'
         'cluster.replication_factor' = '1'
         'cluster.transfer_rate_max' = '10KB'
         'cluster.write_acks' = '1'
         'disk.background_columns' = 'true'
         'disk.read_cache_percent' = '5'
         'head.age_max' = '30s'",
    );

    assert_holds(&search(site.path(), ""), 21579..21580);
}

#[test]
fn a_joining_node_warns_if_a_ring_smaller_than_the_replication_factor_drops_out() {
    let site = file(
        "steps = [
           { action = 'join', wait = '5s' },
           { action = 'replace-disk', length = '45s', nodes = [0] },
           { action = 'outage', length = '45s', nodes = [0, 1], wait = '1m20s' },
           { action = 'change-setting', nodes = [1], value = 'cluster.weight=300' },
           { action = 'leave', nodes = [0], wait = '1m20s' },
           { action = 'partition', length = '10s', nodes = [1], value = 'one-way', wait = '20s' },
         ]
         [layout]
         disk_limit = 'retention_percent'
         nodes = 2
         old_days = 2
         tenants = 2
         [config]
         'cluster.forget_after' = '30s'
         'cluster.transfer_rate_max' = '10KB'",
    );

    assert_holds(&search(site.path(), ""), 21437..21438);
}

#[test]
fn a_join_behind_a_partition_does_not_override_a_cancellation() {
    let site = file(
        "steps = [
           { action = 'delete-lines', length = '2m', nodes = [0, 2], value = 'cancelled', wait = '20s' },
           { action = 'join', wait = '1m20s' },
           { action = 'switched-off', length = '8h', value = 'settled', wait = '5s' },
         ]
         [layout]
         cold_store = true
         nodes = 4
         old_days = 2
         shared_store = true
         zones = 2
         [config]
         'cluster.replication_factor' = '2'
         'cluster.write_acks' = '1'
         'head.age_max' = '30s'",
    );

    assert_holds(&search(site.path(), ""), 31116..31117);
}

#[test]
fn expired_packs_that_return_to_a_shared_store_are_deleted_again() {
    let site = file(
        "steps = [
           { action = 'backup' },
           { action = 'change-setting', value = 'limits.retention_period=1d', wait = '20s' },
           { action = 'leave', nodes = [0], wait = '1m20s' },
           { action = 'restore-drill' },
         ]
         [layout]
         foreign_files = true
         nodes = 5
         old_days = 3
         shared_store = true
         tenants = 2
         [config]
         'cluster.forget_after' = '30s'
         'head.age_max' = '30s'
         'limits.retention_period' = '4d'",
    );

    assert_holds(&search(site.path(), ""), 8915..8916);
}

#[test]
fn expired_packs_do_not_stay_in_a_previous_store() {
    let site = file(
        "steps = [
           { action = 'backup' },
           { action = 'stop', length = '45s', nodes = [0] },
           { action = 'late-lines' },
           { action = 'change-setting', value = 'limits.retention_period=1d', wait = '5s' },
           { action = 'store-unmounted', length = '10s', nodes = [0], value = 'cold', wait = '5s' },
           { action = 'change-store', value = 'no-cold', wait = '1m20s' },
           { action = 'restore' },
         ]
         [layout]
         cold_store = true
         nodes = 1
         old_days = 2
         tenants = 2
         [config]
         'disk.read_cache_percent' = '5'",
    );

    assert_holds(&search(site.path(), ""), 22629..22630);
}

#[test]
fn queries_warn_if_a_reverted_node_brings_back_a_part_of_an_evicted_day() {
    let site = file(
        "steps = [
           { action = 'take-image', nodes = [0] },
           { action = 'delete-lines', wait = '5s' },
           { action = 'burst', wait = '20s' },
           { action = 'switched-off', length = '8h', value = 'settled', wait = '20s' },
           { action = 'revert', nodes = [0] },
           { action = 'revert', nodes = [0] },
         ]
         [layout]
         disk_limit = 'size_max'
         foreign_files = true
         nodes = 4
         old_days = 3
         room_percent = 8
         [config]
         'cluster.replication_factor' = '2'
         'cluster.transfer_rate_max' = '10KB'
         'disk.background_columns' = 'true'
         'disk.read_cache_percent' = '5'
         'head.age_max' = '30s'
         'limits.retention_period' = '4d'",
    );

    assert_holds(&search(site.path(), ""), 22688..22689);
}

#[test]
fn new_disks_warn_until_they_have_scanned_a_cold_store_that_was_mounted_late() {
    let site = file(
        "steps = [
           { action = 'change-store', value = 'shared', wait = '5s' },
           { action = 'late-lines', wait = '1m20s' },
           { action = 'store-unmounted', length = '2m', value = 'cold' },
           { action = 'replace-disk', length = '1s', nodes = [0, 2], wait = '1m20s' },
         ]
         layout = { nodes = 4, cold_store = true, old_days = 3, weights = [200, 50, 50, 50] }
         config = { 'cluster.forget_after' = '30s', 'cluster.replication_factor' = '2' }",
    );

    assert_holds(&search(site.path(), ""), 24156..24157);
}
