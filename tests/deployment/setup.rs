//! `grapevine setup --data-dir`. `docs/server_tutorial.rs` tests the command under systemd.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::{Command, Output};
use std::time::Duration;

use rustls::RootCertStore;
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use tempfile::TempDir;

use crate::harness::cluster::{grapevine, printed};
use crate::harness::containers::Running;
use crate::harness::daemon::{Daemon, free_port};
use crate::harness::files::files;
use crate::harness::node::GRAPEVINE;
use crate::harness::tls::write_certificates;
use crate::harness::until;

/// A data directory whose path needs quotes in a shell, and a port.
struct Server {
    dir: TempDir,
    port: u16,
}

impl Server {
    fn new() -> Self {
        let server = Server { dir: TempDir::with_prefix("it's data").unwrap(), port: free_port() };
        std::fs::create_dir(server.path("")).unwrap();
        server
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join("config").join(name)
    }

    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.path(name)).unwrap()
    }

    fn contents(&self) -> BTreeMap<PathBuf, String> {
        files(&self.path(""))
            .into_iter()
            .map(|path| (path.clone(), std::fs::read_to_string(path).unwrap()))
            .collect()
    }

    fn repeat(&self, flags: &[&str]) -> Output {
        grapevine(&[&["setup", "--data-dir", self.dir.path().to_str().unwrap()], flags].concat())
    }

    fn set_up(&self, flags: &[&str]) -> Output {
        self.repeat(&[&["--listen", &format!("127.0.0.1:{}", self.port)], flags].concat())
    }

    /// Starts the node with the printed command, and waits until the printed environment gives access to it.
    fn start(&self, report: &str) -> Daemon {
        let serve = report.lines().find_map(|line| line.strip_prefix("  grapevine serve")).unwrap();
        let node = Daemon::start(
            Command::new("sh").args(["-c", &format!("exec \"$0\" serve {serve}"), GRAPEVINE]),
            self.port,
        );

        let exports: Vec<&str> = report.lines().filter(|line| line.starts_with("  export ")).collect();
        let script = format!("{}\n\"$0\" workers", exports.join("\n"));
        until("access", || {
            Command::new("sh")
                .args(["-c", &script, GRAPEVINE])
                .output()
                .unwrap()
                .status
                .success()
                .then_some(())
        });
        node
    }

    fn labels(&self, ca_file: &str, login: &[&str]) -> Output {
        let url = format!("https://127.0.0.1:{}", self.port);

        grapevine(
            &[&["labels", "--addr", &url, "--ca-cert", self.path(ca_file).to_str().unwrap()], login].concat(),
        )
    }
}

fn assert_fails(output: &Output, text: &str) {
    let error = String::from_utf8_lossy(&output.stderr);

    assert!(!output.status.success() && error.contains(text), "{text}: {error}");
}

#[test]
fn the_printed_commands_and_login_work_and_a_repetition_changes_nothing() {
    let server = Server::new();
    let output = server.set_up(&["--retention", "30d"]);
    let report = printed(&output);
    assert!(String::from_utf8_lossy(&output.stderr).contains("rejects plain HTTP"));

    let before = server.contents();
    assert!(!printed(&server.repeat(&[])).contains("Password:"));
    assert_eq!(server.contents(), before);
    assert!(server.read("grapevine.toml").contains("retention_period = \"30d\""));

    let _node = server.start(&report);
    let password = report.lines().find_map(|line| line.strip_prefix("Password: ")).unwrap();
    printed(&server.labels("tls/ca.pem", &["--username", "admin", "--password", password]));
    assert_fails(&server.labels("tls/ca.pem", &[]), "401");
}

#[test]
fn the_outcome_of_a_full_disk_is_printed_and_only_a_flag_turns_on_eviction() {
    let server = Server::new();
    let report = printed(&server.set_up(&[]));
    assert!(
        report.contains("no retention period") && report.contains("92 % full, all new logs are rejected"),
        "{report}"
    );
    assert!(!server.read("grapevine.toml").contains("retention"));

    printed(&server.repeat(&["--evict", "--retention", "30d"]));
    let report = printed(&server.repeat(&[]));
    assert!(
        report.contains("after 30d") && report.contains("85 % full, the oldest days are evicted"),
        "{report}"
    );

    for (setting, expected) in [("retention_percent = 60", "60 % full"), ("refuse_percent = 80", "73 % full")]
    {
        std::fs::write(server.path("grapevine.toml"), format!("[disk]\n{setting}\n")).unwrap();
        assert!(printed(&server.set_up(&["--evict"])).contains(expected), "{setting}");
    }

    std::fs::write(server.path("grapevine.toml"), "chunk_store = 's3://logs/a'\n").unwrap();
    assert_fails(&server.set_up(&["--evict"]), "does not apply");
}

#[test]
fn only_a_new_server_without_the_setting_is_notified_of_new_errors() {
    let [new, opted_out] = [Server::new(), Server::new()];
    printed(&new.set_up(&[]));
    let config = new.read("grapevine.toml");
    assert!(config.contains("new_errors = true\n"), "{config}");

    // An earlier release has set up the server.
    std::fs::write(new.path("grapevine.toml"), config.replace("new_errors = true\n", "")).unwrap();
    printed(&new.repeat(&[]));
    assert!(!new.read("grapevine.toml").contains("new_errors"));

    std::fs::write(opted_out.path("grapevine.toml"), "[rules]\nnew_errors = false\n").unwrap();
    printed(&opted_out.set_up(&[]));
    assert!(opted_out.read("grapevine.toml").contains("new_errors = false"));
}

#[test]
fn the_first_ca_vouches_for_later_names_and_nodes_at_any_time() {
    let [server, second] = [Server::new(), Server::new()];
    printed(&server.set_up(&["--name", "Old.Example.net"]));
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(server.path("tls/ca.pem")).unwrap()).unwrap();

    printed(&server.repeat(&["--name", "2001:db8::1"]));
    let urls = format!(r#"["https://[2001:db8::1]:{0}", "https://old.example.net:{0}"]"#, server.port);
    assert!(server.read("grapevine.toml").contains(&urls));

    printed(&second.set_up(&["--name", "second.example.net"]));
    std::fs::copy(server.path("tls/ca.pem"), second.path("tls/ca.pem")).unwrap();
    assert_fails(&second.repeat(&[]), "not a pair");
    std::fs::rename(server.path("tls/ca-key.pem"), second.path("tls/ca-key.pem")).unwrap();
    printed(&second.repeat(&[]));
    assert_fails(&server.repeat(&["--name", "third.example.net"]), "ca-key.pem` is missing");

    let algorithms = grapevine_base::tls::crypto().signature_verification_algorithms.all;
    for (node, name) in
        [(&server, "old.example.net"), (&server, "2001:db8::1"), (&second, "second.example.net")]
    {
        let der = CertificateDer::from_pem_file(node.path("tls/server.pem")).unwrap();
        let certificate = ParsedCertificate::try_from(&der).unwrap();
        verify_server_name(&certificate, &ServerName::try_from(name).unwrap()).unwrap();

        for years in [0, 200] {
            let time = UnixTime::since_unix_epoch(Duration::from_secs(years * 365 * 86_400));
            verify_server_cert_signed_by_trust_anchor(&certificate, &roots, &[], time, algorithms).unwrap();
        }
    }
}

#[test]
fn existing_settings_comments_users_and_certificates_are_kept() {
    let server = Server::new();
    write_certificates(&server.path(""));
    let [certificate, key, ca, users] =
        ["cert.pem", "key.pem", "ca.pem", "users.toml"].map(|name| server.path(name).display().to_string());
    let token =
        printed(&grapevine(&["user", "token", "ops", "--permission", "read,admin", "--file", &users]));
    let http = format!(
        "# Our certificate\n[http]\ntls_cert = {certificate:?} # renewed yearly\ntls_key = {key:?}\n"
    );
    let limits = "[limits]\nretention_period = '9d'\n# max_line_size = '1MB'\n";
    std::fs::write(server.path("grapevine.toml"), format!("{http}{limits}")).unwrap();

    assert_fails(&server.set_up(&["--name", "other.example.net"]), "not valid for `other.example.net`");
    assert!(!printed(&server.set_up(&["--ca-cert", &ca])).contains("Password:"));
    let config = server.read("grapevine.toml");
    assert!(config.contains(&http) && config.contains(limits) && !server.path("tls").exists(), "{config}");

    let _node = server.start(&printed(&server.repeat(&[])));
    printed(&server.labels("ca.pem", &["--bearer-token", &token]));
}

#[test]
fn a_joined_host_is_named_until_it_has_learned_a_change_and_then_follows_it() {
    let mut server = Server::new();
    let node = server.start(&printed(&server.set_up(&[])));
    let [host, private, public] = [(); 3].map(|()| TempDir::new().unwrap());
    let path = |dir: &TempDir, name: &str| dir.path().join(name).display().to_string();
    let run = |server: &Server, ca: &str, arguments: &[&str]| {
        let login = server.path("client.token").display().to_string();
        let url = format!("https://127.0.0.1:{}", server.port);
        printed(&grapevine(
            &[arguments, &["--addr", &url, "--ca-cert", ca, "--bearer-token-file", &login]].concat(),
        ))
    };
    let delivers = |server: &Server, ca: &str, line: &str| {
        std::fs::write(path(&host, &format!("{line}.log")), format!("{line}\n")).unwrap();
        until(line, || {
            run(server, ca, &["query", "--output", "raw", r#"{job="a"}"#]).contains(line).then_some(())
        });
    };
    let use_certificate = |server: &Server, dir: &TempDir| {
        write_certificates(dir.path());
        let mut config: toml::Table = server.read("grapevine.toml").parse().unwrap();
        config["http"]["tls_cert"] = path(dir, "cert.pem").into();
        config["http"]["tls_key"] = path(dir, "key.pem").into();
        std::fs::write(server.path("grapevine.toml"), config.to_string()).unwrap();
    };

    let first_ca = server.path("tls/ca.pem").display().to_string();
    let token = run(&server, &first_ca, &["host", "invite"]);
    let config = format!(
        "server: {{disable: true}}\npositions: {{filename: positions.yaml}}\ntarget_config: {{sync_period: 1s}}\n\
         clients: [{{url: 'https://127.0.0.1:{}/loki/api/v1/push', bearer_token_file: agent.credential, \
         tls_config: {{ca_file: agent-ca.pem}}}}]\n\
         scrape_configs: [{{job_name: a, static_configs: [{{labels: {{job: a, __path__: '{}'}}}}]}}]",
        server.port,
        path(&host, "*.log")
    );
    std::fs::write(path(&host, "agent.yml"), config).unwrap();
    let join = || {
        let mut command = Command::new(GRAPEVINE);
        command.args(["agent", "join", &token, "--data-dir", ".", "--name", "web-1"]);
        Running(command.env("SSL_CERT_FILE", path(&public, "ca.pem")).current_dir(&host).spawn().unwrap())
    };
    let agent = join();
    delivers(&server, &first_ca, "first");
    agent.stop();

    use_certificate(&server, &private);
    let private_ca = path(&private, "ca.pem");
    let port = free_port();
    let listen = format!("127.0.0.1:{port}");
    let before = server.contents();
    assert_fails(&server.repeat(&["--announce-only"]), "cannot be verified");
    assert_fails(
        &server.repeat(&["--listen", &listen, "--ca-cert", &private_ca, "--announce-only"]),
        "web-1",
    );
    assert_eq!(server.contents(), before);

    let agent = join();
    let has_url = |file: &PathBuf| std::fs::read_to_string(file).is_ok_and(|text| text.contains(&listen));
    until("the new URL", || files(host.path()).iter().any(has_url).then_some(()));
    delivers(&server, &first_ca, "second");
    agent.stop();

    server.port = port;
    let output = server.set_up(&["--ca-cert", &private_ca]);
    assert!(String::from_utf8_lossy(&output.stderr).contains("All hosts"));
    drop(node);
    let node = server.start(&printed(&output));
    let agent = join();
    delivers(&server, &private_ca, "third");
    agent.stop();
    drop(node);

    use_certificate(&server, &public);
    let output = server.repeat(&["--ca-cert", &path(&public, "ca.pem")]);
    assert!(String::from_utf8_lossy(&output.stderr).contains("web-1"));
    let _node = server.start(&printed(&output));

    // The host was not told, and its own configuration has the first address, so it needs both a token and an edit.
    let token = run(&server, &path(&public, "ca.pem"), &["host", "invite"]);
    let mut again = Command::new(GRAPEVINE);
    again.args(["agent", "join", &token, "--data-dir", ".", "--name", "web-1"]).current_dir(&host);
    let output = again.output().unwrap();
    assert_fails(&output, "does not lead to the server");

    let config = std::fs::read_to_string(path(&host, "agent.yml")).unwrap();
    let others = config.lines().filter(|line| !line.starts_with("clients:")).collect::<Vec<_>>().join("\n");
    std::fs::write(path(&host, "agent.yml"), String::from_utf8(output.stdout).unwrap() + &others).unwrap();
    let _agent = Running(again.spawn().unwrap());
    delivers(&server, &path(&public, "ca.pem"), "fourth");
}

#[test]
fn a_new_address_replaces_the_previous_one_in_the_urls() {
    let server = Server::new();
    printed(&server.repeat(&["--listen", "192.0.2.1:3100", "--name", "192.0.2.1,198.51.100.1"]));
    printed(&server.repeat(&["--listen", "192.0.2.2:3101"]));

    let config = server.read("grapevine.toml");
    assert!(config.contains(r#"urls = ["https://192.0.2.2:3101", "https://198.51.100.1:3101"]"#), "{config}");
}

#[test]
fn a_mistake_leaves_the_configuration_unchanged() {
    let server = Server::new();
    assert_fails(&server.set_up(&["--name", "https://logs:3100"]), "without a scheme");
    assert_fails(&server.set_up(&["--retention", "soon"]), "soon");
    assert_fails(&server.repeat(&["--listen", "127.0.0.1:0"]), "fixed port");
    assert_eq!(server.contents(), BTreeMap::new());

    std::fs::write(server.path("users.toml"), "[users").unwrap();
    assert_fails(&server.set_up(&[]), "users.toml` is invalid");
    assert!(!server.path("grapevine.toml").exists());
}
