//! Runs the manual's commands that modify a machine or do not exit, as written, on a booted machine.

use std::process::Command;

use super::examples::commands;
use crate::harness::machine::Machine;
use crate::harness::package::scripts;
use crate::harness::tools::tool;
use crate::harness::until;

const PROMTAIL: &str = "server: {disable: true}\nclients: [{url: 'http://127.0.0.1:3100/loki/api/v1/push'}]\n\
    scrape_configs: [{job_name: nginx, static_configs: [{labels: {app: shop, __path__: /var/log/nginx/*.log}}]}]\n";

/// A root shell with a source checkout, on a machine that the manual's example host name resolves to.
struct Operator(Machine);

impl Operator {
    fn new() -> Option<Self> {
        let debian = tool("debian")?;
        let machine = Machine::boot(&scripts().join("systemd/grapevine.service"))?;
        for (from, to) in [
            (scripts(), "/root/scripts"),
            (debian.join("lib/systemd"), "/usr/lib/systemd"),
            (debian.join("usr/bin/amtool"), "/usr/bin/amtool"),
        ] {
            assert!(
                Command::new("cp").arg("-rT").arg(from).arg(machine.path(to)).status().unwrap().success()
            );
        }
        machine.says(
            "set -e; rm /etc/systemd/system/grapevine.service; echo 127.0.0.1 logs.example.net >> /etc/hosts
            cd /usr/local/bin; cp grapevine copy; umount grapevine; mv copy grapevine
            mkdir -p /etc/grapevine /etc/promtail /var/log/nginx",
        );
        Some(Operator(machine))
    }

    fn script(commands: &str) -> String {
        format!("set -e; cd /root; export no_proxy=*; sudo() {{ \"$@\"; }}\n{commands}")
    }

    fn runs(&self, commands: &str) -> String {
        self.0.says(&Self::script(commands))
    }

    /// Runs long-running commands as a systemd unit with this name.
    fn starts(&self, unit: &str, commands: &str) {
        std::fs::write(self.0.path(&format!("/root/{unit}.sh")), Self::script(commands)).unwrap();
        self.0.says(&format!("systemd-run --unit={unit} sh /root/{unit}.sh"));
    }

    fn sees(&self, command: &str, text: &str) {
        until(text, || self.runs(&format!("{command} || true")).contains(text).then_some(()));
    }
}

#[test]
fn a_service_is_installed_fed_secured_and_removed_as_the_manual_says() {
    let Some(root) = Operator::new() else { return };
    root.runs(&commands("install", "sudo cp scripts"));
    root.runs(&commands("alerts", "amtool"));
    root.sees("curl -s 127.0.0.1:3100/alertmanager/api/v2/silences", "BackupFailed");

    root.starts("tail", &commands("querying", "grapevine tail"));
    root.starts("promtail", "sleep infinity");
    std::fs::write(root.0.path("/etc/promtail/config.yml"), PROMTAIL).unwrap();
    root.runs("echo GET /basket > /var/log/nginx/access.log");
    assert!(root.runs(&commands("agent", "agent check")).contains("GET /basket"));
    root.starts("agent", &commands("agent", "-check-syntax"));
    root.sees("journalctl --unit=tail", "GET /basket");
    root.runs("systemctl stop tail agent");

    let secure = commands("security", "openssl req");
    let (make, ask) = secure.split_once('\n').unwrap();
    root.runs(make);
    root.runs(
        "cp key.pem cert.pem /etc/grapevine; cd /etc/grapevine; touch users.toml
        printf 'GRAPEVINE_HTTP_TLS_%s\\n' CERT=$PWD/cert.pem KEY=$PWD/key.pem > environment",
    );
    root.runs(&commands("security", "useradd"));
    assert!(root.runs(ask).contains("GET /basket"));

    root.runs(
        "install -m 644 cert.pem /etc/ssl/grapevine-ca.pem; cd /etc/grapevine
        grapevine user token senders --permission push --file users.toml > /root/senders.token
        echo secret-word | grapevine user add reader --file users.toml
        echo GRAPEVINE_HTTP_USERS=$PWD/users.toml >> environment; systemctl restart grapevine",
    );
    let token: String = root.runs("cat /root/senders.token");
    root.runs(&commands("collecting", "[Upload]").replace("TOKEN", token.trim()));
    let login =
        "--addr https://logs.example.net:3100 --ca-cert cert.pem --username reader --password secret-word";
    root.sees(&format!("grapevine labels job {login}"), "journal");
    root.runs("systemctl stop systemd-journal-upload");

    root.runs("cp /usr/local/bin/grapevine /usr/bin");
    root.runs(&commands("install", "disable --now"));
    assert_eq!(root.0.property("ActiveState"), "inactive");
    root.starts("by-hand", &commands("install", "grapevine serve"));
    root.sees("curl -s 127.0.0.1:3100/ready", "ready");
    root.runs("systemctl stop by-hand");
    root.starts("collects", &commands("agent", "serve --agent"));
    root.sees("grapevine labels job", "journal");
}
