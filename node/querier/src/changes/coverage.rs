//! Warns if the baseline is not stored, or if a node or a site cannot count it.

use std::collections::BTreeSet;

use grapevine_cluster::rpc::capabilities::{is_before_release_0_5, lacks_current_formats};
use grapevine_gossip::membership::State;
use grapevine_logql::ast::{LogExpr, Matcher};
use grapevine_storage::index::{Day, TimeRange};

use super::counts::Period;
use super::selection::equal;
use super::surroundings::DAY;
use super::{Kind, Row, Run};
use crate::response::error::QueryError;
use crate::sites::labels::{FORWARDED_LABEL, SITE_LABEL};

impl Run<'_> {
    /// A node without the subquery is reported as unreachable, which would mislead the operator. One of release 0.5.0 gives some
    /// lines another message, which could seem to be a change.
    pub(super) fn name_older_releases(&mut self, groups: &[Vec<Row>]) -> Result<(), QueryError> {
        if !self.report.warnings.is_empty() {
            self.warn_about(is_before_release_0_5, "runs a release that cannot count messages; upgrade it")?;
        }

        let may_differ = |row: &Row| row.kind == Kind::Message && row.value.contains([':', '"', '\'']);
        if groups.iter().flatten().any(may_differ) {
            self.warn_about(
                |version| lacks_current_formats(version) && !is_before_release_0_5(version),
                "runs a release that leaves the causes of errors out of messages; upgrade it",
            )?;
        }
        Ok(())
    }

    /// Warns about each site and node whose version passes a test.
    fn warn_about(&mut self, is_older: fn(&str) -> bool, text: &str) -> Result<(), QueryError> {
        let sites = self.querier.targets(&self.context.tenants, std::slice::from_ref(&self.log.selector))?;
        let sites = sites.iter().filter(|target| is_older(&target.links.version(&target.site)));
        let mut places = Vec::from_iter(sites.map(|target| format!("site `{}`", target.site)));

        if let Some(cluster) = self.querier.neighbours.get() {
            let view = cluster.view();
            let members = view.peers().values().filter(|peer| peer.profile.state != State::Left);
            let older = members.filter(|peer| is_older(&peer.profile.build));
            places.extend(older.map(|peer| format!("node `{}`", peer.id)));
        }

        self.warn(places.iter().map(|place| format!("{place} {text}")));
        Ok(())
    }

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
            format!("the stored lines of {source} begin after the start of the baseline; they may seem new")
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
