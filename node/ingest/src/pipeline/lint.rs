//! Finds mistakes in the selectors of a node's pipeline and retention rules. The rules may use labels that the pipeline sets.

use grapevine_base::config::limits::TenantLimits;
use grapevine_base::config::limits::retention::search_advice;
use grapevine_base::telemetry::metrics::Metrics;
use grapevine_base::telemetry::problems::Problem;
use grapevine_logql::parse::parse_matchers;
use grapevine_logql::selector_lint::{Finding, lint};

use super::{Pipeline, PipelineFile};

/// The kind of problem of a node with a selector that fails `grapevine config check`.
const INEFFECTIVE_SELECTOR: &str = "ineffective_selector";

/// The findings, each with the name of its setting.
pub fn check(limits: &TenantLimits, file: Option<&PipelineFile>) -> Vec<(String, Finding)> {
    let pipeline = file.map(PipelineFile::current);
    let mut all: Vec<(String, Finding)> = Vec::new();
    let mut add = |setting: &str, place: String, finding: &Finding| {
        let message = format!("{place}: {}", finding.message);
        all.push((setting.to_owned(), Finding { message, ..*finding }));
    };

    for (line, finding) in pipeline.as_deref().map(Pipeline::findings).unwrap_or_default() {
        add("ingest.pipeline_file", format!("line {line}"), finding);
    }

    let labels = pipeline.map(|pipeline| pipeline.labels.clone()).unwrap_or_default();
    let defaults = &limits.everyone().retention_stream;
    let overrides = limits
        .overridden()
        .filter(|(_, own)| own.retention_stream != *defaults)
        .map(|(tenant, own)| (format!("tenants.{tenant}.retention_stream"), &own.retention_stream));

    for (setting, rules) in [("limits.retention_stream".to_owned(), defaults)].into_iter().chain(overrides) {
        for rule in rules {
            for finding in lint(&parse_matchers(&rule.selector).unwrap_or_default(), &labels, search_advice) {
                add(&setting, format!("selector `{}`", rule.selector), &finding);
            }
        }
    }
    all
}

/// Logs all findings, and lists the errors in `grapevine doctor`. Call it at startup and after each reload.
pub fn report(limits: &TenantLimits, file: Option<&PipelineFile>, metrics: &Metrics) {
    let mut problems: Vec<(String, Problem)> = Vec::new();

    for (setting, Finding { is_error, message }) in check(limits, file) {
        let description = format!("`{setting}`: {message}");
        tracing::warn!("{description}");

        if is_error {
            problems.push((
                description.clone(),
                Problem { description, fix: "grapevine config check".to_owned() },
            ));
        }
    }
    metrics.problems.replace(INEFFECTIVE_SELECTOR, problems.into_iter());
}
