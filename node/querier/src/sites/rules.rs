//! Forwarding rules, which are log queries that select the lines that a site copies to its hub.

use grapevine_base::pushdown::{self, BadExpression, compile, matches_by_any_name};
use grapevine_logql::ast::Matcher as AstMatcher;
use grapevine_logql::level::LevelSources;
use grapevine_logql::parse::parse_any_log;
use grapevine_logql::pipeline::{Options, Pipeline, StreamPipeline, Wanted};
use grapevine_logql::service::former;
use grapevine_storage::entry::EntryRef;
use grapevine_storage::index::Matcher;
use grapevine_storage::scan::LineFilter;
use grapevine_storage::stream::Labels;

/// The compiled rules of one tenant. A line is forwarded if it matches any of them.
#[derive(Debug)]
pub struct ForwardRules {
    rules: Vec<Rule>,
    options: Options,
    any_line: LineFilter,
}

#[derive(Debug)]
struct Rule {
    written: Vec<AstMatcher>,
    selector: Vec<Matcher>,
    /// `None` if the rule selects whole streams.
    stages: Option<Pipeline>,
    filter: LineFilter,
}

/// The rules that select one stream.
#[derive(Debug)]
pub(crate) struct StreamRules<'r> {
    /// `None` if all lines match.
    any_of: Option<Vec<StreamPipeline<'r>>>,
    /// A block filter that every matching line passes.
    pub(crate) filter: &'r LineFilter,
}

impl ForwardRules {
    /// Compiles rules from their LogQL text.
    pub fn compile(rules: &[String]) -> Result<Self, BadExpression> {
        Ok(ForwardRules {
            rules: rules.iter().map(|text| Rule::compile(text)).collect::<Result<_, _>>()?,
            // The lines that a rule selects must not depend on the time or on other settings.
            options: Options { levels: Some(LevelSources::usual()), now: 0 },
            any_line: pushdown::of_filters(&[])?.filter,
        })
    }

    /// The stream selector of each rule.
    pub(crate) fn selectors(&self) -> impl Iterator<Item = &[AstMatcher]> {
        self.rules.iter().map(|rule| &rule.written[..])
    }

    /// Whether any rule depends on the content of lines.
    pub(crate) fn reads_text(&self) -> bool {
        self.rules.iter().any(|rule| rule.stages.is_some())
    }

    /// The rules for a stream with these stored labels, or `None` if none of its lines are forwarded.
    pub(crate) fn stream(&self, labels: &Labels) -> Option<StreamRules<'_>> {
        let rules: Vec<&Rule> = self
            .rules
            .iter()
            .filter(|rule| matches_by_any_name(&rule.selector, &|name| labels.get(name)))
            .collect();
        let filter = match rules[..] {
            [] => return None,
            [only] => &only.filter,
            _ => &self.any_line,
        };
        let labels: Vec<(&str, &str)> = labels.iter().collect();
        let any_of = rules
            .into_iter()
            .map(|rule| Some(rule.stages.as_ref()?.stream(&labels, &self.options)))
            .collect();
        Some(StreamRules { any_of, filter })
    }
}

impl Rule {
    fn compile(text: &str) -> Result<Self, BadExpression> {
        let mut log = parse_any_log(text).map_err(|error| BadExpression(error.to_string()))?;
        former::include_in_selector(&mut log.selector);

        let stages = Pipeline::compile(&log.stages, &Wanted::Only([].into()))
            .map_err(|error| BadExpression(error.to_string()))?;
        Ok(Rule {
            selector: compile(&log.selector)?,
            stages: (!log.stages.is_empty()).then_some(stages),
            filter: pushdown::of_stages(&log.stages)?.filter,
            written: log.selector,
        })
    }
}

impl StreamRules<'_> {
    /// Whether every line of the stream is forwarded.
    pub(crate) fn match_all(&self) -> bool {
        self.any_of.is_none()
    }

    /// Whether a line is forwarded.
    pub(crate) fn matches(&mut self, line: &EntryRef<'_>) -> bool {
        self.any_of.as_mut().is_none_or(|any_of| {
            any_of.iter_mut().any(|stages| stages.process(line.timestamp, line.line, line.metadata).is_some())
        })
    }
}
