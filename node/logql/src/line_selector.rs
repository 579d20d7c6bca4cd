//! Selects single lines with a search or with LogQL, for the `match` and `drop` stages. It runs the pipeline of a query, so
//! both select the same lines.

use std::collections::BTreeSet;

use crate::ast::{LogExpr, Stage};
use crate::formats::{self, Formats};
use crate::lines::LineFilters;
use crate::parse::{parse_any_log, parse_matchers};
use crate::pipeline::{Options, Pipeline, Wanted, split_leading};
use crate::quote::quote;
use crate::search::{self, SEARCH_LABEL};
use crate::selector::Selector;

/// Parses LogQL or a search. LogQL with a mistake is an error, and never a search.
///
/// # Errors
/// The text is invalid or ambiguous.
pub fn parse_selector(text: &str) -> Result<LogExpr, String> {
    let bare = text.trim_matches(|c: char| c.is_whitespace() || matches!(c, '(' | ')'));

    match parse_any_log(text) {
        Ok(log) => Ok(log),
        Err(error) if bare.starts_with('{') => Err(error.to_string()),
        Err(_) if parse_matchers(&format!("{{{bare}}}")).is_ok_and(|matchers| !matchers.is_empty()) => {
            Err(format!(
                "write `{{{bare}}}` to match stream labels, or `{{}} | {SEARCH_LABEL}={}` to search",
                quote(bare)
            ))
        }
        Err(_) => parse_search(text),
    }
}

/// Parses a search into a query of all streams.
///
/// # Errors
/// The search is invalid.
pub fn parse_search(text: &str) -> Result<LogExpr, String> {
    search::validate(text)?;

    parse_any_log(&format!("{{}} | {SEARCH_LABEL}={}", quote(text))).map_err(|error| error.to_string())
}

/// A compiled selector with its filters.
#[derive(Debug)]
pub struct LineSelector {
    selector: Selector,
    line_filters: LineFilters,
    /// The searches and label filters, if there are any.
    pipeline: Option<Pipeline>,
}

impl LineSelector {
    /// Compiles a query.
    ///
    /// # Errors
    /// A stage is invalid or is not a filter.
    pub fn compile(log: &LogExpr) -> Result<Self, String> {
        let (leading, rest) = split_leading(&log.stages);
        if rest.iter().any(|stage| !matches!(stage, Stage::LabelFilter(_)) || formats::is_stage(stage)) {
            return Err(
                "only line filters and label filters may follow the stream selector; to test a field, use a \
                        search such as `status>=500`"
                    .to_owned(),
            );
        }
        rest.iter().filter_map(search::text_of).try_for_each(search::validate)?;

        let leading: Vec<Stage> = leading.into_iter().map(Stage::LineFilter).collect();
        let line_filters = LineFilters::compile(&leading).map_err(|error| error.to_string())?;
        let pipeline = (!rest.is_empty()).then(|| Pipeline::compile(&rest, &Wanted::Only(BTreeSet::new())));

        Ok(LineSelector {
            selector: Selector::compile(&log.selector).map_err(|error| error.to_string())?,
            line_filters: line_filters.expect("all of these stages are line filters"),
            pipeline: pipeline.transpose().map_err(|error| error.to_string())?,
        })
    }

    /// The result if the stream selector and the line filters decide it. Otherwise, call [`Self::passes_filters`].
    pub fn preselect(&self, labels: &[(&str, &str)], line: &[u8]) -> Option<bool> {
        let passes = self.selector.matches_by_any_name(labels) && self.line_filters.pass(line);

        (!passes || self.pipeline.is_none()).then_some(passes)
    }

    /// Whether a line passes the searches and label filters. One that a query would mark with `__error__` does not.
    pub fn passes_filters(
        &self,
        labels: &[(&str, &str)],
        line: &[u8],
        metadata: &[(&str, &str)],
        options: &Options,
        formats: &Formats,
    ) -> bool {
        let Some(pipeline) = &self.pipeline else { return true };
        let mut stream = pipeline.stream_with_formats(labels, options, formats);

        stream.run(0, line, metadata) && stream.labels().error().is_none()
    }
}
