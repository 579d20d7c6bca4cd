//! Computes the answers of a binary, both to record a release and to test a later one. No answer contains a time.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use regex::Regex;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::cases::{Case, Input, Lines};
use crate::harness::browser::CHROMIUM;
use crate::harness::client::{LIMIT, target};
use crate::harness::http::Request;
use crate::harness::node::{Node, Serve};
use crate::harness::push::{Form, Labels, Push, labels};
use crate::harness::tools::{skipped, tool};

const SECOND: i64 = 1_000_000_000;
const DAY: i64 = 86_400 * SECOND;
/// The age of a line that does not state one.
const SECONDS_AGO: i64 = 1500;
/// The recent period that `/changes` and commands are asked about.
const PERIOD: i64 = 600 * SECOND;
/// A timestamp modulo this number is the index of the line's case.
const CASES_MAX: i64 = 10_000;
/// The age of the masked copies of lines, which keeps them out of all other results.
const MASKED_AGE: i64 = 4 * DAY;
const MASK: &str =
    r#"pipeline_stages: [match: {selector: '{job="masked"}', stages: [mask: {fields: [user, client_ip]}]}]"#;
const USERS: &str = r#"groups.readers = { tenants = ["fake"], permissions = ["read"] }"#;
const ALL: &str = r#"{service_name=~".+"}"#;

/// What a binary has made of an input.
pub enum Outcome {
    Answered(Value),
    Rejected(String),
    /// The input needs a browser, and none is installed.
    Skipped,
}

/// An answer, or the error with which the binary has rejected the input.
type Answer = Result<Value, String>;

/// A line of a query's result.
struct Entry {
    case: usize,
    time: i64,
    fields: Labels,
    text: String,
}

/// A node that has the lines and the formats of a release.
struct Subject<'a> {
    node: Node,
    binary: &'a Path,
    cases: &'a [Case],
    dir: TempDir,
    /// The time from which ages count, in whole seconds.
    now: i64,
}

/// Returns one outcome for each case.
pub fn answers(binary: &Path, cases: &[Case]) -> Vec<Outcome> {
    let subject: Subject = Subject::start(binary, cases);
    let mut known: BTreeMap<usize, Answer> = subject.add_formats();
    subject.push_lines();
    known.extend(subject.fields_and_masks());
    known.extend(subject.open_in_browser());

    let outcome = |(index, case): (usize, &Case)| match known
        .remove(&index)
        .or_else(|| subject.ask(&case.input))
    {
        Some(Ok(answer)) => Outcome::Answered(answer),
        Some(Err(error)) => Outcome::Rejected(error),
        None if matches!(case.input, Input::Lines(_)) => Outcome::Rejected("no line is stored".to_owned()),
        None => Outcome::Skipped,
    };
    cases.iter().enumerate().map(outcome).collect()
}

impl<'a> Subject<'a> {
    fn start(binary: &'a Path, cases: &'a [Case]) -> Self {
        assert!(cases.len() < CASES_MAX as usize);
        let dir: TempDir = TempDir::new().unwrap();
        let stdin: String = stage_input(cases);

        // The manual's configurations refer to all but the last of these.
        std::fs::create_dir(dir.path().join("rules")).unwrap();
        for (name, text) in
            [("users.toml", USERS), ("receivers.toml", ""), ("pipeline.yaml", MASK), ("stdin", &stdin)]
        {
            std::fs::write(dir.path().join(name), text).unwrap();
        }

        let node: Node = Serve::on(&dir.path().join("data"))
            .with_binary(binary)
            .set("limits.discover_log_levels", "true")
            .set("ingest.pipeline_file", dir.path().join("pipeline.yaml").to_str().unwrap())
            .start();
        let now: i64 = node.now_ns() / SECOND * SECOND;
        Subject { node, binary, cases, dir, now }
    }

    fn inputs(&self) -> impl Iterator<Item = (usize, &'a Input)> {
        self.cases.iter().map(|case| &case.input).enumerate()
    }

    fn add_formats(&self) -> BTreeMap<usize, Answer> {
        let add = |definition: &str| -> Answer {
            let path: &str = self.file("format.toml", definition);
            self.run(&["formats", "add", path]).map(|_| json!("accepted"))
        };

        let mut added: BTreeMap<usize, Answer> = BTreeMap::new();
        for (index, input) in self.inputs() {
            if let Input::Format(definition) = input {
                added.insert(index, add(definition));
            }
        }
        added
    }

    fn push_lines(&self) {
        let mut streams: Vec<Push> = Vec::new();
        for (index, input) in self.inputs() {
            let Input::Lines(Lines { labels: own, text, seconds_ago, count, seconds_apart }) = input else {
                continue;
            };
            let end: i64 = self.now + index as i64;
            let newest: i64 = end - seconds_ago.unwrap_or(SECONDS_AGO) * SECOND;
            let interval: i64 = seconds_apart.map_or(CASES_MAX, |seconds| seconds * SECOND);
            let numbered = |number: i64| text.replace("{n}", &(number + 1).to_string());

            let lines =
                (0..count.unwrap_or(1)).rev().map(|number| (newest - number * interval, numbered(number)));
            streams.push(Push { labels: own.clone(), lines: lines.collect() });
            streams.push(Push {
                labels: labels([("job", "masked")]),
                lines: vec![(end - MASKED_AGE, numbered(0))],
            });
        }
        self.node.push(Form::Json, &streams);
    }

    /// The answers for all lines.
    fn fields_and_masks(&self) -> BTreeMap<usize, Answer> {
        let copies: Vec<Entry> = self.entries(r#"{job="masked"}"#, self.now - MASKED_AGE + SECOND).unwrap();
        let masked: BTreeMap<usize, String> =
            copies.into_iter().map(|entry| (entry.case, entry.text)).collect();

        let mut entries: Vec<Entry> =
            self.entries(&format!(r#"{} | __fields__="*""#, search("")), self.now).unwrap();
        entries.sort_by_key(|entry| entry.time);
        let newest: BTreeMap<usize, Entry> = entries.into_iter().map(|entry| (entry.case, entry)).collect();

        let mut answers: BTreeMap<usize, Answer> = BTreeMap::new();
        for (index, Entry { mut fields, text, .. }) in newest {
            let Input::Lines(lines) = &self.cases[index].input else {
                panic!("no case has the line `{text}`")
            };
            fields.retain(|name, value| name != "service_name" && lines.labels.get(name) != Some(&*value));

            let mut answer: Value = json!({"fields": fields});
            if masked[&index] != text {
                answer["masked"] = json!(masked[&index]);
            }
            answers.insert(index, Ok(answer));
        }
        answers
    }

    /// The answers for saved searches and dashboards, or none without a browser.
    fn open_in_browser(&self) -> BTreeMap<usize, Answer> {
        let mut answers: BTreeMap<usize, Answer> = BTreeMap::new();
        let mut fragments: BTreeMap<usize, String> = BTreeMap::new();
        for (index, input) in self.inputs() {
            let (request, fragment): (Request, String) = match input {
                Input::SavedSearch(fragment) => {
                    let body: String = json!({"search": fragment}).to_string();
                    (Request::put(format!("/searches/{index}"), body), fragment.clone())
                }
                Input::Dashboard(definition) => {
                    let request: Request = Request::put(format!("/dashboards/{index}"), definition.as_str());
                    (request, format!("view=dashboards&dashboard={index}"))
                }
                _ => continue,
            };

            match self.send(request.header("Content-Type", "application/json")) {
                Ok(_) => _ = fragments.insert(index, fragment),
                Err(error) => _ = answers.insert(index, Err(error)),
            }
        }

        for (index, seen) in fragments.keys().zip(browse(&self.node.url(), fragments.values())) {
            answers.insert(*index, seen.as_str().map_or_else(|| Ok(seen.clone()), |query| self.found(query)));
        }
        answers
    }

    /// The answer for an input that needs only a request or a command.
    fn ask(&self, input: &Input) -> Option<Answer> {
        Some(match input {
            Input::Search(terms) => self.found(&search(terms)),
            Input::Query(query) => self.query(query),
            Input::Rules(file) => self.backtest(file),
            Input::Config(file) => {
                self.run(&["config", "check", self.file("grapevine.toml", file)]).map(|_| json!("accepted"))
            }
            Input::Agent(file) => self.agent(file),
            Input::Pipeline(file) => self.pipeline(file),
            Input::Changes(query) => self.changes(query),
            Input::Csv { arguments, columns } => self.csv(arguments, columns),
            Input::Metrics => Ok(self.metrics()),
            Input::Lines(_) | Input::Format(_) | Input::SavedSearch(_) | Input::Dashboard(_) => return None,
        })
    }

    /// The names of the cases whose lines a log query finds.
    fn found(&self, query: &str) -> Answer {
        Ok(set(self.entries(query, self.now)?.iter().map(|entry| self.cases[entry.case].name.clone())))
    }

    fn query(&self, query: &str) -> Answer {
        if query.starts_with('{') {
            return Ok(set(self.entries(query, self.now)?.into_iter().map(|entry| entry.text)));
        }

        let response: Value =
            self.get("/loki/api/v1/query", &[("query", query), ("time", &self.now.to_string())])?;
        let series = items(&response["data"]["result"]);
        Ok(set(series.map(|series| format!("{} {}", pairs(&series["metric"]), text(&series["value"][1])))))
    }

    fn backtest(&self, file: &str) -> Answer {
        let response: Value = self.send(Request::post("/prometheus/api/v1/rules/test?since=1h", file))?;

        let mut alerts: Vec<String> = Vec::new();
        for rule in items(&response["rules"]) {
            if !text(&rule["error"]).is_empty() {
                return Err(text(&rule["error"]));
            }
            let describe =
                |alert: &Value| format!("{} {}", pairs(&alert["labels"]), pairs(&alert["annotations"]));
            alerts.extend(items(&rule["fired"]).map(describe));
        }
        Ok(set(alerts))
    }

    fn agent(&self, file: &str) -> Answer {
        // Neither of the commands sends anything.
        let client: String = format!("-client.url={}/loki/api/v1/push", self.node.url());
        let flags: [&str; 4] = ["agent", "-config.file", self.file("agent.yml", file), &client];
        self.run(&[&flags[..], &["-check-syntax"]].concat())?;
        if !file.contains("pipeline_stages") {
            return Ok(json!("accepted"));
        }

        let output: String = self.run(&[&flags[..], &["-stdin", "-dry-run", "-server.disable"]].concat())?;
        let without_time =
            |line: &str| line.split_once('\t').map_or(line, |(_, rest)| rest).replace('\t', " ");
        Ok(set(output.lines().map(without_time)))
    }

    fn pipeline(&self, file: &str) -> Answer {
        let output: String =
            self.run(&["pipeline", "test", self.file("stages.yaml", file), "--label=job=stages"])?;

        // Each result follows its input.
        Ok(set(output.split("\n< ").map(|part| part.lines().skip(1).collect::<String>())))
    }

    fn changes(&self, query: &str) -> Answer {
        let [start, end]: [String; 2] = [self.now - PERIOD, self.now].map(|time| time.to_string());
        let response: Value = self.get("/changes", &[("query", query), ("start", &start), ("end", &end)])?;
        let data: &Value = &response["data"];

        let describe = |row: &Value| -> String {
            let members = ["verdict", "change", "kind", "name", "value", "count", "baselineCount"];
            members.map(|name| text(&row[name])).join("|")
        };
        Ok(json!({
            "changes": set(items(&data["changes"]).map(describe)),
            "related": set(items(&data["changes"]).flat_map(|row| items(&row["related"])).map(describe)),
            "ordinary": set(items(&data["ordinary"]).map(describe)),
            "history": items(&data["history"]).count(),
            "exact": data["exact"],
        }))
    }

    fn csv(&self, arguments: &[String], columns: &[String]) -> Answer {
        let range: [String; 2] = [format!("--from={}", self.now - PERIOD), format!("--to={}", self.now)];
        let arguments: Vec<&str> =
            arguments.iter().chain(&range).map(String::as_str).chain(["--output=csv"]).collect();
        let output: String = self.run(&arguments)?;

        let cell: Regex = Regex::new(r#"(?:^|,)(?:"((?:[^"]|"")*)"|([^,]*))"#).unwrap();
        let cells = |line: &str| -> Vec<String> {
            cell.captures_iter(line).map(|found| found.extract::<1>().1[0].to_owned()).collect()
        };
        let rows: Vec<Vec<String>> = output.trim_start_matches('\u{feff}').lines().map(cells).collect();

        let position =
            |name: &String| rows.first().and_then(|header| header.iter().position(|other| other == name));
        let positions: Option<Vec<usize>> = columns.iter().map(position).collect();
        let positions: Vec<usize> = positions.ok_or_else(|| format!("the header is {:?}", rows.first()))?;
        let chosen =
            |row: &Vec<String>| positions.iter().map(|&at| row[at].as_str()).collect::<Vec<&str>>().join("|");
        Ok(set(rows[1..].iter().map(chosen)))
    }

    /// Reads the reference that is generated from the code, because `/metrics` lacks the metrics without a series.
    fn metrics(&self) -> Value {
        let reference: String = self.node.get("/page/manual/metrics").expect(200).text();
        let row: Regex = Regex::new(r"(?m)^\| `(\w+)` \| (\w+) \|([^|]*)\|").unwrap();

        let rows = row.captures_iter(&reference).map(|found| found.extract::<3>().1);
        rows.map(|[name, kind, labels]| (name, format!("{kind}({})", labels.trim().replace('`', ""))))
            .collect()
    }

    /// The lines that a log query finds in the day before `end`.
    fn entries(&self, query: &str, end: i64) -> Result<Vec<Entry>, String> {
        let [start, end, limit]: [String; 3] =
            [end - DAY, end, LIMIT as i64].map(|number| number.to_string());
        let parameters: [(&str, &str); 4] =
            [("query", query), ("start", &start), ("end", &end), ("limit", &limit)];
        let response: Value = self.get("/loki/api/v1/query_range", &parameters)?;

        let mut entries: Vec<Entry> = Vec::new();
        for stream in items(&response["data"]["result"]) {
            let fields: Labels = serde_json::from_value(stream["stream"].clone()).unwrap();
            for line in items(&stream["values"]) {
                let time: i64 = text(&line[0]).parse().unwrap();
                let case: usize = (time % CASES_MAX) as usize;
                entries.push(Entry { case, time, fields: fields.clone(), text: text(&line[1]) });
            }
        }
        Ok(entries)
    }

    fn get(&self, path: &str, parameters: &[(&str, &str)]) -> Answer {
        self.send(Request::get(target(path, parameters)))
    }

    fn send(&self, request: Request) -> Answer {
        let response = self.node.send(request).unwrap();

        match response.status {
            200..300 => Ok(serde_json::from_slice(&response.body).unwrap_or_default()),
            _ => Err(response.text()),
        }
    }

    /// Writes a file for a command, and returns its name.
    fn file<'name>(&self, name: &'name str, text: &str) -> &'name str {
        std::fs::write(self.dir.path().join(name), text).unwrap();
        name
    }

    /// Runs a command, and returns its output or its error.
    fn run(&self, arguments: &[&str]) -> Result<String, String> {
        let mut command: Command = Command::new(self.binary);
        command
            .args(arguments)
            .current_dir(self.dir.path())
            .env_clear()
            .env("GRAPEVINE_ADDR", self.node.url());
        let output: Output =
            command.stdin(File::open(self.dir.path().join("stdin")).unwrap()).output().unwrap();

        let [stdout, stderr]: [String; 2] =
            [output.stdout, output.stderr].map(|text| String::from_utf8(text).unwrap());
        if output.status.success() { Ok(stdout) } else { Err(stderr + &stdout) }
    }
}

/// The lines that agents and pipelines read.
fn stage_input(cases: &[Case]) -> String {
    let line = |case: &Case| match &case.input {
        Input::Lines(lines) if lines.labels == labels([("job", "stages")]) => {
            Some(format!("{}\n", lines.text))
        }
        _ => None,
    };
    cases.iter().filter_map(line).collect()
}

/// Opens each URL fragment of the web UI, and returns the query of a search or the panels of a dashboard.
fn browse<'a>(url: &str, fragments: impl Iterator<Item = &'a String>) -> Vec<Value> {
    let Some(module): Option<PathBuf> = tool("node/node_modules/playwright-core") else { return Vec::new() };
    if !Path::new(CHROMIUM).exists() {
        skipped(&format!("there is no {CHROMIUM}; run `cargo xtask tools`"));
        return Vec::new();
    }

    let mut command: Command = Command::new("node");
    command.args(["../tests/browser/releases.cjs", url]).args(fragments);
    command.env("NODE_PATH", module.parent().unwrap()).env("CHROMIUM", CHROMIUM).env_remove("FIREFOX");
    let output: Output = command.output().unwrap();

    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).unwrap()
}

fn search(terms: &str) -> String {
    format!("{ALL} | __search__={}", json!(terms))
}

fn set(texts: impl IntoIterator<Item = String>) -> Value {
    json!(texts.into_iter().collect::<BTreeSet<String>>())
}

/// The elements of an array, or none for another value.
fn items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

/// A value without quotes. Null is empty.
fn text(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

/// An object as `{NAME=VALUE, …}`.
fn pairs(object: &Value) -> String {
    let members = object.as_object().into_iter().flatten();
    let pairs: BTreeSet<String> = members.map(|(name, value)| format!("{name}={}", text(value))).collect();

    format!("{{{}}}", Vec::from_iter(pairs).join(", "))
}
