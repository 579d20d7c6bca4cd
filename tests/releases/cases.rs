//! The kinds of input, and the file that has a release's inputs with their answers.

use std::path::Path;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::harness::push::Labels;

/// An input and the answer that a release gave.
#[derive(Deserialize, Serialize)]
pub struct Case {
    pub name: String,
    pub input: Input,
    pub answer: Value,
}

/// Something that a user writes or sends. All inputs of a release share one node.
#[derive(Deserialize, Serialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Input {
    /// The result has the fields of the newest line, and its text after `user` and `client_ip` are masked.
    Lines(Lines),
    /// The definition of a custom format, which applies to all lines.
    Format(String),
    /// Search terms. The result is a list of the cases with matching lines.
    Search(String),
    /// LogQL. The result has the lines or the series.
    Query(String),
    /// A rule file. The result has the alerts of a backtest.
    Rules(String),
    /// A node's configuration, which must pass its check.
    Config(String),
    /// An agent's configuration, which must pass its check. The result has the output of the first job's stages.
    Agent(String),
    /// An ingest pipeline. The result has its output.
    Pipeline(String),
    /// A log query for `/changes`. The result has the rows.
    Changes(String),
    /// A command that prints CSV. The result has these columns of its rows.
    Csv { arguments: Vec<String>, columns: Vec<String> },
    /// The result has the type and the labels of each metric, on which rules and dashboards for Prometheus rely.
    Metrics,
    /// The URL fragment of a saved search. The result is a list of the cases with lines that match the web UI's query.
    SavedSearch(String),
    /// The JSON of a dashboard. The result has what each panel shows in a browser.
    Dashboard(String),
}

/// A log line, or a series of them. Those with the label `job="stages"` are also the input of agents and pipelines.
#[derive(Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Lines {
    pub labels: Labels,
    /// `{n}` stands for the number of a line in its series.
    pub text: String,
    /// The age of the newest line.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seconds_ago: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub count: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seconds_apart: Option<i64>,
}

impl Case {
    /// A case that has no answer yet.
    pub fn new(name: String, input: Input) -> Self {
        Case { name, input, answer: Value::Null }
    }
}

/// The cases that users keep on a node: searches, rules, dashboards and custom formats. The lines stay as their input, but
/// only a line of a custom format keeps its answer.
pub fn stored(cases: Vec<Case>) -> Vec<Case> {
    let format_name = |case: &Case| match &case.input {
        Input::Format(definition) => Some(json!(definition.parse::<toml::Table>().unwrap()["name"])),
        _ => None,
    };
    let custom_formats: Vec<Value> = cases.iter().filter_map(format_name).collect();

    let keep = |case: Case| match case.input {
        Input::Lines(_) if custom_formats.contains(&case.answer["fields"]["log_format"]) => Some(case),
        Input::Lines(_) => Some(Case { answer: json!({}), ..case }),
        Input::Search(_)
        | Input::SavedSearch(_)
        | Input::Rules(_)
        | Input::Dashboard(_)
        | Input::Format(_) => Some(case),
        _ => None,
    };
    cases.into_iter().filter_map(keep).collect()
}

pub fn read(path: &Path) -> Vec<Case> {
    std::fs::read_to_string(path)
        .unwrap()
        .lines()
        .map(|line| serde_json::from_str(line).expect(line))
        .collect()
}

pub fn write(path: &Path, cases: &[Case]) {
    let text: String = cases.iter().map(|case| serde_json::to_string(case).unwrap() + "\n").collect();
    std::fs::write(path, text).unwrap();
}
