//! Tests of nodes that start while a share is not mounted.

use crate::harness::{assert_detects, assert_holds, file, search};

/// A site in which a node gets a new disk while a share is not mounted on its host.
fn site(share: &str) -> String {
    format!(
        "steps = [
           {{ action = 'store-unmounted', length = '45s', nodes = [2], value = '{share}' }},
           {{ action = 'replace-disk', length = '1s', nodes = [2] }},
         ]
         layout = {{ nodes = 3, shared_store = true, cold_store = true, old_days = 2 }}"
    )
}

#[test]
fn a_new_node_writes_nothing_to_the_mount_point_of_the_cold_store() {
    assert_holds(&search(file(&site("cold")).path(), ""), 0..1);
}

mod long {
    use super::{assert_detects, assert_holds, file, search, site};

    #[test]
    fn a_new_node_writes_nothing_to_the_mount_point_of_the_chunk_store() {
        assert_holds(&search(file(&site("chunk")).path(), ""), 0..1);
    }

    #[test]
    fn writes_to_a_mount_point_are_found() {
        for (share, bug) in [("cold", "marks-store-before-joining"), ("chunk", "writes-to-mount-point")] {
            assert_detects(&search(file(&site(share)).path(), ""), 0..3, bug, "ForeignFiles");
        }
    }
}
