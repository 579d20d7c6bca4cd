//! Grapevine's own tokens and keys stay out of the stored logs and the process list.

use std::fs;
use std::process::Command;

use tempfile::TempDir;

use crate::harness::client::{Client, forward};
use crate::harness::cluster::{Site, agreed, grapevine, printed};
use crate::harness::containers::Running;
use crate::harness::node::{GRAPEVINE, Serve};
use crate::harness::push::{Form, Push};
use crate::harness::until;

const SHARED_KEY: &str = "5f0c1e7a9b3d4c6e8f2a1b0d9c7e5a34";

/// Runs a command on a pseudo-terminal, types the first argument once the echo is off, and prints the terminal's output.
const TYPIST: &str = r#"
import os, pty, signal, sys, termios, time
signal.alarm(60)
pid, fd = pty.fork()
if pid == 0:
    os.execv(sys.argv[2], sys.argv[2:])
if sys.argv[1]:
    while termios.tcgetattr(fd)[3] & termios.ECHO:
        time.sleep(0.01)
    os.write(fd, sys.argv[1].encode() + b"\n")
try:
    while more := os.read(fd, 4096):
        sys.stdout.buffer.write(more)
except OSError:
    pass
"#;

/// Runs a command on a pseudo-terminal, sends it a signal once the echo is off, and prints how it has ended and the echo.
const INTERRUPTER: &str = r#"
import os, pty, signal, sys, termios, time
signal.alarm(60)
pid, fd = pty.fork()
if pid == 0:
    os.execv(sys.argv[2], sys.argv[2:])
while termios.tcgetattr(fd)[3] & termios.ECHO:
    time.sleep(0.01)
os.kill(pid, signal.Signals[sys.argv[1]])
print(signal.Signals(os.WTERMSIG(os.waitpid(pid, 0)[1])).name, bool(termios.tcgetattr(fd)[3] & termios.ECHO))
"#;

#[test]
fn a_signal_at_a_prompt_turns_the_echo_on_again() {
    for (signal, arguments) in [
        ("SIGTERM", &["agent", "join"][..]),
        ("SIGINT", &["agent", "join"]),
        ("SIGHUP", &["hash", "password"]),
    ] {
        let output =
            Command::new("python3").args(["-c", INTERRUPTER, signal, GRAPEVINE]).args(arguments).output();

        assert_eq!(printed(&output.unwrap()).trim(), format!("{signal} True"));
    }
}

fn on_terminal(input: &str, arguments: &[&str]) -> String {
    printed(&Command::new("python3").args(["-c", TYPIST, input, GRAPEVINE]).args(arguments).output().unwrap())
}

fn command_line(pid: u32) -> String {
    fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap()
}

fn last_word(text: &str) -> String {
    text.split_whitespace().last().unwrap().to_owned()
}

fn stored(node: &Client, now: i64) -> String {
    let query = forward(r#"{app="sudo"}"#, now, now + 100);
    let range = [("query", query.query), ("start", query.start.to_string()), ("end", query.end.to_string())];
    let parameters = range.each_ref().map(|(name, value)| (*name, value.as_str()));

    node.ask("/loki/api/v1/query_range", &parameters).expect(200).text()
}

#[test]
fn no_secret_reaches_the_write_ahead_log() {
    let site = Site::new();
    let dir = TempDir::new().unwrap();
    let key_file = dir.path().join("key");
    fs::write(&key_file, format!("{SHARED_KEY}\n")).unwrap();
    let serve = site.serve(2).set("cluster.key_file", key_file.to_str().unwrap());
    let serve = serve.set("cluster.peers", &site.address(2));
    let node = serve.start();

    let secrets = [
        printed(&grapevine(&["hash", "token"])).lines().next().unwrap().to_owned(),
        last_word(&printed(&node.run(&["host", "invite"]))),
        last_word(&printed(&node.run(&["site", "invite", "shop"]))),
        last_word(&printed(&site.command("invite", 1))),
        site.token().to_owned(),
        SHARED_KEY.to_owned(),
    ];
    let now = node.now_ns();
    let lines = Vec::from_iter((now..).zip(secrets.iter().map(|secret| format!("join {secret}"))));
    for _ in 0..2 {
        node.push(Form::Protobuf, &[Push::new([("app", "sudo")], lines.clone())]);
    }
    assert_eq!(node.metric("grapevine_redacted_secrets_total"), 12.0);

    node.kill();
    let text = stored(&serve.start(), now);
    assert_eq!(text.matches("REDACTED").count(), secrets.len(), "{text}");
    assert!(secrets.iter().all(|secret| !text.contains(&secret[10..30])), "{text}");
}

#[test]
fn a_node_and_an_agent_hide_the_tokens_in_their_arguments() {
    let site = Site::new();
    let first = site.serve(1).start();
    let second = site.serve(2).with(format!("--join={}", site.token())).start();
    let shown = command_line(second.pid());
    assert!(shown.contains(&format!("--join=gv1-{}@{}", "*".repeat(72), site.address(1))), "{shown}");

    let dir = TempDir::new().unwrap();
    let node = Serve::on(&dir.path().join("node")).listing("host").start();
    let token = printed(&node.run(&["host", "invite"]));
    let script = r#"mount -t tmpfs none /var/log; mount -t tmpfs none /run; exec "$0" agent join "$1" --data-dir agent"#;
    let mut command = Command::new("unshare");
    command.args(["--mount", "sh", "-ec", script, GRAPEVINE, &token]).current_dir(&dir);
    let agent = Running(command.spawn().unwrap());

    until("the join", || dir.path().join("agent/agent.credential").exists().then_some(()));
    let shown = command_line(agent.0.id());
    assert!(shown.contains("gvhost1-****") && shown.ends_with("****\0--data-dir\0agent\0"), "{shown}");
    agreed(&[first, second]);
}

#[test]
fn the_rest_of_a_paste_does_not_reach_the_shell() {
    let script = r#""$0" agent join --data-dir data; if read -t 0; then echo 'input: left'; else echo 'input: none'; fi"#;
    let dir = TempDir::new().unwrap();
    let mut typist = Command::new("python3");
    typist.args(["-c", TYPIST, "\ngvhost1-secret", "/bin/bash", "-c", script, GRAPEVINE]).current_dir(&dir);

    let shown = printed(&typist.output().unwrap());
    assert!(shown.contains("no token was given") && shown.contains("input: none"), "{shown}");
}

#[test]
fn a_cluster_is_joined_with_a_token_from_the_prompt_or_from_a_pipe() {
    let site = Site::new();
    let _first = site.serve(1).start();
    let data_dir = |number: u8| format!("--data-dir={}", site.data_dir(number).display());
    let listen = format!("--peer-listen={}", site.address(1));

    let invited = on_terminal("", &["cluster", "invite", &data_dir(1), &listen]);
    let token = invited.lines().find(|line| line.starts_with("gvi1-")).unwrap().trim();
    let shown = on_terminal(token, &["cluster", "join", &data_dir(2)]);
    assert!(shown.contains("now belongs to the cluster") && !shown.contains("gvi1-"), "{shown}");

    let pipe = r#""$0" cluster invite "$1" "$2" | "$0" cluster join "$3""#;
    printed(
        &Command::new("sh")
            .args(["-c", pipe, GRAPEVINE, &data_dir(1), &listen, &data_dir(3)])
            .output()
            .unwrap(),
    );

    let empty = grapevine(&["replace", "log3", &data_dir(4)]);
    assert_eq!(empty.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&empty.stderr).contains("no token was given"), "{empty:?}");
}
