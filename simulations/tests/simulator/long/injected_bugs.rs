//! Each injected bug must violate a specific invariant. More are tested in `lone_node` and `regressions`.

use crate::harness::{assert_detects, search};

/// This many seeds are enough to detect each injected bug.
const SEEDS: u64 = 8;

/// Defines a test for each bug, from its name, its invariant, and a scenario with options that exposes it.
macro_rules! injected_bugs {
    ($($name:ident: $bug:literal violates $invariant:ident in $arguments:literal;)+) => {$(
        #[test]
        fn $name() {
            let (scenario, options) = $arguments.split_once(' ').unwrap_or(($arguments, ""));
            assert_detects(&search(scenario, options), 0..SEEDS, $bug, stringify!($invariant));
        }
    )+};
}

injected_bugs! {
    one_nodes_retention_applies: "follows-own-retention" violates Retention
        in "differing-retention";
    evictions_are_ignored: "ignores-evictions" violates Completeness
        in "unequal-disks";
    release_without_confirmation: "releases-early" violates DurableCopies
        in "scale-out --events 0";
    move_without_verification: "deletes-before-verifying" violates DurableCopies
        in "moving-packs";
    surplus_copies_are_kept: "never-releases" violates NoSurplusCopies
        in "scale-out --events 0 --minutes 0.5";
    shared_chunks_scanned_twice: "scans-shared-chunks-twice" violates NoDuplicates
        in "field-queries --events 0 --minutes 1";
    ack_before_wal_sync: "answers-unsynced" violates Completeness
        in "all-power-lost --minutes 0.5";
    index_before_spool_sync: "indexes-unsynced-batch" violates JustifiedWarnings
        in "lone-node --minutes 0.7 --faults power,store --events 16";
    skipped_anti_entropy_repair: "forgets-repairs" violates Completeness
        in "three-nodes";
    day_omitted_from_pack_sync: "forgets-a-day" violates Completeness
        in "grows-and-shrinks";
    skipped_pack_sync: "reads-unlearnt" violates Completeness
        in "grows-and-shrinks --minutes 1";
    release_before_indexing: "lets-go-unindexed" violates Completeness
        in "three-nodes";
    skipped_read_repair: "skips-read-repair" violates Completeness
        in "three-nodes";
    single_read_repair_round: "asks-replicas-once" violates Completeness
        in "flush-during-query";
    ignored_strict_quorum: "ignores-strict-quorum" violates Quorum
        in "strict-quorum";
    no_warning_about_unreachable_nodes: "keeps-silent" violates Completeness
        in "partition-and-heal --minutes 1";
    no_warning_in_an_export: "hides-export-warnings" violates Completeness
        in "exports";
    token_range_read_twice: "reads-twice" violates NoDuplicates
        in "three-nodes --minutes 0.2 --events 0";
    wait_for_a_stopped_node: "waits-for-the-dead" violates QueryLatency
        in "one-of-three-goes-and-comes";
    retries_for_a_failed_node: "awaits-failed-nodes" violates QueryLatency
        in "one-of-three-goes-and-comes";
    no_tail_deduplication: "tells-what-was-told" violates TailNoDuplicates
        in "one-of-three-goes-and-comes --minutes 0.2 --events 0";
    wait_for_partitioned_nodes: "waits-for-the-dead" violates PushLatency
        in "five-are-cut-in-two";
    skipped_read_repair_during_a_join: "skips-read-repair" violates Completeness
        in "cut-off-while-joining";
    no_warning_about_tail_gaps: "hides-gaps" violates TailCompleteness
        in "five-are-cut-in-two";
    early_agent_checkpoint: "moves-positions-early" violates AgentCompleteness
        in "agent-through-rotations";
    files_identified_by_inode: "knows-files-by-inode" violates AgentCompleteness
        in "agent-through-rotations";
    copies_compared_by_prefix: "compares-copies-by-head" violates AgentCompleteness
        in "agent-through-copies";
    edited_files_are_read_again: "reads-edited-files-again" violates AgentNoDuplicates
        in "agent-through-edits";
    repeated_lines_are_taken_as_known: "takes-repeated-lines-as-known" violates AgentCompleteness
        in "agent-through-edits";
    changed_lines_are_skipped: "skips-changed-lines" violates AgentCompleteness
        in "agent-through-edits";
    files_compared_by_their_ends: "ignores-checksums" violates AgentCompleteness
        in "agent-through-edits";
    no_search_for_rotated_files: "ignores-olddir" violates AgentCompleteness
        in "agent-through-edits";
    agent_times_out_slow_requests: "times-out-slow-requests" violates AgentCompleteness
        in "agent-at-sea";
    agent_drops_rejected_timestamps: "drops-rejected-timestamps" violates AgentCompleteness
        in "agent-at-sea";
    agent_stops_scanning_in_outages: "stops-scanning-in-outages" violates AgentCompleteness
        in "agent-at-sea";
    agent_forgets_losses_at_restarts: "forgets-losses-at-restarts" violates AgentCompleteness
        in "agent-at-sea";
    agent_takes_all_files_as_finished: "takes-all-files-as-finished" violates AgentCompleteness
        in "agent-at-sea";
    agent_skips_logs_of_downtime: "skips-logs-of-downtime" violates AgentCompleteness
        in "agent-through-rotations";
    agent_stops_without_last_read: "stops-without-last-read" violates AgentCompleteness
        in "agent-through-rotations";
    agent_ignores_announced_urls: "ignores-announced-urls" violates AgentCompleteness
        in "agent-follows-nodes";
    agent_reloads_without_saving: "reloads-without-saving" violates AgentNoDuplicates
        in "agent-at-sea";
    agent_sends_unsaved_changes: "sends-unsaved-changes" violates AgentNoDuplicates
        in "agent-at-sea";
    notifications_from_every_node: "alerts-with-others" violates AlertNoDuplicates
        in "alerts-as-members-die --minutes 1 --events 0";
    no_new_errors_from_late_lines: "skips-error-sweeps" violates AlertDelivery
        in "new-errors --minutes 1 --events 0";
    no_new_errors_from_quiet_units: "ignores-ages-of-hosts" violates AlertDelivery
        in "new-errors --minutes 1 --events 0";
    no_alerts_about_recoveries: "forgets-failed-units" violates AlertDelivery
        in "new-errors --minutes 1 --events 0";
    no_failover_from_a_hung_disk: "ignores-hung-disks" violates AlertLatency
        in "hung-disks";
    rules_stay_on_a_stuck_node: "keeps-rules-while-stuck" violates AlertLatency
        in "hung-disks";
    no_daily_summary: "forgets-last-summary" violates AlertDelivery
        in "new-errors --minutes 1 --events 0";
    no_alerts_about_surges: "ignores-surges" violates AlertDelivery
        in "new-errors --minutes 1 --events 0";
    alerts_for_restarts: "announces-restarts" violates NoFalseAlarm
        in "node-problems";
    alerts_resolved_without_an_answer: "resolves-unasked-findings" violates AlertDelivery
        in "node-problems";
    alert_state_lost_in_failover: "begins-alerts-anew" violates AlertTimers
        in "alerts-as-members-die --faults crash --events 8";
    no_alerts_on_partial_results: "waits-for-complete-results" violates AlertLatency
        in "alerts-without-a-node";
    dropped_failed_notifications: "drops-failed-notifications" violates AlertDelivery
        in "alerts-as-members-die --events 0";
    no_alerts_on_delayed_lines: "misses-delayed-lines" violates AlertDelivery
        in "alerts-as-members-die --minutes 1 --events 0";
    evaluation_stall_after_a_clock_jump: "stalls-after-set-back" violates RuleEvaluation
        in "alerts-as-clocks-jump";
    repeated_notifications_after_a_clock_jump: "repeats-after-jumps" violates AlertNoDuplicates
        in "alerts-as-clocks-jump";
    lone_ack_after_a_clean_stop: "breaks-stop-promise" violates Completeness
        in "clean-stop-behind-a-partition";
    removal_of_nonempty_heads: "retires-full-heads" violates Completeness
        in "needles-in-many-streams --faults disk-full --minutes 0.7";
    record_skipped_after_a_flush_during_replay: "skips-record-after-flush" violates Completeness
        in "flush-during-replay";
    misnumbered_sidecar_chunks: "misnumbers-chunks" violates Completeness
        in "needles-in-many-streams --events 0";
    missing_columns_counted_as_empty: "trusts-missing-columns" violates Completeness
        in "field-queries --events 0 --minutes 0.5";
    skipped_index_checksum: "skips-index-checksum" violates Completeness
        in "bit-rot-on-one-node --faults rot-index";
    skipped_state_checksum: "skips-state-checksum" violates SavedState
        in "bit-rot-on-one-node --faults rot-state";
    no_warning_about_damaged_packs: "hides-damaged-packs" violates Completeness
        in "bit-rot-on-one-node --faults rot-pack";
    no_warning_about_wal_loss: "hides-wal-loss" violates Completeness
        in "bit-rot-on-one-node --faults rot-wal";
    scrub_that_ignores_damage: "scrubs-nothing" violates Repair
        in "two-damaged-replicas";
    skipped_pack_repair: "repairs-nothing" violates Repair
        in "two-damaged-replicas";
    repair_from_a_damaged_copy: "accepts-damaged-copies" violates Repair
        in "two-damaged-replicas";
    memory_leak_in_cancelled_queries: "leaks-cancelled-queries" violates MemoryRelease
        in "little-memory --minutes 0.1 --events 0";
    retention_by_an_unconfirmed_clock: "trusts-the-clock" violates Retention
        in "wrong-clocks --faults wrong-clock";
    undetected_clone: "ignores-clones" violates Completeness
        in "cloned-node --faults clone";
    pack_omitted_from_backup: "skips-pack-in-backup" violates Backups
        in "backups --events 0";
    dropped_conflicting_edits: "drops-conflicting-edits" violates DashboardEdits
        in "dashboard-edits";
    key_rotation_without_unreachable_nodes: "rotates-without-dead-nodes" violates Recovery
        in "key-rotation --minutes 0.5";
    retired_key_accepted: "trusts-retired-keys" violates KeyRotation
        in "key-rotation --minutes 0.5";
    ring_founded_without_peers: "founds-ring-alone" violates Completeness
        in "pods --minutes 0.5";
    node_identified_by_address: "trusts-addresses" violates Completeness
        in "reused-addresses";
    early_forwarding_cursor: "advances-cursor-early" violates Forwarding
        in "month-offline";
    late_lines_not_forwarded: "skips-late-lines" violates Forwarding
        in "month-offline";
    forwarded_lines_counted_twice: "counts-copies-twice" violates NoDuplicates
        in "month-offline";
    no_warning_about_absent_sites: "hides-absent-sites" violates Completeness
        in "month-offline";
}
