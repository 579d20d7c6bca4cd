//! Reads the lines that tell what a problem is: one of each error, and the last ones of a failed unit.

use grapevine_logql::ast::{LabelFilter, LogExpr, MatchOp, Matcher, Stage};
use grapevine_logql::host_labels::HOST_LABELS;
use grapevine_logql::parse::parse_any_log;
use grapevine_logql::service::{SERVICE_LABEL, StreamServices};
use grapevine_querier::changes::Period;
use grapevine_querier::errors::streams_of;
use grapevine_querier::response::result::LogLine;
use grapevine_ruler::evaluate::Alert;
use grapevine_ruler::evidence;
use grapevine_ruler::new_errors::set_headline;
use grapevine_ruler::problems::lifecycle::Step;
use grapevine_ruler::problems::{Error, MINUTE, Problem};

use super::Survey;
use super::events::event_of;

/// How far before its failure a unit's last lines are looked for, ns.
const LOOKBACK: i64 = 10 * MINUTE;
/// The number of its lines beyond `rules.lines`. systemd writes some of its own before each failure.
const SYSTEMD_LINES: usize = 2;

impl Survey<'_> {
    /// Gives an alert its headline and its lines. If they are unavailable, it is sent without them.
    pub(in crate::ruler) async fn attach_lines(&mut self, alert: &mut Alert, problem: &Problem) {
        let lines_max: usize = self.ruler.parts.config.lines;
        let others = problem.errors().iter().filter(|error| !std::ptr::eq(*error, problem.cause()));
        let mut lines: Vec<LogLine> = Vec::new();

        for (position, error) in [problem.cause()].into_iter().chain(others).take(lines_max).enumerate() {
            let Some((headline, own)) = self.describe_error(error).await else { continue };

            if position == 0 {
                set_headline(alert, &headline);
            }
            lines.extend(own);
        }

        alert.proof.lines =
            lines.iter().rev().map(|line| evidence::line(line.timestamp, &line.line)).collect();
        alert.proof.lines.sort_by_key(|line| line.at);
        alert.proof.lines.dedup();
    }

    /// What the cause of a problem says.
    pub(super) async fn headline(&mut self, problem: &Problem) -> String {
        let described: Option<(String, Vec<LogLine>)> = self.describe_error(problem.cause()).await;

        described.map_or_else(|| problem.cause().message.clone(), |(headline, _)| headline)
    }

    async fn describe_error(&mut self, error: &Error) -> Option<(String, Vec<LogLine>)> {
        let at: i64 = error.sample_time();

        self.describe(parse_any_log(&error.query).ok()?, Period { start: at, end: at.saturating_add(1) })
            .await
    }

    /// What the last line of a query says, and the lines that show it, newest first.
    pub(in crate::ruler) async fn describe(
        &mut self,
        log: LogExpr,
        period: Period,
    ) -> Option<(String, Vec<LogLine>)> {
        let line: LogLine = self.latest_lines(log, period, 1).await.ok()?.pop()?;
        let mut headline: String = self.querier.sentence(&self.context, line.clone()).await;
        let mut lines: Vec<LogLine> = Vec::new();

        if let Some(log) = lines_of_failed_unit(&line) {
            let before = Period {
                start: line.timestamp.saturating_sub(LOOKBACK),
                end: line.timestamp.saturating_add(1),
            };
            lines = self
                .latest_lines(log, before, self.ruler.parts.config.lines + SYSTEMD_LINES)
                .await
                .unwrap_or_default();
        }
        if let Some(last) = lines.iter().find(|line| !describes_unit(line)) {
            headline +=
                &format!(" Its last line: {}", self.querier.sentence(&self.context, last.clone()).await);
        }

        lines.extend(lines.is_empty().then_some(line));
        Some((headline, lines))
    }
}

/// If a line reports that a unit has failed, the query for that unit's lines from the same host and job.
fn lines_of_failed_unit(line: &LogLine) -> Option<LogExpr> {
    let service: String =
        event_of(line).filter(|event| event.step == Step::Failed && !event.unit.is_empty())?.service;
    let equal = |name: &str, value: &str| Matcher {
        name: name.to_owned(),
        op: MatchOp::Equal,
        value: value.to_owned(),
    };

    let source = line
        .labels
        .stream
        .iter()
        .filter(|(name, _)| matches!(&**name, "job" | "site") || HOST_LABELS.contains(&&**name));
    let mut selector: Vec<Matcher> = source.map(|(name, value)| equal(name, value)).collect();
    let stages = vec![Stage::LabelFilter(LabelFilter::Text(equal(SERVICE_LABEL, &service)))];

    selector.push(streams_of(&[service], true));
    Some(LogExpr { selector, stages })
}

fn describes_unit(line: &LogLine) -> bool {
    let mut services = StreamServices::new(&Vec::from_iter(line.labels.stream.iter()));

    services.unit_of_line(&line.line, &Vec::from_iter(line.labels.metadata.iter())).is_some()
}
