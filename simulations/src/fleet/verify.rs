//! Queries the hub, and checks the lines, the warnings and the response time of each query.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use futures_util::future::{ready, try_join_all};
use futures_util::stream::{self, StreamExt};
use tokio::time::sleep;

use super::query::{Kind, Query, Response, SECOND};
use super::{Fleet, REQUEST_TIMEOUT, Site};
use crate::client::Phase;
use crate::det;
use crate::invariant::Invariant::{
    Availability, Completeness, Forwarding, JustifiedWarnings, MetricResults, NoInventedLines, QueryLatency,
};
use crate::net::{Outage, Weather};
use crate::timeline::{self, Mark};

/// The limit of the queries that read all lines of a site.
const PAGE_LINES: usize = 1000;
/// Maximum number of random queries in flight.
const QUERIES_MAX: usize = 32;
/// For this long after a fault at the hub, its queries may be slow or fail.
const HUB_RECOVERY: Duration = Duration::from_secs(30);
/// The time that a hub may take for its own part of a query, in multiples of the latency of its links and chunk store.
const HUB_LATENCIES_MAX: u32 = 40;

impl Fleet {
    /// Sends random queries until the faults end.
    pub(crate) async fn query_randomly(&self) {
        let Ok(interval) = Duration::try_from_secs_f64(1.0 / self.scenario.workload.queries_per_second)
        else {
            return;
        };
        let ticks = stream::repeat(interval.min(self.scenario.length)).then(sleep);
        let ticks = ticks.take_while(|()| ready(self.clients.phase() == Phase::Faults));
        ticks
            .for_each_concurrent(QUERIES_MAX, |()| async { drop(self.query(&self.random_query()).await) })
            .await;
    }

    fn random_query(&self) -> Query {
        let kind = self.any_of(&[Kind::Lines(20), Kind::Lines(200), Kind::Count, Kind::Bytes]);
        let mut query = self.query_of(kind, self.sites.get(self.below(2 * self.sites.len() as u64) as usize));
        (query.only_copies, query.only_errors) = (self.below(4) == 0, self.below(3) == 0);
        if self.below(2) == 0 {
            query.time.end -= self.below(30) as i64 * SECOND;
            query.time.start = query.time.end - (1 + self.below(60) as i64) * SECOND;
        }
        query
    }

    /// A query for all lines so far, of one site or of all.
    pub(super) fn query_of(&self, kind: Kind, site: Option<&Site>) -> Query {
        let now = self.clients.true_time();
        let oldest = |site: &Site| site.model.borrow().lines.iter().map(|line| line.entry.timestamp).min();
        let start = site.map_or_else(|| self.sites.iter().filter_map(oldest).min(), oldest).unwrap_or(now);
        let time = start / SECOND * SECOND..(now / SECOND + 1) * SECOND;
        Query {
            kind,
            site: site.map(|site| site.plan.name.clone()),
            only_copies: false,
            only_errors: false,
            time,
        }
    }

    /// Waits until the hub has a copy of every line that matches a rule.
    pub(crate) async fn await_copies(&self) -> Result<()> {
        try_join_all(self.sites.iter().map(|site| self.await_copies_of(site))).await.map(drop)
    }

    async fn await_copies_of(&self, site: &Site) -> Result<()> {
        let (name, model) = (&site.plan.name, &site.model);
        let copies = |kind: Kind| Query { only_copies: true, ..self.query_of(kind, Some(site)) };
        let check = async || {
            // Counting is cheaper than reading the lines.
            let count: u64 = self.query(&copies(Kind::Count)).await?.values.values().sum();
            let expected = model.borrow().copies() + model.borrow().backlog().count() as u64;
            ensure!(count >= expected, "{Forwarding} the hub has {count} of {expected} lines");
            self.read_pages(copies(Kind::Lines(PAGE_LINES))).await?;
            if let Some(line) = model.borrow().backlog().next() {
                bail!("{Forwarding} the hub lacks {line:?}");
            }
            Ok(())
        };
        self.eventually(&format!("site `{name}` forwards its lines"), check).await
    }

    /// Reads and counts all lines. Nothing is being pushed or forwarded, so both must agree exactly.
    pub(crate) async fn check_all(&self) -> Result<()> {
        let counts = self.complete_result(&self.query_of(Kind::Count, None)).await?.values;
        let pages =
            self.sites.iter().map(|site| self.read_pages(self.query_of(Kind::Lines(PAGE_LINES), Some(site))));
        for (site, lines) in self.scenario.sites.iter().zip(try_join_all(pages).await?) {
            let count = counts.get(&site.name).copied().unwrap_or(0);
            ensure!(
                count == lines,
                "{MetricResults} site `{}`: counted {count} lines, but log queries return {lines}",
                site.name
            );
        }
        Ok(())
    }

    /// Repeats a log query until it has returned all its lines, and returns their number.
    async fn read_pages(&self, mut query: Query) -> Result<u64> {
        let mut lines: BTreeSet<String> = BTreeSet::new();
        loop {
            let page = self.complete_result(&query).await?;
            let cutoff = page.cutoff(&query);
            lines.extend(page.lines.into_values().flatten().map(|(_, entry)| entry.line));
            let Some(cutoff) = cutoff else { return Ok(lines.len() as u64) };
            ensure!(cutoff + 1 < query.time.end, "{PAGE_LINES} lines have the same timestamp");
            query.time.end = cutoff + 1;
        }
    }

    /// Repeats a query until it warns only of the sites whose link has failed.
    pub(super) async fn complete_result(&self, query: &Query) -> Result<Response> {
        let attempt = async || {
            let response = self.query(query).await?;
            let mut online = self.sites.iter().filter(|site| site.link.get().0.is_none());
            if let Some(warning) =
                online.find_map(|site| response.warning_about(&site.plan.name)).or(response.hub_warning())
            {
                bail!("{warning}");
            }
            Ok(response)
        };
        self.eventually(&format!("a complete result of `{}`", query.logql()), attempt).await
    }

    /// Sends a query to any node of the hub, and reports the invariants that the response violates.
    async fn query(&self, query: &Query) -> Result<Response> {
        let (node, began) = (self.any_of(&self.hub), det::elapsed());
        let timeout = self.hub_configs[node].limits.query_timeout.0 + REQUEST_TIMEOUT;
        let body = self.request(node, "GET", &query.target(), &[], timeout).await;
        let response = body.and_then(|body| Response::parse(&body));
        let subject =
            format!("`{}`, sent to `{}` at {began:.3?}", query.logql(), self.scenario.nodes[node].name);
        let report = |error: &anyhow::Error| self.clients.tell(&format!("{subject}: {error:#}"));
        if self.is_hub_reliable(began) {
            match &response {
                Ok(_) => self.check_wait(query, node, began).err().iter().for_each(report),
                Err(error) => self.clients.tell(&format!("{Availability} {subject}: {error:#}")),
            }
        }
        let response = response?;
        timeline::mark(Mark::Answered, Some(node), || format!("{subject}: {:?}", response.warnings));
        self.results.update(|count| count + 1);
        self.partial_results.update(|count| count + u64::from(!response.warnings.is_empty()));
        let is_selected = |name: &String| self.selected(query).any(|site| site.plan.name == *name);
        if let Some(name) =
            response.lines.keys().chain(response.values.keys()).find(|name| !is_selected(name))
        {
            self.clients.tell(&format!(
                "{NoInventedLines} {subject}: the result has the site `{name}`, which was not selected"
            ));
        }
        for site in &self.sites {
            if let Err(error) = self.check_site(site, query, began, &response) {
                report(&error.context(format!("site `{}`", site.plan.name)));
            }
        }
        Ok(response)
    }

    fn check_site(&self, site: &Site, query: &Query, began: Duration, response: &Response) -> Result<()> {
        let name = &site.plan.name;
        let is_asked = query.selects(name) && !query.only_copies;
        if let Some(warning) = response.warning_about(name) {
            let nodes = [&self.hub[..], &site.plan.nodes].concat();
            let had_fault = self.had_fault(&nodes, began, self.scenario.expect.recovery.0);
            ensure!(
                is_asked && (had_fault || site.plan.link.loss_permille > 0),
                "{JustifiedWarnings} no fault explains the warning: {warning}"
            );
        }
        if query.selects(name) {
            let lines = site.model.borrow().check(name, query, began, response)?;
            // During a fault at the hub, a copy can be visible without being durable.
            if query.only_copies && !self.had_fault(&self.hub, began, Duration::from_secs(1)) {
                site.model.borrow_mut().confirm_copies(&lines, det::elapsed());
            }
        }
        let is_cut_off = is_asked && site.outage_since(began).is_some();
        ensure!(
            !is_cut_off || response.is_absent(name),
            "{Completeness} the site is missing without a warning"
        );
        Ok(())
    }

    /// A site whose link is down must cost no wait, and a silent one at most `hub.site_timeout`. There is no limit if the
    /// query asks a site that is online.
    fn check_wait(&self, query: &Query, node: usize, began: Duration) -> Result<()> {
        let mut wait = Duration::ZERO;
        for site in self.selected(query).filter(|_| !query.only_copies) {
            match site.outage_since(began) {
                None => return Ok(()),
                Some(Outage::Silent) => wait = self.hub_configs[node].hub.site_timeout.0,
                Some(Outage::Down) => {}
            }
        }
        let link = self.hub_links().map(|link| link.latency + link.jitter).max().unwrap_or_default();
        let store = &self.scenario.store;
        let limit = wait + (link + store.latency.0 + store.jitter.0) * HUB_LATENCIES_MAX;
        let took = det::elapsed() - began;
        ensure!(took <= limit, "{QueryLatency} the query took {took:.1?}; the limit is {limit:.1?}");
        Ok(())
    }

    /// Waits until the hub must respond promptly again.
    pub(crate) async fn await_hub_recovery(&self) {
        while self.had_fault(&self.hub, det::elapsed(), HUB_RECOVERY) {
            sleep(Duration::from_secs(1)).await;
        }
    }

    /// Whether only the sites could have delayed a query or made it fail.
    fn is_hub_reliable(&self, began: Duration) -> bool {
        !self.had_fault(&self.hub, began, HUB_RECOVERY)
            && self.scenario.store.failures == 0.0
            && self.hub_links().all(|link| link.loss_permille == 0)
    }

    /// Whether one of the nodes had a fault during a query, or within `margin` before it.
    fn had_fault(&self, nodes: &[usize], began: Duration, margin: Duration) -> bool {
        self.clients.last_trouble(nodes).is_some_and(|at| at + margin >= began)
    }

    /// The links within the hub, and to its clients.
    fn hub_links(&self) -> impl Iterator<Item = &Weather> {
        let rows = self.scenario.links[..self.hub.len()].iter();
        rows.flat_map(|row| row[..self.hub.len()].iter().chain(row.last()))
    }

    fn selected(&self, query: &Query) -> impl Iterator<Item = &Site> {
        self.sites.iter().filter(|site| query.selects(&site.plan.name))
    }
}

impl Site {
    /// The outage that has lasted from `time` until now, if any.
    fn outage_since(&self, time: Duration) -> Option<Outage> {
        let (outage, since) = self.link.get();
        outage.filter(|_| since <= time)
    }
}
