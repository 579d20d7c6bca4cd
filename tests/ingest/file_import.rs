//! Tests the timestamps and multi-line events of `grapevine push`.

use std::fs::File;
use std::io::Write;
use std::process::{Command, Output, Stdio};

use jiff::{SignedDuration, Timestamp};
use tempfile::TempDir;

use crate::harness::client::Client;
use crate::harness::http::Request;
use crate::harness::node::{GRAPEVINE, Node, Serve};
use crate::harness::until;

const BERLIN: &str = "CET-1CEST,M3.5.0,M10.5.0/3";

/// The times, in whole seconds, and the texts of the selected entries, oldest first.
pub fn entries(node: &Client, selector: &str) -> Vec<(String, String)> {
    let parameters = [("query", selector), ("start", "2010-01-01T00:00:00Z"), ("direction", "forward")];
    let response = node.ask("/loki/api/v1/query_range", &parameters).expect(200).json();
    let streams = response["data"]["result"].as_array().unwrap().iter();

    let mut values: Vec<_> = streams.flat_map(|stream| stream["values"].as_array().unwrap()).collect();
    values.sort_by_key(|value| value[0].as_str());
    let time = |text: &str| format!("{:.0}", Timestamp::from_nanosecond(text.parse().unwrap()).unwrap());
    values.iter().map(|value| (time(value[0].as_str().unwrap()), value[1].as_str().unwrap().into())).collect()
}

struct Import {
    node: Node,
    dir: TempDir,
    modified: Timestamp,
    job: u32,
}

impl Import {
    fn new() -> Import {
        let dir = TempDir::new().unwrap();
        let node = Serve::on(&dir.path().join("data")).set("limits.max_query_length", "0s").start();

        Import { node, dir, modified: "2025-11-01T00:00:00Z".parse().unwrap(), job: 0 }
    }

    fn command(&self) -> Command {
        let mut command = Command::new(GRAPEVINE);
        command.args([
            "push",
            "--own-times",
            "--addr",
            &self.node.url(),
            &format!("--label=job={}", self.job),
        ]);
        command.env("TZ", BERLIN).current_dir(self.dir.path());
        command
    }

    fn push(&self, text: &str, flags: &[&str]) -> Output {
        let mut file = File::create(self.dir.path().join("a.log")).unwrap();
        file.write_all(text.as_bytes()).unwrap();
        file.set_modified(self.modified.try_into().unwrap()).unwrap();

        self.command().args(flags).arg("a.log").output().unwrap()
    }

    /// Imports a text twice, which must store it once.
    fn run(&mut self, text: &str, flags: &[&str]) -> Vec<(String, String)> {
        self.job += 1;
        for _ in 0..2 {
            let output = self.push(text, flags);
            assert!(output.status.success(), "{output:?}");
        }
        entries(&self.node, &format!("{{job=\"{}\"}}", self.job))
    }

    fn texts(&mut self, text: &str, flags: &[&str]) -> Vec<String> {
        self.run(text, flags).into_iter().map(|(_, text)| text).collect()
    }

    /// Each row is a time in UTC, and the line that must get it.
    #[track_caller]
    fn check(&mut self, rows: &[(&str, &str)]) {
        let text: String = rows.iter().map(|(_, line)| format!("{line}\n")).collect();
        let mut expected: Vec<_> =
            rows.iter().map(|(time, line)| (format!("{time}:00Z"), (*line).to_owned())).collect();
        expected.sort_by_key(|(time, _)| time.clone());

        assert_eq!(self.run(&text, &[]), expected);
    }
}

#[test]
fn a_date_in_a_continuation_line_is_not_its_time() {
    let mut import = Import::new();

    for lines in [
        [
            "2025-09-22 06:51:00 running",
            "\tWHERE day > 2019-03-01 00:00:00",
            "OR day < '2018-03-01 00:00:00'",
        ],
        [
            "2025-09-22 06:51:00 ERROR failed",
            "a.LateException: due at 2019-03-01 00:00:00",
            "  2019-03-01 00:00:00",
        ],
        ["# Time: 2025-09-22T04:51:00.5Z", "SET timestamp=1758516600;", "SELECT '2019-03-01 00:00:00';"],
    ] {
        import.check(&lines.map(|line| ("2025-09-22T04:51", line)));
    }
    import.check(&[
        ("2025-09-22T04:51", "2025-09-22 06:51:00 ERROR failed"),
        ("2025-09-22T04:52", "level=info time=\"2025-09-22 06:52:00\" msg=other"),
        ("2025-09-22T04:53", "2025-09-22 06:53:00 steps:"),
        ("2025-09-22T04:54", "  2025-09-22 06:54:00 first step"),
    ]);
}

#[test]
fn formats_supply_times_and_zones() {
    let mut import = Import::new();

    for line in [
        r#"date=2025-09-22 time=00:51:00 devname="fw-1" tz="-0400" type="traffic""#,
        "2025-09-22 04:51:00 198.51.100.1 GET / - 443 - 192.0.2.7 curl/8.5 - 200 0 0 31",
        "17: Sep 22 04:51:00.120 UTC: %SYS-5-RESTART: System restarted",
        r#"{"Expires":"2019-03-01 00:00:00","EventTime":"2025-09-22 06:51:00"}"#,
        "Sep 22 06:51:00 2001:db8::7 cron[1]: started",
        "Sep 22 06:51:00 2019-core cron[1]: started",
    ] {
        import.check(&[("2025-09-22T04:51", line)]);
    }
}

#[test]
fn the_hour_that_occurs_twice_keeps_its_order() {
    Import::new().check(&[
        ("2025-10-26T00:55", "2025-10-26 02:55:00 first"),
        ("2025-10-26T00:54", "2025-10-26 02:54:00 late"),
        ("2025-10-26T01:05", "2025-10-26 02:05:00 second"),
        ("2025-10-26T01:56", r#"{"time":"2025-10-26 02:56:00"}"#),
        ("2025-10-26T00:57", r#"{"time":"2025-10-26T02:57:00+02:00"}"#),
    ]);
}

#[test]
fn lines_stay_in_the_second_of_two_equal_hours() {
    Import::new().check(&[
        ("2025-10-26T00:58", "2025-10-26 02:58:00 a"),
        ("2025-10-26T01:02", "2025-10-26 02:02:00 b"),
        ("2025-10-26T01:59", "2025-10-26 02:59:00 c"),
    ]);
}

#[test]
fn dates_without_a_year_are_counted_back_from_the_end_of_the_file() {
    let mut import = Import::new();
    import.check(&[
        ("2023-10-01T10:00", "Oct  1 12:00:00 a"),
        ("2024-02-01T11:00", "Feb  1 12:00:00 b"),
        ("2024-09-01T10:00", "Sep  1 12:00:00 c"),
        ("2024-12-01T11:00", "Dec  1 12:00:00 d"),
        ("2025-10-01T10:00", "Oct  1 12:00:00 e"),
        ("2025-01-01T11:00", "Jan  1 12:00:00 the clock is not set"),
        ("2025-10-01T10:05", "Oct  1 12:05:00 f"),
    ]);

    import.modified = Timestamp::now();
    let tomorrow = import.modified + SignedDuration::from_hours(22);
    let stored = import.run(&tomorrow.strftime("%b %e %T a\n").to_string(), &[]);
    assert!(import.modified.duration_since(stored[0].0.parse().unwrap()).as_hours() > 360 * 24, "{stored:?}");
}

#[test]
fn the_order_of_day_and_year_follows_the_file_or_is_asked_for() {
    let mut import = Import::new();
    import.check(&[("2025-10-01T10:00", "01/10/25 12:00:00 a"), ("2025-10-24T10:00", "24/10/25 12:00:00 b")]);

    import.job += 1;
    let output = import.push("09/06/17 12:00:00 a\n", &[]);
    assert!(
        !output.status.success() && String::from_utf8_lossy(&output.stderr).contains("--time-format"),
        "{output:?}"
    );
    assert_eq!(entries(&import.node, r#"{job="2"}"#), []);

    assert_eq!(
        import.run("09/06/17 12:00:00 a\n", &["--time-format=%d/%m/%y %T"])[0].0,
        "2017-06-09T10:00:00Z"
    );
}

#[test]
fn lines_are_joined_only_on_request() {
    let events = [
        "2025-09-22 06:51:00,120 ERROR [main] failed\njava.io.IOException: reset\n\tat A.b(A.java:4)\n\nsee above",
        "2025-09-22 04:52:00.120 UTC [81] LOG:  statement: DELETE FROM a\n\tWHERE b < '2019-03-01 00:00:00'",
        "# Time: 2025-09-22T04:53:00.5Z\n# User@Host: a[a] @ localhost []  Id: 8\n\
         # Query_time: 2.5  Lock_time: 0.0 Rows_sent: 1  Rows_examined: 9\nSET timestamp=1758516778;\nSELECT 1;",
        "2025-09-22 06:54:00 oops\nTraceback (most recent call last):\n  File \"a.py\"\nKeyError: 7",
        "unrelated",
        "Sep 22 06:55:00 web-1 cron[1]: started",
    ];
    let text = events.join("\n");
    let mut import = Import::new();

    assert_eq!(import.texts(&text, &["--multiline"]), events);
    assert_eq!(import.texts(&text, &[]), Vec::from_iter(text.lines()));
}

#[test]
fn an_event_that_is_too_large_is_split_without_losing_text() {
    let text =
        "2025-09-22 06:51:00 ERROR failed".to_owned() + &format!("\n\tat {}", "x".repeat(999)).repeat(300);
    let parts = Import::new().texts(&text, &["--multiline"]);

    assert_eq!(parts.len(), 3);
    assert!(parts.join("\n") == text);
}

#[test]
fn the_last_event_of_an_open_pipe_is_sent() {
    let import = Import::new();
    let mut push = import.command().arg("--multiline").stdin(Stdio::piped()).spawn().unwrap();
    push.stdin.as_mut().unwrap().write_all(b"2025-09-22 06:51:00 ERROR a\n b\n").unwrap();

    let (_, text) = until("the event", || entries(&import.node, r#"{job="0"}"#).pop());
    assert_eq!(text, "2025-09-22 06:51:00 ERROR a\n b");
    assert!(push.wait().unwrap().success());
}

#[test]
fn a_format_file_supplies_the_time_and_the_events() {
    let first = "TILL since 2019-03-01 00:00:00 at 2025-09-22 13:51:00";
    let definition = format!(
        "name = 'till'\nmultiline = true\ntime_zone = 'Asia/Tokyo'\n\
         [[messages]]\npattern = 'TILL since %{{timestamp}} at %{{timestamp:time}}'\n[[samples]]\nline = '{first}'\n"
    );
    let flags = ["--multiline", "--format-file=till.toml"];
    let text = format!("{first}\napples");
    let mut import = Import::new();

    let missing = import.push(&text, &flags);
    assert!(!missing.status.success() && String::from_utf8_lossy(&missing.stderr).contains("till.toml"));

    std::fs::write(import.dir.path().join("till.toml"), definition).unwrap();
    assert_eq!(import.run(&text, &flags), [("2025-09-22T04:51:00Z".to_owned(), text)]);
}

#[test]
fn the_time_layout_of_a_format_applies_only_to_its_lines() {
    let definition =
        "name = 'till'\ntime_layout = '%d/%m/%y %T'\n[[messages]]\npattern = '%{DATESTAMP:time} TILL'\n";
    let mut import = Import::new();
    std::fs::write(import.dir.path().join("till.toml"), definition).unwrap();

    let stored =
        import.run("22/09/25 06:51:00 TILL open\n25/09/23 06:51:00 other\n", &["--format-file=till.toml"]);
    let times = Vec::from_iter(stored.into_iter().map(|(time, _)| time));
    assert_eq!(times, ["2025-09-22T04:51:00Z", "2025-09-23T04:51:00Z"]);
}

#[test]
fn json_arrays_and_carriage_returns_separate_records() {
    let mut import = Import::new();

    for (text, records) in [
        ("[\n {\"ts\": 1758516660},\n {\n \"a\": \"] ,\"}\n]\n", [r#"{"ts":1758516660}"#, r#"{"a":"] ,"}"#]),
        ("[{\"ts\":1758516660}]\n[{}]\n", [r#"[{"ts":1758516660}]"#, "[{}]"]),
        ("1758516660 a\rb\r", ["1758516660 a", "b"]),
        ("1758516660 1%\r2%\nb\n", ["1758516660 1%\r2%", "b"]),
    ] {
        assert_eq!(import.texts(text, &[]), records);
    }
}

#[test]
fn a_truncated_json_array_is_an_error_and_its_text_is_stored() {
    let import = Import::new();
    let output = import.push("[\n {\"ts\": 1758516660},\n {\n \"a\": \"b", &[]);

    assert_eq!(output.status.code(), Some(5), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("the JSON array in `a.log` is invalid"));
    assert_eq!(entries(&import.node, r#"{job="0"}"#).len(), 2);
}

#[test]
fn a_syslog_header_takes_its_year_from_the_message() {
    let text = "Feb 25 16:20:12 web-1 shop[7]: 2019-02-25 16:20:10,111 INFO paid\n";

    assert_eq!(Import::new().run(text, &[])[0].0, "2019-02-25T15:20:12Z");
}

#[test]
fn a_json_line_takes_no_further_line_and_joined_lines_need_no_timestamp() {
    let json = r#"{"log":"ERROR stopped\n","stream":"stderr","time":"2025-09-22T04:51:01Z"}"#;
    let mut import = Import::new();
    assert_eq!(import.texts(&format!("{json}\nother\n"), &["--multiline"]), [json, "other"]);

    let output = import.push("2025-09-22 04:51:01 ERROR stopped\n\tat a.B(B.java:1)\n", &["--multiline"]);
    assert!(String::from_utf8_lossy(&output.stderr).contains("`: the time range is"), "{output:?}");
}

#[test]
fn an_nxlog_event_has_its_host_and_its_local_time() {
    let dir = TempDir::new().unwrap();
    let node = Serve::on(dir.path()).set("limits.max_query_length", "0s").variable("TZ", BERLIN).start();
    let event = r#"{"EventTime":"2025-09-22 06:51:00","Hostname":"dc-1","Message":"locked"}"#;

    node.send(Request::post("/ingest/jsonl", event)).unwrap();

    assert_eq!(
        entries(&node, r#"{host="dc-1"}"#),
        [("2025-09-22T04:51:00Z".to_owned(), "locked".to_owned())]
    );
}
