//! What comes in without an agent, from the senders that people have: `logger`, rsyslog, and systemd's own uploader.

use std::fmt::Write as _;
use std::process::Command;

use tempfile::TempDir;

use crate::harness::client::{Client, forward};
use crate::harness::daemon::{Daemon, free_port};
use crate::harness::node::Serve;
use crate::harness::tools::tool;
use crate::harness::until;

const MINUTE: i64 = 60_000_000_000;

/// The texts of all lines that match, sorted, once there are so many.
fn texts(node: &Client, query: &str, count: usize) -> Vec<String> {
    until(&format!("{count} lines of {query}"), || {
        let now = node.now_ns();
        let lines = node.lines(&forward(query, now - 10 * MINUTE, now + MINUTE)).all();
        let mut texts: Vec<String> = lines.into_iter().map(|(_, text)| text).collect();
        texts.sort_unstable();
        (texts.len() >= count).then_some(texts)
    })
}

#[test]
fn logger_reaches_a_node_in_every_form_it_has() {
    let data = TempDir::new().unwrap();
    let port = free_port().to_string();
    let node = Serve::on(data.path()).set("syslog.listen_address", &format!("127.0.0.1:{port}")).start();
    let forms = [
        &["--udp", "--rfc3164"][..],
        &["--udp", "--rfc5424"],
        &["--tcp", "--rfc3164"],
        &["--tcp", "--rfc5424"],
        &["--tcp", "--rfc5424", "--octet-count"],
    ];
    for form in forms {
        let text = format!("sent with {}", form.join(" "));
        let sent = Command::new("logger")
            .args(["--server=127.0.0.1", &format!("--port={port}"), "--tag=till", "--priority=user.err"])
            .args(form)
            .args(["--", &text])
            .status();
        assert!(sent.unwrap().success(), "{text}");
    }
    let mut expected: Vec<String> =
        forms.iter().map(|form| format!("sent with {}", form.join(" "))).collect();
    expected.sort_unstable();
    assert_eq!(texts(&node, r#"{job="syslog", app="till"} | level="error""#, forms.len()), expected);
}

#[test]
fn rsyslog_forwards_to_a_node_as_it_does_by_default_and_as_rfc_5424_has_it() {
    let Some(debian) = tool("debian") else { return };
    let (data, port, relay) = (TempDir::new().unwrap(), free_port(), free_port());
    let node = Serve::on(data.path()).set("syslog.listen_address", &format!("127.0.0.1:{port}")).start();
    let config = format!(
        "module(load=\"imtcp\")\ninput(type=\"imtcp\" address=\"127.0.0.1\" port=\"{relay}\")\nlocal0.* @127.0.0.1:{port}\n\
         local1.* @@127.0.0.1:{port}\nlocal2.* @@(o)127.0.0.1:{port};RSYSLOG_SyslogProtocol23Format\n"
    );
    std::fs::write(data.path().join("rsyslog.conf"), config).unwrap();
    let libraries = debian.join(format!("usr/lib/{}-linux-gnu", std::env::consts::ARCH));
    let mut rsyslog = Command::new(debian.join("usr/sbin/rsyslogd"));
    rsyslog
        .args(["-n", "-iNONE", "-f"])
        .arg(data.path().join("rsyslog.conf"))
        .arg("-M")
        .arg(libraries.join("rsyslog"));
    let _rsyslog = Daemon::start(rsyslog.env("LD_LIBRARY_PATH", libraries), relay);
    let facilities = ["local0", "local1", "local2"];
    for (facility, form) in facilities.into_iter().zip(["--rfc3164", "--rfc3164", "--rfc5424"]) {
        let to = [form, "--tcp", "--server=127.0.0.1", &format!("--port={relay}"), "--tag=till"];
        let sent =
            Command::new("logger").args(to).args([&format!("--priority={facility}.info"), facility]).status();
        assert!(sent.unwrap().success());
    }
    assert_eq!(texts(&node, r#"{job="syslog", app="till"}"#, facilities.len()), facilities);
}

#[test]
fn systemds_own_uploader_is_taken_at_its_word() {
    const LINES: usize = 20_000;
    let Some(uploader) = tool("debian/lib/systemd/systemd-journal-upload") else { return };
    let data = TempDir::new().unwrap();
    let node = Serve::on(data.path()).start();
    let start = node.now_ns() / 1000 - LINES as i64;
    let mut journal = String::new();
    for n in 0..LINES {
        let time = start + n as i64;
        write!(
            journal,
            "__REALTIME_TIMESTAMP={time}\n_HOSTNAME=till-3\n_SYSTEMD_UNIT=shop.service\nMESSAGE=line {n:05}\n\n"
        )
        .unwrap();
    }
    let file = data.path().join("journal.export");
    std::fs::write(&file, journal).unwrap();
    // Whoever has lost its state sends everything again.
    for _ in 0..2 {
        let uploaded =
            Command::new(&uploader).arg(format!("--url={}", node.url())).arg(&file).output().unwrap();
        assert!(uploaded.status.success(), "{}", String::from_utf8_lossy(&uploaded.stderr));
        let found = texts(&node, r#"{job="journal", unit="shop.service", host="till-3"}"#, LINES);
        assert_eq!(found, (0..LINES).map(|n| format!("line {n:05}")).collect::<Vec<_>>());
    }
}
