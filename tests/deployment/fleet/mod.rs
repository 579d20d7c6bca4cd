//! Tests booted machines on one network, from `apt install` to a restore, and checks every line. `cargo xtask fleet`
//! sets the number of machines and the release to downgrade to. By default there are three, and the old package is this
//! build with an earlier version number.

mod site;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;
use tokio::time::Instant;
use xtask_package::deb::deb;

use crate::harness::client::Client;
use crate::harness::cluster::{agreed_among, printed, ring};
use crate::harness::daemon::Daemon;
use crate::harness::load::Load;
use crate::harness::machine::Machine;
use crate::harness::net::{HUB, Net};
use crate::harness::package::{about, files, make_repository, stripped};

const OLD: &str = "1.0.0";
const NEW: &str = "1.1.0";
/// The number of lines that each stream advances between two events.
const SOME: u64 = 15;

/// A signed repository of both versions, and its web server.
fn repository(dir: &Path, net: &Net) -> Daemon {
    let new = stripped(dir);
    let old = std::env::var_os("FLEET_OLD").map_or_else(|| new.clone(), PathBuf::from);
    for (version, program) in [(OLD, old), (NEW, new)] {
        std::fs::write(dir.join(format!("{version}.deb")), deb(&about(version), &files(&program)).unwrap())
            .unwrap();
    }
    make_repository(dir);
    let _there = net.hub().enter();
    Daemon::start(Command::new("python3").args(["-m", "http.server", "80"]).current_dir(dir), 80)
}

/// Boots a machine that uses only this repository, and installs and starts the service.
fn installed(net: &Net, number: usize, version: &str) -> Option<Machine> {
    net.node(number).ip(&["route", "replace", "default", "via", HUB]);
    let machine = Machine::boot_within(net.node(number))?;
    machine.says(&format!(
        "set -e; hostname machine-{number}
        rm -rf /usr/sbin/policy-rc.d /etc/apt/sources.list.d/* /etc/apt/apt.conf.d/*
        curl --noproxy '*' -fsS -o /etc/apt/site.asc http://{HUB}/key.asc
        echo 'deb [signed-by=/etc/apt/site.asc] http://{HUB} ./' > /etc/apt/sources.list
        echo 'Acquire::http::Proxy DIRECT;' > /etc/apt/apt.conf; apt-get update"
    ));
    install(&machine, version);
    Some(machine)
}

fn install(machine: &Machine, version: &str) {
    let (began, before) = (Instant::now(), machine.property("MainPID"));
    machine.says(&format!("apt-get install --yes --allow-downgrades grapevine={version}"));
    assert!(
        machine.property("ActiveState") == "active" && machine.property("MainPID") != before,
        "{}",
        machine.journal()
    );
    eprintln!("{version} runs {:.1?} after `apt-get install`", began.elapsed());
}

#[test]
fn machines_are_installed_joined_upgraded_replaced_and_restored_without_losing_a_line() {
    let count = std::env::var("FLEET_MACHINES").map_or(3, |count| count.parse().unwrap());
    let (net, dir) = (Net::new(count + 1), TempDir::new().unwrap());
    let _repository = repository(dir.path(), &net);
    let Some(mut machines) =
        (1..=count).map(|number| installed(&net, number, NEW)).collect::<Option<Vec<_>>>()
    else {
        return;
    };
    let client = |number| Client::new("127.0.0.1:3100").within(net.node(number).clone());
    let agree = |clients: &[Client]| agreed_among(&clients.iter().collect::<Vec<_>>());
    let (load, mut clients) =
        (Load::new(50, 4).resting(Duration::from_millis(300)), (1..=count).map(client).collect::<Vec<_>>());
    load.during(&clients[..1], || load.go_on(SOME));

    let join = machines[0].output_of(&["grapevine", "cluster", "init"]);
    machines[1..].iter().for_each(|machine| drop(machine.says(&join)));
    agree(&clients);
    let versions = if std::env::var_os("FLEET_OLD").is_some() { &[OLD, NEW][..] } else { &[OLD] };
    load.during(&clients, || {
        for (version, machine) in
            versions.iter().flat_map(|version| machines.iter().map(move |machine| (version, machine)))
        {
            install(machine, version);
            agree(&clients);
            load.go_on(SOME);
        }
    });
    assert!(machines[0].says("grapevine upgrade status").starts_with("all nodes run "));

    let name = ring(&clients.pop().unwrap())["node"].as_str().unwrap().to_owned();
    load.during(&clients, || {
        machines.pop();
        machines.extend(installed(&net, count + 1, NEW));
        let invited = machines[0].output_of(&["grapevine", "cluster", "invite"]);
        let replace = ["grapevine", "replace", &name, invited.split_whitespace().last().unwrap()];
        // The command is rejected until the old node is considered dead.
        crate::harness::until("the place of the one that is gone", || {
            machines[count - 1].run(&replace).status.success().then_some(())
        });
        load.go_on(SOME);
    });
    clients.push(client(count + 1));
    agree(&clients);
    load.check_all(&clients);

    // Back up every machine, then restore all backups onto one machine with an empty disk.
    for machine in &machines {
        assert_eq!(machine.says("find /var/lib/private/grapevine -uid 0"), "");
        machine.says("grapevine backup /root/backup");
        let mut copy = Command::new("cp");
        printed(
            &copy
                .arg("-rT")
                .arg(machine.path("/root/backup"))
                .arg(machines[0].path("/root/all"))
                .output()
                .unwrap(),
        );
    }
    machines.truncate(1);
    machines[0].says("apt-get purge --yes grapevine");
    install(&machines[0], NEW);
    machines[0].says("grapevine restore /root/all");
    load.check_all(&clients[..1]);
}
