//! Collects the inputs that a binary contains: the samples of its formats, and the examples of its manual.

use std::path::Path;

use regex::Regex;
use serde_json::Value;
use tempfile::TempDir;

use super::cases::{Case, Input, Lines};
use crate::harness::node::{Node, Serve};
use crate::harness::push::{Labels, labels};

pub fn cases(binary: &Path) -> Vec<Case> {
    let dir: TempDir = TempDir::new().unwrap();
    let node: Node = Serve::on(dir.path()).with_binary(binary).start();
    let mut cases: Vec<Case> = vec![Case::new("metrics".to_owned(), Input::Metrics)];

    let formats: Value = node.get("/formats").expect(200).json();
    for format in formats["formats"].as_array().unwrap() {
        let inputs: Vec<Input> = of_format(format["definition"].as_str().unwrap());
        cases.extend(numbered(format["name"].as_str().unwrap(), inputs));
    }

    let page = |topic: &str| node.get(&format!("/page/manual/{topic}")).expect(200).text();
    let link: Regex = Regex::new(r"\]\(([\w-]+)\.md\)").unwrap();
    for found in link.captures_iter(&page("contents")) {
        cases.extend(numbered(&format!("{}.md", &found[1]), of_page(&page(&found[1]))));
    }
    cases
}

fn numbered(source: &str, inputs: Vec<Input>) -> Vec<Case> {
    inputs
        .into_iter()
        .zip(1..)
        .map(|(input, number)| Case::new(format!("{source} {number}"), input))
        .collect()
}

fn line(labels: Labels, text: &str) -> Input {
    Input::Lines(Lines { labels, text: text.to_owned(), ..Lines::default() })
}

/// The samples of a format, and its example of a search.
fn of_format(definition: &str) -> Vec<Input> {
    let format: toml::Table = definition.parse().unwrap();
    let samples = format.get("samples").and_then(toml::Value::as_array).into_iter().flatten();
    let lines = samples.map(|sample| line(labels([("job", "samples")]), sample["line"].as_str().unwrap()));
    let search: Option<&str> = format.get("search").and_then(toml::Value::as_str);

    lines.chain(search.map(|terms| Input::Search(terms.to_owned()))).collect()
}

/// The inputs in the code blocks of a page. Some are other files in the same language, which the release then rejects.
fn of_page(markdown: &str) -> Vec<Input> {
    let block: Regex = Regex::new(r"(?ms)^```(\w+)\n(.*?)^```").unwrap();

    let mut inputs: Vec<Input> = Vec::new();
    for found in block.captures_iter(markdown) {
        // The test's directory takes the place of the one for configuration files.
        let text: String = found[2].replace("/etc/grapevine/", "");

        match &found[1] {
            "sh" => inputs.extend(pushed_lines(&text)),
            "logql" => inputs.push(Input::Query(text)),
            "toml" if text.contains("[[messages]]") => inputs.push(Input::Format(text)),
            "toml" => inputs.push(Input::Config(text)),
            "yaml" if text.starts_with("groups:") => inputs.push(Input::Rules(text)),
            "yaml" if text.contains("scrape_configs:") => inputs.push(Input::Agent(text)),
            "yaml" if text.contains("pipeline_stages:") => inputs.push(Input::Pipeline(text)),
            _ => {}
        }
    }
    inputs
}

/// The lines that a script pushes from here-documents, for the queries that follow it.
fn pushed_lines(script: &str) -> Vec<Input> {
    let push: Regex = Regex::new(r"(?ms)^grapevine push ([^\n]*)<<'END'\n(.*?)^END$").unwrap();

    let mut inputs: Vec<Input> = Vec::new();
    for found in push.captures_iter(script) {
        let pairs = found[1].split_whitespace().filter_map(|word| word.split_once('='));
        let labels: Labels = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        inputs.extend(found[2].lines().map(|text| line(labels.clone(), text)));
    }
    inputs
}
