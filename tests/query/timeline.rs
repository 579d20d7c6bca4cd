//! Tests that What changed is one timeline, from the cause to its effects, without what happens every day.

use serde_json::{Value, json};
use tempfile::TempDir;

use super::changes::{ALL, LENGTH, count, listed, patterns, request};
use crate::harness::client::Client;
use crate::harness::node::Serve;
use crate::harness::push::{Form, Push};

const SECOND: i64 = LENGTH / 600;
const MINUTE: i64 = 60 * SECOND;
const HOUR: i64 = 60 * MINUTE;
const DAY: i64 = 24 * HOUR;

/// The lines of some services on one host. Times count from the start of the selected period.
struct Host<'a> {
    client: &'a Client,
    name: &'static str,
    start: i64,
}

impl<'a> Host<'a> {
    /// It has logged steadily for four days.
    fn new(client: &'a Client, name: &'static str) -> Self {
        let host = Host { client, name, start: (client.now_ns() / MINUTE - 20) * MINUTE };

        host.every("clock", 2 * MINUTE, -4 * DAY..LENGTH, "tick");
        host
    }

    fn every(&self, service: &str, step: i64, times: std::ops::Range<i64>, line: &str) {
        let lines = times.step_by(step as usize).map(|time| (self.start + time, line.to_owned()));

        self.client.push(Form::Json, &[Push::new([("host", self.name), ("app", service)], lines.collect())]);
    }

    fn once(&self, service: &str, time: i64, line: &str) {
        self.every(service, 1, time..time + 1, line);
    }

    fn data(&self, query: &str) -> Value {
        let query: String = query.replace("HOST", &format!("host={:?}", self.name));

        request(self.client, &query, self.start, "previous").expect(200).json()["data"].take()
    }

    /// The significant rows in their order. It checks their counts.
    fn timeline(&self, query: &str) -> Vec<String> {
        let data: Value = self.data(query);
        let describe = |row: &Value| {
            let query: &str = row["query"].as_str().unwrap();
            assert_eq!(row["count"], count(self.client, query, self.start), "{row}");
            assert_eq!(row["baselineCount"], count(self.client, query, self.start - LENGTH), "{row}");

            format!("{} {}", row["change"], row["title"]).replace('"', "")
        };

        listed(&data["changes"]).map(describe).collect()
    }
}

#[test]
fn a_first_time_message_before_a_spike_is_listed_whatever_the_search() {
    let dir = TempDir::new().unwrap();
    let node = Serve::on(dir.path()).start();
    let host = Host::new(&node, "till");

    host.every("cart", MINUTE, -HOUR..LENGTH, "Korb gefuellt");
    host.once("flags", -50 * MINUTE, "Schalter gelesen");
    host.once("flags", -3 * MINUTE, "Schalter 7 umgelegt");
    host.every("backup", 30 * MINUTE, -6 * HOUR - MINUTE..0, "Sicherung fertig");
    assert_eq!(host.timeline("{HOST}"), [""; 0]);

    host.once("clock", MINUTE, "Uhr gestellt");
    host.every("cart", 5 * SECOND, MINUTE + 3 * SECOND..LENGTH, "ERROR keine Antwort");
    host.every("queue", 5 * SECOND, 4 * MINUTE..LENGTH, "Auftrag wartet");
    host.once("flags", 8 * MINUTE, "Schalter 7 geprueft");

    let expected =
        ["just before Schalter <_> umgelegt", "new Uhr gestellt", "new keine Antwort", "new Auftrag wartet"];
    assert_eq!(host.timeline("{HOST}"), expected);
    for query in [r#"{HOST} | __search__="level:error""#, r#"{HOST, app="cart"}"#] {
        assert_eq!(host.timeline(query), expected[..3]);
    }
    assert_eq!(host.timeline(r#"{HOST} | __search__="level:error -Schalter""#), expected[1..3]);

    let data: Value = host.data("{HOST}");
    let first: &Value = &data["changes"][0];
    assert_eq!(first["since"], (host.start - 3 * MINUTE).to_string());
    assert_eq!([&first["lead"], &first["sample"]], [&json!(true), &json!("Schalter 7 umgelegt")]);
}

#[test]
fn a_result_is_truncated_if_the_search_for_leads_has_no_room_for_all_messages() {
    for (budget, is_truncated) in [("128MB", true), ("1GB", false)] {
        let dir = TempDir::new().unwrap();
        let node = Serve::on(dir.path()).set("memory.budget", budget).start();
        let host = Host::new(&node, "till");
        let lines = Vec::from_iter(
            (1..40).map(|age| (host.start - 4 * HOUR - age * MINUTE, "Wort ".repeat(age as usize))),
        );
        let apps = Vec::from_iter((0..300).map(|app| format!("app{app}")));
        let pushes = apps.iter().map(|app| Push::new([("host", "till"), ("app", app)], lines.clone()));

        node.push(Form::Json, &Vec::from_iter(pushes));
        host.every("cart", 5 * SECOND, MINUTE..LENGTH, "ERROR keine Antwort");
        assert_eq!(host.data(r#"{HOST} | __search__="level:error""#)["truncated"], is_truncated, "{budget}");
    }
}

#[test]
fn a_second_restart_is_a_lead_and_a_repeated_message_stands_out_in_a_varied_service() {
    let dir = TempDir::new().unwrap();
    let node = Serve::on(dir.path()).start();
    let host = Host::new(&node, "mail");

    for time in [-5 * HOUR, -MINUTE] {
        (0..).zip(["Ende", "Anfang", "Bereit jetzt"]).for_each(|(at, line)| host.once("db", time + at, line));
    }
    for age in 1..40 {
        host.once("relay", -age * 20 * MINUTE, &"Wort ".repeat(age as usize));
    }
    host.every("relay", MINUTE, -DAY..LENGTH, "zugestellt");
    host.once("relay", 5 * MINUTE, "einmal");
    assert_eq!(host.timeline("{HOST}"), [""; 0]);

    host.every("relay", MINUTE, 0..4 * MINUTE, "Zugang verweigert");
    assert_eq!(
        host.timeline("{HOST}"),
        ["just before Ende", "just before Anfang", "just before Bereit jetzt", "new Zugang verweigert"]
    );
}

#[test]
fn what_happens_at_the_same_time_every_day_is_routine() {
    let dir = TempDir::new().unwrap();
    let node = Serve::on(dir.path()).start();

    for (name, earlier, lines, is_routine) in [
        ("daily", &[DAY + 4 * MINUTE, 2 * DAY - 3 * MINUTE][..], 40, true),
        ("gap", &[2 * DAY, 3 * DAY], 40, true),
        ("twice", &[DAY], 40, false),
        ("shifting", &[DAY + 5 * HOUR, 2 * DAY + 3 * HOUR, 3 * DAY - 4 * HOUR], 40, false),
        ("smaller", &[DAY, 2 * DAY, 3 * DAY], 4, false),
    ] {
        let host = Host::new(&node, name);
        host.every("report", SECOND, MINUTE..MINUTE + 40 * SECOND, "ERROR row is skipped");
        for age in earlier {
            host.every("report", SECOND, MINUTE - age..MINUTE - age + lines * SECOND, "ERROR row is skipped");
        }

        assert_eq!(host.timeline("{HOST}").is_empty(), is_routine, "{name}");
    }

    for (name, days, is_routine) in [("office", 3, true), ("outage", 1, false)] {
        let host = Host::new(&node, name);
        for day in 0..3 {
            let end: i64 = if day < days { 0 } else { 2 * HOUR };
            host.every("door", 10 * SECOND, -day * DAY - 4 * HOUR..-day * DAY + end, "badge is read");
        }

        assert_eq!(host.timeline("{HOST}").is_empty(), is_routine, "{name}");
    }
}

#[test]
fn an_error_has_its_cause_and_one_row_with_the_values_of_its_lines() {
    let dir = TempDir::new().unwrap();
    let node = Serve::on(dir.path()).start();
    let host = Host::new(&node, "api");
    let stack: String = "at handler ".repeat(200);
    let error: Value = json!({"stack": stack, "message": "shard 12 is locked"});
    let failure: Value = json!({"code": 503, "err": error, "level": 50, "msg": "call ended"});

    host.every("api", 5 * SECOND, -HOUR..LENGTH, r#"{"code":200,"level":30,"msg":"call ended"}"#);
    host.every("api", 4 * SECOND, MINUTE + 1..LENGTH, &failure.to_string());
    assert_eq!(host.timeline("{HOST}"), ["new call ended: shard <_> is locked"]);

    let row: Value = host.data("{HOST}")["changes"][0].take();
    assert_eq!(row["summary"], "call ended: shard 12 is locked");
    assert!(listed(&row["related"]).any(|value| value["title"] == "code=503"), "{row}");

    // A search that was saved with release 0.5.0 has no cause. The rows of Patterns still count each line once.
    for _ in 0..2 {
        let saved: &str = r#"{app="api"} | __search__="log_pattern=\"call ended\"""#;
        assert_eq!(count(&node, saved, host.start), 120 + 135);

        for row in patterns(&node, ALL, host.start) {
            assert_eq!(row["count"], count(&node, row["query"].as_str().unwrap(), host.start), "{row}");
        }
        node.flush();
    }
}
