//! The samples of the built-in formats have the same fields through each sender of the manual.
//!
//! rsyslog and syslog-ng are the real programs. For the other senders, the tests write the requests. Each entry has its own
//! second, which identifies it whatever a sender does to its text.

use std::collections::BTreeMap;
use std::io::Write;
use std::net::TcpStream;

use grapevine_logql::formats::{Format, built_in};
use jiff::Timestamp;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::harness::client::Client;
use crate::harness::daemon::{Daemon, free_port};
use crate::harness::http::Request;
use crate::harness::node::{Node, Serve};
use crate::harness::push::{Form, Push};
use crate::harness::tools::tool;
use crate::harness::until;

const SECOND_NS: i64 = 1_000_000_000;
/// A sender must neither change nor add these. It can add others, such as `host`.
const COMMON_FIELDS: [&str; 9] =
    ["client_ip", "client_port", "dest_ip", "dest_port", "user", "action", "outcome", "status", "duration"];
/// Follows the samples, so that a lost one does not make the test wait.
const LAST_LINE: &str = r#"{"message":"end"}"#;

/// A time in Unix seconds, and a line.
type Entry = (i64, &'static str);

/// The samples that a sender can carry.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Samples {
    All,
    SingleLines,
    /// Messages of devices that send no program name, so that a relay takes their first word for it.
    Untagged,
    /// JSON objects. Their own keys become labels and metadata, so only the common fields are compared.
    Documents,
}

impl Samples {
    fn contains(self, line: &str) -> bool {
        match self {
            Samples::All => true,
            Samples::SingleLines => !line.contains('\n'),
            Samples::Untagged => line.starts_with("date=") || line.starts_with("%ASA-"),
            Samples::Documents => line.starts_with("{\"") && serde_json::from_str::<Value>(line).is_ok(),
        }
    }
}

struct Comparison {
    node: Node,
    _dir: TempDir,
    syslog_port: u16,
    next_second: i64,
    /// The fields of each sample when it is pushed unchanged.
    expected: BTreeMap<usize, Value>,
    /// The senders that cause each difference.
    differences: BTreeMap<String, Vec<String>>,
}

impl Comparison {
    fn start() -> Self {
        let dir = TempDir::new().unwrap();
        let syslog_port = free_port();
        let node = Serve::on(dir.path())
            .set("syslog.listen_address", &format!("127.0.0.1:{syslog_port}"))
            .set("syslog.use_incoming_timestamp", "true")
            .variable("TZ", "UTC")
            .start();

        let mut comparison = Comparison {
            next_second: node.now_ns() / SECOND_NS - 86_400,
            node,
            _dir: dir,
            syslog_port,
            expected: BTreeMap::new(),
            differences: BTreeMap::new(),
        };
        comparison.expected =
            comparison.deliver("Loki", Samples::All, |node, entries| push(node, entries, str::to_owned));
        comparison
    }

    /// Sends samples, and returns their fields by their index.
    fn deliver(
        &mut self,
        sender: &str,
        selection: Samples,
        send: impl FnOnce(&Client, &[Entry]),
    ) -> BTreeMap<usize, Value> {
        let start = self.next_second;
        let end = start + samples().count() as i64;
        self.next_second = end + 1;

        let all = (start..).zip(samples().map(|(_, line)| line));
        let mut entries = Vec::from_iter(all.filter(|(_, line)| selection.contains(line)));
        assert!(!entries.is_empty(), "there are no samples for {sender}");
        entries.push((end, LAST_LINE));

        send(self.node.client(), &entries);
        until(&format!("the last line from {sender}"), || self.fields(end, end + 1).pop_first());
        self.fields(start, end)
    }

    /// The labels, the metadata and the fields of each entry, by its seconds after `start`.
    fn fields(&self, start: i64, end: i64) -> BTreeMap<usize, Value> {
        let parameters = [
            ("query", r#"{service_name=~".+"} | __fields__="*""#),
            ("start", &(start * SECOND_NS).to_string()),
            ("end", &(end * SECOND_NS).to_string()),
            ("limit", "5000"),
        ];
        let response = self.node.ask("/loki/api/v1/query_range", &parameters).expect(200).json();

        let mut fields = BTreeMap::new();
        for stream in response["data"]["result"].as_array().unwrap() {
            for entry in stream["values"].as_array().unwrap() {
                let time: i64 = entry[0].as_str().unwrap().parse().unwrap();
                fields.insert((time / SECOND_NS - start) as usize, stream["stream"].clone());
            }
        }
        fields
    }

    fn check(&mut self, sender: &str, selection: Samples, send: impl FnOnce(&Client, &[Entry])) {
        let found = self.deliver(sender, selection, send);

        for (index, (format, line)) in samples().enumerate().filter(|(_, (_, line))| selection.contains(line))
        {
            let expected = &self.expected[&index];
            let mut names = format.fields();
            names.insert("log_format");
            names.retain(|name| selection != Samples::Documents && expected.get(name).is_some());
            names.extend(COMMON_FIELDS);

            let wrong: String = match found.get(&index) {
                Some(found) => {
                    names.into_iter().filter_map(|name| difference(name, expected, found)).collect()
                }
                None => "\n  the line is missing".to_owned(),
            };
            if !wrong.is_empty() {
                self.differences
                    .entry(format!("{}: {line:?}{wrong}", format.name()))
                    .or_default()
                    .push(sender.to_owned());
            }
        }
    }

    /// Checks a sender that posts one record for each entry.
    fn check_records(
        &mut self,
        sender: &str,
        selection: Samples,
        path: &str,
        record: fn(i64, &str) -> String,
    ) {
        self.check(sender, selection, |node, entries| {
            let body: String = entries.iter().map(|(second, line)| record(*second, line) + "\n").collect();

            post(node, path, "application/json", body);
        });
    }

    fn finish(self) {
        let report = Vec::from_iter(
            self.differences.iter().map(|(text, senders)| format!("{text}\n  through {senders:?}")),
        );

        assert!(report.is_empty(), "{} differences:\n{}", report.len(), report.join("\n"));
    }
}

fn samples() -> impl Iterator<Item = (&'static Format, &'static str)> {
    built_in().iter().flat_map(|format| format.sample_lines().map(move |line| (&**format, line)))
}

fn difference(name: &str, expected: &Value, found: &Value) -> Option<String> {
    // A field gets the suffix if the entry has a label or metadata with its name.
    let [expected, found] =
        [expected, found].map(|fields| fields.get(format!("{name}_extracted")).unwrap_or(&fields[name]));

    (found != expected).then(|| format!("\n  {name} is {found} instead of {expected}"))
}

fn push(node: &Client, entries: &[Entry], wrap: fn(&str) -> String) {
    let lines = entries.iter().map(|(second, line)| (second * SECOND_NS, wrap(line))).collect();

    node.push(Form::Json, &[Push::new([("job", "varlogs")], lines)]);
}

fn post(node: &Client, path: &str, content_type: &str, body: impl Into<Vec<u8>>) {
    let response = node.send(Request::post(path, body).header("Content-Type", content_type)).unwrap();

    assert!(response.status < 300, "{path}: {}", response.text());
}

fn rfc_3339(second: i64) -> String {
    Timestamp::from_second(second).unwrap().to_string()
}

const UNTAGGED: &str = "<134>TIME relay";
const RFC_3164: &str = "<134>TIME relay app[7]:";
const RFC_5424: &str = "<134>1 TIME relay app 7 - -";

/// Sends messages with octet counts, which keep their line breaks.
fn send_syslog(port: u16, header: &str, entries: &[Entry]) {
    let mut frames = Vec::new();
    for (second, line) in entries {
        let message = format!("{} {line}", header.replace("TIME", &rfc_3339(*second)));
        write!(frames, "{} {message}", message.len()).unwrap();
    }

    TcpStream::connect(("127.0.0.1", port)).unwrap().write_all(&frames).unwrap();
}

fn export_otlp(node: &Client, entries: &[Entry]) {
    let record = |(second, line): &Entry| {
        let time = (second * SECOND_NS).to_string();

        json!({"timeUnixNano": time, "body": {"stringValue": line}})
    };
    let records = Vec::from_iter(entries.iter().map(record));
    let body = json!({"resourceLogs": [{"scopeLogs": [{"logRecords": records}]}]});

    post(node, "/v1/logs", "application/json", body.to_string());
}

fn upload_journal(node: &Client, entries: &[Entry]) {
    let mut body = Vec::new();
    for (second, line) in entries {
        writeln!(
            body,
            "__REALTIME_TIMESTAMP={second}000000\n_HOSTNAME=relay\nSYSLOG_IDENTIFIER=app\nMESSAGE"
        )
        .unwrap();
        body.extend((line.len() as u64).to_le_bytes());
        writeln!(body, "{line}\n").unwrap();
    }

    post(node, "/upload", "application/vnd.fdo.journal", body);
}

/// The manual's configuration of rsyslog, for the node at `url`, which has no HTTPS.
fn elasticsearch_recipe(url: &str) -> String {
    let manual = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/manual/senders.md")).unwrap();
    let start = manual.find(r#"module(load="omelasticsearch")"#).unwrap();
    let (recipe, _) = manual[start..].split_once("```").unwrap();
    let (before, after) = recipe.split_once("https://logs.example.net:3100").unwrap();
    let (options, rest) = after.split_once("tls.cacert=").unwrap();
    let (_ca_file, rest) = rest.split_once(' ').unwrap();

    [before, url, options, rest].concat()
}

#[test]
fn fields_are_the_same_in_each_protocol() {
    let mut comparison = Comparison::start();
    let port = comparison.syslog_port;

    comparison.check("Fluent Bit", Samples::All, |node, entries| {
        push(node, entries, |line| json!({"log": line}).to_string())
    });
    comparison.check("OpenTelemetry", Samples::All, export_otlp);
    comparison.check("systemd-journal-upload", Samples::All, upload_journal);
    comparison.check("RFC 3164", Samples::All, |_, entries| send_syslog(port, RFC_3164, entries));
    comparison.check("RFC 5424", Samples::All, |_, entries| send_syslog(port, RFC_5424, entries));

    comparison.check_records("JSON lines", Samples::All, "/ingest/jsonl", |second, line| {
        json!({"time": second, "message": line}).to_string()
    });
    comparison.check_records(
        "JSON documents",
        Samples::Documents,
        "/ingest/jsonl?time_field=sent",
        |second, line| format!(r#"{{"sent":{second},{}"#, &line[1..]),
    );
    comparison.check_records("Filebeat", Samples::All, "/elasticsearch/_bulk", |second, line| {
        let time = rfc_3339(second);
        let document =
            json!({"@timestamp": time, "message": line, "host": {"name": "relay"}, "log": {"offset": 0}});

        format!("{}\n{document}", json!({"create": {"_index": "filebeat"}}))
    });
    comparison.check_records("Splunk HEC", Samples::All, "/services/collector/event", |second, line| {
        json!({"time": second, "host": "relay", "event": line}).to_string()
    });
    comparison.check_records(
        "Docker with Splunk HEC",
        Samples::All,
        "/services/collector/event",
        |second, line| {
            let event = json!({"line": line, "source": "stdout", "tag": "app"});

            json!({"time": second.to_string(), "host": "relay", "event": event}).to_string()
        },
    );
    comparison.check_records("Docker with GELF", Samples::All, "/gelf", |second, line| {
        json!({"version": "1.1", "timestamp": second, "host": "relay", "short_message": line, "_container_name": "app"})
            .to_string()
    });
    comparison.finish();
}

#[test]
fn fields_are_the_same_through_rsyslog() {
    let Some(debian) = tool("debian") else { return };
    let dir = TempDir::new().unwrap();
    let mut comparison = Comparison::start();
    let port = comparison.syslog_port;
    let recipe = elasticsearch_recipe(&comparison.node.url());

    for (name, rules, keeps_tag) in [
        ("the default template", format!("*.* @@127.0.0.1:{port}"), true),
        ("RFC 5424", format!("*.* @@(o)127.0.0.1:{port};RSYSLOG_SyslogProtocol23Format"), true),
        ("omelasticsearch without a template", recipe.replace(r#"template="grapevine""#, ""), false),
        ("omelasticsearch", recipe, true),
    ] {
        let relay = free_port();
        let _rsyslog = Daemon::rsyslog(&debian, dir.path(), relay, &format!("syslog.* stop\n{rules}"));

        comparison.check(name, Samples::All, |_, entries| send_syslog(relay, RFC_3164, entries));
        if keeps_tag {
            comparison.check(&format!("{name}, untagged"), Samples::Untagged, |_, entries| {
                send_syslog(relay, UNTAGGED, entries)
            });
        }
    }
    comparison.finish();
}

#[test]
fn fields_are_the_same_through_syslog_ng() {
    let Some(debian) = tool("debian") else { return };
    let mut comparison = Comparison::start();

    // The driver `network` ends a message at each line break.
    for (driver, selection) in [("network", Samples::SingleLines), ("syslog", Samples::All)] {
        let dir = TempDir::new().unwrap();
        let relay = free_port();
        let destination = format!(r#"{driver}("127.0.0.1" port({}));"#, comparison.syslog_port);
        let _syslog_ng = Daemon::syslog_ng(&debian, dir.path(), relay, "syslog", &destination);

        comparison.check(driver, selection, |_, entries| send_syslog(relay, RFC_5424, entries));
    }
    comparison.finish();
}
