//! Pushes lines at sites, and reads them at a hub as `SITE: LINE`.

use std::process::{Child, Command};

use crate::harness::client::{Client, forward};
use crate::harness::log::Log;
use crate::harness::node::GRAPEVINE;
use crate::harness::push::{Form, Push};
use crate::harness::until;

pub const DAY_NS: i64 = 86_400_000_000_000;
/// Selects the lines of all sites.
pub const ALL: &str = r#"{app=~".+"}"#;
/// Selects the hub's copies of forwarded lines.
pub const COPIES: &str = r#"{__forwarded__="true"}"#;
/// The range of every query, which is just within the default `max_query_length`.
const RANGE_NS: i64 = 30 * DAY_NS + DAY_NS / 48;

/// Pushes a line with the current time.
pub fn push(client: &Client, app: &str, line: &str) {
    client.push(Form::Json, &[Push::new([("app", app)], vec![(client.now_ns(), line.to_owned())])]);
}

/// The sorted lines and the warnings of a log query. The site of a line without that label is `-`.
pub fn read(client: &Client, query: &str) -> (Vec<String>, Vec<String>) {
    let now = client.now_ns();
    let result = client.lines(&forward(query, now - RANGE_NS, now));
    let mut lines = Vec::new();
    for (labels, entries) in &result.streams {
        let site = labels.get("site").map_or("-", String::as_str);
        lines.extend(entries.iter().map(|(_, line)| format!("{site}: {line}")));
    }
    lines.sort();
    (lines, result.warnings)
}

/// The number of lines according to a metric query.
pub fn count(client: &Client, query: &str) -> usize {
    let query = format!("sum(count_over_time({query} [{}s]))", RANGE_NS / 1_000_000_000);
    let response = client.ask("/loki/api/v1/query", &[("query", &query)]).expect(200).json();
    response["data"]["result"][0]["value"][1].as_str().map_or(0, |count| count.parse().unwrap())
}

/// The lines of a query. Asserts that there is no warning, and that a metric query counts as many.
#[track_caller]
pub fn complete(client: &Client, query: &str) -> Vec<String> {
    let (lines, warnings) = read(client, query);
    assert!(warnings.is_empty(), "{query}: {warnings:?}");
    assert_eq!(count(client, query), lines.len(), "the count of {query}");
    lines
}

/// The lines of a query. Asserts that the only warning begins with `absence` and has the time that the site was last seen.
#[track_caller]
pub fn partial(client: &Client, query: &str, absence: &str) -> Vec<String> {
    let (lines, warnings) = read(client, query);
    assert!(warnings.len() == 1 && warnings[0].starts_with(absence), "{query}: {warnings:?}");
    let (_, rest) = warnings[0].split_once("(last seen ").unwrap();
    let last_seen: jiff::Timestamp = rest.split(')').next().unwrap().parse().unwrap();
    assert!((0..3600).contains(&(jiff::Timestamp::now().as_second() - last_seen.as_second())), "{last_seen}");
    assert_eq!(count(client, query), lines.len(), "the count of {query}");
    lines
}

/// Waits until a query returns at least this many lines and no warning.
pub fn wait_for_lines(client: &Client, query: &str, expected: usize) {
    until(&format!("{expected} lines of {query}"), || {
        let (lines, warnings) = read(client, query);
        (lines.len() >= expected && warnings.is_empty()).then_some(())
    });
}

/// A running `grapevine tail`, with its lines and warnings.
pub struct Tail {
    process: Child,
    output: Log,
}

impl Tail {
    pub fn start(hub: &Client, selector: &str) -> Self {
        let (reader, writer) = std::io::pipe().unwrap();
        let query = selector.to_owned() + r#" | line_format "{{.site}}: {{__line__}}""#;
        let mut command = Command::new(GRAPEVINE);
        command.args(["tail", "--output=raw", "--addr", &hub.url(), &query]);
        let process = command.stdout(writer.try_clone().unwrap()).stderr(writer).spawn().unwrap();
        Tail { process, output: Log::read(reader) }
    }

    pub fn wait_for(&self, text: &str) {
        assert!(self.output.line_with(text).is_some(), "no `{text}` in {:?}", self.output.whole());
    }

    /// Ends the tail, and returns its sorted lines without the warnings about sites.
    pub fn finish(mut self) -> Vec<String> {
        self.process.kill().unwrap();
        let mut lines = self.output.whole();
        lines.retain(|line| !line.contains("site `"));
        lines.sort();
        lines
    }
}

impl Drop for Tail {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
