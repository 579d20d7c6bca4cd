//! Tests of the search with `any-site`: drawn sites, shrinking and options.

use std::process::Command;

use crate::harness::{assert_detects, assert_holds, file, path, search, simulate};

#[test]
fn a_drawn_site_holds() {
    assert_holds(&search("any-site", ""), 0..1);
}

#[test]
fn a_failure_shrinks_to_a_site_that_holds_without_the_bug() {
    let site = file(
        "steps = [
           { action = 'crash', length = '10s' },
           { action = 'change-setting', value = 'limits.retention_period=1d', wait = '20s' },
           { action = 'backup' },
         ]
         layout = { foreign_files = true, cold_store = true, tenants = 2, old_days = 3 }",
    );
    let shrunk = file("");
    let bug = "--canary=deletes-foreign-files";
    let (code, output) = simulate(&["hunt", path(&site), "--seeds=1..2", bug, "--output", path(&shrunk)]);
    assert_eq!(code, 1, "{output}");

    let text = std::fs::read_to_string(&shrunk).unwrap();
    assert_eq!(text.matches("action =").count(), 1, "{text}");
    assert!(text.contains("foreign_files = true") && !text.contains("cold_store"), "{text}");

    assert_detects(&search(shrunk.path(), ""), 1..2, "deletes-foreign-files", "ForeignFiles");
    assert_holds(&search(shrunk.path(), ""), 1..2);
}

#[test]
fn a_search_uses_a_configuration_file_and_names_what_it_ignores() {
    let config = file("http_listen = '127.0.0.1:3200'\n[cold]\nstore = '/mnt/cold'\n");
    let (code, output) =
        simulate(&["hunt", "any-site", "--nodes=1", "--seeds=2..3", "--all", "--config", path(&config)]);

    assert_eq!(code, 0, "{output}");
    assert!(output.contains("these settings are not simulated: http_listen\n"), "{output}");
    assert!(output.contains("cold-store") && !output.contains("shared-store"), "{output}");
}

#[test]
fn a_search_reports_rates_and_tells_losses_from_false_alarms_by_its_exit_code() {
    for (bug, expected, invariant) in [("syncs-lie", 1, "Completeness"), ("puts-lie", 4, "JustifiedWarnings")]
    {
        let faults = if bug == "syncs-lie" { "--events=3" } else { "--events=0" };
        let (code, output) = simulate(&[
            "hunt",
            "lone-node",
            "--minutes=0.2",
            "--faults=power",
            faults,
            "--seeds=0..2",
            "--all",
            "--graded",
            "--canary",
            bug,
        ]);

        assert_eq!(code, expected, "{output}");
        assert!(output.contains(&format!("\n  {invariant} is violated in ")), "{output}");
    }
}

#[test]
fn a_closed_pipe_is_no_error() {
    let site = file("layout = {}");

    for arguments in [&["list"][..], &["run", path(&site)], &["explain", path(&site)]] {
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);

        let output = Command::new(env!("CARGO_BIN_EXE_grapevine-sim"))
            .args(arguments)
            .stdout(writer)
            .output()
            .unwrap();

        assert!(output.status.success(), "{output:?}");
    }
}

#[test]
fn options_that_do_not_apply_are_rejected() {
    for (arguments, expected) in [
        (&["run", "any-site", "--minutes=1"][..], "do not apply to sites"),
        (&["run", "any-site", "--nodes=0"], "--nodes must be"),
        (&["run", "three-nodes", "--config=grapevine.toml"], "applies only to"),
        (&["hunt", "three-nodes", "--seeds=0..1", "--expect=Quiet"], "apply only to sites"),
    ] {
        let (code, output) = simulate(arguments);
        assert!(code == 3 && output.contains(expected), "{arguments:?}: {output}");
    }
}

#[test]
fn a_search_without_a_seed_is_rejected() {
    for seeds in ["--seeds=0..0", "--seeds=5..2"] {
        let (code, output) = simulate(&["hunt", "any-site", seeds]);
        assert!(code == 2 && output.contains("has no seed"), "{seeds}: {output}");
    }
}
