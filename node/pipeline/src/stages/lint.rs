//! Finds `match` and `drop` stages that are valid, but cannot select what their author means.
//!
//! A stage that cannot match fails a check of the configuration, and one that may match gets a warning. Neither prevents a start.

use grapevine_logql::ast::LogExpr;
use grapevine_logql::level::LEVEL_LABEL;
use grapevine_logql::line_selector::{parse_search, parse_selector};
use grapevine_logql::search::{field_names, text_of};
use grapevine_logql::selector_lint::{Finding, KnownLabels, lint};

use crate::yaml::{Content, Node, Problem, Remarks};

/// The start of the remarks that fail a check.
const ERROR_PREFIX: &str = "ineffective selector: ";
/// Labels that a line usually gets after the agent's stages, from `external_labels` or from the node.
const LATE_LABELS: [&str; 3] = ["host", "service", "service_name"];

/// The labels that a job or a list of stages sets.
pub fn known_labels(config: &Node) -> KnownLabels {
    let mut known = KnownLabels { is_complete: true, ..KnownLabels::default() };

    visit(config, &mut |key, value| match (key, value.text().unwrap_or_default()) {
        ("labels" | "static_labels", _) => known.names.extend(value.labels().unwrap_or_default().into_keys()),
        ("target_label", name) if name.contains('$') => known.is_complete = false,
        ("target_label", name) => known.names.extend([name.to_owned()]),
        ("service_from_path", _) => known.names.extend(["service_name".to_owned()]),
        ("action", action) if action.eq_ignore_ascii_case("labelmap") => known.is_complete = false,
        _ if key.ends_with("_sd_configs") => known.is_complete = false,
        _ => {}
    });
    known
}

/// The findings in a job or a list of stages, with their line numbers.
pub fn findings(config: &Node, known: &KnownLabels) -> Vec<(usize, Finding)> {
    let mut all: Vec<(usize, Finding)> = Vec::new();
    let mut is_level_extracted = known.names.contains(LEVEL_LABEL);

    visit(config, &mut |key, value| {
        is_level_extracted |= key == LEVEL_LABEL
            || key == "expression" && value.text().is_some_and(|text| text.contains(LEVEL_LABEL));

        let Content::Map(settings) = &value.content else { return };
        for (line, name, setting) in settings {
            let found = match (key, name.as_str(), setting.text().unwrap_or_default()) {
                ("match", "selector", text) => parse_selector(text).map(|log| of_query(&log, known)),
                ("drop", "search", text) => parse_search(text).map(|log| of_query(&log, known)),
                ("drop", "source", LEVEL_LABEL) if !is_level_extracted => Ok(vec![Finding {
                    is_error: false,
                    message: format!(
                        "no earlier stage extracts `{LEVEL_LABEL}`; write `search: level:debug` instead"
                    ),
                }]),
                _ => continue,
            };
            all.extend(found.into_iter().flatten().map(|finding| (*line, finding)));
        }
    });
    all
}

/// Adds the findings in one of the agent's jobs to the warnings of its file.
pub fn check_job(job: &Node, remarks: &Remarks) {
    for (line, Finding { is_error, message }) in findings(job, &known_labels(job)) {
        remarks.add(line, if is_error { format!("{ERROR_PREFIX}{message}") } else { message });
    }
}

/// Whether a warning is an error for `-check-syntax`.
pub fn fails_check(remark: &Problem) -> bool {
    remark.message.starts_with(ERROR_PREFIX)
}

fn of_query(log: &LogExpr, known: &KnownLabels) -> Vec<Finding> {
    let mut found =
        lint(&log.selector, known, |search| format!("to select lines, use the search `{search}`"));
    let is_set =
        |name: &str| known.names.contains(name) || name == "service" && known.names.contains("service_name");

    for name in log.stages.iter().filter_map(text_of).flat_map(field_names) {
        if known.is_complete && LATE_LABELS.contains(&name.as_str()) && !is_set(&name) {
            let message = format!(
                "the job sets no label `{name}`, so the search finds only a field of that name; stages see neither \
                 `external_labels` nor the labels that a node adds"
            );
            found.push(Finding { is_error: false, message });
        }
    }
    found
}

/// Visits every key and its value, at any depth and in the order of the file.
fn visit(node: &Node, visitor: &mut dyn FnMut(&str, &Node)) {
    match &node.content {
        Content::List(items) => items.iter().for_each(|item| visit(item, visitor)),
        Content::Map(pairs) => {
            for (_, key, value) in pairs {
                visitor(key, value);
                visit(value, visitor);
            }
        }
        Content::Null | Content::Text(_) => {}
    }
}
