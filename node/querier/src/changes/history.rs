//! Reads the time before the baseline, to learn what is ordinary and whether the baseline is stored at all.

use std::collections::BTreeSet;

use grapevine_logql::ast::{LogExpr, Matcher};
use grapevine_logql::parse::parse_log;
use grapevine_storage::index::{Day, TimeRange};

use super::counts::{Period, Subject};
use super::ranking::{Evidence, Lookup};
use super::{ChangeQuery, DAY, Run, counter};
use crate::LogQuery;
use crate::response::error::QueryError;
use crate::response::result::Value;
use crate::sites::labels::{FORWARDED_LABEL, SITE_LABEL};

/// The number of messages that are looked up. Each needs a query, and the others are judged by fewer periods.
const LOOKUPS_MAX: usize = 12;

impl Run<'_> {
    /// Counts the subjects in earlier periods, except in those that are not stored or lack more than the compared ones.
    pub(super) async fn add_history(
        &mut self,
        evidence: &mut Evidence,
        subjects: &[Subject],
    ) -> Result<(), QueryError> {
        for period in std::mem::take(&mut self.query.history) {
            if !evidence.needs_history() {
                break;
            }

            let (found, warnings) = self.read(period, subjects).await?;
            let tally = found.tables.tally;
            let is_stored =
                tally.counts[0].total() > 0 || self.has_lines(&self.query.log.selector, period).await?;

            if is_stored && warnings.iter().all(|warning| self.result.warnings.contains(warning)) {
                evidence.history.push(tally);
                self.result.history.push(period);
            }
        }
        self.look_up_new_messages(evidence).await
    }

    async fn look_up_new_messages(&self, evidence: &mut Evidence) -> Result<(), QueryError> {
        let ChangeQuery { log, baseline, lookback, .. } = &self.query;
        let messages = evidence.weak_new_messages();
        let Some(lookback) = lookback.filter(|_| !messages.is_empty()) else { return Ok(()) };

        let Some(oldest) = self.find_line(all_lines(&log.selector), lookback, true).await? else {
            return Ok(());
        };
        let periods = (lookback.end.saturating_sub(oldest) / baseline.length()).max(0) as usize;

        for at in messages.into_iter().take(LOOKUPS_MAX) {
            // The filters can make a query too long.
            let Ok(log) = parse_log(&evidence.candidates[at].subject.indexed_query(log)) else { continue };
            let line = self.find_line(log, lookback, false).await?;
            evidence.lookups.insert(at, line.map_or(Lookup::Absent { periods }, |_| Lookup::Found));
        }
        Ok(())
    }

    /// The timestamp of the first or the last line of a query.
    async fn find_line(
        &self,
        log: LogExpr,
        Period { start, end }: Period,
        forward: bool,
    ) -> Result<Option<i64>, QueryError> {
        let query = LogQuery { log, start, end, limit: 1, forward, interval: 0 };

        Ok(match self.querier.lines(&self.context(), query).await?.value {
            Value::Lines(lines) => lines.first().map(|line| line.timestamp),
            Value::Numbers(_) => None,
        })
    }

    async fn has_lines(&self, selector: &[Matcher], period: Period) -> Result<bool, QueryError> {
        Ok(self.find_line(all_lines(selector), period, false).await?.is_some())
    }

    /// Warns if the stored logs begin after the start of the baseline, as on a new node or after an eviction.
    pub(super) async fn check_baseline(&mut self) -> Result<(), QueryError> {
        let ChangeQuery { log, baseline, .. } = &self.query;
        // Days are evicted whole, so a line of the next day proves nothing.
        let last = (baseline.start + baseline.length() / 4).min(*Day::of(baseline.start).timestamps().end());
        let early = Period { start: baseline.start.saturating_sub(DAY).max(0), end: last.saturating_add(1) };

        let sources = match self.has_lines(&log.selector, early).await? {
            true => self.places_without_lines(early).await?,
            false => vec!["the selected streams".to_owned()],
        };

        self.warn(sources.iter().map(|source| {
            format!("the stored lines of {source} begin after the start of the baseline; they may seem new")
        }));
        Ok(())
    }

    /// On a hub, names the places that have lines in the selected period, but none in an earlier one.
    async fn places_without_lines(&self, earlier: Period) -> Result<Vec<String>, QueryError> {
        let ChangeQuery { log, selected, .. } = &self.query;
        if self.querier.targets(&self.context.tenants, std::slice::from_ref(&log.selector))?.is_empty() {
            return Ok(Vec::new());
        }

        let known = self.sites(earlier).await?;
        let sites = self.sites(*selected).await?;
        let mut places = Vec::from_iter(sites.difference(&known).map(|site| format!("site `{site}`")));

        let own = self.selector_without(SITE_LABEL);
        if self.has_lines(&own, *selected).await? && !self.has_lines(&own, earlier).await? {
            places.push("the hub".to_owned());
        }
        Ok(places)
    }

    /// The sites that store lines of a period. The hub's copies do not count, because they may be only a part.
    async fn sites(&self, period: Period) -> Result<BTreeSet<String>, QueryError> {
        let range = TimeRange { first: period.start, last: period.end - 1 };
        let originals = self.selector_without(FORWARDED_LABEL);

        Ok(self.querier.label_values(&self.context(), SITE_LABEL, &originals, range).await?.found)
    }

    /// Selects the query's streams that do not have a label.
    fn selector_without(&self, label: &str) -> Vec<Matcher> {
        self.query.log.selector.iter().cloned().chain([counter::equal(label, "")]).collect()
    }
}

fn all_lines(selector: &[Matcher]) -> LogExpr {
    LogExpr { selector: selector.to_vec(), stages: Vec::new() }
}
