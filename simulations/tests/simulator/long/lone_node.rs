//! Runs `lone-node` with more seeds, with power cuts at many disk operations, and with injected bugs.

use crate::harness::{assert_detects, assert_holds_and_replays, search, violates};

#[test]
fn no_acknowledged_line_is_lost_and_every_seed_replays_event_by_event() {
    assert_holds_and_replays(&search("lone-node", "--minutes 0.7 --events 12"), 0..5);
}

/// This test samples the operations. `grapevine-sim sweep lone-node` tries all of them.
#[test]
fn a_power_loss_at_any_disk_operation_loses_nothing() {
    assert_eq!(search("lone-node", "--minutes 0.3 --events 0").sweep(1, 23, &|_, _| ()).unwrap(), []);
}

#[test]
fn a_sweep_detects_an_ack_before_the_wal_sync() {
    let search = search("lone-node", "--minutes 0.3 --events 0 --canary answers-unsynced");
    let found = search.sweep(1, 23, &|_, _| ()).unwrap();
    assert!(found.iter().any(|(_, verdict)| violates(verdict, "Completeness")), "{found:?}");
}

#[test]
fn skipped_file_syncs_are_detected() {
    assert_detects(
        &search("lone-node", "--minutes 0.2 --events 3 --faults power"),
        0..2,
        "syncs-lie",
        "Completeness",
    );
}

#[test]
fn skipped_directory_syncs_are_detected() {
    assert_detects(
        &search("lone-node", "--minutes 0.2 --events 3 --faults power"),
        0..8,
        "folder-syncs-lie",
        "Completeness",
    );
}

#[test]
fn lost_uploads_are_detected() {
    assert_detects(&search("lone-node", "--minutes 0.2 --events 3"), 0..2, "puts-lie", "JustifiedWarnings");
}
