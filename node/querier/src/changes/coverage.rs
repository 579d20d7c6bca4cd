//! Warns if the baseline is not stored.

use std::collections::BTreeSet;

use grapevine_logql::ast::{LogExpr, Matcher};
use grapevine_storage::index::{Day, TimeRange};

use super::Run;
use super::counts::Period;
use super::selection::equal;
use super::surroundings::DAY;
use crate::response::error::QueryError;
use crate::response::warnings::Warning;
use crate::view::labels::{FORWARDED_LABEL, SITE_LABEL};

impl Run<'_> {
    async fn has_lines(&self, selector: &[Matcher], period: Period) -> Result<bool, QueryError> {
        Ok(self.last_line(all_lines(selector), period).await?.is_some())
    }

    /// Warns if the stored logs begin after the start of the baseline, as on a new node or after an eviction.
    pub(super) async fn check_baseline(
        &mut self,
        selected: Period,
        baseline: Period,
    ) -> Result<(), QueryError> {
        // Days are evicted whole, so a line of the next day proves nothing.
        let last = (baseline.start + baseline.length() / 4).min(*Day::of(baseline.start).timestamps().end());
        let early = Period { start: baseline.start.saturating_sub(DAY).max(0), end: last.saturating_add(1) };

        let sources = match self.has_lines(&self.log.selector, early).await? {
            true => self.places_without_lines(selected, early).await?,
            false => vec!["the selected streams".to_owned()],
        };

        self.warn(sources.iter().map(|source| {
            Warning::incomplete(format!(
                "the stored lines of {source} begin after the start of the baseline; they may seem new"
            ))
        }));
        Ok(())
    }

    /// On a hub, names the places that have lines in the selected period, but none in an earlier one.
    async fn places_without_lines(
        &self,
        selected: Period,
        earlier: Period,
    ) -> Result<Vec<String>, QueryError> {
        if self.querier.targets(&self.context.tenants, std::slice::from_ref(&self.log.selector))?.is_empty() {
            return Ok(Vec::new());
        }

        let known = self.sites(earlier).await?;
        let sites = self.sites(selected).await?;
        let mut places = Vec::from_iter(sites.difference(&known).map(|site| format!("site `{site}`")));

        let own = self.selector_without(SITE_LABEL);
        if self.has_lines(&own, selected).await? && !self.has_lines(&own, earlier).await? {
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
        self.log.selector.iter().cloned().chain([equal(label, "")]).collect()
    }
}

fn all_lines(selector: &[Matcher]) -> LogExpr {
    LogExpr { selector: selector.to_vec(), stages: Vec::new() }
}
