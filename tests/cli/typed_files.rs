//! A file that a person has typed is understood, or refused with its line and the cause.

use std::fs;
use std::process::Command;

use tempfile::TempDir;

use crate::harness::http::Request;
use crate::harness::node::{GRAPEVINE, Serve};
use crate::harness::until;

/// Runs a command in a directory, and returns whether it has succeeded, with all its output.
fn run(dir: &TempDir, arguments: &str) -> (bool, String) {
    let output = Command::new(GRAPEVINE).args(arguments.split(' ')).current_dir(dir).output().unwrap();

    (output.status.success(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

#[test]
fn a_mask_in_the_wrong_place_fails_the_check() {
    let dir = TempDir::new().unwrap();
    let main =
        "positions: {filename: positions.yaml}\nclients: [{url: 'http://127.0.0.1:1/loki/api/v1/push'}]\n";
    let job = "scrape_configs:\n  - job_name: shop\n    static_configs:\n      - labels: {__path__: a.log}\n";
    fs::write(dir.path().join("agent.yml"), main).unwrap();
    fs::create_dir(dir.path().join("agent.yml.d")).unwrap();

    for (rest, cause) in [
        ("    pipeline_stages: [mask: {fields: [password]}]", None),
        ("        pipeline_stages: [mask: {fields: [password]}]", Some("check its indentation")),
        ("    pipeline_stages: [mask: {fields: [“password”]}]", Some("typographic quotes")),
        ("--- {pipeline_stages: []}", Some("second YAML document")),
    ] {
        fs::write(dir.path().join("agent.yml.d/shop.YML"), format!("{job}{rest}\n")).unwrap();

        let (is_valid, said) = run(&dir, "agent -config.file=agent.yml -check-syntax");
        assert_eq!(is_valid, cause.is_none(), "{said}");
        assert!(cause.is_none_or(|cause| said.contains(cause) && said.contains("line 5")), "{said}");
    }
}

#[test]
fn a_size_limit_that_cannot_hold_a_day_is_refused() {
    let dir = TempDir::new().unwrap();

    for (size, expected) in [("500", false), ("'2KB'", false), ("'500GB'", true), ("0", true)] {
        fs::write(dir.path().join("c.toml"), format!("[disk]\nsize_max = {size}\n")).unwrap();

        for command in ["config check", "config"] {
            let (is_valid, said) = run(&dir, &format!("{command} --config c.toml"));
            assert_eq!([is_valid, !said.contains("cannot hold a day")], [expected; 2], "{size}: {said}");
        }
    }
}

#[test]
fn a_rule_file_may_be_in_upper_case_and_a_dashboard_may_have_a_byte_order_mark() {
    let dir = TempDir::new().unwrap();
    let rules = dir.path().join("rules");
    fs::create_dir(&rules).unwrap();
    fs::write(rules.join("r.YML"), "groups: [{name: loud, rules: [{alert: A, expr: 'vector(1) > 2'}]}]")
        .unwrap();
    let node = Serve::on(&dir.path().join("data")).set("rules.directory", rules.to_str().unwrap()).start();

    until("the rules", || node.get("/loki/api/v1/rules").text().contains("loud").then_some(()));
    node.send(Request::put("/dashboards/Yard", "\u{feff}{\"panels\": []}")).unwrap();
    node.get("/dashboards/Yard").expect(200);
}
