//! Runs the commands in the simulator's README exactly as written.

use std::path::Path;
use std::process::Command;

/// The marker that precedes the commands in the README.
const MARK: &str = "<!-- syntax: sh -- simulations/tests/simulator/readme.rs runs these -->\n```sh\n";

#[test]
fn the_example_commands_work() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let readme = std::fs::read_to_string(root.join("simulations/README.md")).unwrap();
    let (_, rest) = readme.split_once(MARK).unwrap();
    let (commands, _) = rest.split_once("```\n").unwrap();
    let programs = Path::new(env!("CARGO_BIN_EXE_grapevine-sim")).parent().unwrap();
    let path = format!("{}:{}", programs.display(), std::env::var("PATH").unwrap());
    let dir = tempfile::tempdir().unwrap();
    let mut command = Command::new("bash");
    command.args(["-euxo", "pipefail", "-c", commands]).env("PATH", path).current_dir(&dir);
    let output = command.output().unwrap();
    let printed = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success(), "{printed}\n{}", String::from_utf8_lossy(&output.stderr));
    for found in ["three nodes in one room", "loses power", "all seeds held"] {
        assert!(printed.contains(found), "`{found}` is missing:\n{printed}");
    }
    assert!(std::fs::read_to_string(dir.path().join("run.html")).unwrap().contains("Grapevine, simulated"));
}

#[test]
fn the_example_fleet_runs_and_reports_on_each_site() {
    let (_, rest) = include_str!("../../README.md").split_once("```toml\n").unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, rest.split_once("```").unwrap().0).unwrap();
    let output =
        Command::new(env!("CARGO_BIN_EXE_grapevine-sim")).arg("run").arg(file.path()).output().unwrap();
    let printed = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success(), "{printed}\n{}", String::from_utf8_lossy(&output.stderr));
    assert_eq!(printed.lines().filter(|line| line.starts_with("shop")).count(), 3, "{printed}");
}
