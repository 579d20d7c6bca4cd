//! Tests replay commands, tracing and minimization with the scenario `lone-node`.

use std::process::{Command, Output};

use crate::harness::search;

fn run(arguments: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_grapevine-sim"))
        .arg("run")
        .args(arguments)
        .output()
        .expect("the executable was built")
}

#[test]
fn the_first_line_has_the_replay_command() {
    let arguments = ["lone-node", "--minutes", "0.03", "--events", "2", "--seed", "7", "--skip", "1"];
    let output = run(&arguments);
    let text = String::from_utf8(output.stdout).unwrap();
    let first = text.lines().next().unwrap();
    let (_, command) = first.split_once("replay with: grapevine-sim run ").unwrap();
    let again = run(&command.split(' ').collect::<Vec<_>>());
    assert_eq!(text, String::from_utf8(again.stdout).unwrap());
    assert!(text.lines().last().unwrap().starts_with("held hash="), "{text}");
    assert!(first.starts_with("seed 7, commit ") && !text.contains("#1:"), "{text}");
}

#[test]
fn tracing_does_not_change_a_run() {
    let dir = tempfile::tempdir().unwrap();
    let trace = dir.path().join("trace");
    let last_line = |arguments: &[&str]| {
        let output = run(&[&["--seed", "3", "--minutes", "0.5"], arguments].concat());
        String::from_utf8(output.stdout).unwrap().lines().last().unwrap().to_owned()
    };
    assert_eq!(last_line(&["--trace", trace.to_str().unwrap()]), last_line(&[]));
}

#[test]
fn minimization_removes_irrelevant_faults() {
    let search = search("lone-node", "--minutes 0.1 --events 3 --canary puts-lie");
    assert_eq!(search.shrink(1, 3).unwrap(), [0, 1, 2], "this bug needs no fault at all");
}
