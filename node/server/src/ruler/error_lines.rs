//! Gives the alert about a new error its real line, and that about a failed unit the unit's last lines.

use std::sync::Arc;

use grapevine_logql::ast::{Expr, LabelFilter, LogExpr, MatchOp, Matcher, Stage};
use grapevine_logql::host_labels::HOST_LABELS;
use grapevine_logql::service::{SERVICE_LABEL, StreamServices};
use grapevine_querier::response::result::{LogLine, Value};
use grapevine_querier::{LogQuery, Querier, QueryContext};
use grapevine_ruler::evaluate::Alert;
use grapevine_ruler::new_errors::set_headline;
use grapevine_ruler::{SECOND, evidence};

use super::Ruler;

/// How far before its failure a unit's last lines are looked for, ns.
const LOOKBACK: i64 = 10 * 60 * SECOND;
/// The number of its lines beyond `rules.lines`. systemd writes some of its own before each failure.
const SYSTEMD_LINES: usize = 2;
/// The line with which systemd reports a failed unit has one of these texts.
const FAILURES: [&str; 2] = [": Failed with result '", " entered failed state."];

impl Ruler {
    /// Attaches the line of a query at a time (ns). If it is unavailable, the alert is sent without it.
    pub(super) async fn attach_lines(&self, tenant: &str, alert: &mut Alert, query: &str, at: i64) {
        let (Ok(Expr::Log(log)), 1..) = (Querier::parse(query), self.parts.config.lines) else { return };
        let context = QueryContext::of(&self.parts.limits, &[Arc::from(tenant)]);
        let querier = self.querier(&context);
        let read = async |log: LogExpr, start: i64, limit: usize| {
            let query =
                LogQuery { log, start, end: at.saturating_add(1), limit, forward: false, interval: 0 };

            match querier.lines(&context, query).await.map(|result| result.value) {
                Ok(Value::Lines(lines)) => lines,
                _ => Vec::new(),
            }
        };

        let Some(line) = read(log, at, 1).await.pop() else { return };
        let mut headline: String = querier.sentence(&context, line.clone()).await;

        let mut lines: Vec<LogLine> = Vec::new();
        if let Some(log) = lines_of_failed_unit(&line) {
            lines = read(log, at.saturating_sub(LOOKBACK), self.parts.config.lines + SYSTEMD_LINES).await;
        }
        if let Some(last) = lines.iter().find(|line| !describes_unit(line)) {
            headline += &format!(" Its last line: {}", querier.sentence(&context, last.clone()).await);
        }
        lines.extend(lines.is_empty().then_some(line));

        set_headline(alert, &headline);
        alert.proof.lines =
            lines.iter().rev().map(|line| evidence::line(line.timestamp, &line.line)).collect();
    }
}

/// If a line reports that a unit has failed, the query for that unit's lines from the same host and job.
fn lines_of_failed_unit(line: &LogLine) -> Option<LogExpr> {
    let labels: Vec<(&str, &str)> = pairs(&line.labels.stream);
    let mut services = StreamServices::new(&labels);
    let text = String::from_utf8_lossy(&line.line);
    if !describes_unit(line) || !FAILURES.iter().any(|failure| text.contains(failure)) {
        return None;
    }

    let equal = |name: &str, value: &str| Matcher {
        name: name.to_owned(),
        op: MatchOp::Equal,
        value: value.to_owned(),
    };
    let source =
        labels.iter().filter(|(name, _)| matches!(*name, "job" | "site") || HOST_LABELS.contains(name));
    let selector: Vec<Matcher> = source.map(|(name, value)| equal(name, value)).collect();
    let service: &str = services.of_line(&line.line, &pairs(&line.labels.metadata));
    let stages = vec![Stage::LabelFilter(LabelFilter::Text(equal(SERVICE_LABEL, service)))];

    (!selector.is_empty()).then_some(LogExpr { selector, stages })
}

fn describes_unit(line: &LogLine) -> bool {
    let mut services = StreamServices::new(&pairs(&line.labels.stream));

    services.unit_of_line(&line.line, &pairs(&line.labels.metadata)).is_some()
}

fn pairs(labels: &[(String, String)]) -> Vec<(&str, &str)> {
    labels.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect()
}
