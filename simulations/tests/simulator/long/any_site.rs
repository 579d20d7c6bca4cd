//! Replays the sites in which nodes were unavailable, wasted work or raised false alarms.

use crate::harness::{assert_detects, assert_holds, file, path, search, simulate};

#[test]
fn a_shared_store_is_scanned_while_the_cold_store_is_unavailable() {
    let site = file(
        "steps = [
           { action = 'store-out', length = '3m', value = 'cold' },
           { action = 'outage', length = '3m', nodes = [0] },
         ]
         layout = { nodes = 2, shared_store = true, cold_store = true }
         config = { 'cluster.replication_factor' = '1', 'cluster.write_acks' = '1', 'cluster.forget_after' = '30s' }",
    );

    assert_holds(&search(site.path(), ""), 1..2);
}

#[test]
fn a_change_of_the_ring_rewrites_no_cold_day() {
    let site = file(
        "steps = [{ action = 'store-unmounted', length = '2m', nodes = [4], value = 'cold' }, { action = 'join' }]
         layout = { nodes = 4, zones = 2, old_days = 3, cold_store = true }
         config = { 'cluster.replication_factor' = '2', 'cluster.forget_after' = '30s' }",
    );

    assert_holds(&search(site.path(), ""), 2188..2189);
}

#[test]
fn restored_cold_packs_are_merged_with_their_newer_versions() {
    let site = file(
        "steps = [
           { action = 'backup' },
           { action = 'backup' },
           { action = 'replace-disk', length = '1s', nodes = [0] },
           { action = 'store-unmounted', length = '2m', nodes = [0], value = 'cold' },
           { action = 'replace-disk', length = '1s', nodes = [1], wait = '1m20s' },
           { action = 'switched-off', length = '2d8h', wait = '5s' },
           { action = 'restore', wait = '1m20s' },
         ]
         layout = { nodes = 4, old_days = 3, tenants = 2, cold_store = true }
         config.'cluster.strict_quorum' = 'true'",
    );

    assert_holds(&search(site.path(), ""), 4038..4039);
}

#[test]
fn the_warning_of_a_restarted_survivor_ends_when_its_only_peer_is_forgotten() {
    let site = file(
        "steps = [{ action = 'power-cut', nodes = [1], length = '2m', wait = '2m' }]
         layout.nodes = 2
         config.'cluster.forget_after' = '30s'",
    );

    assert_holds(&search(site.path(), ""), 1..2);
}

#[test]
fn the_warning_of_the_last_of_three_replicas_ends_when_the_others_are_forgotten() {
    let site = file(
        "steps = [{ action = 'power-cut', nodes = [1, 2], length = '2m', wait = '2m' }]
         layout.nodes = 3
         config.'cluster.forget_after' = '30s'",
    );

    assert_holds(&search(site.path(), ""), 1..2);
}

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
fn results_warn_about_copies_that_wait_for_room() {
    let site = file(include_str!("../fixed_faults/waiting-copies.toml"));
    assert_detects(&search(site.path(), ""), 1..2, "hides-waiting-copies", "Completeness");
}

#[test]
fn a_brief_read_error_is_not_reported_as_lost_data() {
    let site = file(
        "steps = [
           { action = 'read-error', length = '2m', nodes = [0], wait = '5s' },
           { action = 'outage', length = '10s', nodes = [0], wait = '20s' },
           { action = 'shutdown', length = '2m', nodes = [0], wait = '1m20s' },
           { action = 'power-cut', length = '45s', nodes = [0], wait = '45s' },
           { action = 'power-cut', length = '45s', nodes = [0], wait = '5s' },
           { action = 'outage', length = '2m', nodes = [0], wait = '1m20s' },
         ]
         [layout]
         disk_limit = 'retention_percent'
         nodes = 1
         old_days = 3
         room_percent = 8",
    );

    assert_holds(&search(site.path(), ""), 7411..7412);
}

#[test]
fn a_pack_in_the_spool_of_one_replica_is_read_during_an_outage_of_the_store() {
    let site = file(
        "steps = [
           { action = 'store-unmounted', length = '2m', nodes = [5], value = 'chunk' },
           { action = 'join', wait = '20s' },
           { action = 'delete-lines' },
           { action = 'store-unmounted', length = '2m', value = 'chunk' },
           { action = 'join' },
         ]
         [layout]
         foreign_files = true
         nodes = 5
         old_days = 2
         shared_store = true
         weights = [50, 200, 50, 200, 50]
         zones = 2
         [config]
         'cluster.replication_factor' = '2'",
    );

    assert_holds(&search(site.path(), ""), 7490..7491);
}

#[test]
fn the_packs_that_a_drill_puts_back_are_deleted_again() {
    let site = file(
        "steps = [
           { action = 'backup' },
           { action = 'shutdown', length = '10s', nodes = [0], wait = '20s' },
           { action = 'late-lines', wait = '20s' },
           { action = 'pause', length = '2m', nodes = [1], wait = '5s' },
           { action = 'restore-drill' },
         ]
         [layout]
         lost_and_found = true
         nodes = 3
         old_days = 3
         shared_store = true
         [config]
         'cluster.replication_factor' = '2'
         'disk.read_cache_percent' = '5'",
    );

    assert_holds(&search(site.path(), ""), 7569..7570);
}

#[test]
fn moves_continue_soon_after_a_replaced_node_has_mounted_the_cold_store() {
    let site = file(
        "steps = [
           { action = 'store-unmounted', length = '45s', nodes = [2], value = 'cold' },
           { action = 'late-lines' },
           { action = 'join', wait = '20s' },
           { action = 'store-unmounted', length = '2m', value = 'cold' },
           { action = 'replace-disk', length = '45s', nodes = [2], wait = '1m20s' },
         ]
         [layout]
         cold_store = true
         foreign_files = true
         nodes = 3
         old_days = 3
         tenants = 2
         [config]
         'cluster.forget_after' = '30s'
         'cluster.replication_factor' = '2'",
    );

    assert_holds(&search(site.path(), ""), 8042..8043);
}

#[test]
fn a_node_that_starts_behind_a_partition_scans_the_shared_store_while_the_cold_one_hangs() {
    let site = file(
        "steps = [
           { action = 'backup' },
           { action = 'store-hangs', length = '2m', value = 'cold' },
           { action = 'partition', length = '2m', nodes = [2] },
           { action = 'power-cut', length = '2m', nodes = [0, 3], wait = '20s' },
           { action = 'shutdown', length = '2m', nodes = [0, 3], wait = '5s' },
           { action = 'outage', length = '10s', nodes = [0], wait = '10s' },
           { action = 'migrate', value = '2', wait = '1m20s' },
         ]
         [layout]
         cold_store = true
         nodes = 4
         old_days = 2
         shared_store = true
         tenants = 2
         zones = 3
         [config]
         'disk.read_cache_percent' = '5'",
    );

    assert_holds(&search(site.path(), ""), 8083..8084);
}

#[test]
fn a_node_that_misses_a_cold_pack_asks_for_its_replacement() {
    let site = file(
        "steps = [
           { action = 'backup' },
           { action = 'replace-disk', length = '1s', nodes = [4], wait = '1m20s' },
           { action = 'delete-lines' },
           { action = 'migrate', value = '2', wait = '5s' },
           { action = 'backup' },
           { action = 'restore', wait = '5s' },
         ]
         [layout]
         cold_store = true
         disk_limit = 'size_max'
         nodes = 6
         old_days = 2
         [config]
         'disk.background_columns' = 'true'
         'limits.retention_period' = '3d'",
    );

    assert_holds(&search(site.path(), ""), 8162..8163);
}

#[test]
fn nodes_of_one_zone_that_drop_out_in_turn_cause_no_warning() {
    let site = file(
        "steps = [
           { action = 'shutdown', length = '2m', nodes = [2], wait = '5s' },
           { action = 'clone', length = '45s', nodes = [1], wait = '1m20s' },
           { action = 'outage', length = '2m', nodes = [0, 2], wait = '2m' },
           { action = 'power-cut', length = '2m', nodes = [0, 2], wait = '2m' },
           { action = 'shutdown', length = '10s', nodes = [2] },
           { action = 'crash', length = '45s', nodes = [0, 2], wait = '20s' },
         ]
         [layout]
         nodes = 3
         old_days = 3
         tenants = 2
         zones = 2
         [config]
         'cluster.forget_after' = '30s'
         'cluster.replication_factor' = '2'",
    );

    assert_holds(&search(site.path(), ""), 8643..8644);
}

#[test]
fn a_lost_disk_is_no_loss_while_a_former_replica_has_its_packs() {
    let site = file(
        "steps = [
           { action = 'leave', nodes = [1], wait = '5s' },
           { action = 'join', wait = '1m20s' },
           { action = 'change-setting', nodes = [0], value = 'cluster.zone=zone0', wait = '20s' },
           { action = 'replace-disk', length = '1s', nodes = [2], wait = '5s' },
         ]
         [layout]
         disk_limit = 'size_max'
         foreign_files = true
         nodes = 3
         old_days = 3
         room_percent = 40
         tenants = 2
         [config]
         'cluster.forget_after' = '30s'
         'cluster.replication_factor' = '2'
         'disk.read_cache_percent' = '5'
         'limits.retention_period' = '4d'",
    );

    assert_holds(&search(site.path(), ""), 8096..8097);
}

#[test]
fn new_disks_serve_the_cold_days_while_the_chunk_store_is_not_mounted() {
    let site = file(
        "steps = [
           { action = 'burst', wait = '1m20s' },
           { action = 'store-unmounted', length = '2m', value = 'chunk' },
           { action = 'replace-disk', length = '1s', nodes = [0, 2], wait = '1m20s' },
         ]
         [layout]
         cold_store = true
         nodes = 4
         old_days = 3
         shared_store = true
         tenants = 2
         [config]
         'cluster.forget_after' = '30s'
         'cluster.replication_factor' = '2'
         'cluster.transfer_rate_max' = '10KB'
         'limits.retention_period' = '4d'",
    );

    assert_holds(&search(site.path(), ""), 8634..8635);
}

#[test]
fn a_lost_disk_is_no_loss_after_the_lines_of_a_dead_node_were_copied_again() {
    let site = file(
        "steps = [
           { action = 'outage', length = '45s', nodes = [0], value = 'never', wait = '45s' },
           { action = 'change-setting', nodes = [1], value = 'cluster.weight=300' },
           { action = 'join', wait = '1m20s' },
           { action = 'replace-disk', length = '1s', nodes = [1], wait = '1m20s' },
           { action = 'store-hangs', length = '45s', nodes = [1], value = 'cold', wait = '1m20s' },
         ]
         [layout]
         cold_store = true
         nodes = 2
         old_days = 2
         [config]
         'cluster.forget_after' = '30s'
         'disk.background_columns' = 'true'
         'limits.retention_period' = '3d'",
    );

    assert_holds(&search(site.path(), ""), 8787..8788);
}

#[test]
fn the_transfer_rate_does_not_limit_a_query_for_the_packs_of_absent_replicas() {
    let site = file(
        "steps = [
           { action = 'shutdown', length = '2m', nodes = [0, 2, 3], wait = '1m20s' },
           { action = 'read-error', length = '2m', nodes = [0, 2], wait = '1m20s' },
         ]
         [layout]
         foreign_files = true
         nodes = 4
         old_days = 2
         shared_store = true
         zones = 2
         [config]
         'cluster.replication_factor' = '2'
         'cluster.transfer_rate_max' = '10KB'
         'disk.read_cache_percent' = '5'
         'limits.retention_period' = '3d'",
    );

    assert_holds(&search(site.path(), ""), 8928..8929);
}

#[test]
fn a_compaction_is_retried_after_a_read_error() {
    let site = file(
        "steps = [
           { action = 'change-store', value = 'own', wait = '1m20s' },
           { action = 'read-error', length = '45s', nodes = [0], wait = '5s' },
           { action = 'late-lines' },
         ]
         [layout]
         foreign_files = true
         nodes = 1
         old_days = 2
         tenants = 2
         [config]
         'disk.background_columns' = 'true'
         'disk.read_cache_percent' = '5'",
    );

    assert_holds(&search(site.path(), ""), 9362..9363);
}

#[test]
fn a_node_that_has_its_whole_share_needs_no_room_for_more() {
    let site = file(
        "steps = [
           { action = 'backup' },
           { action = 'restore-drill' },
           { action = 'restore', wait = '5s' },
         ]
         [layout]
         disk_limit = 'retention_percent'
         foreign_files = true
         nodes = 5
         old_days = 2
         room_percent = 40
         weights = [200, 50, 100, 50, 50]
         zones = 2
         [config]
         'cluster.replication_factor' = '2'
         'disk.background_columns' = 'true'",
    );

    assert_holds(&search(site.path(), ""), 13060..13061);
}

#[test]
fn announcements_do_not_wait_for_the_transfers_of_a_join() {
    let site = file(
        "steps = [
           { action = 'join', wait = '20s' },
           { action = 'partition', length = '2m', nodes = [1, 2] },
           { action = 'join' },
         ]
         [layout]
         nodes = 3
         old_days = 3
         shared_store = true
         weights = [200, 100, 200]
         zones = 2
         [config]
         'cluster.forget_after' = '30s'
         'cluster.transfer_rate_max' = '10KB'
         'head.age_max' = '30s'
         'limits.retention_period' = '4d'",
    );

    assert_holds(&search(site.path(), ""), 15874..15875);
}

#[test]
fn a_forgotten_node_is_not_subtracted_from_the_copies_that_remained_without_it() {
    let site = file(
        "steps = [
           { action = 'outage', length = '10s', nodes = [1], value = 'never', wait = '1m20s' },
           { action = 'shutdown', length = '10s', nodes = [1, 2], wait = '20s' },
           { action = 'power-cut', length = '10s', nodes = [2], value = 'never', wait = '20s' },
           { action = 'rotate-key' },
           { action = 'change-store', value = 'cold', wait = '20s' },
           { action = 'power-cut', length = '2m', nodes = [2], wait = '2m' },
         ]
         [layout]
         nodes = 3
         old_days = 3
         zones = 2
         [config]
         'cluster.forget_after' = '30s'
         'cluster.transfer_rate_max' = '10KB'",
    );

    assert_holds(&search(site.path(), ""), 21411..21412);
}

#[test]
fn overdue_cold_duplicates_are_compacted() {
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

    assert_detects(&search(site.path(), ""), 21634..21635, "leaves-duplicates-to-primary", "NoSurplusCopies");

    // The site also has a known fault; see ANY-SITE.md.
    let (_, output) = simulate(&["run", path(&site), "--seed=21634"]);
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
fn a_recent_query_does_not_wait_for_the_read_repair_of_a_cold_day() {
    let site = file(
        "steps = [
           { action = 'store-hangs', length = '90s', value = 'cold', wait = '20s' },
           { action = 'late-lines' },
         ]
         [layout]
         cold_store = true
         foreign_files = true
         nodes = 3
         old_days = 3
         weights = [200, 50, 100]
         zones = 2
         [config]
         'cluster.replication_factor' = '2'
         'disk.background_columns' = 'true'
         'head.age_max' = '30s'
         'limits.retention_period' = '4d'",
    );

    assert_holds(&search(site.path(), ""), 920_029..920_030);
}

#[test]
fn a_cold_store_that_two_nodes_have_claimed_causes_no_warning_in_an_outage_of_the_chunk_store() {
    let site = file(
        "steps = [
           { action = 'store-out', length = '90s', value = 'chunk', wait = '20s' },
         ]
         [layout]
         cold_store = true
         foreign_files = true
         nodes = 2
         old_days = 2
         shared_store = true
         weights = [50, 50]
         [config]
         'cluster.forget_after' = '30s'
         'cluster.replication_factor' = '2'
         'cluster.strict_quorum' = 'true'
         'cluster.transfer_rate_max' = '10KB'
         'disk.background_columns' = 'true'
         'head.age_max' = '30s'",
    );

    assert_holds(&search(site.path(), ""), 920_045..920_046);
}

#[test]
fn drawn_sites_replay_and_hold() {
    let (code, output) = simulate(&["hunt", "any-site", "--seeds=0..8", "--twice", "--all", "--jobs=1"]);

    assert_eq!(code, 0, "{output}");
    assert!(output.contains("pairs of features and actions are not yet combined"), "{output}");
}
