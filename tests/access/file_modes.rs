//! Other accounts cannot read what Grapevine stores, whatever the umask is.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

use crate::harness::cluster::printed;
use crate::harness::node::{GRAPEVINE, Node, Serve};
use crate::harness::push::{Form, Push};
use crate::harness::until;

fn tree(path: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(path).into_iter().flatten().flat_map(|entry| tree(&entry.unwrap().path()));

    entries.chain([path.to_owned()]).collect()
}

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

#[test]
fn logs_and_backups_are_private_and_doctor_reports_those_that_are_not() {
    let dir = TempDir::new_in("/tmp").unwrap();
    let [data, backup] = ["data", "backup"].map(|name| dir.path().join(name));
    fs::create_dir(&backup).unwrap();
    set_mode(dir.path(), 0o755);
    set_mode(&backup, 0o777);

    let serve = Serve::on(&data).listing("backup");
    let node = serve.start();
    node.push(Form::Json, &[Push::new([("app", "payroll")], vec![(node.now_ns(), "a salary".to_owned())])]);
    node.flush();
    let mut command = Command::new(GRAPEVINE);
    printed(&command.args(["backup", "--data-dir"]).args([&data, &backup]).output().unwrap());

    let mode = |path: &Path| path.metadata().map_or(0, |found| found.mode() & 0o777);
    assert_eq!([mode(&data), mode(&backup)], [0o700, 0o777]);
    assert!(tree(&backup).iter().any(|path| path.extension().is_some_and(|end| end == "gz")));
    for path in [tree(&backup), tree(&data.join("packs")), tree(&data.join("wal"))].concat() {
        assert!(path == backup || mode(&path) & 0o077 == 0, "{path:?}");
    }

    let is_reported = |node: &Node| {
        String::from_utf8_lossy(&node.run(&["doctor"]).stdout).contains("every account on this host can read")
    };
    assert!(!is_reported(&node));
    node.stop();

    tree(&data.join("packs")).iter().chain([&data]).for_each(|path| set_mode(path, 0o755));
    let node = serve.start();
    until("the finding", || is_reported(&node).then_some(()));
    assert_eq!(mode(&data), 0o755);

    set_mode(&data, 0o750);
    until("its end", || (!is_reported(&node)).then_some(()));
}

#[test]
fn the_data_directory_that_cluster_init_creates_is_private() {
    let dir = TempDir::new().unwrap();
    let data = dir.path().join("data");

    let mut command = Command::new(GRAPEVINE);
    command.args(["cluster", "init", "--peer-listen", "127.0.0.1:3101", "--data-dir"]).arg(&data);
    printed(&command.output().unwrap());

    assert_eq!(data.metadata().unwrap().mode() & 0o777, 0o700);
}
