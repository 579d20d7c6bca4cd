//! Follows one site through the changes of its life. Nobody visits its host, and every line must arrive once.

use std::process::Command;

use serde_json::Value;
use tempfile::TempDir;
use tokio::time::Instant;

use super::{NEW, OLD, install, installed, repository};
use crate::harness::cluster::printed;
use crate::harness::machine::Machine;
use crate::harness::net::{Net, address};
use crate::harness::tls::certificates_for;
use crate::harness::{DEADLINE, until};

const HOST: usize = 4;

/// The host, and the lines that were written on it.
struct Ledger {
    host: Machine,
    lines: Vec<String>,
}

impl Ledger {
    /// Writes lines to the journal and to a file.
    fn write(&mut self, step: &str) {
        for (source, sink) in [("journal", "systemd-cat -t shop"), ("file", "cat >> /var/log/shop.log")] {
            let lines: Vec<String> =
                (0..5).map(|number| format!("ledger {step} {source} {number}")).collect();
            run(&self.host, &format!("printf '%s\\n' '{}' | {sink}", lines.join("' '")));
            self.lines.extend(lines);
        }
        self.lines.sort();
    }

    /// Waits until a node has as many lines as were written, and compares them.
    #[track_caller]
    fn check(&self, node: &Machine) {
        let query = format!("grapevine query --output raw --limit 1000 host:machine-{HOST} ledger");
        let began = Instant::now();
        let mut stored: Vec<String> = until("the lines", || {
            let lines: Vec<String> =
                run(node, &format!("{query} || true")).lines().map(str::to_owned).collect();
            (lines.len() >= self.lines.len() || began.elapsed() >= DEADLINE).then_some(lines)
        });

        stored.sort();
        assert!(
            stored == self.lines,
            "{} lines are stored, and these are missing: {:?}\n{}{}{}",
            stored.len(),
            Vec::from_iter(self.lines.iter().filter(|line| !stored.contains(line))),
            run(node, &format!("{query} 2>&1 >/dev/null || true")),
            node.journal(),
            self.host.says("grapevine agent status; journalctl --no-pager --lines=40 --unit=grapevine-agent")
        );
    }

    #[track_caller]
    fn step(&mut self, step: &str, node: &Machine) {
        eprintln!("step: {step}");
        self.write(step);
        self.check(node);
    }
}

/// Runs commands that must succeed, and returns their standard output.
fn run(machine: &Machine, commands: &str) -> String {
    machine.output_of(&["sh", "-ec", &format!("export no_proxy=* NO_PROXY=*; cd /etc/grapevine\n{commands}")])
}

/// Copies a file or the contents of a directory to another machine.
fn copy(options: &str, path: &str, from: &Machine, to: &Machine) {
    printed(&Command::new("cp").arg(options).arg(from.path(path)).arg(to.path(path)).output().unwrap());
}

/// Adds two nodes as the manual says, and waits until the host knows them.
fn grow(first: &Machine, others: &[Machine; 2], host: &Machine) {
    let join = run(first, "grapevine cluster init");
    for (node, number) in others.iter().zip(2..) {
        run(node, &format!("{join}\nmkdir -m 755 tls"));
        for file in ["tls/ca.pem", "tls/ca-key.pem", "users.toml", "receivers.toml"] {
            copy("-p", &format!("/etc/grapevine/{file}"), first, node);
        }
        run(node, &format!("grapevine setup --name {}", address(number)));
    }

    until("three active nodes", || {
        (run(first, "grapevine ring || true").matches(" active ").count() == 3).then_some(())
    });
    (1..=3).for_each(|number| wait_for_connection(host, number));
}

/// Waits until the host has learned the URL and the CA of a node.
fn wait_for_connection(host: &Machine, number: usize) {
    let connected = format!("{}:3100: connected", address(number));

    until(&connected, || run(host, "grapevine agent status || true").contains(&connected).then_some(()));
}

/// Switches a node to a certificate from another CA.
fn change_certificate(node: &Machine, number: usize) {
    let files = ["own-ca.pem", "own.pem", "own-key.pem"].into_iter();
    for (name, text) in files.zip(certificates_for(&["127.0.0.1", &address(number)])) {
        std::fs::write(node.path(&format!("/etc/grapevine/{name}")), text).unwrap();
    }

    let output = run(
        node,
        "chmod 600 own-key.pem; sed -i s,tls/server,own, grapevine.toml; grapevine setup --ca-cert own-ca.pem 2>&1",
    );
    assert!(!output.contains("cut off"), "{output}");
}

#[test]
fn a_host_loses_no_line_from_its_join_to_its_departure() {
    let (net, dir) = (Net::new(HOST), TempDir::new().unwrap());
    let _repository = repository(dir.path(), &net);
    let [Some(first), Some(host)] = [1, HOST].map(|number| installed(&net, number, OLD)) else { return };

    let token = run(&first, &format!("grapevine setup --name {} >&2; grapevine host invite", address(1)));
    run(&host, "find /var/log -type f ! -name '*.journal' -delete");
    run(&host, &format!("echo {} | grapevine agent join -", token.trim()));
    let mut ledger = Ledger { host, lines: Vec::new() };
    ledger.step("joined", &first);

    install(&first, NEW);
    ledger.step("server-upgraded", &first);
    run(&ledger.host, &format!("apt-get install --yes grapevine={NEW}"));
    ledger.step("host-upgraded", &first);

    let others = [2, 3].map(|number| installed(&net, number, NEW).unwrap());
    grow(&first, &others, &ledger.host);
    let [second, third] = others;
    ledger.step("grown", &third);

    drop(first);
    ledger.step("first-lost", &second);

    // The command does not wait for a host that reports to the third node.
    change_certificate(&second, 2);
    wait_for_connection(&ledger.host, 2);
    ledger.step("certificate-changed", &second);

    // A new machine replaces the whole cluster, so the host must know the new CA. The copy loses the files' group.
    // The lost node may have acknowledged lines alone, so neither command can call its result complete.
    let incomplete =
        |command: &str| format!("status=0; grapevine {command} /root/backup || status=$?; test $status = 5");
    run(&second, &incomplete("backup"));
    run(&second, "systemctl stop grapevine");
    drop(third);
    ledger.write("no-server");
    let restored = installed(&net, 2, NEW).unwrap();
    for path in ["/etc/grapevine", "/root/backup"] {
        copy("-rT", path, &second, &restored);
    }
    drop(second);
    run(&restored, &incomplete("restore"));
    ledger.step("restored", &restored);

    // A removal and a reinstallation restart the agent, whose lines are there when it has left.
    run(&ledger.host, &format!("apt-get remove --yes grapevine; apt-get install --yes grapevine={NEW}"));
    ledger.step("reinstalled", &restored);
    run(&ledger.host, "systemctl stop grapevine-agent");
    ledger.write("left");
    run(&ledger.host, "grapevine agent leave; ! systemctl is-enabled grapevine-agent");
    ledger.check(&restored);

    assert_eq!(
        run(&ledger.host, "find /etc/grapevine /var/lib -maxdepth 1 -name 'agent*' -o -name grapevine-agent"),
        ""
    );
    let hosts: Value = serde_json::from_str(&run(&restored, "grapevine host list -o json")).unwrap();
    assert_eq!(hosts, Value::Array(Vec::new()));
}
