//! Plants changes in generated logs with drift, sessions, bursts, rare messages and periodic jobs.

use grapevine_storage::testdata::{LogLines, Random};
use serde_json::Value;
use tempfile::TempDir;

use super::changes::{ALL, LENGTH, listed, request as compare};
use crate::harness::client::Client;
use crate::harness::node::Serve;
use crate::harness::push::{Form, Push};

const HOUR: i64 = 6 * LENGTH;
/// The label that keeps the incidents apart. A comparison ignores it, because it takes it for a date.
const CASE: &str = "case_day";
const HOSTS: [&str; 5] = ["web1", "web2", "db1", "db2", "gate"];

/// The lines of one period, each with its host and time.
struct Logs {
    start: i64,
    random: Random,
    lines: Vec<(&'static str, i64, String)>,
}

fn word(random: &mut Random) -> String {
    (0..7).map(|_| char::from(b'g' + random.below(20) as u8)).collect()
}

fn request(random: &mut Random, status: u16, client: u64) -> String {
    let id = random.draw();
    format!(r#"{{"msg":"request served","status":{status},"client":"c{client}","id":"{id:x}"}}"#)
}

impl Logs {
    fn usual(start: i64) -> Self {
        let mut logs = Logs { start, random: Random((start % (24 * HOUR)) as u64), lines: Vec::new() };
        for (host, kind) in HOSTS.into_iter().zip([1, 9, 12, 13, 15]) {
            let mut text = LogLines::new(kind, logs.random.draw());
            let count = 120 + logs.random.below(60);
            logs.add(host, count, LENGTH, |_| text.next_entry().1);
        }

        for _ in 0..40 {
            let client = logs.random.below(500);
            let count = 1 + 60 / (1 + logs.random.below(20));
            logs.add("edge", count, LENGTH / 10, |random| request(random, 200, client));
        }
        logs.add("edge", 3, LENGTH, |random| request(random, 503, 0));
        logs.add("gate", 20, LENGTH, |random| format!("Invalid user {} from 192.0.2.1", word(random)));
        logs.add("db1", 60, LENGTH, |random| format!("checkpoint {} complete", random.draw()));

        for _ in 0..15 {
            let mut rare = Random(logs.random.below(100));
            logs.add("db1", 1, LENGTH, |_| [word(&mut rare), word(&mut rare), word(&mut rare)].join(" "));
        }
        for _ in 0..logs.random.below(4) {
            logs.add("web2", 25, 1000, |_| "WARN cache is cold, retrying".to_owned());
        }
        if start % HOUR == 0 {
            logs.add("batch", 150, LENGTH / 2, |random| format!("archived file {}", random.draw()));
        }

        logs.lines.extend((0..10).map(|beat| ("ups", start + beat * LENGTH / 10, "battery ok".to_owned())));
        logs
    }

    /// Adds lines at random times within some part of the period that has this length.
    fn add(
        &mut self,
        host: &'static str,
        count: u64,
        length: i64,
        mut text: impl FnMut(&mut Random) -> String,
    ) {
        let start = self.start + self.random.below((LENGTH - length + 1) as u64) as i64;
        for _ in 0..count {
            self.lines.push((host, start + self.random.below(length as u64) as i64, text(&mut self.random)));
        }
    }

    /// Each host has its own service.
    fn push(mut self, client: &Client, case: &str) {
        self.lines.sort();
        let streams = self.lines.chunk_by(|one, next| one.0 == next.0).map(|lines| {
            let entries = lines.iter().map(|(_, time, text)| (*time, text.clone()));
            Push::new([("host", lines[0].0), ("app", lines[0].0), (CASE, case)], entries.collect())
        });

        client.push(Form::Json, &Vec::from_iter(streams));
    }
}

/// Pushes usual periods from the start of yesterday on, and returns their end.
fn push_usual(client: &Client, periods: i64) -> i64 {
    let start = (client.now_ns() / (24 * HOUR) - 1) * 24 * HOUR;

    (0..periods).for_each(|period| Logs::usual(start + period * LENGTH).push(client, "usual"));
    client.flush();
    start + periods * LENGTH
}

fn significant(client: &Client, query: &str, start: i64) -> Vec<Value> {
    let response = compare(client, query, start, "previous").expect(200).json();
    listed(&response["data"]["changes"]).cloned().collect()
}

/// Checks that one of the first three rows has a text.
fn assert_cause(client: &Client, logs: Logs, case: usize, cause: &str) {
    let start = logs.start;
    logs.push(client, &case.to_string());

    let query = format!(r#"{{{CASE}=~"usual|{case}"}}"#);
    let response = compare(client, &query, start, "previous").expect(200).json();
    let describe =
        |row: &Value| format!("{}: {}", row["hosts"][0].as_str().unwrap(), row["title"].as_str().unwrap());

    // These are the rows of the main table in the web UI: the groups that have a significant change.
    let mut shown = Vec::from_iter(listed(&response["data"]["changes"]));
    let last: Option<u64> = shown.last().and_then(|row| row["group"].as_u64());
    shown.extend(listed(&response["data"]["ordinary"]).filter(|row| row["group"].as_u64() <= last));
    shown.sort_by_key(|row| row["group"].as_u64());
    let rows = Vec::from_iter(shown.into_iter().map(describe));

    assert!(rows.iter().take(3).any(|row| row.contains(cause)), "{cause}: {rows:#?}");
}

/// Text of the row that names the cause, and the change.
type Incident = (&'static str, fn(&mut Logs));

const INCIDENTS: [Incident; 10] = [
    ("bad sector", |logs| logs.add("db2", 1, LENGTH, |random| format!("ERROR bad sector {}", random.draw()))),
    ("was made an admin", |logs| {
        logs.add("gate", 3, LENGTH, |random| format!("{} was made an admin", word(random)))
    }),
    ("pool is closed", |logs| {
        logs.add("edge", 200, LENGTH / 5, |_| r#"{"msg":"pool is closed"}"#.to_owned())
    }),
    ("Invalid user <_>", |logs| {
        logs.add("gate", 150, LENGTH, |random| format!("Invalid user {} from 192.0.2.1", word(random)))
    }),
    ("checkpoint", |logs| logs.add("db1", 200, LENGTH, |_| "checkpoint 7 complete".to_owned())),
    ("checkpoint", |logs| logs.lines.retain(|line| !line.2.starts_with("checkpoint"))),
    ("db2", |logs| logs.lines.retain(|line| line.0 != "db2")),
    ("ups", |logs| logs.lines.retain(|line| line.0 != "ups")),
    ("c999", |logs| logs.add("edge", 600, LENGTH, |random| request(random, 200, 999))),
    ("503", |logs| {
        logs.lines.iter_mut().step_by(4).for_each(|line| line.2 = line.2.replace(r#"":200"#, r#"":503"#))
    }),
];

#[test]
fn the_planted_cause_is_among_the_first_three_rows() {
    for periods in [11, 12] {
        let dir = TempDir::new().unwrap();
        let node = Serve::on(dir.path()).start();
        let start = push_usual(&node, periods);

        for (case, (cause, plant)) in INCIDENTS.iter().enumerate() {
            let mut logs = Logs::usual(start);
            plant(&mut logs);
            assert_cause(&node, logs, case, cause);
        }
    }
}

#[test]
fn the_recorded_cause_and_its_host_are_among_the_first_three_rows() {
    let dir = TempDir::new().unwrap();
    let node = Serve::on(dir.path()).start();
    let start = push_usual(&node, 8);

    for (case, incident) in include_str!("incidents.txt").split("\n\n").skip(1).enumerate() {
        let (cause, lines) = incident.split_once('\n').unwrap();
        let mut logs = Logs::usual(start);

        logs.lines.extend(
            (300..)
                .zip(lines.lines())
                .map(|(second, line)| ("db2", start + second * LENGTH / 600, line.to_owned())),
        );
        assert_cause(&node, logs, case, &format!("db2: {cause}"));
    }
}

#[test]
fn at_most_one_of_twenty_quiet_periods_has_a_significant_row() {
    let dir = TempDir::new().unwrap();
    let node = Serve::on(dir.path()).start();
    let end = push_usual(&node, 32);

    let results = (1..=20).map(|age| significant(&node, ALL, end - age * LENGTH));
    let reports = Vec::from_iter(results.filter(|rows| !rows.is_empty()).map(|rows| rows[0].to_string()));
    assert!(reports.len() <= 1, "{reports:#?}");
}
