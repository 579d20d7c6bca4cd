//! Tests the unit under a booted systemd: status notifications, shutdown, and when it is restarted.

use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

use crate::harness::files::packs;
use crate::harness::machine::Machine;
use crate::harness::node::GRAPEVINE;
use crate::harness::until;

/// The maximum exposure score from `systemd-analyze security`, out of 100. Scores from 10 to 20 count as "safe".
const EXPOSURE_MAX: &str = "--threshold=15";

fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap().join("scripts/systemd")
}

fn active(machine: &Machine) {
    until("a unit that is active", || (machine.property("ActiveState") == "active").then_some(()));
}

fn lines(machine: &Machine) -> String {
    machine.output_of(&["/usr/local/bin/grapevine", "query", "--output=raw", r#"{app="boot"}"#])
}

#[test]
fn systemd_starts_stops_and_restarts_the_unit_without_losing_a_line() {
    let Some(machine) = Machine::boot(&folder().join("grapevine.service")) else { return };
    // Returns once the node has sent READY=1.
    machine.output_of(&["systemctl", "start", "grapevine"]);
    assert_eq!(machine.property("StatusText"), "serving requests");
    let shell = "echo one line | grapevine push --label app=boot";
    machine.output_of(&["sh", "-c", shell]);

    let pid = machine.property("MainPID");
    machine.output_of(&["systemctl", "kill", "--signal=KILL", "--kill-whom=main", "grapevine"]);
    until("another process", || (machine.property("MainPID") != pid).then_some(()));
    active(&machine);
    assert_eq!((machine.property("NRestarts").as_str(), lines(&machine).as_str()), ("1", "one line\n"));

    let stored = machine.path("/var/lib/private/grapevine/packs");
    assert_eq!(packs(&stored).len(), 0, "the line is in the log alone");
    machine.output_of(&["systemctl", "stop", "grapevine"]);
    let ended = ["Result", "ExecMainStatus", "ActiveState"].map(|name| machine.property(name));
    assert_eq!(ended, ["success", "0", "inactive"], "{}", machine.journal());
    assert_eq!(packs(&stored).len(), 1, "SIGTERM packs what heads hold");

    machine.output_of(&["systemctl", "start", "grapevine"]);
    assert_eq!(lines(&machine), "one line\n");
}

#[test]
fn systemd_does_not_try_again_where_the_configuration_cannot_be_used() {
    let Some(machine) = Machine::boot(&folder().join("grapevine.service")) else { return };
    std::fs::create_dir(machine.path("/etc/grapevine")).unwrap();
    std::fs::write(machine.path("/etc/grapevine/environment"), "GRAPEVINE_TENANCI=single\n").unwrap();
    let started = machine.run(&["systemctl", "start", "grapevine"]);
    assert!(!started.status.success());
    let ended = ["ActiveState", "ExecMainStatus", "NRestarts"].map(|name| machine.property(name));
    assert_eq!(ended, ["failed", "2", "0"], "{}", machine.journal());
    assert!(machine.journal().contains("did you mean `GRAPEVINE_TENANCY`?"), "{}", machine.journal());
}

/// Installs one of the bundled drop-ins.
fn drop_in(machine: &Machine, name: &str) {
    let drop_ins = machine.path("/etc/systemd/system/grapevine.service.d");
    std::fs::create_dir_all(&drop_ins).unwrap();
    std::fs::copy(folder().join("grapevine.service.d").join(name), drop_ins.join(name)).unwrap();
    machine.output_of(&["systemctl", "daemon-reload"]);
}

/// Follows the manual as root, with files that only root can read.
#[test]
fn what_root_keeps_and_does_shuts_the_unit_out_of_nothing() {
    const DATA: &str = "--data-dir=/var/lib/grapevine";
    let Some(machine) = Machine::boot(&folder().join("grapevine.service")) else { return };
    let shell = |script: &str| machine.output_of(&["sh", "-ec", script]);
    let certified = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    std::fs::create_dir(machine.path("/etc/grapevine")).unwrap();
    std::fs::write(machine.path("/etc/grapevine/cert.pem"), certified.cert.pem()).unwrap();
    std::fs::write(machine.path("/etc/grapevine/key.pem"), certified.signing_key.serialize_pem()).unwrap();
    shell("chmod 600 /etc/grapevine/key.pem");
    drop_in(&machine, "https.conf");
    let said = shell("grapevine user token ada --permission read,write 2>&1 > /tmp/token");
    assert!(said.contains("/etc/grapevine/users.toml") && said.contains("systemctl restart"), "{said}");
    machine.output_of(&["systemctl", "start", "grapevine"]);
    let client =
        "--addr=https://127.0.0.1:3100 --ca-cert=/etc/grapevine/cert.pem --bearer-token-file=/tmp/token";
    shell(&format!("echo one line | grapevine push {client} --label app=boot"));
    let lines = || shell(&format!("grapevine query {client} --output=raw '{{app=\"boot\"}}'"));
    machine.output_of(&["systemctl", "stop", "grapevine"]);

    machine.output_of(&["grapevine", "index", "rebuild", DATA]);
    machine.output_of(&["systemctl", "start", "grapevine"]);
    assert_eq!(lines(), "one line\n", "{}", machine.journal());
    machine.output_of(&["systemctl", "stop", "grapevine"]);
    shell("echo '[users.ada]\nmay = read' > /etc/grapevine/users.toml");
    assert!(!machine.run(&["systemctl", "start", "grapevine"]).status.success());
    let ended = ["ActiveState", "ExecMainStatus", "NRestarts"].map(|name| machine.property(name));
    assert_eq!(ended, ["failed", "2", "0"], "{}", machine.journal());
}

#[test]
fn a_cluster_that_root_founds_is_the_units() {
    let Some(machine) = Machine::boot(&folder().join("grapevine.service")) else { return };
    std::fs::create_dir(machine.path("/etc/grapevine")).unwrap();
    let variables = "GRAPEVINE_CLUSTER_ADVERTISE=127.0.0.1\n";
    std::fs::write(machine.path("/etc/grapevine/environment"), variables).unwrap();
    // After the first start, the service's user owns the directory.
    machine.output_of(&["systemctl", "start", "grapevine"]);
    machine.output_of(&["systemctl", "stop", "grapevine"]);
    let init = ["grapevine", "cluster", "init", "--data-dir=/var/lib/grapevine", "--advertise=127.0.0.1"];
    machine.output_of(&init);
    machine.output_of(&["systemctl", "start", "grapevine"]);
    let ring = until("an active member", || {
        Some(machine.says("grapevine ring")).filter(|ring| ring.contains(" active "))
    });
    assert!(ring.contains("127.0.0.1"), "{}", machine.journal());
    machine.output_of(&["sh", "-c", "echo one line | grapevine push --label app=boot"]);
    assert_eq!(lines(&machine), "one line\n");
}

#[test]
fn packs_go_to_a_directory_outside_the_units_own() {
    let Some(machine) = Machine::boot(&folder().join("grapevine.service")) else { return };
    // Follow the instructions in the drop-in.
    machine.output_of(&["useradd", "--system", "grapevine"]);
    machine.output_of(&["install", "-d", "-o", "grapevine", "-g", "grapevine", "/srv/logs"]);
    drop_in(&machine, "directory.conf");
    machine.output_of(&["systemctl", "start", "grapevine"]);
    machine.output_of(&["sh", "-c", "echo one line | grapevine push --label app=boot"]);
    machine.output_of(&["systemctl", "stop", "grapevine"]);
    assert_eq!(packs(&machine.path("/srv/logs")).len(), 1, "{}", machine.journal());
    machine.output_of(&["systemctl", "start", "grapevine"]);
    assert_eq!(lines(&machine), "one line\n");
}

#[test]
fn the_unit_starts_without_its_cold_share_and_uses_it_once_it_is_mounted() {
    let Some(machine) = Machine::boot(&folder().join("grapevine.service")) else { return };
    let shell = |script: &str| machine.output_of(&["sh", "-ec", script]);
    drop_in(&machine, "cold.conf");
    shell("useradd --system grapevine; systemctl start grapevine");
    shell("echo $(date -u -d '60 days ago' +%FT%TZ) old | grapevine push --own-times --label app=old");
    shell("mkdir /srv/cold; systemctl restart grapevine");

    shell("mount -t tmpfs none /srv/cold; install -d -o grapevine -g grapevine /srv/cold");
    // The node's only evidence of the time is the old line.
    shell("grapevine clock confirm");
    until("the move", || {
        machine.run(&["grapevine", "workers", "run", "move"]);
        packs(&machine.path("/var/lib/private/grapevine/packs")).is_empty().then_some(())
    });

    shell("systemctl restart grapevine");
    assert!(shell("ls /srv/cold").contains("fake"), "{}", machine.journal());
    assert!(shell(r#"grapevine query --since=61d --output=raw '{app="old"}'"#).ends_with(" old\n"));
}

#[test]
fn the_unit_receives_syslog_on_port_514() {
    let Some(machine) = Machine::boot(&folder().join("grapevine.service")) else { return };
    drop_in(&machine, "syslog.conf");
    machine.output_of(&["systemctl", "start", "grapevine"]);

    for protocol in ["--udp", "--tcp"] {
        let line = format!("sent with {protocol}");
        machine.output_of(&["logger", "--server=127.0.0.1", "--port=514", protocol, &line]);
        until(&line, || {
            machine.says(r#"grapevine query '{service_name=~".+"}'"#).contains(&line).then_some(())
        });
    }
}

#[test]
fn systemd_takes_the_unit_and_finds_it_shut_in() {
    let folder = folder();
    let unit = std::fs::read_to_string(folder.join("grapevine.service")).unwrap();
    assert!(unit.contains("/usr/local/bin/grapevine serve "));
    // systemd checks that the program exists, so substitute the binary under test for the installed one.
    let dir = TempDir::new().unwrap();
    let path = dir.path().join("grapevine.service");
    std::fs::write(&path, unit.replace("/usr/local/bin/grapevine", GRAPEVINE)).unwrap();
    let drop_ins = dir.path().join("grapevine.service.d");
    std::fs::create_dir(&drop_ins).unwrap();
    for name in ["cluster.conf", "cold.conf", "directory.conf", "https.conf", "s3.conf"] {
        std::fs::copy(folder.join("grapevine.service.d").join(name), drop_ins.join(name)).unwrap();
    }
    for arguments in [
        ["verify", "--man=no", "--generators=no"].as_slice(),
        &["security", "--offline=yes", "--no-pager", EXPOSURE_MAX],
    ] {
        let Ok(output) = Command::new("systemd-analyze").args(arguments).arg(&path).output() else {
            crate::harness::tools::skipped("systemd-analyze is not installed: the unit goes unverified");
            return;
        };
        let complaints = String::from_utf8_lossy(&output.stderr);
        let said = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success() && !complaints.contains("grapevine"), "{complaints}{said}");
    }
}
