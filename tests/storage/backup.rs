//! Backups and restores with the real commands: buckets, full disks, clusters and the shipped systemd drop-ins.

use std::path::Path;
use std::process::{Command, Stdio};

use tempfile::TempDir;

use crate::harness::client::{Client, forward};
use crate::harness::cluster::{Site, agreed};
use crate::harness::disk::SmallDisk;
use crate::harness::files::packs;
use crate::harness::machine::Machine;
use crate::harness::net::Net;
use crate::harness::node::{GRAPEVINE, NO_AUTHORITIES, Serve};
use crate::harness::package::scripts;
use crate::harness::push::{Form, Push};
use crate::harness::s3::{KEY, S3, SECRET};
use crate::harness::until;
use crate::harness::workload::{END, START};

/// Runs a command in `dir`, checks its exit code, and returns all that it printed.
#[track_caller]
fn run(dir: &Path, code: i32, command: &str) -> String {
    let mut process = Command::new(GRAPEVINE);
    process.args(command.split(' ')).current_dir(dir).stdin(Stdio::null()).envs(NO_AUTHORITIES);
    let output =
        process.envs([("AWS_ACCESS_KEY_ID", KEY), ("AWS_SECRET_ACCESS_KEY", SECRET)]).output().unwrap();
    let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert_eq!(output.status.code(), Some(code), "{command}: {printed}");
    printed
}

/// Pushes one line to each of these streams.
fn push(client: &Client, streams: std::ops::Range<usize>) {
    let push =
        |number: usize| Push::new([("app", "a"), ("n", &number.to_string())], vec![(START, "x".to_owned())]);
    client.push(Form::Json, &streams.map(push).collect::<Vec<_>>());
}

fn count(client: &Client) -> usize {
    client.lines(&forward(r#"{app="a"}"#, START, END)).all().len()
}

#[test]
fn a_backup_fails_if_its_earlier_snapshots_are_gone() {
    let dir = TempDir::new().unwrap();
    let dir = dir.path();
    let node = Serve::on(&dir.join("data")).listing("are gone from the destination").start();
    push(&node, 0..3);
    for place in ["odd", "even", "odd", "even"] {
        run(dir, 0, &format!("backup --data-dir data {place}"));
    }

    std::fs::rename(dir.join("odd"), dir.join("away")).unwrap();
    assert!(run(dir, 1, "backup --data-dir data odd").contains("--start-over"));
    std::fs::create_dir(dir.join("odd")).unwrap();
    assert!(run(dir, 1, "backup --data-dir data odd/").contains("--start-over"));
    assert_eq!(std::fs::read_dir(dir.join("odd")).unwrap().count(), 0);
    assert!(node.get("/metrics").text().contains("grapevine_problems{kind=\"failed_backup\"} 1"));

    assert!(run(dir, 0, "backup --data-dir data --start-over odd").contains("/1 is complete"));
    assert!(run(dir, 0, "backup --data-dir data odd").contains("/2 is complete"));
    assert!(run(dir, 0, "backup --data-dir data even").contains("/3 is complete"));
}

#[test]
fn a_restore_into_an_unmounted_cold_store_fails_before_it_writes() {
    let dir = TempDir::new().unwrap();
    let dir = dir.path();
    let cold = dir.join("cold");
    let node = Serve::on(&dir.join("data")).set("cold.store", cold.to_str().unwrap()).start();
    push(&node, 0..3);
    node.flush();
    until("the move", || node.run(&["workers", "run", "move"]).status.success().then_some(()));
    node.stop();
    run(dir, 0, "backup --data-dir data copy");

    std::fs::remove_dir_all(&cold).unwrap();
    let restore = format!("restore --data-dir data --set cold.store={} copy", cold.display());
    assert!(run(dir, 1, &restore).contains("the cold store"));
    assert!(!cold.exists() && !dir.join("data/restore.incomplete").exists());

    run(dir, 0, &format!("{restore} --allow-empty-store"));
}

#[test]
fn a_restore_after_a_backup_of_the_emptied_node_needs_a_choice() {
    let dir = TempDir::new().unwrap();
    let (dir, serve) = (dir.path(), Serve::on(&dir.path().join("data")).listing("backup"));
    let node = serve.start();
    push(&node, 0..5);
    std::thread::scope(|scope| {
        (0..2).for_each(|_| drop(scope.spawn(|| run(dir, 0, "backup --data-dir data copy"))));
    });
    node.stop();
    std::fs::remove_dir_all(dir.join("data")).unwrap();
    let node = serve.start();
    assert!(run(dir, 0, "backup --data-dir data copy").contains("--allow-smaller"));
    assert!(node.get("/metrics").text().contains("grapevine_problems{kind=\"failed_backup\"} 1"));
    node.stop();
    let listed = run(dir, 0, "backup list copy");
    assert!(listed.lines().count() == 4 && listed.lines().nth(2).unwrap().contains("held"), "{listed}");

    assert!(run(dir, 1, "restore --data-dir data copy").contains("--at "));
    run(dir, 0, "restore --data-dir data --allow-smaller copy");
    assert_eq!(packs(&dir.join("data")).len(), 0);
    run(dir, 0, "restore --data-dir data --at 2 copy");
    assert_eq!(count(&serve.start()), 5);
}

#[test]
fn a_wrong_directory_or_address_is_not_reported_as_success() {
    let dir = TempDir::new().unwrap();
    let dir = dir.path();
    let [node, other] = ["data", "other"].map(|name| Serve::on(&dir.join(name)).listing("backup").start());
    push(&node, 0..1);
    run(dir, 2, "backup --data-dir dtaa copy");
    run(dir, 2, "backup --data-dir data data");
    run(dir, 1, "backup list copy");
    assert!(!dir.join("dtaa").exists() && !dir.join("copy").exists());
    let printed = run(dir, 5, &format!("backup --data-dir data --addr {} copy", other.url()));
    assert!(printed.contains("check --addr") && printed.contains("write-ahead log"), "{printed}");
    node.kill();
    assert!(run(dir, 5, "backup --data-dir data copy").contains("write-ahead log"));
    let node = Serve::on(&dir.join("data")).listing("backup").start();
    assert!(node.get("/metrics").text().contains("grapevine_problems{kind=\"failed_backup\"} 1"));
    run(dir, 0, "backup --data-dir data copy");
    assert!(node.metric("grapevine_backup_last_success_timestamp_seconds") > 0.0);
}

#[test]
fn a_node_with_a_full_disk_is_backed_up_and_records_the_result() {
    let Some(disk) = SmallDisk::mount(32) else { return };
    let (dir, data) = (TempDir::new().unwrap(), disk.path().join("data"));
    let node = ["disk", "index", "backup"].into_iter().fold(Serve::on(&data), Serve::listing).start();
    push(&node, 0..3);
    node.flush();
    disk.fill();
    run(dir.path(), 0, &format!("backup --data-dir {} copy", data.display()));
    assert!(node.metric("grapevine_backup_last_success_timestamp_seconds") > 0.0);
    run(dir.path(), 0, "restore --data-dir restored copy");
    assert_eq!(count(&Serve::on(&dir.path().join("restored")).start()), 3);
}

#[test]
fn a_bucket_is_backed_up_to_a_bucket_with_the_settings_of_the_node() {
    let Some(s3) = S3::start() else { return };
    let dir = TempDir::new().unwrap();
    let (dir, serve) = (dir.path(), s3.store_of(Serve::on(&dir.path().join("data"))));
    let node = serve.start();
    push(&node, 0..3);
    assert!(run(dir, 0, "backup --data-dir data s3://logs/copy").contains("3 lines"));
    node.stop();
    run(dir, 2, "backup --data-dir data s3://logs");
    let copy = packs(&s3.bucket().join("copy")).remove(0);
    std::fs::write(&copy, vec![0; copy.metadata().unwrap().len() as usize]).unwrap();
    assert!(run(dir, 0, "backup verify --data-dir data s3://logs/copy").contains("1 objects replaced"));
    std::fs::remove_dir_all(s3.bucket().join("packs")).unwrap();
    run(dir, 0, "restore --data-dir data s3://logs/copy");
    assert_eq!(count(&serve.start()), 3);
}

#[test]
fn the_state_is_backed_up_although_expired_snapshots_cannot_be_deleted() {
    let dir = TempDir::new().unwrap();
    let (dir, serve) =
        (dir.path(), Serve::on(&dir.path().join("data")).listing("backup").listing("an alert"));
    let node = serve.start();
    run(dir, 0, "backup --data-dir data copy");
    // Not even root can unlink a directory like a file.
    let manifest = crate::harness::files::files(&dir.join("copy/snapshots")).remove(0);
    std::fs::remove_file(&manifest).unwrap();
    std::fs::create_dir_all(manifest.join("folder")).unwrap();
    run(dir, 0, "backup --data-dir data copy");
    let second = node.now_ns() / 1_000_000_000;
    until("the next second", || (node.now_ns() / 1_000_000_000 > second).then_some(()));
    let group = "name: g\nrules: [{alert: a, expr: 'vector(1) > 2'}]";
    node.send(crate::harness::http::Request::post("/loki/api/v1/rules/own", group)).unwrap().expect(202);
    assert!(run(dir, 5, "backup --keep 0s --data-dir data copy").contains("failed to delete"));
    assert!(run(dir, 0, "restore --data-dir restored copy").contains("rule groups: 1"));
}

#[test]
fn a_cluster_with_more_nodes_than_replicas_is_only_restored_completely_from_enough_of_them() {
    let (site, dir) = (Site::new(), TempDir::new().unwrap());
    let own = |serve: Serve| {
        let serve = serve.set("chunk_store", "").set("cluster.replication_factor", "2");
        // The third node is stopped while the others may be reading from it.
        serve.listing("n3").listing("a subquery failed").start()
    };
    let nodes = [own(site.serve(1)), own(site.joining(2)), own(site.joining(3))];
    agreed(&nodes);
    push(&nodes[0], 0..60);
    let back_up =
        |number| run(dir.path(), 0, &format!("backup --data-dir {} copy", site.data_dir(number).display()));
    assert!(back_up(1).contains("back up every node"));
    assert!(run(dir.path(), 5, "restore --data-dir part copy").contains("no recent snapshot"));
    back_up(2);
    run(dir.path(), 0, "restore --data-dir all copy");
    assert_eq!(count(&Serve::on(&dir.path().join("all")).start()), 60);

    let [first, _second, third] = nodes;
    let name = crate::harness::cluster::ring(&third)["node"].as_str().unwrap().to_owned();
    third.stop();
    let down = format!("{name} did not respond and is missing from the forecast: it is down");
    until("a forecast that names the stopped node", || {
        let output = crate::harness::cluster::grapevine(&["capacity", "--addr", &first.url()]);
        (output.status.code() == Some(5) && String::from_utf8_lossy(&output.stderr).contains(&down))
            .then_some(())
    });
}

/// Backs up the service, deletes its data, and restores it, without any flag.
fn lose_and_restore(machine: &Machine, lose_packs: impl FnOnce()) {
    machine.says("systemctl daemon-reload && systemctl start grapevine");
    machine.says("echo one line | grapevine push --label app=boot");
    assert!(machine.says("grapevine backup /root/copy").contains("1 packs with 1 lines"));
    machine.says("systemctl stop grapevine && rm -r /var/lib/private/grapevine/*");
    lose_packs();
    machine.says("systemctl start grapevine && grapevine restore /root/copy");
    assert_eq!(machine.says(r#"grapevine query --output=raw '{app="boot"}'"#), "one line\n");
    machine.says("grapevine backup verify /root/copy");
    assert_eq!(machine.says("find /var/lib/private/grapevine -uid 0"), "");
}

fn drop_in(machine: &Machine, name: &str, adapt: impl FnOnce(String) -> String) {
    let folder = machine.path("/etc/systemd/system/grapevine.service.d");
    std::fs::create_dir_all(&folder).unwrap();
    let shipped = std::fs::read_to_string(scripts().join("systemd/grapevine.service.d").join(name)).unwrap();
    std::fs::write(folder.join(name), adapt(shipped)).unwrap();
}

#[test]
fn the_drop_in_for_a_directory_applies_to_backup_and_restore() {
    let Some(machine) = Machine::boot(&scripts().join("systemd/grapevine.service")) else { return };
    machine.says("useradd --system grapevine && install -d -o grapevine -g grapevine /srv/logs");
    drop_in(&machine, "directory.conf", |shipped| shipped);
    lose_and_restore(&machine, || drop(machine.says("rm -r /srv/logs/*")));
    assert_eq!(packs(&machine.path("/srv/logs")).len(), 1);
    assert_eq!(machine.says("find /srv/logs -uid 0"), "");
}

#[test]
fn the_drop_in_for_a_bucket_applies_to_backup_and_restore() {
    let net = Net::new(1);
    let Some(machine) = Machine::boot_within(net.node(1)) else { return };
    let _within = net.node(1).enter();
    let Some(s3) = S3::start() else { return };
    std::fs::copy(GRAPEVINE, machine.path("/usr/local/bin/grapevine")).unwrap();
    let unit = machine.path("/etc/systemd/system/grapevine.service");
    std::fs::copy(scripts().join("systemd/grapevine.service"), unit).unwrap();
    machine.says(&format!(
        "mkdir /etc/grapevine; cd /etc/grapevine; umask 077; echo {KEY} > s3.access_key_id; echo {SECRET} > s3.secret_access_key"
    ));
    drop_in(&machine, "s3.conf", |shipped| shipped.replace("https://s3.example.net", &s3.endpoint()));
    lose_and_restore(&machine, || std::fs::remove_dir_all(s3.bucket().join("site-a")).unwrap());
    assert_eq!(packs(&s3.bucket()).len(), 1);
}
