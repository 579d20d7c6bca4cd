//! Finds the text of an alert that no remaining line has.
//!
//! Only alerts whose time and streams a request may cover are examined, and only if their lines were still stored.
//! Queries hide the lines of a request, so it does not matter whether the packs have been rewritten yet.

use std::collections::BTreeSet;
use std::sync::Arc;

use anyhow::Result;
use grapevine_ingest::deletes::{DeleteRequest, Deletes};
use grapevine_logql::ast::{Expr, LabelFilter, LogExpr, MatchOp, Matcher, RangeOp, SampleExpr, Stage};
use grapevine_logql::parse::{parse, parse_any_log};
use grapevine_logql::search::SEARCH_LABEL;
use grapevine_logql::selector::Selector;
use grapevine_querier::changes::Period;
use grapevine_querier::errors::HISTORY;
use grapevine_querier::response::result::{LogLine, Value};
use grapevine_querier::{LogQuery, QueryContext};
use grapevine_ruler::evaluate::{Alert, Phase};
use grapevine_ruler::history::Record;
use grapevine_ruler::new_errors::{is_new_error, is_summary, set_headline};
use grapevine_ruler::state::{COMPLAINT, Health};
use grapevine_ruler::{Labels, evidence, fingerprint, late};
use grapevine_storage::stream::Labels as StreamLabels;
use tokio::time::Instant;

use super::{INCOMPLETE_WAIT, Progress};
use crate::metadata::rules::erasure::{DeletedText, PLACEHOLDER};
use crate::ruler::Ruler;
use crate::ruler::problems::Survey;
use crate::ruler::stream_checks::parts;

/// The number of queries in one round after which further alerts wait for the next. It limits how long other maintenance waits.
const QUERIES_PER_ROUND: usize = 2000;
/// The number of lines with one timestamp among which an attached line is looked for.
const SAME_TIME_MAX: usize = 5000;

/// The remaining lines cannot be searched now.
struct Postponed;

/// Searches the remaining lines for one request, in one round.
pub(super) struct Sources<'a> {
    ruler: &'a Ruler,
    deletes: &'a Deletes,
    request: &'a DeleteRequest,
    selector: Vec<Matcher>,
    /// The labels of the alert that is being examined.
    labels: Labels,
    /// Earlier lines are gone for another reason than the request, ns.
    pub(super) evicted_until: i64,
    /// The fingerprints of the alerts that have had a sample since the lines were hidden.
    sampled: BTreeSet<u64>,
    progress: Progress,
    queries: usize,
    is_complete: bool,
}

/// How the labels of an alert were made.
#[derive(Default)]
struct Origin {
    /// The queries whose lines the alert may have counted.
    logs: Vec<LogExpr>,
    /// How far before an evaluation those lines can be, ns.
    lookback: i64,
    /// The labels that came directly from the lines.
    values: Labels,
    /// The names of the labels that templates and `label_replace` have made from them.
    derived: BTreeSet<String>,
}

impl<'a> Sources<'a> {
    pub(super) fn new(
        ruler: &'a Ruler,
        deletes: &'a Deletes,
        request: &'a DeleteRequest,
        progress: Progress,
    ) -> Result<Self> {
        let sampled: BTreeSet<u64> = ruler.alerts().look(|facts| {
            let states = facts.groups().filter(|([tenant, ..], _)| *tenant == request.tenant);
            let rules = states.flat_map(|(_, state)| &state.rules);
            let current =
                rules.filter(|rule| rule.health == Health::Good && rule.evaluated_at > request.created_at);
            let has_sample = |alert: &&Alert| {
                alert.phase != Phase::Resolved && alert.kept_since == 0 && alert.late_at == 0
            };

            current.flat_map(|rule| rule.alerts.values()).filter(has_sample).map(Alert::fingerprint).collect()
        });
        let selector: Vec<Matcher> = parse_any_log(&request.query)?.selector;

        let (labels, evicted_until) = (Labels::new(), i64::MIN);
        Ok(Sources {
            ruler,
            deletes,
            request,
            selector,
            labels,
            evicted_until,
            sampled,
            progress,
            queries: 0,
            is_complete: true,
        })
    }

    /// Whether no alert has been left for a later round.
    pub(super) fn is_complete(&self) -> bool {
        self.is_complete
    }

    pub(super) fn into_progress(self) -> Progress {
        self.progress
    }

    /// The deleted text of an alert, which is that of `record` if it has ended.
    pub(super) async fn deleted_text(
        &mut self,
        alert: &Alert,
        record: Option<&Record>,
    ) -> Option<DeletedText> {
        let lines = Vec::from_iter(alert.proof.lines.iter().map(|line| (line.at, &line.text)));
        let content: u64 = fingerprint(&(&alert.labels, &alert.annotations, alert.active_at, lines));
        if self.progress.intact.contains(&content) || alert.labels.values().any(|value| value == PLACEHOLDER)
        {
            return None;
        }

        let before: usize = self.queries;
        self.labels.clone_from(&alert.labels);
        match Box::pin(self.examine(alert, record)).await {
            Ok(text) if !text.is_empty() => return Some(text),
            Ok(_) => self.progress.intact.extend((self.queries > before).then_some(content)),
            Err(Postponed) => self.is_complete = false,
        }
        None
    }

    async fn examine(&mut self, alert: &Alert, record: Option<&Record>) -> Result<DeletedText, Postponed> {
        let mut text = DeletedText::default();
        let log: Option<LogExpr> = parse_any_log(&alert.proof.query).ok();

        match &log {
            Some(log) if is_new_error(alert) && alert.annotations.contains_key("mute_service") => {
                self.examine_error(alert, log, &mut text).await?;
            }
            // A summary quotes lines that no query can find again. Those of failed units can be a month old.
            None if is_summary(alert) && alert.proof.to != 0 => {
                let is_covered: bool = self.request.start < alert.proof.to
                    && self.request.end >= alert.proof.from.saturating_sub(HISTORY)
                    && alert.active_at <= self.request.created_at;
                let is_kept: bool =
                    alert.annotations.get("description").is_some_and(|text| text != PLACEHOLDER);

                text.annotations.extend(
                    (is_covered && is_kept).then(|| ("description".to_owned(), PLACEHOLDER.to_owned())),
                );
            }
            _ => text.labels = self.deleted_labels(alert, self.origin(alert, log.clone(), record)).await?,
        }
        if let Some(log) = log.filter(|_| record.is_none() && text.labels.is_empty()) {
            text.lines = self.deleted_lines(alert, &log).await?;
        }

        // The error of a pipeline quotes the labels of a line, and no query can find that line again.
        let is_quoting = |reason: &String| reason.contains("pipeline error");
        if alert.labels.get("alertname").is_some_and(|name| name == COMPLAINT)
            && alert.annotations.get("reason").is_some_and(is_quoting)
            && (self.request.start..=self.request.created_at).contains(&alert.active_at)
        {
            text.annotations.insert("reason".to_owned(), PLACEHOLDER.to_owned());
        }
        Ok(text)
    }

    /// The times of the attached lines that are gone.
    async fn deleted_lines(&mut self, alert: &Alert, log: &LogExpr) -> Result<BTreeSet<i64>, Postponed> {
        // The last lines of a failed unit are not among the lines of its alert's query.
        let any_service =
            Matcher { name: "service_name".to_owned(), op: MatchOp::NotEqual, value: String::new() };
        let wider = is_new_error(alert).then(|| LogExpr { selector: vec![any_service], stages: Vec::new() });
        let logs: Vec<&LogExpr> = wider.iter().chain([log]).collect();
        let mut deleted: BTreeSet<i64> = BTreeSet::new();

        for line in &alert.proof.lines {
            let range: (i64, i64) = (line.at, line.at.saturating_add(1));
            if !logs.iter().any(|log| self.may_cover(log, range)) {
                continue;
            }

            let is_same = |found: &LogLine| evidence::line(found.timestamp, &found.line) == *line;
            if !self
                .has_line(logs.iter().rev().copied().cloned().collect(), range, SAME_TIME_MAX, &is_same)
                .await?
            {
                deleted.insert(line.at);
            }
        }
        Ok(deleted)
    }

    /// `NewError` has one message in a label and others in a list, and quotes a line in its headline.
    async fn examine_error(
        &mut self,
        alert: &Alert,
        log: &LogExpr,
        text: &mut DeletedText,
    ) -> Result<(), Postponed> {
        let range: (i64, i64) = (alert.proof.from, alert.proof.to);
        let may_be_covered: bool = self.may_cover(log, range);

        let message: Option<&String> = alert.labels.get("message");

        // Releases up to 0.7.0 have also stored alerts with a list and without a cause.
        let name: &str = if message.is_some() { "errors" } else { "description" };
        if let Some(list) = alert.annotations.get(name).filter(|_| may_be_covered) {
            let mut kept: Vec<&str> = Vec::new();
            for message in list.lines() {
                let remains: bool =
                    message != PLACEHOLDER && self.has_any(vec![with_message(log, message)], range).await?;
                kept.push(if remains { message } else { PLACEHOLDER });
            }

            let kept: String = kept.join("\n");
            text.annotations.extend((kept != *list).then(|| (name.to_owned(), kept)));
        }
        let Some(message) = message else { return Ok(()) };

        // A query that is too long for a link is replaced with that of the service.
        let own: LogExpr =
            if alert.proof.query.contains("log_pattern=") { log.clone() } else { with_message(log, message) };
        if may_be_covered && !self.has_any(vec![own.clone()], range).await? {
            text.labels.insert("message".to_owned());
            return Ok(());
        }

        let is_in_range = |at: &i64| (self.request.start..=self.request.end).contains(at);
        let times = || alert.proof.lines.iter().map(|line| line.at);
        if let Some(at) = times()
            .max()
            .filter(|_| times().any(|at| is_in_range(&at)) && (may_be_covered || times().count() > 1))
        {
            self.count_query()?;
            let mut again: Alert = alert.clone();
            let period = Period { start: alert.proof.from, end: at.saturating_add(1) };
            let described =
                Box::pin(Survey::new(self.ruler, &self.request.tenant, 0).describe(own, period)).await;
            set_headline(&mut again, described.as_ref().map_or(message, |(headline, _)| headline));

            let headline = again.annotations.remove_entry("summary");
            text.annotations.extend(headline.filter(|(name, new)| alert.annotations.get(name) != Some(new)));
        }
        Ok(())
    }

    /// The names of the labels whose values no remaining line has, and of those that may have been made from them.
    async fn deleted_labels(&mut self, alert: &Alert, origin: Origin) -> Result<BTreeSet<String>, Postponed> {
        let Origin { logs, lookback, values, derived } = origin;
        let end: i64 =
            if alert.resolved_at == 0 { self.ruler.parts.env.clock.now() } else { alert.resolved_at };
        let mut range: (i64, i64) = (alert.active_at.saturating_sub(lookback), end.saturating_add(1));
        if !alert.proof.query.is_empty() {
            range = (range.0.min(alert.proof.from), range.1.max(alert.proof.to));
        }

        // An alert resolves when its lines leave the window. If those are all evicted, no request has deleted them.
        let last_line: i64 =
            if alert.resolved_at == 0 { end } else { end.saturating_sub(lookback).max(alert.proof.to) };
        let is_covered = |log: &LogExpr| self.may_cover(log, range) && self.stored_from(log) <= last_line;

        let mut deleted: BTreeSet<String> = BTreeSet::new();
        if self.sampled.contains(&alert.fingerprint()) || !logs.iter().any(is_covered) {
            return Ok(deleted);
        }

        for (name, value) in &values {
            // The author of the rule has written such a value.
            let is_given = |matcher: &Matcher| {
                matcher.op == MatchOp::Equal && (&matcher.name, &matcher.value) == (name, value)
            };
            if logs.iter().flat_map(|log| &log.selector).any(is_given)
                || self.has_any(logs.iter().map(|log| with_filter(log, name, value)).collect(), range).await?
            {
                continue;
            }

            let quoting =
                alert.labels.iter().filter(|(name, text)| *name != "alertname" && text.contains(value));
            deleted.extend(quoting.map(|(name, _)| name).chain([name]).chain(&derived).cloned());
        }
        Ok(deleted)
    }

    /// The query for an alert's lines ends with a filter for each label of its series. Without one, only its rule can tell.
    fn origin(&self, alert: &Alert, log: Option<LogExpr>, record: Option<&Record>) -> Origin {
        let (tenant, rules) = (&self.request.tenant, &self.ruler.parts.rules);
        let mut origin = Origin::default();
        let mut given: BTreeSet<String> = self.ruler.external_labels(tenant).into_keys().collect();
        given.extend(["alertname", late::LABEL].map(str::to_owned));

        let groups = rules.known();
        let own = groups
            .iter()
            .filter(|(name, _)| name.tenant == *tenant)
            .filter_map(|(_, kept)| kept.group.as_ref());
        for group in own {
            for rule in group.rules.iter().filter(|rule| alert.labels.get("alertname") == Some(&rule.alert)) {
                for (name, template) in group.labels.iter().chain(&rule.labels) {
                    given.insert(name.clone());
                    origin.derived.extend(template.contains("{{").then(|| name.clone()));
                }
                if let Ok(expr) = rules.parse(tenant, &rule.expr) {
                    origin.add_expr(&expr, group.query_offset.unwrap_or(0));
                }
            }
        }

        let has_rule: bool = !origin.logs.is_empty();
        let recorded: &str = record.and_then(|record| record.expr.as_deref()).unwrap_or_default();
        if let Ok(expr) = parse(recorded) {
            origin.add_expr(&expr, 0);
        }

        if let Some(mut log) = log {
            while let Some(Stage::LabelFilter(LabelFilter::Text(Matcher { name, op: MatchOp::Equal, value }))) =
                log.stages.last()
                && alert.labels.contains_key(name)
            {
                origin.values.insert(name.clone(), value.clone());
                log.stages.pop();
            }
            origin.lookback = origin.lookback.max(alert.proof.to.saturating_sub(alert.proof.from));
            origin.logs.insert(0, log);
        } else {
            origin.values.clone_from(&alert.labels);
            origin.values.retain(|name, _| {
                !given.contains(name)
                    && !origin.derived.contains(name)
                    && (has_rule || recorded.contains(name))
            });
        }
        origin
    }

    /// Whether the request may delete lines of a query between a start and an exclusive end.
    fn may_cover(&self, log: &LogExpr, (start, end): (i64, i64)) -> bool {
        let start: i64 = start.max(self.stored_from(log));

        start <= self.request.end
            && self.request.start.max(start) < end
            && !excludes(&self.selector, &log.selector)
            && !excludes(&log.selector, &self.selector)
    }

    /// The time from which the lines of the alert's query were still stored when the request was created, ns.
    fn stored_from(&self, log: &LogExpr) -> i64 {
        let mut known: Labels = self.labels.clone();
        let required = log.selector.iter().filter(|matcher| matcher.op == MatchOp::Equal);
        known.extend(required.map(|matcher| (matcher.name.clone(), matcher.value.clone())));

        let DeleteRequest { tenant, created_at, .. } = self.request;
        let kept = self.deletes.retention().oldest_kept(tenant, &StreamLabels::new(known), *created_at);
        kept.unwrap_or(i64::MIN).max(self.evicted_until)
    }

    async fn has_any(&mut self, logs: Vec<LogExpr>, range: (i64, i64)) -> Result<bool, Postponed> {
        self.has_line(logs, range, 1, &|_| true).await
    }

    /// Whether a wanted line is among the newest `limit` ones of any of the queries.
    async fn has_line(
        &mut self,
        logs: Vec<LogExpr>,
        (start, end): (i64, i64),
        limit: usize,
        is_wanted: &(dyn Fn(&LogLine) -> bool + Sync),
    ) -> Result<bool, Postponed> {
        let context = QueryContext::of(&self.ruler.parts.limits, &[Arc::from(self.request.tenant.as_str())]);
        let mut is_partial: bool = false;

        for log in logs {
            self.count_query()?;
            let querier = self.ruler.querier(&context);
            let query = LogQuery { log, start, end, limit, forward: false, interval: 0 };

            match Box::pin(querier.lines(&context, query)).await {
                Ok(result) if matches!(&result.value, Value::Lines(lines) if lines.iter().any(is_wanted)) => {
                    return Ok(true);
                }
                Ok(result) => is_partial |= result.warnings.iter().any(|warning| !warning.is_advisory()),
                Err(_) => is_partial = true,
            }
        }

        // Queries stop warning about an absent node after a while. The request cannot finish without that node anyway.
        let is_node_absent: bool = self.ruler.parts.placements.as_ref().is_some_and(|placements| {
            let placement = placements.now();
            !placement.ring().members().iter().all(|member| placement.is_live(&member.id))
        });
        if is_node_absent
            || is_partial
                && self.progress.incomplete_since.get_or_insert_with(Instant::now).elapsed() < INCOMPLETE_WAIT
        {
            return Err(Postponed);
        }
        Ok(false)
    }

    fn count_query(&mut self) -> Result<(), Postponed> {
        self.queries += 1;

        if self.queries > QUERIES_PER_ROUND { Err(Postponed) } else { Ok(()) }
    }
}

impl Origin {
    /// `offset` is the `query_offset` of the rule's group, ns.
    fn add_expr(&mut self, expr: &Expr, offset: i64) {
        for part in parts(expr) {
            match part {
                SampleExpr::Range(leaf) if leaf.op != RangeOp::AbsentOverTime => {
                    let lookback: i64 =
                        leaf.range.interval.saturating_add(leaf.range.offset).saturating_add(offset);
                    self.lookback = self.lookback.max(lookback);
                    self.logs.extend((!self.logs.contains(&leaf.range.log)).then(|| leaf.range.log.clone()));
                }
                SampleExpr::LabelReplace(replace) => drop(self.derived.insert(replace.dst.clone())),
                _ => {}
            }
        }
    }
}

/// Whether one selector requires a value that the other rejects.
fn excludes(one: &[Matcher], other: &[Matcher]) -> bool {
    one.iter().filter(|required| required.op == MatchOp::Equal).any(|required| {
        let same_name = Vec::from_iter(other.iter().filter(|matcher| matcher.name == required.name).cloned());

        Selector::compile(&same_name)
            .is_ok_and(|selector| !selector.matches(&[(&required.name, &required.value)]))
    })
}

fn with_filter(log: &LogExpr, name: &str, value: &str) -> LogExpr {
    let matcher = Matcher { name: name.to_owned(), op: MatchOp::Equal, value: value.to_owned() };
    let mut log: LogExpr = log.clone();

    log.stages.push(Stage::LabelFilter(LabelFilter::Text(matcher)));
    log
}

fn with_message(log: &LogExpr, message: &str) -> LogExpr {
    // In a phrase, a backslash is doubled only before a quote.
    let parts = message.split('"').map(|part| [part, &part[part.trim_end_matches('\\').len()..]].concat());
    let phrase: String = Vec::from_iter(parts).join("\\\"");

    with_filter(log, SEARCH_LABEL, &format!("log_pattern=\"{phrase}\""))
}
