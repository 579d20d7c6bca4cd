//! `grapevine agent join` in the foreground, with a real node. Each host has its own `/var/log` and `/run`.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::{PermissionsExt, lchown, symlink};
use std::path::PathBuf;
use std::process::Command;

use serde_json::Value;
use tempfile::TempDir;

use super::sources::assert_arrive;
use crate::harness::client::Client;
use crate::harness::cluster::printed;
use crate::harness::containers::Running;
use crate::harness::daemon::free_port;
use crate::harness::files::files;
use crate::harness::http::Request;
use crate::harness::node::{GRAPEVINE, Serve};
use crate::harness::until;

const AGENT_COMMAND: &str = r#"exec "$0" agent $1 --data-dir data 2>&1"#;

pub(super) struct Host(TempDir);

impl Host {
    pub(super) fn new() -> Host {
        let host = Host(TempDir::new().unwrap());
        fs::create_dir(host.path("log")).unwrap();

        host
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    fn append(&self, name: &str, text: &str) {
        fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        File::options()
            .create(true)
            .append(true)
            .open(self.path(name))
            .unwrap()
            .write_all(text.as_bytes())
            .unwrap();
    }

    /// A script that runs on the host, with the program as `$0`. A file `system.pem` replaces the system's CAs.
    fn command(&self, script: &str, arguments: &str) -> Command {
        let script = format!("mount --bind log /var/log; mount -t tmpfs none /run; {script}");
        let mut command = Command::new("unshare");
        command
            .args(["--mount", "sh", "-ec", &script, GRAPEVINE, arguments])
            .env("HOSTNAME", "machine")
            .current_dir(&self.0);
        command.envs(
            Some(self.path("system.pem")).filter(|path| path.exists()).map(|path| ("SSL_CERT_FILE", path)),
        );

        command
    }

    fn spawn(&self, mut command: Command) -> Running {
        Running(command.stderr(File::create(self.path("stderr")).unwrap()).spawn().unwrap())
    }

    pub(super) fn join(&self, token: &str, flags: &str) -> Running {
        fs::write(self.path("token"), token).unwrap();

        self.spawn(self.command(r#"exec "$0" agent join --data-dir data $1 < token"#, flags))
    }

    /// Starts the agent of a joined host, with a clock that is some days ahead.
    pub(super) fn start(&self, days: u32) -> Running {
        let script = r#"library=$(faketime -f +0 printenv LD_PRELOAD)
            LD_PRELOAD=$library FAKETIME=$1 DONT_FAKE_MONOTONIC=1 exec "$0" agent -config.file=data/agent.yml"#;

        self.spawn(self.command(script, &format!("+{days}d")))
    }

    /// Whether the agent has saved an announcement of its server.
    pub(super) fn has_learned(&self) -> bool {
        let has_urls =
            |path: &PathBuf| fs::read_to_string(path).is_ok_and(|text| text.contains(r#""announced":[""#));

        files(self.0.path()).iter().filter(|path| path.to_string_lossy().contains("servers-")).any(has_urls)
    }

    #[track_caller]
    pub(super) fn fails_to_join(&self, token: &str, code: i32, text: &str) {
        let mut agent = self.join(token, "");
        let status = until("the exit", || agent.0.try_wait().unwrap());

        assert!(
            status.code() == Some(code) && self.read("stderr").contains(text),
            "{status}: {}",
            self.read("stderr")
        );
    }

    /// Runs `agent status` or `agent leave`, checks the exit code, and returns all output.
    #[track_caller]
    pub(super) fn agent(&self, arguments: &str, code: i32) -> String {
        let output = self.command(AGENT_COMMAND, arguments).output().unwrap();
        let text = String::from_utf8(output.stdout).unwrap();

        assert_eq!(output.status.code(), Some(code), "{arguments}: {text}");
        text
    }

    /// The same with any exit code.
    pub(super) fn output_of(&self, arguments: &str) -> String {
        String::from_utf8(self.command(AGENT_COMMAND, arguments).output().unwrap().stdout).unwrap()
    }

    pub(super) fn logs(&self, text: &str) {
        until(text, || self.read("stderr").contains(text).then_some(()));
    }
}

fn serve(dir: &TempDir) -> Serve {
    Serve::on(&dir.path().join("node")).listing("host")
}

fn invite(node: &Client, flags: &[&str]) -> String {
    printed(&node.run(&[&["host", "invite"], flags].concat()))
}

/// Waits until the problems of a host contain a text.
fn has_problem(node: &Client, name: &str, text: &str) {
    let matches = |host: &Value| host["name"] == name && host["problems"].to_string().contains(text);

    until(text, || node.get("/hosts").json()["hosts"].as_array()?.iter().any(matches).then_some(()));
}

#[test]
fn a_host_keeps_its_name_and_its_lines_through_an_outage_and_a_revocation() {
    let dir = TempDir::new().unwrap();
    let serve = serve(&dir).with_tls(dir.path()).at(&format!("127.0.0.1:{}", free_port()));
    let node = serve.start();
    let token = invite(&node, &[]);
    let host = Host::new();
    let shop = r#"{host="web-1", service_name="shop"}"#;
    let event = "failed\n  at main";
    host.append("log/shop/a.log", &format!("{event}\n"));
    host.append("log/shop/a.log.1", "rotated\n");
    host.append("other.txt", "false name\n");
    let job = "{job_name: a, static_configs: [{labels: {job: a, host: db-1, __path__: other.txt}}]}";
    host.append("data/agent.yml.d/a.yml", &format!("scrape_configs: [{job}]"));

    host.fails_to_join("\n", 2, "no token was given");
    host.fails_to_join(&token[..40], 2, "token");
    let agent = host.join(&token, "--name web-1");
    assert_arrive(&node, shop, &[event]);
    assert_arrive(&node, r#"{host="web-1", job="a"}"#, &["false name"]);
    for file in ["data/agent.credential", "data/agent-join.json"] {
        assert_eq!(host.path(file).metadata().unwrap().permissions().mode() & 0o777, 0o600);
    }
    host.fails_to_join(&token, 1, "another `grapevine agent join`");
    Host::new().fails_to_join(&token, 4, "failed to join");

    agent.stop();
    let later_token = invite(&node, &[]);
    node.stop();
    host.fails_to_join(&later_token, 3, "unreachable");
    host.append("data/agent.yml", "# edited\n");
    host.append("log/shop/a.log", "offline\n");
    let agent = host.join(&token, "--name web-1");
    host.logs("failed to send a batch");
    let node = serve.start();
    assert_arrive(&node, shop, &[event, "offline"]);

    let credential = host.read("data/agent.credential");
    printed(&node.run(&["host", "revoke", "web-1"]));
    host.append("log/shop/a.log", "revoked\n");
    host.logs("401 Unauthorized");
    agent.stop();
    assert_eq!(host.read("data/agent.credential"), credential);

    let _agent = host.join(&invite(&node, &[]), "");
    assert_arrive(&node, shop, &[event, "offline", "revoked"]);
    assert!(host.read("data/agent.yml").ends_with("# edited\n"));
}

#[test]
fn a_host_with_its_credential_can_use_any_token_and_a_repeated_join_asks_the_server() {
    let dir = TempDir::new().unwrap();
    let serve = serve(&dir).at(&format!("127.0.0.1:{}", free_port()));
    let node = serve.start();
    let [first, second, single] =
        [&["--reusable"][..], &["--reusable"], &[]].map(|flags| invite(&node, flags));
    node.stop();
    let copy = |from: &str, to: &str| {
        assert!(Command::new("cp").args(["-a", from, to]).current_dir(&dir).status().unwrap().success());
    };
    copy("node", "backup");

    let node = serve.start();
    let host = Host::new();
    let mut lines: Vec<&str> = Vec::new();
    let mut credentials: Vec<String> = Vec::new();
    for (token, line) in [(&first, "first"), (&single, "single"), (&second, "second")] {
        host.append("log/a.log", &format!("{line}\n"));
        lines.push(line);
        let agent = host.join(token, "");
        assert_arrive(&node, r#"{host="machine"}"#, &lines);
        agent.stop();
        credentials.push(host.read("data/agent.credential"));
    }
    assert!(credentials.iter().all(|credential| *credential == credentials[0]));
    Host::new().fails_to_join(&single, 4, "already used");

    let stranger = Host::new();
    stranger.append("data/agent.credential", "gvhost~machine~fake~guess");
    stranger.fails_to_join(&second, 4, "has already joined");

    node.stop();
    fs::remove_dir_all(dir.path().join("node")).unwrap();
    copy("backup", "node");
    let node = serve.start();
    host.append("log/a.log", "restored\n");
    let agent = host.join(&second, "");
    assert_arrive(&node, r#"{host="machine"}"#, &["restored"]);
    agent.stop();

    printed(&node.run(&["host", "revoke", "machine"]));
    host.fails_to_join(&second, 4, "was revoked");
    host.fails_to_join(&first, 4, "was revoked");
}

#[test]
fn a_join_whose_response_was_lost_can_be_repeated_with_a_single_use_token() {
    let dir = TempDir::new().unwrap();
    let node = serve(&dir).start();
    let proxy = TcpListener::bind("127.0.0.1:0").unwrap();
    let token =
        invite(&node, &["--url", &format!("http://{}", proxy.local_addr().unwrap()), "--url", &node.url()]);
    let host = Host::new();
    host.append("log/a.log", "line\n");

    let interrupted = host.join(&token, "");
    proxy.set_nonblocking(true).unwrap();
    let (connection, _) = until("the request", || proxy.accept().ok());
    let mut request = Vec::new();
    BufReader::new(&connection).read_until(b'}', &mut request).unwrap();
    drop(interrupted);
    drop(proxy);

    let mut upstream = TcpStream::connect(node.address()).unwrap();
    upstream.write_all(&request).unwrap();
    assert_eq!(BufReader::new(upstream).lines().next().unwrap().unwrap(), "HTTP/1.1 200 OK");

    let _agent = host.join(&token, "");
    assert_arrive(&node, r#"{host="machine"}"#, &["line"]);
}

#[test]
fn a_host_shows_its_state_and_leaves_only_when_its_lines_are_stored() {
    let dir = TempDir::new().unwrap();
    let serve = serve(&dir).at(&format!("127.0.0.1:{}", free_port()));
    let node = serve.start();
    let token = invite(&node, &["--reusable"]);
    let [running, stopped, revoked] = [(); 3].map(|()| Host::new());
    for host in [&running, &stopped] {
        host.append("log/binary.log", &String::from_iter('\0'..' ').repeat(100));
    }
    let [mut agent, second, third] =
        [(&running, "a"), (&stopped, "b"), (&revoked, "c")].map(|(host, name)| {
            host.append("log/a.log", "first\n");
            let agent = host.join(&token, &format!("--name {name}"));
            assert_arrive(&node, &format!(r#"{{host="{name}"}}"#), &["first"]);
            agent
        });
    second.stop();
    third.stop();

    let status: Value = serde_json::from_str(&running.agent("status -o json", 0)).unwrap();
    let sources = status["sources"].as_array().unwrap().iter();
    let sources: Vec<_> =
        sources.map(|one| (one["name"].as_str().unwrap(), one["skipped"].is_string())).collect();
    assert_eq!(sources, [("/var/log/a.log", false), ("/var/log/binary.log", true)]);
    assert!(status["host"] == "a" && status["connections"][0]["error"].is_null(), "{status}");

    printed(&node.run(&["host", "revoke", "c"]));
    node.stop();
    [&running, &stopped, &revoked].iter().for_each(|host| host.append("log/a.log", "last\n"));
    let text = stopped.agent("status", 1);
    assert!(
        ["not running", "failed to reach", "5 B", "binary file"].iter().all(|part| text.contains(part)),
        "{text}"
    );
    assert!(running.agent("leave", 3).contains("--force"));
    assert!(running.agent("status", 1).contains("running") && agent.0.try_wait().unwrap().is_none());

    let node = serve.start();
    let credential = stopped.read("data/agent.credential");
    stopped.append("data/notes.txt", "kept");
    for (host, name, left) in [(&running, "a", 0), (&stopped, "b", 1)] {
        assert!(host.agent("leave", 0).contains("Retired"));
        let query = format!(r#"{{host="{name}"}}"#);
        assert_eq!(printed(&node.run(&["query", "--output=raw", &query])).lines().count(), 2);
        assert_eq!(fs::read_dir(host.path("data")).unwrap().count(), left);
        assert!(host.agent("leave", 0).contains("already left"));
    }
    assert!(agent.0.wait().unwrap().success());
    assert_eq!(node.user(credential.trim()).send(Request::post("/host/leave", "")).unwrap().status, 401);
    assert_eq!(node.get("/hosts").json()["hosts"].as_array().unwrap().len(), 1);

    assert!(revoked.agent("leave", 5).contains("rejects"));
    assert!(revoked.path("data/agent.credential").exists());
    assert!(revoked.agent("leave --force", 0).contains("host retire c"));
    assert_eq!(fs::read_dir(revoked.path("data")).unwrap().count(), 0);
}

#[test]
fn a_renamed_host_keeps_sending_and_keeps_its_name_when_it_joins_again() {
    let dir = TempDir::new().unwrap();
    let node = serve(&dir).start();
    let host = Host::new();
    host.append("log/a.log", "before\n");
    let agent = host.join(&invite(&node, &["--label", "role=web"]), "");
    assert_arrive(&node, r#"{host="machine"}"#, &["before"]);

    printed(&node.run(&["host", "rename", "machine", "shop"]));
    host.append("log/a.log", "after\n");
    agent.stop();
    assert_arrive(&node, r#"{host="shop", role="web"}"#, &["after"]);
    assert_arrive(&node, r#"{host="machine"}"#, &["before"]);

    let agent = host.start(0);
    let has_new_name = |status: String| status.contains("Host:     shop") && !status.contains("the agent is");
    until("the new name", || has_new_name(host.output_of("status")).then_some(()));
    agent.stop();

    let _agent = host.join(&invite(&node, &[]), "");
    host.logs("Joined as the host `shop`");
    host.append("log/a.log", "joined again\n");
    assert_arrive(&node, r#"{host="shop", role="web"}"#, &["after", "joined again"]);
    assert!(!printed(&node.run(&["host", "list"])).contains("machine"));
}

#[test]
fn the_status_of_a_host_has_a_loss_until_it_is_acknowledged() {
    let dir = TempDir::new().unwrap();
    let node = serve(&dir).start();
    let host = Host::new();
    host.append("log/a.log", "first run\n");
    let agent = host.join(&invite(&node, &[]), "");
    assert_arrive(&node, r#"{host="machine"}"#, &["first run"]);
    agent.stop();

    fs::write(host.path("log/a.log"), "other\n").unwrap();
    let _agent = host.start(0);
    has_problem(&node, "machine", "losing_lines");
    assert!(host.agent("status", 1).contains("lines were lost recently"));

    printed(&node.run(&["host", "acknowledge", "machine"]));
    until("the acknowledgement", || (!host.output_of("status").contains("lines were lost")).then_some(()));
    assert!(host.agent("status", 0).contains("1 file_truncated"));
}

/// One test has all cases that wait for the agents' next reports.
#[test]
fn a_clone_an_unreadable_file_and_a_flood_are_reported_and_lose_no_line() {
    let dir = TempDir::new().unwrap();
    let node = serve(&dir).start();
    let token = invite(&node, &["--reusable"]);
    let [original, clone, noisy] = [(); 3].map(|()| Host::new());
    symlink("loop.log", noisy.path("log/loop.log")).unwrap();
    let _agents = [original.join(&token, ""), noisy.join(&token, "--name noisy")];

    original.logs("Wrote");
    for file in ["data/agent.credential", "data/agent-join.json", "data/agent.yml"] {
        clone.append(file, &original.read(file));
    }
    let cloned = clone.join(&token, "");

    noisy.logs("Wrote");
    printed(&node.run(&["host", "set", "noisy", "--budget", "10KB"]));
    let time = jiff::Timestamp::from_second(node.now_ns() / 1_000_000_000).unwrap();
    let flood: Vec<String> = (0..900).map(|number| format!("{time} {number:x<3000}")).collect();
    noisy.append("log/flood.log", &(flood.join("\n") + "\n"));
    noisy.logs("exceeded its budget");
    noisy.append("log/quiet.log", "quiet\n");
    assert_arrive(&node, r#"{service_name="quiet"}"#, &["quiet"]);
    has_problem(&node, "noisy", "over_budget");
    printed(&node.run(&["host", "set", "noisy", "--budget", "0"]));
    assert_arrive(&node, r#"{service_name="flood"}"#, &flood.iter().map(String::as_str).collect::<Vec<_>>());
    has_problem(&node, "noisy", "/var/log/loop.log");

    has_problem(&node, "machine", "cloned");
    until("the warning", || {
        [&original, &clone].iter().any(|host| host.read("stderr").contains("another agent")).then_some(())
    });
    let line = format!("{time} the same line");
    for host in [&original, &clone] {
        host.append("log/a.log", &format!("{line}\n"));
    }
    assert_arrive(&node, r#"{host="machine"}"#, &[&line, &line]);

    cloned.stop();
    clone.append("log/a.log", "renamed\n");
    let _renamed = clone.join(&token, "--name second");
    assert_arrive(&node, r#"{host="second"}"#, &["renamed"]);
}

#[test]
fn a_linked_directory_that_is_not_followed_is_named_until_a_drop_in_excludes_it() {
    let dir = TempDir::new().unwrap();
    let node = serve(&dir).start();
    let host = Host::new();
    host.append("disk/a.log", "on another disk\n");
    host.append("foreign/a.log", "linked by another account\n");
    host.append("log/shop/debug.log", "debug\n");
    for (link, target, owner) in [("log/nginx", "disk", 0), ("log/foreign", "foreign", 4321)] {
        symlink(host.path(target), host.path(link)).unwrap();
        lchown(host.path(link), Some(owner), None).unwrap();
    }

    let _agent = host.join(&invite(&node, &[]), "");
    assert_arrive(&node, r#"{service_name="nginx"}"#, &["on another disk"]);
    assert_arrive(&node, r#"{service_name="shop"}"#, &["debug"]);
    until("the note", || {
        host.output_of("status").contains("another account has linked this directory").then_some(())
    });

    host.append("data/agent.yml.d/a.yml", "exclude_paths: [/var/log/foreign, /var/log/shop/debug.log]");
    let reload = host.command(r#"exec "$0" agent reload -config.file=data/agent.yml"#, "").output().unwrap();
    assert!(reload.status.success(), "{reload:?}");
    host.append("log/shop/debug.log", "excluded\n");
    host.append("log/shop/other.log", "other\n");
    assert_arrive(&node, r#"{service_name="shop"}"#, &["debug", "other"]);

    let status = until("the end of the note", || {
        Some(host.output_of("status")).filter(|text| !text.contains("foreign"))
    });
    assert!(status.contains("Losses:   none") && !status.contains("problem"), "{status}");
    assert!(
        status.lines().any(|row| row.contains("debug.log") && row.ends_with("it is excluded")),
        "{status}"
    );

    fs::write(
        host.path("data/agent.yml"),
        host.read("data/agent.yml").replace("true}\npos", "true, log_level: warn}\npos"),
    )
    .unwrap();
    let reload = host.command(r#"exec "$0" agent reload -config.file=data/agent.yml"#, "").output().unwrap();
    assert!(!reload.status.success() && host.agent("status", 1).contains("restart the agent"), "{reload:?}");
}
