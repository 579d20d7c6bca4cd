//! Scripted scenarios for fixed bugs. An injected bug that reverts the fix proves that its scenario still reaches it.

use grapevine_simulations::hunt::Hunt;

use crate::harness::search;

fn scenario(name: &str) -> Hunt {
    let file = name.replace('_', "-");
    search(format!("{}/tests/simulator/regressions/{file}.toml", env!("CARGO_MANIFEST_DIR")), "")
}

/// Defines a test without a bug for each scenario, and a long one for each injected bug. CI runs those that have lost lines.
macro_rules! regressions {
    (lost_lines { $($loss:ident $loss_bugs:tt)+ } others { $($other:ident $other_bugs:tt)+ }) => {
        $(regressions!(holds $loss);)+

        mod long {
            $(regressions!(holds $other);)+
            $(regressions!(detects $loss $loss_bugs);)+
            $(regressions!(detects $other $other_bugs);)+
        }
    };
    (holds $name:ident) => {
        #[test]
        fn $name() {
            crate::harness::assert_holds(&crate::regressions::scenario(stringify!($name)), 0..1);
        }
    };
    (detects $name:ident { $($bug:ident violates $invariant:ident),* }) => {
        mod $name {$(
            #[test]
            fn $bug() {
                let scenario = crate::regressions::scenario(stringify!($name));
                let bug = stringify!($bug).replace('_', "-");

                crate::harness::assert_detects(&scenario, 0..32, &bug, stringify!($invariant));
            }
        )*}
    };
}

regressions! {
    lost_lines {
        concurrent_compactions { allows_replacement_cycles violates Completeness }
        equal_lines {
            claims_locally violates Completeness,
            keeps_one_history violates NoDuplicates,
            forgets_arrival_times violates NoDuplicates
        }
        failed_writes { answers_unheld violates Completeness }
        fallback_write { trusts_fallback_writes violates Completeness }
        half_of_the_nodes { hides_half violates Completeness }
        many_small_packs { caches_across_packs violates Completeness }
        missed_announcements { ignores_unannounced_packs violates Completeness }
        partial_index { assumes_full_index violates Completeness, assumes_full_index_at_start violates Completeness }
        push_split_across_nodes { asks_one_holder violates Completeness }
        rejoin_behind_partition { keeps_tokens_after_leaving violates Completeness }
        restart_during_pause { ignores_restarts violates Completeness, reads_before_pack_sync violates Completeness }

        // No injected bug proves that these scenarios reach their bugs.
        packet_loss {}
        query_before_pack_sync {}
    }
    others {
        compaction_during_downtime { reports_missing_packs_early violates LogMessages }
        damaged_footer { needs_intact_footers violates Repair }
        disk_error_during_compaction { abandons_compactions violates Amplification }
        disk_error_during_rebuild { blames_packs_for_index_errors violates Recovery }
        last_node { silences_minority violates AlertLatency }
        pause_before_shutdown { closes_without_timeout violates AlertNoDuplicates }
        planned_joins_and_leaves { warns_during_transitions violates JustifiedWarnings }
        planned_restarts { warns_during_transitions violates JustifiedWarnings }
        restart_after_streams_moved { expects_moved_packs violates LogMessages }
        tail_cut_off_from_returning_node { trusts_ended_stop_promise violates TailCompleteness }
        tail_resumes_in_a_cluster { forgets_tail_window violates TailCompleteness }
        tail_resumes_on_one_node { forgets_tail_window violates TailCompleteness }
        tail_during_restarts { warns_of_clean_stops violates JustifiedWarnings }
    }
}
