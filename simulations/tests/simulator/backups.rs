//! Backups of reverted nodes, and of clusters in which a disk is full.

use crate::harness::{assert_detects, assert_holds, file, search};

fn check(site: &str, bug: &str) {
    let site = file(site);

    let seed = assert_detects(&search(site.path(), ""), 1..6, bug, "Backups");
    assert_holds(&search(site.path(), ""), seed..seed + 1);
}

fn revert(nodes: usize) -> String {
    format!(
        "steps = [
           {{ action = 'backup' }},
           {{ action = 'take-image', nodes = [0], wait = '20s' }},
           {{ action = 'backup', wait = '20s' }},
           {{ action = 'revert', nodes = [0] }},
           {{ action = 'settle' }},
           {{ action = 'backup' }},
         ]
         layout.nodes = {nodes}"
    )
}

#[test]
fn a_backup_warns_about_the_lines_that_a_reverted_node_has_lost() {
    check(&revert(1), "overlooks-reverts");
}

#[test]
fn a_backup_does_not_warn_once_replicas_have_refilled_a_reverted_node() {
    check(&revert(3), "holds-without-loss");
}

#[test]
fn the_full_disk_of_a_peer_does_not_fail_a_backup() {
    let site = r#"
        about = "a node is backed up just after the disk of another one has filled"
        length = "30s"
        node = [{ name = "n", count = 3 }]
        store.kind = "private"
        fault = [
          { kind = "disk-full", at = "10s", nodes = ["n3"], room = "0B", length = "20s" },
          { kind = "backup", at = "10s", nodes = ["n1"] },
        ]
        expect.errors = [
          "failed to sync the write-ahead log; rejecting the pushes",
          "a flush failed; its entries remain in memory and in the write-ahead log",
        ]"#;

    // Only a complete backup is restored and checked.
    check(site, "ignores-failed-flushes");
}
