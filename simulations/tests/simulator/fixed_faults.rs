//! Runs the sites in `fixed_faults/`, each of which reproduces a former fault.

use crate::harness::{search, simulate, violates};

/// Defines a test for each site file.
macro_rules! sites {
    ($($name:ident,)+) => {$(
        #[test]
        fn $name() {
            assert_claim(&stringify!($name).replace('_', "-"));
        }
    )+};
}

sites! {
    absent_node_unknown,
    backup_hides_loss,
    blocked_leave,
    cold_copies,
    cold_days_downloaded,
    cold_days_evicted,
    cold_days_mount_point,
    cold_days_taken_over,
    cold_days_wrong_clock,
    cold_parts,
    compaction_behind_partition,
    compaction_undoes_deletion,
    deleted_lines_in_wal,
    deleted_lines_return,
    deleted_pack,
    duplicates_on_replica,
    eviction_after_late_boot,
    eviction_after_leave,
    eviction_after_restore,
    eviction_for_own_parts,
    fallback_copies,
    first_zone_label,
    flush_during_hung_store,
    full_replica,
    hung_share,
    join_during_move,
    joining_node_alone,
    late_boot_copies,
    late_cold_mount,
    late_lines,
    lines_on_former_replica,
    lost_and_found,
    missed_cancellation,
    missed_late_lines,
    missed_leave,
    new_disks_without_share,
    outdated_cold_packs,
    outdated_memos,
    partial_ring,
    paused_and_forgotten,
    previous_store_copied_by_join,
    previous_store_left,
    queries_wait_for_copies,
    reinstalled_without_share,
    replicas_down,
    restart_rewrites,
    restore_drill,
    restore_fills_disk,
    restore_hides_loss,
    rewrite_equals_source,
    unmounted_chunk_store,
    waiting_copies,
    wrong_columns,
    zone_outage_warning,
}

/// Asserts that a site violates the invariant that its first line names. If that needs an injected bug, the site must hold
/// without it.
fn assert_claim(name: &str) {
    let path = format!("{}/tests/simulator/fixed_faults/{name}.toml", env!("CARGO_MANIFEST_DIR"));
    let text = std::fs::read_to_string(&path).unwrap();
    let claim = text.strip_prefix("# This site violates ").unwrap().split('.').next().unwrap();
    let (invariant, options) = claim.split_once(" with --seed ").unwrap();
    let (seed, bug) = options.split_once(' ').unwrap_or((options, ""));
    let run = |options: &str| search(&path, options).judge(seed.parse().unwrap(), &[]).unwrap();

    let verdict = run(bug);
    assert!(violates(&verdict, invariant), "{verdict}");

    if !bug.is_empty() {
        let seeds = format!("--seeds={seed}..{}", seed.parse::<u64>().unwrap() + 1);
        let (code, output) = simulate(&["hunt", &path, &seeds, "--all"]);
        assert_eq!(code, 0, "{output}");
    }
}
