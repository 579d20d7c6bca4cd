//! Runs the sites in `fixed_faults/`, each of which reproduces a former fault.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use crate::harness::{first_detection, search, simulate};

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/simulator/fixed_faults");

/// How many seeds are tried until an injected bug shows, beginning with the one in the site file.
const ATTEMPTS: u64 = 32;

/// Defines the tests of each site file. CI runs those that have lost lines, and leaves the injected bugs to the long tests.
macro_rules! sites {
    (
        lost_lines { $($loss:ident,)+ }
        lost_lines_without_bug { $($plain_loss:ident,)+ }
        others { $($other:ident,)+ }
        others_without_bug { $($plain_other:ident,)+ }
    ) => {
        /// The name of each test, and whether it injects a bug.
        const TESTS: &[(&str, bool)] = &[
            $((stringify!($loss), true),)+
            $((stringify!($plain_loss), false),)+
            $((stringify!($other), true),)+
            $((stringify!($plain_other), false),)+
        ];

        $(
            #[test]
            fn $plain_loss() {
                Claim::of(stringify!($plain_loss)).assert_holds();
            }
        )+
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
                fn $plain_other() {
                    Claim::of(stringify!($plain_other)).assert_holds();
                }
            )+
            $(
                #[test]
                fn $loss() {
                    let claim = Claim::of(stringify!($loss));

                    // The test outside this module runs the seed of the file.
                    let seed = claim.find_seed();
                    if seed != claim.seed {
                        claim.assert_holds_with(seed);
                    }
                }
            )+
            $(
                #[test]
                fn $other() {
                    let claim = Claim::of(stringify!($other));

                    claim.assert_holds_with(claim.find_seed());
                }
            )+
        }
    };
}

sites! {
    lost_lines {
        a_chunk_store_that_is_mounted_late_is_indexed_during_an_outage_of_the_cold_store,
        a_delete_request_reaches_a_store_that_is_mounted_after_it_was_processed,
        a_join_behind_a_partition_does_not_override_a_cancellation,
        a_joining_node_warns_if_a_ring_smaller_than_the_replication_factor_drops_out,
        a_node_keeps_a_previous_store_that_it_has_never_seen_mounted,
        a_node_without_room_evicts_nothing_while_replaced_nodes_rejoin,
        a_replica_keeps_an_unreadable_pack_that_a_former_replica_has_released,
        a_restore_after_a_join_evicts_nothing,
        a_restore_evicts_nothing_for_copies_that_wait_for_room,
        a_restore_keeps_the_tombstones_that_a_reverted_node_needs,
        a_reverted_node_reads_the_packs_that_have_replaced_those_in_its_index,
        absent_node_unknown,
        backup_hides_loss,
        cold_days_evicted,
        compaction_undoes_deletion,
        deleted_lines_in_wal,
        deleted_lines_return,
        deleted_text_in_alerts,
        drill_after_deletion,
        empty_replica,
        eviction_after_late_boot,
        eviction_after_leave,
        eviction_goes_on,
        eviction_after_restore,
        expired_packs_do_not_stay_in_a_previous_store,
        expired_packs_that_return_to_a_shared_store_are_deleted_again,
        image_empties_store,
        join_with_logs,
        large_foreign_file,
        late_cold_mount,
        long_partition_without_seed,
        lost_disks,
        minority_misses_deletion,
        minority_returns_deleted_lines,
        missed_cancellation,
        missing_node,
        new_disks_without_share,
        packs_stay_in_a_previous_store_if_they_would_cause_an_eviction,
        queries_find_the_shared_packs_whose_replicas_all_have_new_disks,
        queries_warn_if_a_reverted_node_brings_back_a_part_of_an_evicted_day,
        reimport_then_revert,
        reinstalled_without_share,
        restore_drill,
        restore_fills_disk,
        restore_hides_loss,
        rewrite_equals_source,
        search_deletion,
        test_cluster_empties_store,
        the_only_survivor_of_a_power_cut_warns_until_it_has_scanned_the_store,
        unmounted_chunk_store,
        wrong_columns,
        wrong_summaries,
    }
    lost_lines_without_bug {
        deletion_on_full_disk,
        new_disks_warn_until_they_have_scanned_a_cold_store_that_was_mounted_late,
    }
    others {
        a_brief_read_error_is_not_reported_as_lost_data,
        a_change_of_the_ring_rewrites_no_cold_day,
        a_compaction_is_retried_after_a_read_error,
        a_fallback_replica_does_not_fetch_the_pack_that_its_late_line_is_compacted_into,
        a_forgotten_node_is_not_subtracted_from_the_copies_that_remained_without_it,
        a_lost_disk_is_no_loss_while_a_former_replica_has_its_packs,
        a_majority_does_not_call_itself_a_minority,
        a_node_saves_its_cluster_after_its_disk_was_full,
        a_node_that_has_its_whole_share_needs_no_room_for_more,
        a_node_that_starts_behind_a_partition_scans_the_shared_store_while_the_cold_one_hangs,
        a_pack_in_the_spool_of_one_replica_is_read_during_an_outage_of_the_store,
        a_power_failure_brings_back_no_replaced_pack_in_the_spool,
        a_recent_query_does_not_wait_for_the_read_repair_of_a_cold_day,
        a_shared_store_is_scanned_while_the_cold_store_is_unavailable,
        blocked_leave,
        blocked_pair,
        a_hung_disk_stops_no_other_node,
        joined_hosts_survive_a_power_cut,
        cold_copies,
        cold_days_downloaded,
        cold_days_mount_point,
        cold_days_taken_over,
        cold_days_wrong_clock,
        cold_parts,
        compaction_behind_partition,
        deleted_pack,
        deleted_packs_open,
        doctor_does_not_blame_the_zones_if_all_nodes_evict,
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
        new_disks_serve_the_cold_days_while_the_chunk_store_is_not_mounted,
        new_disks_upload_nothing_to_a_mount_point,
        nodes_of_one_zone_that_drop_out_in_turn_cause_no_warning,
        outdated_cold_packs,
        outdated_memos,
        partial_ring,
        paused_and_forgotten,
        postdated_deletion,
        previous_store_copied_by_join,
        previous_store_left,
        queries_wait_for_copies,
        replicas_down,
        restart_rewrites,
        restored_cold_packs_are_merged_with_their_newer_versions,
        second_addresses,
        start_on_full_disk,
        the_transfer_rate_does_not_limit_a_query_for_the_packs_of_absent_replicas,
        the_warning_of_a_restarted_survivor_ends_when_its_only_peer_is_forgotten,
        the_warning_of_the_last_of_three_replicas_ends_when_the_others_are_forgotten,
        waiting_copies,
        zone_outage_warning,
    }
    others_without_bug {
        a_cold_store_that_two_nodes_have_claimed_causes_no_warning_in_an_outage_of_the_chunk_store,
        a_lost_disk_is_no_loss_after_the_lines_of_a_dead_node_were_copied_again,
        a_node_that_misses_a_cold_pack_asks_for_its_replacement,
        announcements_do_not_wait_for_the_transfers_of_a_join,
        moves_continue_soon_after_a_replaced_node_has_mounted_the_cold_store,
        retention_continues_on_a_reinstalled_node,
        the_packs_that_a_drill_puts_back_are_deleted_again,
    }
}

/// What the first line of a site file says: the site holds with a seed, unless a bug is injected.
struct Claim {
    path: PathBuf,
    seed: u64,
    /// The injected bug, and the invariant that it violates.
    bug: Option<(String, String)>,
}

impl Claim {
    fn of(test: &str) -> Self {
        let path = Path::new(FOLDER).join(test.replace('_', "-")).with_extension("toml");
        let text = std::fs::read_to_string(&path).unwrap();

        Claim::parse(&path, &text).unwrap_or_else(|| {
            panic!(
                "invalid first line in `{}`; write `# This site violates INVARIANT with --seed N --canary BUG.` \
                 or `# This site holds with --seed N. It has no injected bug, because REASON`",
                path.display()
            )
        })
    }

    fn parse(path: &Path, text: &str) -> Option<Self> {
        let (claim, remark) = text.lines().next()?.split_once('.')?;
        let path = path.to_owned();

        if let Some(seed) = claim.strip_prefix("# This site holds with --seed ") {
            remark.trim_end().strip_prefix(" It has no injected bug, because ")?;
            return Some(Claim { path, seed: seed.parse().ok()?, bug: None });
        }

        let (invariant, options) =
            claim.strip_prefix("# This site violates ")?.split_once(" with --seed ")?;
        let (seed, bug) = options.split_once(" --canary ")?;
        Some(Claim { path, seed: seed.parse().ok()?, bug: Some((bug.to_owned(), invariant.to_owned())) })
    }

    /// The first seed with which the site reaches its fault. Any change of timing can move it.
    fn find_seed(&self) -> u64 {
        let (bug, invariant) = self.bug.as_ref().unwrap();
        let is_updating = std::env::var_os("UPDATE_SEEDS").is_some();
        let seeds = self.seed..self.seed + ATTEMPTS;
        let update = "run `UPDATE_SEEDS=1 cargo xtask check --long fixed_faults`";

        let seed = first_detection(&search(&self.path, ""), seeds, bug, invariant)
            .unwrap_or_else(|| panic!("`{bug}` did not violate {invariant} in any seed; change the site"));

        if seed != self.seed && is_updating {
            let text = std::fs::read_to_string(&self.path).unwrap();
            let option = |seed: u64| format!("--seed {seed} ");
            std::fs::write(&self.path, text.replacen(&option(self.seed), &option(seed), 1)).unwrap();
        } else if seed != self.seed {
            println!("the seed in `{}` no longer reaches its fault; {update}", self.path.display());
        }
        seed
    }

    fn assert_holds(&self) {
        self.assert_holds_with(self.seed);
    }

    fn assert_holds_with(&self, seed: u64) {
        let seeds = format!("--seeds={seed}..{}", seed + 1);
        let (code, output) = simulate(&["hunt", self.path.to_str().unwrap(), &seeds, "--all"]);
        assert_eq!(code, 0, "{output}");
    }
}

#[test]
fn each_site_file_has_a_test_that_matches_its_first_line() {
    let claims = std::fs::read_dir(FOLDER).unwrap().map(|entry| {
        let test = entry.unwrap().path().file_stem().unwrap().to_str().unwrap().replace('-', "_");
        let has_bug = Claim::of(&test).bug.is_some();
        (test, has_bug)
    });
    let tests = BTreeSet::from_iter(TESTS.iter().map(|&(test, has_bug)| (test.to_owned(), has_bug)));

    let differences = Vec::from_iter(&BTreeSet::from_iter(claims) ^ &tests);
    assert!(differences.is_empty(), "{differences:?}");
}

#[test]
fn a_site_without_an_injected_bug_must_give_a_reason() {
    let is_valid = |remark| {
        Claim::parse(Path::new(""), &format!("# This site holds with --seed 1.{remark}\n")).is_some()
    };

    assert!(is_valid(" It has no injected bug, because the fault was in the model."));
    assert!(!is_valid(" It has no injected bug, because "));
    assert!(!is_valid(""));
}
