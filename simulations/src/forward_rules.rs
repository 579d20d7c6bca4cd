//! Decides which lines a site must forward. It shares only the LogQL crate with the node's implementation.

use anyhow::{Context as _, Result};
use grapevine_logql::parse::parse_any_log;
use grapevine_logql::pipeline::{Options, Pipeline, Wanted};
use grapevine_logql::selector::Selector;

/// The compiled rules of one site.
pub(crate) struct ForwardRules(Vec<(Selector, Pipeline)>);

impl ForwardRules {
    pub(crate) fn compile(rules: &[String]) -> Result<Self> {
        let compile = |rule: &str| -> Result<(Selector, Pipeline)> {
            let query = parse_any_log(rule)?;
            Ok((Selector::compile(&query.selector)?, Pipeline::compile(&query.stages, &Wanted::All)?))
        };
        let rules = rules
            .iter()
            .map(|rule| compile(rule).with_context(|| format!("invalid forwarding rule `{rule}`")));
        rules.collect::<Result<_>>().map(ForwardRules)
    }

    pub(crate) fn matches(&self, labels: &[(&str, &str)], line: &str) -> bool {
        self.0.iter().any(|(selector, pipeline)| {
            selector.matches(labels)
                && pipeline.stream(labels, &Options::default()).process(0, line.as_bytes(), &[]).is_some()
        })
    }
}
