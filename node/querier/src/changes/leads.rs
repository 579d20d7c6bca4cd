//! Finds the *leads* of an incident: messages that were logged for the first time shortly before a significant change.
//!
//! A cause precedes its spike, so it may lie before the selected period and outside the search, and it may be a single line
//! without a level. What qualifies it is that its service seldom logs anything new.

use std::collections::BTreeSet;

use grapevine_base::runtime::exec::Lane;
use grapevine_logql::ast::LogExpr;
use grapevine_logql::parse::parse_log;

use super::Run;
use super::by_host::Host;
use super::counts::{Counts, HISTORY_PERIODS_MAX, Period, Series, Timeline};
use super::difference::Finding;
use super::ranking::{Judged, Verdict};
use super::selection::Subject;
use super::services::{self, Family, Service};
use super::subquery::{Detail, Pass};
use super::surroundings::{DAY, DRIFT, HISTORY_LINES, HISTORY_MAX, HOUR, LEAD_TIME, MINUTE, SECOND};
use super::table::Table;
use super::vocabulary::Class;
use crate::response::error::QueryError;

/// Leads are searched at most so long before and after the most important change.
const REACH: i64 = 3 * HOUR;
/// With fewer stored logs, nearly every message would be a first-time one.
const HISTORY_MIN: i64 = 35 * MINUTE;
/// In a shorter history, many low-volume services have no lines. Such a service can only have a lead on a host that has changed.
const QUIET_HISTORY_MIN: i64 = 6 * HOUR;
/// The highest probability with which a service would have logged some first-time message so close to a change by chance.
const CHANCE_MAX: f64 = 0.15;
/// If a lead with at most this probability is found, the more doubtful ones are left out.
const CLEAR_CHANCE_MAX: f64 = 0.05;
/// The messages of a service that start within this time are one event, such as a restart.
const EVENT_LENGTH: i64 = 30 * SECOND;
/// An event with so many rare messages is a lead even if it has happened once before.
const SEQUENCE_MIN: usize = 3;
/// The maximum numbers of events, and of messages in each. Each message needs two small queries.
const EVENTS_MAX: usize = 4;
const EVENT_MESSAGES_MAX: usize = 3;

/// The changes that leads can precede.
struct Changes {
    /// The earliest and the latest time at which each may have begun.
    began: Vec<(i64, i64)>,
    /// The changes that have risen. Their messages have a row already.
    rises: Vec<Finding>,
    hosts: BTreeSet<Host>,
    selected: Period,
    /// The period in which leads are searched.
    window: Period,
    /// The length of the stored history before the window.
    history: i64,
}

/// Some first-time messages of one service.
struct Event {
    chance: f64,
    findings: Vec<Finding>,
}

impl Run<'_> {
    /// Adds the leads of the significant findings.
    pub(super) async fn add_leads(
        &mut self,
        judged: &mut Vec<Judged>,
        timeline: Timeline,
    ) -> Result<(), QueryError> {
        let Some(log) = self.surroundings.log.clone() else { return Ok(()) };
        let Some(mut changes) = Changes::of(judged, timeline.selected) else { return Ok(()) };
        let window: Period = changes.window;

        let Some(tables) = self.read_window(&log, &mut changes).await? else {
            self.report.is_truncated = true;
            return Ok(());
        };
        self.report.is_truncated |=
            tables.iter().flat_map(Table::sources).any(|(_, counts)| counts.lacks_messages);

        let is_short: bool = changes.history < HISTORY_MAX;
        let findings: Vec<Finding> =
            self.querier.env.exec.run(Lane::Scan, move || changes.leads(tables)).await;

        let mut leads = Vec::from_iter(findings.into_iter().map(Judged::lead));
        if is_short {
            self.set_daily_aside(&mut leads, &log, window).await?;
        }
        for lead in leads.into_iter().filter(|lead| lead.verdict == Verdict::Significant) {
            self.add_lead(lead, judged, &log, timeline).await?;
        }
        Ok(())
    }

    /// Reads the window and its history, and notes how long that is.
    async fn read_window(
        &mut self,
        log: &LogExpr,
        changes: &mut Changes,
    ) -> Result<Option<[Table; 3]>, QueryError> {
        let window: Period = changes.window;
        let Some(now) = self.read_optional(log.clone(), self.pass(window, Detail::Messages)).await? else {
            return Ok(None);
        };

        let affordable: f64 = window.length() as f64 * HISTORY_LINES as f64 / now.total().lines.max(1) as f64;
        let start: i64 = window.start.saturating_sub((affordable as i64).clamp(HOUR, HISTORY_MAX)).max(0);
        let period = Period { start, end: window.start };
        let pass = Pass { buckets: HISTORY_PERIODS_MAX, ..self.pass(period, Detail::Messages) };
        let Some(history) = self.read_optional(log.clone(), pass).await? else { return Ok(None) };

        let total: Counts = history.total();
        let first: i64 = if total.bucket(0) > 0 { period.start } else { total.first };
        changes.history = if total.lines > 0 { period.end.saturating_sub(first) } else { 0 };
        Ok(Some([now, Table::default(), history]))
    }

    /// Counts the lines of a lead in both periods. It replaces the findings that describe the same lines less well.
    async fn add_lead(
        &mut self,
        mut lead: Judged,
        judged: &mut Vec<Judged>,
        log: &LogExpr,
        timeline: Timeline,
    ) -> Result<(), QueryError> {
        let is_shown =
            |one: &&mut Judged| one.verdict == Verdict::Significant && one.finding.series.is_rise();
        if let Some(known) = judged.iter_mut().filter(is_shown).find(|one| one.finding.covers(&lead.finding))
        {
            known.began = known.began.min(lead.began);
            return Ok(());
        }

        let Finding { scope, subject, series, .. } = &mut lead.finding;
        let Ok(query) = parse_log(&subject.query(scope, log)) else { return Ok(()) };
        for (counts, period) in
            [(&mut series.selected, timeline.selected), (&mut series.baseline, timeline.baseline)]
        {
            let Some(table) = self.read_optional(query.clone(), self.pass(period, Detail::Lines)).await?
            else {
                self.report.is_truncated = true;
                return Ok(());
            };
            *counts = table.total();
        }

        // A source that has logged nothing but a lead has not fallen silent.
        let is_end = |Finding { scope, subject, series, .. }: &Finding| {
            *subject == Subject::Source
                && series.is_gone()
                && series.baseline.first >= lead.began.0
                && series.baseline.last - lead.began.0 <= EVENT_LENGTH
                && scope.overlaps(&lead.finding.scope)
        };
        judged.retain(|one| one.is_lead || !one.finding.covers(&lead.finding) && !is_end(&one.finding));
        judged.push(lead);
        Ok(())
    }
}

impl Changes {
    fn of(judged: &[Judged], selected: Period) -> Option<Self> {
        let significant = || {
            judged
                .iter()
                .filter(|one| one.verdict == Verdict::Significant && one.finding.class > Class::Probe)
        };
        let main: i64 = significant().max_by(|one, other| one.weight.total_cmp(&other.weight))?.began.1;
        let began = significant().map(|one| one.began).filter(|began| began.1.abs_diff(main) <= REACH as u64);
        let began = Vec::from_iter(BTreeSet::from_iter(began));

        let first: i64 = began.first()?.0;
        let start: i64 = if first - selected.start <= LEAD_TIME { selected.start } else { first };
        let end: i64 = began.iter().map(|began| began.1).max()?.saturating_add(1).min(selected.end);
        let window = Period { start: start.saturating_sub(LEAD_TIME - 1).max(0), end };

        let rises =
            significant().map(|one| &one.finding).filter(|one| one.series.is_rise()).cloned().collect();

        let hosts = significant().flat_map(|one| &one.finding.scope.hosts).filter(|host| !host.is_empty());

        Some(Changes { began, rises, hosts: hosts.cloned().collect(), selected, window, history: 0 })
    }

    /// The time from a line to the next change, if the line can be its lead.
    fn gap(&self, time: i64) -> Option<i64> {
        let later = self.began.iter().filter(|began| time <= began.1);
        let gap: i64 = later.map(|began| (began.0 - time).max(0)).min()?;

        (gap <= LEAD_TIME || time < self.selected.start).then_some(gap)
    }

    /// The first messages of the events that are least likely to be chance. Their selected lines are those of the window.
    fn leads(&self, tables: [Table; 3]) -> Vec<Finding> {
        if self.history < HISTORY_MIN {
            return Vec::new();
        }

        // A message that the history had no room for is not known to be new.
        let lacking = tables[2].sources().filter(|(_, counts)| counts.lacks_messages);
        let lacking = BTreeSet::from_iter(lacking.map(|(source, _)| source.service.name.clone()));

        let has_row = |finding: &Finding| self.rises.iter().any(|rise| rise.covers(finding));
        let mut events: Vec<Event> = Vec::new();
        let mut early: Vec<Finding> = Vec::new();
        let mut has_clear_lead: bool = false;

        for service in services::join(tables).filter(|one| !lacking.contains(&one.scope.service)) {
            for event in self.events(&service) {
                has_clear_lead |= event.chance <= CLEAR_CHANCE_MAX && event.findings[0].class == Class::Plain;

                if !event.findings.iter().all(has_row) {
                    events.push(event);
                } else if event.findings[0].series.selected.first < self.selected.start {
                    // It only moves the start of its row.
                    early.extend(event.findings);
                }
            }

            events.sort_by(|one, other| one.chance.total_cmp(&other.chance));
            events.truncate(EVENTS_MAX);
        }

        events.retain(|event| !has_clear_lead || event.chance <= CLEAR_CHANCE_MAX);
        events.into_iter().flat_map(|event| event.findings).chain(early).collect()
    }

    fn events(&self, service: &Service) -> Vec<Event> {
        let is_credible =
            |(host, series): (&Host, &Series)| series.history.lines > 0 || self.hosts.contains(host);
        if self.history < QUIET_HISTORY_MIN && !service.totals.iter().any(is_credible) {
            return Vec::new();
        }

        let mut novel_times: BTreeSet<i64> = BTreeSet::new();
        let mut rare: Vec<(i64, bool, Vec<&str>)> = Vec::new();

        for members in service.families() {
            let Series { selected, history, .. } = service.total(&members);
            let was_once: bool = history.lines > 0 && history.last - history.first <= LEAD_TIME;
            let has_ended: bool = history.last < self.window.start - LEAD_TIME;
            let was_yesterday: bool =
                selected.first.abs_diff(history.first.saturating_add(DAY)) <= DRIFT as u64;

            if was_once && selected.lines == 0 {
                novel_times.insert(history.first / EVENT_LENGTH);
            }
            if selected.lines > 0 && (history.lines == 0 || was_once && has_ended && !was_yesterday) {
                rare.push((selected.first, history.lines == 0, members));
            }
        }
        rare.sort();

        let rate: f64 = (novel_times.len() as f64 + 0.25) / self.history as f64;
        let event = |messages: &[(i64, bool, Vec<&str>)]| {
            let is_sequence: bool = messages.iter().filter(|(_, is_new, _)| !is_new).count() >= SEQUENCE_MIN;
            let chance = |time: i64| Some(rate * (self.gap(time)? + SECOND) as f64);
            let mut messages = messages
                .iter()
                .filter(|(_, is_new, _)| *is_new || is_sequence)
                .filter_map(|(time, _, members)| Some((chance(*time).filter(|p| *p <= CHANCE_MAX)?, members)))
                .map(|(chance, members)| (chance, finding(service, &service.family(members))))
                .filter(|(_, finding)| finding.class > Class::Probe);

            // The many messages of a restart must not bury the reason why it failed.
            let (chance, first) = messages.next()?;
            let mut others: Vec<Finding> = Vec::new();
            for (_, finding) in messages {
                others.push(finding);
                others.sort_by_key(|finding| finding.class != Class::Error);
                others.truncate(EVENT_MESSAGES_MAX - 1);
            }
            Some(Event { chance, findings: [first].into_iter().chain(others).collect() })
        };
        rare.chunk_by(|one, next| next.0 - one.0 <= EVENT_LENGTH).filter_map(event).collect()
    }
}

fn finding(service: &Service, family: &Family<'_>) -> Finding {
    let scope = service.scope.on_all_hosts(&family.hosts, Series::is_present);
    let template: String = family.template(&scope);
    let class = Class::of_message(&template, &family.total.selected);
    let series = Series { selected: family.total.selected.clone(), ..Series::default() };

    Finding::new(scope, Subject::Message(template), series, class)
}
