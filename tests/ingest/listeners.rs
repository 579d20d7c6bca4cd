//! Collection without an agent, from real senders: `logger`, rsyslog, syslog-ng, BusyBox, Python, systemd's uploader
//! and `grapevine push`.

use std::fmt::Write as _;
use std::io::Write as _;
use std::net::TcpStream;
use std::process::Command;

use tempfile::TempDir;

use crate::harness::client::{Client, forward};
use crate::harness::daemon::{Daemon, free_port};
use crate::harness::node::{GRAPEVINE, Serve};
use crate::harness::tools::tool;
use crate::harness::until;

const MINUTE: i64 = 60_000_000_000;

/// Waits until at least `count` lines match, and returns their sorted texts.
pub(super) fn texts(node: &Client, query: &str, count: usize) -> Vec<String> {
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
        "local0.* @127.0.0.1:{port}\n\
         local1.* @@127.0.0.1:{port}\nlocal2.* @@(o)127.0.0.1:{port};RSYSLOG_SyslogProtocol23Format\n"
    );
    let _rsyslog = Daemon::rsyslog(&debian, data.path(), relay, &config);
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
fn syslog_ng_forwards_in_both_formats_and_with_octet_counts() {
    let Some(program) = tool("debian/usr/sbin/syslog-ng") else { return };
    let debian = program.ancestors().nth(3).unwrap();
    let (data, port, relay) = (TempDir::new().unwrap(), free_port(), free_port());
    let node = Serve::on(data.path()).set("syslog.listen_address", &format!("127.0.0.1:{port}")).start();
    let to = format!("\"127.0.0.1\" port({port})");
    let destinations =
        format!(r#"network({to} persist-name("bsd")); syslog({to}); network({to} transport("udp"));"#);
    let _syslog_ng = Daemon::syslog_ng(debian, data.path(), relay, "network", &destinations);
    let mut sender = TcpStream::connect(("127.0.0.1", relay)).unwrap();
    let now = jiff::ZonedDateTime::now().strftime("%b %e %T");
    writeln!(sender, r#"<14>{now} shop till[7]: {{"paid": true}}"#).unwrap();
    assert_eq!(texts(&node, r#"{host="shop", app="till"} | proc_id="7""#, 3), [r#"{"paid": true}"#; 3]);
}

#[test]
fn busybox_syslogd_forwards_messages_without_a_host_name() {
    let Some(busybox) = tool("debian/bin/busybox") else { return };
    let (data, port) = (TempDir::new().unwrap(), free_port());
    let node = Serve::on(data.path()).set("syslog.listen_address", &format!("127.0.0.1:{port}")).start();
    // syslogd always listens on /dev/log, so it gets its own /dev. It exits when standard input is closed.
    let script = r#"mount -t tmpfs none /dev && touch /dev/null || exit
        "$0" syslogd -n -R "$1" &
        until [ -S /dev/log ]; do sleep 0.1; done
        "$0" logger -t udhcpc 'lease: obtained'
        read -r _"#;
    let mut command = Command::new("unshare");
    command.args(["--map-root-user", "--mount", "--pid", "--kill-child", "sh", "-c", script]);
    command.arg(busybox).arg(format!("127.0.0.1:{port}")).stdin(std::process::Stdio::piped());
    let mut syslogd = command.spawn().unwrap();
    assert_eq!(texts(&node, r#"{host="127.0.0.1", app="udhcpc"}"#, 1), ["lease: obtained"]);
    syslogd.wait().unwrap();
}

fn python(script: &str, arguments: &[&str]) {
    let output = Command::new("python3").args(["-c", script]).args(arguments).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn pythons_handler_reaches_a_node_over_udp_and_tcp() {
    let (data, port) = (TempDir::new().unwrap(), free_port());
    let node = Serve::on(data.path()).set("syslog.listen_address", &format!("127.0.0.1:{port}")).start();
    let script = r#"
import logging.handlers, socket, sys
for kind in socket.SOCK_DGRAM, socket.SOCK_STREAM:
    logging.root.addHandler(logging.handlers.SysLogHandler(("127.0.0.1", int(sys.argv[1])), socktype=kind))
logging.error("Error: disk full")
logging.error("Traceback:\n  File a.py")
"#;
    python(script, &[&port.to_string()]);
    let expected = [["Error: disk full"; 2], ["Traceback:\n  File a.py"; 2]].concat();
    assert_eq!(texts(&node, r#"{job="syslog"} | level="error""#, 4), expected);
}

#[test]
fn a_node_accepts_syslog_over_tls_only_from_senders_with_a_certificate() {
    let (data, port) = (TempDir::new().unwrap(), free_port());
    let certified = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let [cert, key] = ["cert.pem", "key.pem"].map(|name| data.path().join(name).to_str().unwrap().to_owned());
    std::fs::write(&cert, certified.cert.pem()).unwrap();
    std::fs::write(&key, certified.signing_key.serialize_pem()).unwrap();
    let serve =
        Serve::on(&data.path().join("node")).set("syslog.listen_address", &format!("127.0.0.1:{port}"));
    let node = serve
        .set("syslog.tls_cert", &cert)
        .set("syslog.tls_key", &key)
        .set("syslog.tls_client_ca", &cert)
        .listing("the TLS handshake with a syslog sender failed")
        .start();
    let script = r#"
import contextlib, socket, ssl, sys
def send(context, message):
    with context.wrap_socket(socket.create_connection(("127.0.0.1", int(sys.argv[1]))), server_hostname="127.0.0.1") as tls:
        tls.sendall(b"%d %s" % (len(message), message))
context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
context.load_verify_locations(sys.argv[2])
with contextlib.suppress(OSError):
    send(context, b"<14>1 - h a - - - anonymous")
context.load_cert_chain(sys.argv[2], sys.argv[3])
send(context, b"<14>1 - h a - - - authenticated")
"#;
    python(script, &[&port.to_string(), &cert, &key]);
    node.says("the TLS handshake with a syslog sender failed");
    assert_eq!(texts(&node, r#"{job="syslog"}"#, 1), ["authenticated"]);
}

#[test]
fn an_idle_connection_stays_open_and_its_last_message_survives_a_shutdown() {
    let (data, port) = (TempDir::new().unwrap(), free_port());
    let serve = Serve::on(data.path()).set("syslog.listen_address", &format!("127.0.0.1:{port}"));
    let serve = serve.set("syslog.idle_timeout", "1ms").listing("the sender was still sending");
    let node = serve.start();
    let mut sender = TcpStream::connect(("127.0.0.1", port)).unwrap();
    sender.write_all(b"<14>first\n").unwrap();
    texts(&node, r#"{job="syslog"}"#, 1);
    sender.write_all(b"<14>second, without a line end").unwrap();
    assert!(node.stop().success());
    assert_eq!(texts(&serve.start(), r#"{job="syslog"}"#, 1), ["first", "second, without a line end"]);
}

#[test]
fn push_keeps_equal_lines_apart_and_stores_a_repeated_file_once() {
    let data = TempDir::new().unwrap();
    let node = Serve::on(data.path()).start();
    let (file, second) = (data.path().join("app.txt"), node.now_ns() / 1_000_000_000 - 60);
    let text = format!("at={second} wrong password\nat={} other\n", second + 1).repeat(5);
    std::fs::write(&file, text + "  no timestamp\n").unwrap();
    for _ in 0..2 {
        let mut push = Command::new(GRAPEVINE);
        push.args(["push", "--addr", &node.url(), "--label=app=a", "--time-format=at=%s"]).arg(&file);
        let output = push.output().unwrap();
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success() && said.contains("1 of 11 lines had no usable timestamp"), "{said}");
        assert_eq!(texts(&node, r#"{app="a"}"#, 1).len(), 11);
    }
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
    // An uploader that has lost its state sends everything again.
    for _ in 0..2 {
        let uploaded =
            Command::new(&uploader).arg(format!("--url={}", node.url())).arg(&file).output().unwrap();
        assert!(uploaded.status.success(), "{}", String::from_utf8_lossy(&uploaded.stderr));
        let found = texts(&node, r#"{job="journal", unit="shop.service", host="till-3"}"#, LINES);
        assert_eq!(found, (0..LINES).map(|n| format!("line {n:05}")).collect::<Vec<_>>());
    }
}
