//! The phases of a scenario with sites, and the faults that only sites have.
//!
//! The sites are invited and connect. After the faults, forwarding must catch up and results must be complete again.
//! The fleet is then measured. Finally the forwarded lines must stay queryable while all sites are silent, offline and wiped.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use grapevine_server::api::server::router;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::sync::oneshot::{self, Receiver};

use super::{RESTART, Run, state};
use crate::effects::Effect;
use crate::fleet::Fleet;
use crate::fleet::measure::{Report, SiteReport};
use crate::health;
use crate::net::Outage;

impl Run {
    pub(super) fn fleet_phases(&mut self) -> Result<Report> {
        let (hub, clients) = (self.scenario.cluster_of(0), self.scenario.clients());
        self.cluster.start(clients)?;
        hub.iter().try_for_each(|node| self.start(*node))?;
        self.settle_nodes(self.scenario.expect.recovery.0, |_| hub.clone())?;
        self.perform(Fleet::invite)?;
        self.start_all()?;
        self.settle_fleet()?;
        state(None, "all sites are online");

        let pushes = self.spawn(clients, Fleet::push_all);
        let queries = self.spawn(clients, Fleet::query_randomly);
        self.fault_phase()?;
        self.join(pushes)??;
        self.perform(Fleet::await_copies)?;
        state(None, "the hub has all forwarded lines");
        let (catch_up, link_bytes) = (self.cluster.now() - self.healed, self.link_bytes());
        self.join(queries)?;
        self.settle_fleet()?;
        self.perform(Fleet::check_all)?;

        let report = self.measure(catch_up, &link_bytes)?;
        self.lose_all_sites()?;
        self.await_released_memory(self.scenario.expect.recovery.0)?;
        Ok(report)
    }

    /// Steps until the hub and each site have formed their clusters, and all sites are online.
    fn settle_fleet(&mut self) -> Result<()> {
        let scenario = self.scenario.clone();
        for node in scenario.sites.iter().map(|site| site.nodes[0]).chain([0]) {
            self.settle_nodes(scenario.expect.recovery.0, |_| scenario.cluster_of(node))?;
        }
        self.perform(Fleet::await_online)
    }

    fn measure(&mut self, catch_up: Duration, link_bytes: &[[u64; 2]]) -> Result<Report> {
        self.perform(Fleet::flush)?;
        let hub = self.nodes.get(0).context("the hub is not running")?;
        let timings = self.spawn(0, async move |fleet: &Fleet| fleet.time_queries(router(hub)).await);
        let timings = self.join(timings)??;
        let count_bytes = self.traffic_of(|run| run.perform(Fleet::count_a_day))?;
        let quiet = self.scenario.expect.quiet.0;
        let idle_bytes = self.traffic_of(|run| run.pass(quiet))?;
        let pack_bytes = health::pack_bytes(&self.stores, &self.nodes)?;
        let report_of = |site: usize| -> SiteReport {
            let mut report = self.fleet.report_of(site);
            report.pack_bytes = pack_bytes[self.scenario.sites[site].nodes[0]];
            (report.link_bytes, report.count_bytes) = (link_bytes[site], count_bytes[site]);
            report.idle_bytes_per_day = (idle_bytes[site] * 86_400).checked_div(quiet.as_secs());
            report
        };
        Ok(Report { sites: (0..link_bytes.len()).map(report_of).collect(), catch_up, timings })
    }

    fn lose_all_sites(&mut self) -> Result<()> {
        let sites: Vec<usize> = (0..self.scenario.sites.len()).collect();
        let recovery = self.spawn(self.scenario.clients(), Fleet::await_hub_recovery);
        self.join(recovery)?;
        for (outage, text) in [(Outage::Silent, "all links are silent"), (Outage::Down, "all links are down")]
        {
            state(None, text);
            self.break_links(&sites, outage, Duration::MAX);
            self.perform(Fleet::check_all)?;
        }
        state(None, "all sites are wiped, and the hub loses power");
        sites.into_iter().try_for_each(|site| self.wipe(site, RESTART))?;
        self.scenario
            .cluster_of(0)
            .into_iter()
            .try_for_each(|node| self.lose_power(node, 0, Some(RESTART)))?;
        self.effects.end_all(&self.cluster);
        self.settle_fleet()?;
        self.perform(Fleet::check_all)
    }

    pub(super) fn break_links(&mut self, sites: &[usize], outage: Outage, until: Duration) {
        let nodes = sites.iter().flat_map(|site| self.scenario.sites[*site].nodes.clone()).collect();
        self.effects.begin(until, Effect::Outage(nodes, outage), &self.cluster);
    }

    pub(super) fn wipe(&mut self, site: usize, down: Duration) -> Result<()> {
        for node in self.scenario.sites[site].nodes.clone() {
            self.lose_power(node, 0, Some(down))?;
            self.cluster.disk(node).wipe().context("failed to wipe a disk")?;
            self.stores[node].replace_all(BTreeMap::new());
        }
        self.fleet.wipe(site);
        Ok(())
    }

    /// Reports the state of the links to the fleet's clients. A fault of their own link counts as one of the hub.
    pub(super) fn observe_links(&self) {
        for (site, plan) in self.scenario.sites.iter().enumerate() {
            self.fleet.observe_link(site, self.cluster.network().outage(plan.nodes[0]));
        }
        if !self.scenario.sites.is_empty() && self.effects.affects(self.scenario.clients()) {
            self.clients.note_trouble(0);
        }
    }

    fn link_bytes(&self) -> Vec<[u64; 2]> {
        (0..self.scenario.sites.len()).map(|site| self.cluster.network().uplink_bytes(site)).collect()
    }

    /// The bytes on each site's link during an action, in both directions together.
    fn traffic_of(&mut self, action: impl FnOnce(&mut Self) -> Result<()>) -> Result<Vec<u64>> {
        let before = self.link_bytes();
        action(self)?;
        let total = |bytes: [u64; 2]| bytes[0] + bytes[1];
        Ok(self
            .link_bytes()
            .into_iter()
            .zip(before)
            .map(|(after, before)| total(after) - total(before))
            .collect())
    }

    /// Runs a task on the clients' host, and steps until it ends.
    fn perform(&mut self, task: impl AsyncFnOnce(&Fleet) -> Result<()> + 'static) -> Result<()> {
        let result = self.spawn(self.scenario.clients(), task);
        self.join(result)?
    }

    fn spawn<T: 'static>(&self, host: usize, task: impl AsyncFnOnce(&Fleet) -> T + 'static) -> Receiver<T> {
        let (fleet, (sender, receiver)) = (Rc::clone(&self.fleet), oneshot::channel());
        self.cluster.spawn(host, async move { drop(sender.send(task(&fleet).await)) });
        receiver
    }

    /// Steps until a task ends. Each task limits its own time.
    fn join<T>(&mut self, mut task: Receiver<T>) -> Result<T> {
        loop {
            match task.try_recv() {
                Ok(result) => return Ok(result),
                Err(TryRecvError::Empty) => self.step()?,
                Err(TryRecvError::Closed) => bail!("a host stopped while it was being checked"),
            }
        }
    }
}
