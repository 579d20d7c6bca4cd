//! Imperfect input from users and clients: unescaped URLs, pipes that stay open, files from Windows and logrotate,
//! timestamps copied from a log, and readers that close the pipe early.

use std::io::{BufRead, BufReader, Read, Write};
use std::process::{Child, Command, Output, Stdio};

use tempfile::TempDir;

use crate::harness::client::{Client, forward};
use crate::harness::http::Request;
use crate::harness::node::{GRAPEVINE, Serve};
use crate::harness::push::{Form, Push};
use crate::harness::until;
use crate::harness::workload::START;

fn command(client: &Client, arguments: &[&str]) -> Command {
    let mut command = Command::new(GRAPEVINE);
    command.args(arguments).env("GRAPEVINE_ADDR", client.url());
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

fn run(client: &Client, arguments: &[&str]) -> Output {
    command(client, arguments).output().unwrap()
}

/// The lines of the last hour that a query finds.
fn lines(client: &Client, query: &str) -> Vec<String> {
    const HOUR: i64 = 3_600_000_000_000;
    let now = client.now_ns();
    let found = client.lines(&forward(query, now - HOUR, now + HOUR));
    found.all().into_iter().map(|(_, line)| line).collect()
}

#[test]
fn requests_are_taken_as_they_are_typed_and_as_proxies_pass_them_on() {
    let dir = TempDir::new().unwrap();
    let node = Serve::on(dir.path()).set("http.path_prefix", "/logs").start();
    let push = Push::new([("app", "web shop")], vec![(START, "paid 5 € #7".to_owned())]);
    node.push(Form::Json, &[push]);
    let query = r##"query={app="web shop"} |= "€ #7""##;
    for prefix in ["", "/logs"] {
        let target = format!("{prefix}/loki/api/v1/query_range?{query}&start={START}&end={}", START + 1);
        let answer = node.get(&target).expect(200).json();
        assert_eq!(answer["data"]["result"][0]["values"][0][1], "paid 5 € #7", "{target}");
    }
    let delete = r#"/loki/api/v1/delete?query={app="nobody"}&start=1577836800"#;
    node.send(Request::post(delete, "")).unwrap().expect(204);
    node.get("/elsewhere/ready").expect(404);
}

#[test]
fn lines_of_a_program_that_goes_on_running_are_sent_as_they_come() {
    let dir = TempDir::new().unwrap();
    let node = Serve::on(dir.path()).start();
    let mut push = command(&node, &["push", "--label=app=live"]).spawn().unwrap();
    let mut pipe = push.stdin.take().unwrap();
    for (n, line) in ["first", "second"].into_iter().enumerate() {
        writeln!(pipe, "{line}").unwrap();
        until("the line of an open pipe", || (lines(&node, r#"{app="live"}"#).len() > n).then_some(()));
    }
    drop(pipe);
    let output = push.wait_with_output().unwrap();
    assert_eq!((output.status.code(), output.stderr.as_slice()), (Some(0), b"2 lines sent\n".as_slice()));
}

fn written<W: Write>(mut packer: W, text: &[u8]) -> W {
    packer.write_all(text).unwrap();
    packer
}

fn gzip(text: &[u8]) -> Vec<u8> {
    let packer = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    written(packer, text).finish().unwrap()
}

fn bzip2(text: &[u8]) -> Vec<u8> {
    written(bzip2::write::BzEncoder::new(Vec::new(), bzip2::Compression::fast()), text).finish().unwrap()
}

fn xz(text: &[u8]) -> Vec<u8> {
    let options = lzma_rust2::XzOptions::with_preset(1);
    written(lzma_rust2::XzWriter::new(Vec::new(), options).unwrap(), text).finish().unwrap()
}

/// A function that compresses bytes.
type Pack = fn(&[u8]) -> Vec<u8>;

fn zstd(text: &[u8]) -> Vec<u8> {
    ruzstd::encoding::compress_to_vec(text, ruzstd::encoding::CompressionLevel::Fastest)
}

fn lz4(text: &[u8]) -> Vec<u8> {
    written(lz4_flex::frame::FrameEncoder::new(Vec::new()), text).finish().unwrap()
}

#[test]
fn bodies_are_taken_however_they_are_packed_and_whatever_letters_they_are_in() {
    const JSON: &str = "application/json";
    let dir = TempDir::new().unwrap();
    let node = Serve::on(dir.path()).start();
    let utf16 =
        |text: &str| format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>();
    let forms: [(&str, &str, Pack); 6] = [
        ("gzip", "gzip", gzip),
        ("bzip2", "bzip2", bzip2),
        ("xz", "xz", xz),
        ("zstd", "zstd", zstd),
        ("lz4", "lz4", lz4),
        ("not-named", "", gzip),
    ];
    for (app, encoding, pack) in forms {
        let now = node.now_ns();
        let text = format!(r#"{{"streams":[{{"stream":{{"app":"{app}"}},"values":[["{now}","größe"]]}}]}}"#);
        for body in [text.as_bytes().to_vec(), utf16(&text)] {
            let request = Request::post("/loki/api/v1/push", pack(&body)).header("Content-Type", JSON);
            node.send(request.header("Content-Encoding", encoding)).unwrap().expect(204);
        }
        let record = format!(r#"{{"timeUnixNano":"{now}","body":{{"stringValue":"größe"}}}}"#);
        let text = format!(
            r#"{{"resourceLogs":[{{"resource":{{"attributes":[{{"key":"service.name","value":{{"stringValue":"{app}-otlp"}}}}]}},
            "scopeLogs":[{{"logRecords":[{record}]}}]}}]}}"#
        );
        let request = Request::post("/otlp/v1/logs", pack(&utf16(&text))).header("Content-Type", JSON);
        node.send(request.header("Content-Encoding", encoding)).unwrap().expect(204);
        for query in [format!(r#"{{app="{app}"}}"#), format!(r#"{{service_name="{app}-otlp"}}"#)] {
            assert_eq!(lines(&node, &query), ["größe"], "{query}");
        }
    }
}

#[test]
fn files_are_read_as_they_were_saved() {
    let dir = TempDir::new().unwrap();
    let node = Serve::on(&dir.path().join("data")).start();
    let utf16 = "\u{feff}größe\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    for (name, bytes, line) in [
        ("errorlog", utf16, "größe"),
        ("app.log.1.gz", gzip(b"rotated\n"), "rotated"),
        ("app.log.2.bz2", bzip2(b"older\n"), "older"),
        ("app.log.3.xz", xz(b"oldest\n"), "oldest"),
        ("journal.zst", zstd(b"exported\n"), "exported"),
        ("kernel.log.lz4", lz4(b"booted\n"), "booted"),
    ] {
        let file = dir.path().join(name);
        std::fs::write(&file, bytes).unwrap();
        let output = run(&node, &["push", "--label", &format!("app={name}"), file.to_str().unwrap()]);
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        assert_eq!(lines(&node, &format!(r#"{{app="{name}"}}"#)), [line], "{name}");
    }
    let other = dir.path().join("app.log.zip");
    std::fs::write(&other, b"PK\x03\x04 noise").unwrap();
    let refused = run(&node, &["push", "--label=app=other", other.to_str().unwrap()]);
    assert_eq!(refused.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&refused.stderr).contains("unzip -p"));
    assert_eq!(lines(&node, r#"{app="other"}"#), Vec::<String>::new());
}

#[test]
fn queries_get_all_lines_of_one_moment_and_end_with_their_reader() {
    let dir = TempDir::new().unwrap();
    let node = Serve::on(dir.path()).start();
    let text = "long enough to fill a pipe with some thousands of its kind ".repeat(3);
    let all: Vec<(i64, String)> = (0..2500).map(|n| (START, format!("{text}{n}"))).collect();
    node.push(Form::Json, &[Push::new([("app", "moment")], all.clone())]);
    let query = [
        "query",
        "-q",
        "--limit=0",
        "--batch=100",
        "-o=raw",
        "--from=2026-01-01",
        "--to=2026-01-02",
        r#"{app="moment"}"#,
    ];
    let output = run(&node, &query);
    let mut found: Vec<String> =
        String::from_utf8(output.stdout).unwrap().lines().map(str::to_owned).collect();
    found.sort();
    let mut expected: Vec<String> = all.into_iter().map(|(_, line)| line).collect();
    expected.sort();
    assert!(found == expected, "{} lines: {}", found.len(), String::from_utf8_lossy(&output.stderr));
    let mut query = command(&node, &query).spawn().unwrap();
    let mut first = String::new();
    BufReader::new(query.stdout.take().unwrap()).read_line(&mut first).unwrap();
    let output = query.wait_with_output().unwrap();
    assert_eq!((output.status.code(), String::from_utf8_lossy(&output.stderr).as_ref()), (Some(0), ""));
}

#[test]
fn times_without_a_zone_are_the_users_and_mistakes_are_explained() {
    let dir = TempDir::new().unwrap();
    let node = Serve::on(dir.path()).listing("it looks like TLS").start();
    // START is 10:00 UTC, which is 15:30 in Kolkata.
    node.push(Form::Json, &[Push::new([("app", "zone")], vec![(START, "here".to_owned())])]);
    let mut query = command(
        &node,
        &[
            "query",
            "-q",
            "-o=raw",
            "--from",
            "2026-01-01 15:30",
            "--to=2026-01-01 15:31:00",
            r#"{app="zone"}"#,
        ],
    );
    let output = query.env("TZ", "Asia/Kolkata").output().unwrap();
    assert_eq!(
        String::from_utf8_lossy(&output.stdout),
        "here\n",
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    let tls = node.url().replace("http", "https");
    for (arguments, code, part) in [
        (&["query", "{app=zone}"][..], 4, "put the whole query in single quotes"),
        (&["query", "--from=now", "--to=now-1h", r#"{app="zone"}"#], 2, "invalid time range"),
        (&["labels", "--addr", &tls], 3, "not use TLS"),
        (&["demo", "--logs=/nonexistent"], 2, "is not a directory"),
    ] {
        let output = run(&node, arguments);
        let complaint = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(code) && complaint.contains(part), "{arguments:?}: {complaint}");
    }
}

/// A tail process that is killed on drop.
struct Tail(Child);

impl Drop for Tail {
    fn drop(&mut self) {
        // The process may already have exited.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn a_tail_goes_on_when_its_node_has_restarted() {
    let dir = TempDir::new().unwrap();
    let node = Serve::on(dir.path()).start();
    let address = node.url().replace("http://", "");
    let push = |node: &Client, text: &str| {
        let mut push = command(node, &["push", "--label=app=followed"]).spawn().unwrap();
        writeln!(push.stdin.take().unwrap(), "{text}").unwrap();
        assert!(push.wait().unwrap().success());
    };
    push(&node, "one");
    let mut tail = Tail(command(&node, &["tail", "-o=raw", r#"{app="followed"}"#]).spawn().unwrap());
    let mut printed = BufReader::new(tail.0.stdout.take().unwrap());
    let mut next = || {
        let mut line = String::new();
        printed.read_line(&mut line).unwrap();
        line
    };
    assert_eq!(next(), "one\n");
    assert!(node.stop().success());
    let node = Serve::on(dir.path()).set("http_listen", &address).start();
    push(&node, "two");
    assert_eq!(next(), "two\n");
    push(&node, "three");
    assert_eq!(next(), "three\n");
    let mut complaints = tail.0.stderr.take().unwrap();
    drop(tail);
    let mut text = String::new();
    complaints.read_to_string(&mut text).unwrap();
    assert!(text.contains("reconnecting"), "{text}");
}
