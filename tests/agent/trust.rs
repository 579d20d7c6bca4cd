//! Which CAs a joined host trusts. The CA that stands for the public ones is in `SSL_CERT_FILE` of all programs.

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Output};

use tempfile::TempDir;

use super::joining::Host;
use crate::harness::cluster::printed;
use crate::harness::containers::Running;
use crate::harness::daemon::{Daemon, free_port};
use crate::harness::node::GRAPEVINE;
use crate::harness::tls::certificates_for;
use crate::harness::until;

/// It leads to this machine, but `setup` does not take it for the node's own loopback address.
const PROXY_NAME: &str = "0.0.0.0";
/// Ends TLS with the public certificate at the first port, and passes the bytes to the node at the second.
const PROXY: &str = r#"
import asyncio, ssl, sys
outer, inner = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl._create_unverified_context()
outer.load_cert_chain("public.pem", "public-key.pem")
async def copy(reader, writer):
    while data := await reader.read(65536):
        writer.write(data)
    writer.close()
async def relay(reader, writer):
    node = await asyncio.open_connection("127.0.0.1", sys.argv[2], ssl=inner)
    await asyncio.gather(copy(reader, node[1]), copy(node[0], writer), return_exceptions=True)
async def main():
    await (await asyncio.start_server(relay, "127.0.0.1", sys.argv[1], ssl=outer)).serve_forever()
asyncio.run(main())
"#;

/// A server from `grapevine setup`, and a host.
struct Site {
    dir: TempDir,
    port: u16,
    host: Host,
}

impl Site {
    fn new() -> Site {
        let site = Site { dir: TempDir::new().unwrap(), port: free_port(), host: Host::new() };
        let files = ["system.pem", "public.pem", "public-key.pem"].into_iter();
        for (name, text) in files.zip(certificates_for(&["127.0.0.1", PROXY_NAME])) {
            fs::write(site.path(name), text).unwrap();
        }
        fs::copy(site.path("system.pem"), site.host.path("system.pem")).unwrap();

        printed(&site.set_up(&["--listen", &format!("127.0.0.1:{}", site.port)]));
        site
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command.env("SSL_CERT_FILE", self.path("system.pem")).current_dir(&self.dir);

        command
    }

    fn set_up(&self, flags: &[&str]) -> Output {
        self.command(GRAPEVINE).args(["setup", "--data-dir", "data"]).args(flags).output().unwrap()
    }

    fn edit(&self, edit: impl FnOnce(&mut toml::Table)) {
        let path = self.path("data/config/grapevine.toml");
        let mut config: toml::Table = fs::read_to_string(&path).unwrap().parse().unwrap();

        edit(&mut config);
        fs::write(path, config.to_string()).unwrap();
    }

    /// Starts the node with its configured certificate, or with the files `NAME.pem` and `NAME-key.pem`.
    fn start(&self, certificate: Option<&str>) -> Daemon {
        let mut serve = self.command(GRAPEVINE);
        serve.args(["serve", "--config", "data/config/grapevine.toml"]);
        if let Some(name) = certificate {
            serve.args([
                format!("--set=http.tls_cert={name}.pem"),
                format!("--set=http.tls_key={name}-key.pem"),
            ]);
        }

        let node = Daemon::start(&mut serve, self.port);
        let ready = format!("https://127.0.0.1:{}/ready", self.port);
        until("the node", || {
            Command::new("curl")
                .args(["-fsk", "--noproxy", "*", &ready])
                .output()
                .unwrap()
                .status
                .success()
                .then_some(())
        });
        node
    }

    fn invite(&self, flags: &[&str]) -> String {
        let mut invite = self.command(GRAPEVINE);
        invite.args(["host", "invite", "--addr", &format!("https://127.0.0.1:{}", self.port)]);
        invite.args([
            "--ca-cert",
            "data/config/tls/ca.pem",
            "--bearer-token-file",
            "data/config/client.token",
        ]);

        printed(&invite.args(flags).output().unwrap())
    }

    /// The state of the stopped agent.
    fn status(&self) -> String {
        self.host.agent("status", 1)
    }

    /// Waits until the agent runs and its status has a text, and then stops it.
    fn run_until(&self, agent: Running, text: &str) {
        let has_text = |status: String| status.contains(text) && !status.contains("the agent is");
        until(text, || has_text(self.host.output_of("status")).then_some(()));

        agent.stop();
    }

    /// Whether the host gives its credential to the node while that presents a certificate.
    #[track_caller]
    fn accepts(&self, certificate: &str) -> bool {
        let _node = self.start(Some(certificate));
        let status = self.status();

        assert!(status.contains(": connected") != status.contains("invalid peer certificate"), "{status}");
        assert!(status.contains(": connected") || status.contains("with a new token"), "{status}");
        status.contains(": connected")
    }
}

#[test]
fn a_host_trusts_public_cas_only_after_its_server_has_announced_them_and_the_old_ca_then_ends() {
    let site = Site::new();
    let node = site.start(None);
    let agent = site.host.join(&site.invite(&[]), "");
    until("the first report", || site.host.has_learned().then_some(()));
    agent.stop();
    drop(node);
    assert!(!site.accepts("public"));

    let node = site.start(None);
    site.edit(|config| {
        config["http"]["tls_cert"] = site.path("public.pem").to_str().unwrap().into();
        config["http"]["tls_key"] = site.path("public-key.pem").to_str().unwrap().into();
    });
    assert_eq!(site.set_up(&["--announce-only"]).status.code(), Some(5));
    site.run_until(site.host.start(0), "public CAs for 127.0.0.1: learned");
    printed(&site.set_up(&[]));
    drop(node);

    let node = site.start(None);
    site.run_until(site.host.start(0), "no longer announced");
    drop(node);
    assert!(site.accepts("data/config/tls/server"));

    // The host returns after months, and reaches the unchanged server.
    let node = site.start(None);
    let agent = site.host.start(200);
    site.host.logs("stopped trusting a CA");
    until("the saved state", || (!site.host.output_of("status").contains("SHA-256")).then_some(()));
    agent.stop();
    drop(node);
    assert!(site.accepts("public") && !site.accepts("data/config/tls/server"));
}

#[test]
fn commands_trust_the_ca_of_a_company_until_the_certificate_is_from_a_public_one() {
    let site = Site::new();
    let files = ["company-ca.pem", "company.pem", "company-key.pem"].into_iter();
    for (name, text) in files.zip(certificates_for(&["127.0.0.1"])) {
        fs::write(site.path(name), text).unwrap();
    }

    for (name, flags) in
        [("company", &["--ca-cert", "company-ca.pem"][..]), ("company", &[]), ("public", &[])]
    {
        site.edit(|config| {
            config["http"]["tls_cert"] = site.path(&format!("{name}.pem")).to_str().unwrap().into();
            config["http"]["tls_key"] = site.path(&format!("{name}-key.pem")).to_str().unwrap().into();
        });
        printed(&site.set_up(flags));

        let saved = fs::read_to_string(site.path("data/config/client.toml")).unwrap();
        assert_eq!(saved.contains("ca_cert"), name == "company", "{saved}");
    }
}

#[test]
fn a_join_discards_a_ca_whose_key_has_leaked() {
    let site = Site::new();
    let node = site.start(None);
    let agent = site.host.join(&site.invite(&[]), "");
    until("the first report", || site.host.has_learned().then_some(()));
    agent.stop();
    drop(node);

    fs::rename(site.path("data/config/tls"), site.path("leaked")).unwrap();
    printed(&site.set_up(&[]));
    assert!(site.accepts("leaked/server"));

    let node = site.start(None);
    let agent = site.host.join(&site.invite(&["--reusable"]), "");
    site.run_until(agent, ": connected");
    drop(node);
    assert!(site.accepts("data/config/tls/server") && !site.accepts("leaked/server"));
}

#[test]
fn public_cas_vouch_only_for_the_name_of_a_reverse_proxy() {
    let site = Site::new();
    let node = site.start(None);
    let port = free_port();
    let url = format!("https://{PROXY_NAME}:{port}");
    let unchecked = site.invite(&["--url", &url]);
    let chosen = site.invite(&["--url", &url, "--public-ca"]);

    let mut proxy = site.command("python3");
    let _proxy = Daemon::start(proxy.args(["-c", PROXY, &port.to_string(), &site.port.to_string()]), port);
    site.host.fails_to_join(&unchecked, 3, "--public-ca");
    for token in [chosen, site.invite(&["--url", &url])] {
        site.run_until(site.host.join(&token, ""), &format!("{url}: connected"));
        assert!(site.status().contains(&format!("public CAs for {PROXY_NAME}: configured")));
    }

    // A host that has joined directly learns the proxy's name from the setting that `setup` adds.
    site.run_until(site.host.join(&site.invite(&[]), ""), ": connected");
    assert!(!site.status().contains("public CAs"));
    site.edit(|config| config["hub"]["urls"].as_array_mut().unwrap().push(url.clone().into()));
    printed(&site.set_up(&[]));
    drop(node);

    let node = site.start(None);
    site.run_until(site.host.start(0), &format!("{url}: connected"));
    drop(node);
    let _node = site.start(Some("public"));
    let status = site.status();
    assert!(
        status.contains("invalid peer certificate") && status.contains(&format!("{url}: connected")),
        "{status}"
    );
}
