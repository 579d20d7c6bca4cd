//! Finds mistakes in the selectors of a node's pipeline and retention rules. The rules may use labels that the pipeline sets.

use grapevine_base::config::limits::TenantLimits;
use grapevine_base::config::limits::retention::search_advice;
use grapevine_base::telemetry::metrics::Metrics;
use grapevine_base::telemetry::problems::Problem;
use grapevine_logql::level::LEVEL_LABEL;
use grapevine_logql::parse::parse_matchers;
use grapevine_logql::selector_lint::{Finding, lint, suspect_label};

use super::{Pipeline, PipelineFile};

/// The kind of problem of a selector that fails `grapevine config check`, or that the stored streams rule out.
const INEFFECTIVE_SELECTOR: &str = "ineffective_selector";
/// The kind of information about a selector that no stream matches yet.
pub const UNMATCHED_SELECTOR: &str = "unmatched_selector";
const PIPELINE_FILE: &str = "ingest.pipeline_file";
const FIX: &str = "grapevine config check";

/// A warning that the stored labels can refute.
#[derive(Debug)]
pub struct Guess {
    /// The label that no stream is assumed to have.
    pub label: String,
    setting: String,
    message: String,
}

impl Guess {
    /// The kind and the text of the finding, if no stored stream has the label.
    pub fn into_problem(self) -> (&'static str, Problem) {
        let Guess { label, setting, message } = self;
        // A pipeline may drop the streams with the label, and the sender of another label may be idle.
        let kind = if label == LEVEL_LABEL && setting != PIPELINE_FILE {
            INEFFECTIVE_SELECTOR
        } else {
            UNMATCHED_SELECTOR
        };
        let description = format!("no stored stream has the label `{label}`; `{setting}`: {message}");

        (kind, Problem { description, fix: FIX.to_owned() })
    }
}

/// The findings, each with the name of its setting.
pub fn check(limits: &TenantLimits, file: Option<&PipelineFile>) -> Vec<(String, Finding)> {
    let mut all: Vec<(String, Finding)> = Vec::new();

    visit(limits, file, |setting, place, finding| {
        all.push((
            setting.to_owned(),
            Finding { message: format!("{place}: {}", finding.message), ..*finding },
        ));
    });
    all
}

/// The warnings that depend on which labels the streams have.
pub fn guesses(limits: &TenantLimits, file: Option<&PipelineFile>) -> Vec<Guess> {
    let mut all: Vec<Guess> = Vec::new();

    visit(limits, file, |setting, place, finding| {
        let message = format!("{place}: {}", finding.message);
        all.extend(suspect_label(finding).map(|label| Guess {
            label: label.to_owned(),
            setting: setting.to_owned(),
            message,
        }));
    });
    all
}

/// Passes each finding to `add`, with its setting and its place there.
fn visit(limits: &TenantLimits, file: Option<&PipelineFile>, mut add: impl FnMut(&str, String, &Finding)) {
    let pipeline = file.map(PipelineFile::current);
    for (line, finding) in pipeline.as_deref().map(Pipeline::findings).unwrap_or_default() {
        add(PIPELINE_FILE, format!("line {line}"), finding);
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
}

/// Logs all findings, and lists the errors in `grapevine doctor`. Call it at startup and after each reload.
pub fn report(limits: &TenantLimits, file: Option<&PipelineFile>, metrics: &Metrics) {
    let mut problems: Vec<(String, Problem)> = Vec::new();

    for (setting, Finding { is_error, message }) in check(limits, file) {
        let description = format!("`{setting}`: {message}");
        tracing::warn!("{description}");

        if is_error {
            problems.push((description.clone(), Problem { description, fix: FIX.to_owned() }));
        }
    }
    metrics.problems.replace(INEFFECTIVE_SELECTOR, problems.into_iter());
}
