//! A few short runs that show that the simulator itself works.

use crate::harness::{assert_detects, assert_holds, assert_holds_and_replays, search};

#[test]
fn a_single_node_survives_faults() {
    assert_holds(&search("lone-node", "--minutes 0.2 --events 4"), 0..2);
}

#[test]
fn a_cluster_survives_faults_and_replays() {
    assert_holds_and_replays(&search("three-nodes", "--minutes 0.3"), 0..1);
}

#[test]
fn lost_uploads_are_detected() {
    assert_detects(&search("lone-node", "--minutes 0.1 --events 0"), 0..1, "puts-lie", "JustifiedWarnings");
}

#[test]
#[should_panic(expected = "did not violate Quorum")]
fn a_violation_of_another_invariant_does_not_count() {
    assert_detects(&search("three-nodes", "--minutes 0.2 --events 0"), 0..1, "reads-twice", "Quorum");
}
