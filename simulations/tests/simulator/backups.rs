//! Backups of reverted nodes, and of clusters in which a disk is full.

use crate::harness::{assert_detects, assert_holds, file, search};

fn check(site: &str, bug: &str, invariant: &str) {
    let site = file(site);

    let seed = assert_detects(&search(site.path(), ""), 1..6, bug, invariant);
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
    check(&revert(1), "overlooks-reverts", "Backups");
}

#[test]
fn a_backup_does_not_warn_once_replicas_have_refilled_a_reverted_node() {
    check(&revert(3), "holds-without-loss", "Backups");
}
