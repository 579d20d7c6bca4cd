//! Runs built-in scenarios with other settings.

use grapevine_simulations::scenario::text_of;
use tempfile::NamedTempFile;

use crate::harness::{assert_holds, search};

/// Writes a copy of a built-in scenario with some settings changed.
fn modified(scenario: &str, settings: &[(&str, &str)]) -> NamedTempFile {
    let mut text = text_of(scenario).unwrap();
    for (key, value) in settings {
        // Use the last match, because the workload also has a setting named `quiet`.
        let at = text.rfind(&format!("\n{key} = ")).unwrap() + 1;
        let end = at + text[at..].find('\n').unwrap();
        text.replace_range(at..end, &format!("{key} = {value}"));
    }
    let file = NamedTempFile::new().unwrap();
    std::fs::write(&file, text).unwrap();
    file
}

#[test]
fn three_nodes_without_clients() {
    let file = modified("three-nodes", &[("streams", "0")]);
    assert_holds(&search(file.path(), ""), 0..4);
}

#[test]
fn three_nodes_without_faults() {
    assert_holds(&search("three-nodes", "--minutes 0.2 --events 0"), 0..2);
}

/// The source packs of a compaction are deleted after 15 minutes, or after 30 if the responsible node missed it.
#[test]
fn three_nodes_eventually_store_each_line_once() {
    let file = modified("three-nodes", &[("quiet", "\"35m\"")]);
    assert_holds(&search(file.path(), "--minutes 0.5 --events 0"), 0..2);
}

/// Runs a variant of `three-nodes` in which the nodes flush every few seconds.
fn assert_variant_holds(settings: &[(&str, &str)]) {
    let file = modified("three-nodes", &[&[("age_max", "\"4s\""), ("quiet", "\"4m\"")], settings].concat());
    assert_holds(&search(file.path(), ""), 10..11);
}

#[test]
fn three_nodes_without_replication() {
    assert_variant_holds(&[("replication_factor", "1"), ("write_acks", "1")]);
}

#[test]
fn two_nodes_with_frequent_faults() {
    assert_variant_holds(&[
        ("count", "2"),
        ("replication_factor", "2"),
        ("write_acks", "1"),
        ("per_minute", "25"),
    ]);
}

#[test]
fn seven_nodes_with_frequent_faults() {
    assert_variant_holds(&[("count", "7"), ("per_minute", "25"), ("quiet", "\"5m\"")]);
}

/// Cuts the node off at each step of its join.
#[test]
fn cut_off_while_joining() {
    for ms in (500..5000).step_by(400) {
        println!("the partition begins at {ms} ms");
        let file = modified("cut-off-while-joining", &[("at", &format!("\"{ms}ms\""))]);
        assert_holds(&search(file.path(), ""), 0..4);
    }
}
