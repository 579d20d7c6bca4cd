//! Compares the stages with results recorded from Promtail.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use grapevine_pipeline::entry::Entry;
use grapevine_pipeline::labels::Labels;
use grapevine_pipeline::stages::{Now, Pipeline};
use grapevine_pipeline::yaml::{Remarks, read};
use serde::Deserialize;

#[derive(Debug, Deserialize)]
struct Case {
    group: String,
    config: String,
    #[serde(default)]
    labels: Labels,
    lines: Vec<String>,
    ts: i64,
    #[serde(default)]
    out: Vec<Line>,
    error: Option<String>,
    /// What depends on the day on which it is asked.
    note: Option<String>,
}

#[derive(Debug, PartialEq, Deserialize)]
struct Line {
    line: String,
    ts: String,
    #[serde(default)]
    labels: Labels,
    #[serde(default)]
    sm: BTreeMap<String, String>,
}

fn run(case: &Case) -> Result<Vec<Line>, String> {
    let document = read(&case.config).map_err(|error| error.to_string())?;
    let mut pipeline =
        Pipeline::read(Some(&document), &Remarks::default()).map_err(|error| error.to_string())?;
    let (labels, mut out) = (Arc::new(case.labels.clone()), Vec::new());
    let mut keep = |entry: Entry| {
        out.push(Line {
            line: String::from_utf8_lossy(&entry.line).into_owned(),
            ts: entry.timestamp.to_string(),
            labels: (*entry.labels).clone(),
            sm: entry.metadata.into_iter().collect(),
        });
    };
    let mut time = case.ts;
    for line in &case.lines {
        let line = Bytes::copy_from_slice(line.as_bytes());
        let entry = Entry { labels: labels.clone(), timestamp: time, line, ..Entry::default() };
        pipeline.process(entry, &Now::silent(time), &mut keep);
        time += 1_000_000_000;
    }
    pipeline.release(true, &Now::silent(time), &mut keep);
    Ok(out)
}

#[test]
fn stages_do_what_the_recorded_ones_did() {
    let cases: Vec<Case> = serde_json::from_str(include_str!("stage_cases.json")).unwrap();
    let mut wrong = Vec::new();
    for case in cases.iter().filter(|case| case.note.is_none()) {
        let found = run(case);
        let is_right = match (&case.error, &found) {
            (Some(_), found) => found.is_err(),
            (None, Ok(found)) => {
                found.len() == case.out.len()
                    && found.iter().zip(&case.out).all(|(found, expected)| {
                        let is_now = expected.ts == "@now";
                        let expected = if is_now { &found.ts } else { &expected.ts };
                        found.ts == *expected
                    })
                    && found.iter().zip(&case.out).all(|(found, expected)| {
                        (&found.line, &found.labels, &found.sm)
                            == (&expected.line, &expected.labels, &expected.sm)
                    })
            }
            (None, Err(_)) => false,
        };
        if !is_right {
            wrong.push(format!(
                "{}: {}\n  expected {:?}\n  found    {found:?}",
                case.group, case.config, case.out
            ));
        }
    }
    assert!(wrong.is_empty(), "{} of {} differ:\n{}", wrong.len(), cases.len(), wrong.join("\n"));
}
