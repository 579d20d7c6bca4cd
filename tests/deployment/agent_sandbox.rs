//! Tests what the agent's service can read and write on a booted machine. `FLEET_OLD` names a released binary to join with
//! and to roll back to.

use std::path::PathBuf;

use tempfile::TempDir;
use xtask_package::deb::deb;

use crate::harness::machine::Machine;
use crate::harness::package::{about, files, stripped};
use crate::harness::until;

/// A script that runs a command with the mounts and capabilities of the agent.
const AS_AGENT: &str = r#"pid=$(systemctl show --value -p MainPID grapevine-agent)
exec nsenter --target "$pid" --mount setpriv --bounding-set=-all,+dac_override,+fowner sh -c "$1""#;
/// `CAP_DAC_OVERRIDE`, `CAP_FOWNER` and `CAP_NET_BIND_SERVICE`.
const CAPABILITIES: &str = "000000000000040a";
const LOGS: [&str; 4] =
    ["/var/log/own.log", "/home/ann/app.txt", "/tmp/app.txt", "/var/lib/private/shop/app.txt"];
const SECRETS: &str = "/etc/shadow /etc/shadow- /etc/gshadow /var/backups/shadow.bak /etc/grapevine/client.token \
    /etc/grapevine/users.toml /etc/grapevine/tls/ca-key.pem /etc/grapevine/tls/server-key.pem \
    /var/lib/grapevine/cluster/key /var/lib/private/grapevine/cluster/key /proc/1/root/etc/shadow";
const JOBS: &str = "scrape_configs:
- job_name: own
  static_configs:
  - labels: {job: own, __path__: '/{home/ann,tmp,var/lib/private/shop}/app.txt'}
  - labels: {job: secret, __path__: '/etc/{shadow,shadow-,grapevine/client.token}'}
- job_name: syslog
  syslog: {listen_address: '127.0.0.1:514', labels: {job: syslog}}
";
const FORMAT: &str = "name = 'locker'\n[[messages]]\npattern = 'locker %{int} opened by %{word:user}'\n";
const LOCKER_JOB: &str = "exclude_paths: [/var/log/locker.log]
scrape_configs:
- job_name: locker
  static_configs: [{labels: {job: locker, __path__: /var/log/locker.log}}]
  pipeline_stages: [{log_format: {format_files: [/etc/grapevine/my locker.toml]}}, {mask: {fields: [user]}}]
";
/// Stands in for Docker's socket, which only root and one group can use.
const SOCKET: &str =
    "systemd-run --unit=socket systemd-socket-activate --listen=/run/docker.sock --accept --inetd true";

pub(super) fn boot() -> Option<Machine> {
    let machine = Machine::boot_bare()?;
    let dir = TempDir::new().unwrap();
    let new = stripped(dir.path());
    let old = std::env::var_os("FLEET_OLD").map_or_else(|| new.clone(), PathBuf::from);

    for (name, version, program) in [("old", "1.0.0", old), ("new", "1.1.0", new)] {
        let package = deb(&about(version), &files(&program)).unwrap();
        std::fs::write(machine.path(&format!("/root/{name}.deb")), package).unwrap();
    }
    std::fs::write(machine.path("/root/as-agent"), AS_AGENT).unwrap();
    machine.says("rm -f /usr/sbin/policy-rc.d; find /var/log -type f ! -name '*.journal' -delete");
    Some(machine)
}

fn agent_can(machine: &Machine, command: &str) -> bool {
    machine.run(&["sh", "/root/as-agent", command]).status.success()
}

fn arrives(machine: &Machine, word: &str, count: usize) {
    let query = format!("grapevine query --output=raw '{{job=~\".+\"}} |= \"{word}\"' 2>/dev/null || true");

    until(word, || (machine.says(&query).lines().count() == count).then_some(()));
}

/// Writes a word to private files, the journal and the syslog port, and waits for each line.
fn all_jobs_work(machine: &Machine, word: &str) {
    for log in LOGS {
        machine.says(&format!("umask 077; mkdir -p $(dirname {log}); echo {word} >> {log}"));
    }
    machine.says(&format!(
        "chown -R 4711 /home/ann; echo {word} | systemd-cat; logger --tcp --server 127.0.0.1 --port 514 {word}"
    ));

    arrives(machine, word, LOGS.len() + 2);
}

fn is_confined(machine: &Machine) {
    for secret in SECRETS.split_whitespace() {
        machine.says(&format!("test -s {secret}"));
        assert!(!agent_can(machine, &format!("cat {secret}")), "{secret}");
    }
    assert!(!agent_can(machine, "cat /proc/[0-9]*/fd/*/shadow 2>/dev/null | grep root"));
    assert!(!agent_can(machine, "systemd-run --wait true"));

    // The agent relies on these to decide whose links it follows.
    assert!(agent_can(
        machine,
        "test $(stat -c %a /var/lib/private) = 700 -a $(stat -c %u /var/backups/link) = 4711"
    ));

    for directory in ["/etc", "/etc/grapevine/agent.yml.d", "/root", "/run", "/tmp", "/var/log", "/dev/shm"] {
        assert!(!agent_can(machine, &format!("touch {directory}/new")), "{directory}");
    }
    assert!(
        !agent_can(machine, "touch /etc/passwd") && !agent_can(machine, "touch /etc/grapevine/agent.yml")
    );
    assert!(agent_can(machine, "touch /var/lib/grapevine-agent/new && cat /etc/passwd"));

    let threads = "/proc/$(systemctl show --value -p MainPID grapevine-agent)/task/*/status";
    let sets = machine.says(&format!("grep -hE '^Cap(Prm|Eff|Bnd)' {threads} | cut -f2 | sort -u"));
    assert_eq!(sets.trim(), CAPABILITIES);
}

#[test]
fn a_joined_agent_reads_logs_but_no_secrets_and_writes_only_its_state() {
    let Some(machine) = boot() else { return };
    machine.says(
        "dpkg -i /root/old.deb && grapevine setup && grapevine host invite web-1 | grapevine agent join -",
    );
    machine.says("dpkg -i /root/new.deb");
    std::fs::write(machine.path("/root/jobs.yml"), JOBS).unwrap();
    machine.says("cp /root/jobs.yml /etc/grapevine/agent.yml.d/ && systemctl restart grapevine-agent");
    all_jobs_work(&machine, "zebra");

    // Each secret is created or replaced while the agent runs.
    machine.says(
        "useradd bob && mkdir -p /var/backups && cp /etc/shadow /var/backups/shadow.bak && cd /etc/grapevine \
        && rm client.token && sed -i '$a #' users.toml && grapevine setup && grapevine cluster init --advertise=127.0.0.1",
    );
    machine.says("ln -s /root/a /root/link && chown -h 4711 /root/link && mv /root/link /var/backups");
    until("a new link", || agent_can(&machine, "test -L /var/backups/link").then_some(()));
    is_confined(&machine);

    // The agent still sees other changes of the host.
    machine.says(&format!(
        "sed -i '$a 127.0.0.9 depot' /etc/hosts; mount -t tmpfs none /mnt; touch /mnt/a; {SOCKET}"
    ));
    until("a replaced file", || agent_can(&machine, "getent hosts depot && id bob").then_some(()));
    until("a read-only mount", || agent_can(&machine, "cat /mnt/a && ! touch /mnt/a").then_some(()));
    let connect =
        "python3 -c 'import socket; socket.socket(socket.AF_UNIX).connect(\"/var/run/docker.sock\")'";
    until("a connection", || agent_can(&machine, connect).then_some(()));

    machine.says(
        "sed -i 's/job: varlogs/job: edited/' /etc/grapevine/agent.yml && systemctl reload grapevine-agent",
    );
    until("the edited job", || {
        let query =
            "echo tick >> /var/log/tick.log; grapevine query --output=raw '{job=\"edited\"}' 2>/dev/null";
        machine.says(query).contains("tick").then_some(())
    });
    all_jobs_work(&machine, "okapi");
    assert_eq!(machine.says("grapevine query --output=raw '{job=\"secret\"}' 2>/dev/null"), "");
    assert!(!machine.says("journalctl --unit=grapevine-agent").contains("sandbox"));

    machine.says(
        "rm /root/jobs.yml; sed -i /secret/d /etc/grapevine/agent.yml.d/jobs.yml; dpkg -i /root/old.deb",
    );
    all_jobs_work(&machine, "tapir");
    arrives(&machine, "zebra", LOGS.len() + 2);
}

#[test]
fn a_reload_succeeds_only_if_it_is_applied_and_the_status_names_a_crash_loop() {
    let Some(machine) = boot() else { return };
    machine.says(
        "dpkg -i /root/new.deb && grapevine setup && grapevine host invite web-1 | grapevine agent join -",
    );
    let write = |path: &str, text: &str| std::fs::write(machine.path(path), text).unwrap();
    let reloads = || machine.run(&["systemctl", "reload", "grapevine-agent"]).status.success();
    let status = || machine.says("grapevine agent status || true");

    // The running sandbox shows the file that a new drop-in names, and so does a new one.
    write("/etc/grapevine/my locker.toml", FORMAT);
    write("/etc/grapevine/agent.yml.d/locker.yml", LOCKER_JOB);
    assert!(reloads());
    for (number, command) in ["true", "systemctl restart grapevine-agent"].iter().enumerate() {
        machine.says(&format!("{command}; echo locker {number} opened by ines >> /var/log/locker.log"));
        arrives(&machine, "opened by [masked]", number + 1);
    }
    arrives(&machine, "by ines", 0);

    // The configuration is valid, but the node has that port.
    write(
        "/etc/grapevine/agent.yml.d/port.yml",
        "scrape_configs: [{job_name: port, syslog: {listen_address: ':3100'}}]",
    );
    assert!(!reloads());
    assert!(status().contains("failed to reload") && status().contains("running"), "{}", status());

    assert!(!machine.run(&["systemctl", "restart", "grapevine-agent"]).status.success());
    let text = until("the crash loop", || Some(status()).filter(|text| text.contains("keeps restarting")));
    assert!(text.contains("failing") && text.contains("job `port`"), "{text}");

    machine.says("rm /etc/grapevine/agent.yml.d/port.yml; systemctl stop grapevine-agent; systemctl start grapevine-agent");
    machine.says("grapevine agent status");
    assert!(reloads());

    machine.says("sed -i s,positions.yaml,other.yaml, /etc/grapevine/agent.yml");
    assert!(!reloads() && status().contains("`positions`"), "{}", status());

    machine.says("mkdir /run/systemd/system/grapevine-agent.service.d; cd /run/systemd/system/grapevine-agent.service.d
        printf '[Service]\nRestart=no\n' > once.conf; systemctl daemon-reload; systemctl kill --signal=KILL grapevine-agent");
    let text = until("the failure", || Some(status()).filter(|text| text.contains("has failed")));
    assert!(text.contains("a signal has killed it") && !text.contains("last message"), "{text}");
}

#[test]
fn a_promtail_configuration_keeps_its_positions_and_passwords_anywhere() {
    let Some(machine) = boot() else { return };
    machine.says("dpkg -i /root/new.deb; mkdir /etc/promtail; echo secret > /etc/grapevine/password");
    machine.says("install -d -o 4711 -m 700 /home/promtail");

    for (number, directory) in
        ["/tmp", "/var/log", "/home/promtail", "/etc/promtail", "/run/new/deep"].iter().enumerate()
    {
        let config = format!(
            "server: {{disable: true}}\npositions: {{filename: {directory}/positions.yaml}}\n\
            clients: [{{url: 'http://localhost:3100/loki/api/v1/push', basic_auth: {{username: a, password_file: \
            /etc/grapevine/password}}}}]\n\
            scrape_configs: [{{job_name: a, static_configs: [{{labels: {{job: a, __path__: /root/{number}.txt}}}}]}}]\n"
        );
        std::fs::write(machine.path("/etc/promtail/config.yml"), config).unwrap();
        machine.says(&format!(
            "echo line-{number} > /root/{number}.txt; systemctl reset-failed; systemctl start grapevine-agent"
        ));

        arrives(&machine, &format!("line-{number}"), 1);
        assert!(!agent_can(&machine, "cat /etc/shadow || touch /root/new"), "{directory}");
        machine
            .says(&format!("systemctl stop grapevine-agent; grep {number}.txt {directory}/positions.yaml"));
    }
}
