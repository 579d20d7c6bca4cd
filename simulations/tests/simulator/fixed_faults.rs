//! Runs the sites in `fixed_faults/`, each of which reproduces a former fault.

use crate::harness::{search, simulate, violates};

/// Defines a long test for each site file. Those of the first group also have a test that CI runs.
macro_rules! sites {
    (lost_lines { $($loss:ident,)+ } others { $($other:ident,)+ }) => {
        $(
            #[test]
            fn $loss() {
                Claim::of(stringify!($loss)).assert_holds();
            }
        )+

        mod long {
            use super::Claim;

            $(
                #[test]
                fn $loss() {
                    Claim::of(stringify!($loss)).assert_detects();
                }
            )+
            $(
                #[test]
                fn $other() {
                    let claim = Claim::of(stringify!($other));

                    claim.assert_detects();
                    claim.assert_holds();
                }
            )+
        }
    };
}

sites! {
    lost_lines {
        absent_node_unknown,
        backup_hides_loss,
        cold_days_evicted,
        compaction_undoes_deletion,
        deleted_lines_in_wal,
        deleted_lines_return,
        drill_after_deletion,
        eviction_after_late_boot,
        eviction_after_leave,
        eviction_after_restore,
        image_empties_store,
        join_with_logs,
        large_foreign_file,
        late_cold_mount,
        missed_cancellation,
        new_disks_without_share,
        reimport_then_revert,
        reinstalled_without_share,
        restore_drill,
        restore_fills_disk,
        restore_hides_loss,
        rewrite_equals_source,
        test_cluster_empties_store,
        unmounted_chunk_store,
        wrong_columns,
    }
    others {
        blocked_leave,
        cold_copies,
        cold_days_downloaded,
        cold_days_mount_point,
        cold_days_taken_over,
        cold_days_wrong_clock,
        cold_parts,
        compaction_behind_partition,
        deleted_pack,
        deleted_packs_open,
        duplicates_on_replica,
        eviction_for_own_parts,
        fallback_copies,
        first_zone_label,
        flush_during_hung_store,
        full_replica,
        hung_share,
        join_during_move,
        joining_node_alone,
        late_boot_copies,
        late_lines,
        lines_on_former_replica,
        lost_and_found,
        missed_late_lines,
        missed_leave,
        outdated_cold_packs,
        outdated_memos,
        partial_ring,
        paused_and_forgotten,
        previous_store_copied_by_join,
        previous_store_left,
        queries_wait_for_copies,
        replicas_down,
        restart_rewrites,
        start_on_full_disk,
        waiting_copies,
        zone_outage_warning,
    }
}

/// What the first line of a site file says: with a seed and an injected bug, the site violates an invariant.
struct Claim {
    path: String,
    invariant: String,
    seed: u64,
    bug: String,
}

impl Claim {
    fn of(test: &str) -> Self {
        let name = test.replace('_', "-");
        let path = format!("{}/tests/simulator/fixed_faults/{name}.toml", env!("CARGO_MANIFEST_DIR"));
        let text = std::fs::read_to_string(&path).unwrap();

        let claim = text.strip_prefix("# This site violates ").unwrap().split('.').next().unwrap();
        let (invariant, options) = claim.split_once(" with --seed ").unwrap();
        let (seed, bug) = options.split_once(' ').unwrap();
        Claim { path, invariant: invariant.to_owned(), seed: seed.parse().unwrap(), bug: bug.to_owned() }
    }

    fn assert_detects(&self) {
        let verdict = search(&self.path, &self.bug).judge(self.seed, &[]).unwrap();
        assert!(violates(&verdict, &self.invariant), "{verdict}");
    }

    fn assert_holds(&self) {
        let seeds = format!("--seeds={}..{}", self.seed, self.seed + 1);
        let (code, output) = simulate(&["hunt", &self.path, &seeds, "--all"]);
        assert_eq!(code, 0, "{output}");
    }
}
