//! Faults with a duration: tracks the active ones and applies them to nodes, links and stores.
//!
//! All effects are recomputed whenever a fault begins or ends, so faults of one kind can overlap.

use std::time::Duration;

use crate::client::Clients;
use crate::host::Cluster;
use crate::net::{Outage, Weather};
use crate::scenario::format::StoreKind;
use crate::store::{FaultyStore, StoreFaults};
use crate::timeline::{self, Stretch};

/// A fault with a duration.
#[derive(Clone, Debug, PartialEq)]
pub enum Effect {
    /// The chunk store is unavailable to these nodes.
    StoreOut(Vec<usize>),
    /// The chunk store is slow and unreliable.
    StoreSlow {
        /// The additional latency.
        latency: Duration,
        /// The additional fraction of requests that fail without effect, in thousandths.
        before_permille: u64,
        /// The additional fraction of requests that fail after taking effect, in thousandths.
        after_permille: u64,
    },
    /// The links of these hosts are degraded.
    Weather(Vec<usize>, Weather),
    /// The links between these (from, to) pairs are blocked.
    Partition(Vec<(usize, usize)>),
    /// These nodes of sites cannot reach the hub.
    Outage(Vec<usize>, Outage),
    /// These disks are full.
    DiskFull(Vec<usize>),
    /// This fraction of reads fails on these disks, in thousandths.
    ReadErrors(Vec<usize>, u64),
    /// These disks have this latency.
    SlowDisk(Vec<usize>, Duration),
    /// These disks complete nothing.
    HungDisk(Vec<usize>),
}

/// The active faults.
#[derive(Debug)]
pub struct Effects {
    on: Vec<(Duration, Effect)>,
    /// Each node's handle to its chunk store.
    stores: Vec<FaultyStore>,
    good: StoreFaults,
    /// A private store is on its node's disk, and shares that disk's faults.
    kind: StoreKind,
}

impl Effects {
    /// Starts without active faults. `stores` has one handle for each node.
    pub fn new(stores: Vec<FaultyStore>, good: StoreFaults, kind: StoreKind) -> Self {
        stores.iter().for_each(|store| store.set(|faults| *faults = good));
        Effects { on: Vec::new(), stores, good, kind }
    }

    /// Returns true if no fault is active.
    pub fn is_empty(&self) -> bool {
        self.on.is_empty()
    }

    /// Begins a fault that lasts until `until`.
    pub fn begin(&mut self, until: Duration, effect: Effect, cluster: &Cluster) {
        let (stretch, nodes, text) = self.told(&effect);
        nodes.iter().for_each(|node| timeline::open(stretch, *node, &text));
        self.on.push((until, effect));
        self.apply(cluster);
    }

    /// Ends the faults that have expired.
    pub(crate) fn end_due(&mut self, cluster: &Cluster) {
        let now = cluster.now();
        if self.on.iter().all(|(until, _)| *until > now) {
            return;
        }
        let (over, on) = std::mem::take(&mut self.on).into_iter().partition(|(until, _)| *until <= now);
        self.on = on;
        self.close(over);
        self.apply(cluster);
    }

    /// Ends all faults.
    pub(crate) fn end_all(&mut self, cluster: &Cluster) {
        let over = std::mem::take(&mut self.on);
        self.close(over);
        self.apply(cluster);
    }

    fn close(&self, over: Vec<(Duration, Effect)>) {
        for (_, effect) in over {
            let (stretch, nodes, _) = self.told(&effect);
            let goes_on = |node: &usize| {
                let others = self.on.iter().map(|(_, other)| self.told(other));
                others.into_iter().any(|(other, nodes, _)| other == stretch && nodes.contains(node))
            };
            nodes.iter().filter(|node| !goes_on(node)).for_each(|node| timeline::close(stretch, *node));
        }
    }

    /// Returns true if an active fault affects a host.
    pub(crate) fn affects(&self, host: usize) -> bool {
        self.on.iter().any(|(_, effect)| self.told(effect).1.contains(&host))
    }

    /// Reports the currently affected nodes to the clients.
    pub(crate) fn note_trouble(&self, clients: &Clients) {
        for (_, effect) in &self.on {
            let (stretch, nodes, _) = self.told(effect);
            if stretch == Stretch::Store {
                clients.note_trouble(self.stores.len());
            }
            nodes
                .iter()
                .filter(|node| **node < self.stores.len())
                .for_each(|node| clients.note_trouble(*node));
        }
    }

    /// Describes a fault for the timeline: its kind of interval, the affected nodes, and a text.
    fn told(&self, effect: &Effect) -> (Stretch, Vec<usize>, String) {
        let all = || (0..self.stores.len()).collect();
        match effect {
            Effect::StoreOut(nodes) => {
                (Stretch::Store, nodes.clone(), "the chunk store is unavailable".into())
            }
            Effect::StoreSlow { latency, before_permille, after_permille } => {
                let failing = before_permille + after_permille;
                (
                    Stretch::Store,
                    all(),
                    format!(
                        "the chunk store has {latency:?} of extra latency, and {failing} ‰ of requests fail"
                    ),
                )
            }
            Effect::Weather(nodes, weather) => (Stretch::Weather, nodes.clone(), format!("{weather:?}")),
            Effect::Partition(pairs) => {
                let mut nodes: Vec<usize> = pairs.iter().flat_map(|(from, to)| [*from, *to]).collect();
                nodes.sort_unstable();
                nodes.dedup();
                (Stretch::Partition, nodes, format!("links are blocked (from, to): {pairs:?}"))
            }
            Effect::Outage(nodes, outage) => {
                (Stretch::Partition, nodes.clone(), format!("the link to the hub has failed: {outage:?}"))
            }
            Effect::HungDisk(nodes) => (Stretch::BadDisk, nodes.clone(), "the disk hangs".into()),
            Effect::DiskFull(nodes) => (Stretch::DiskFull, nodes.clone(), "the disk is full".into()),
            Effect::ReadErrors(nodes, permille) => {
                (Stretch::BadDisk, nodes.clone(), format!("{permille} ‰ of reads fail"))
            }
            Effect::SlowDisk(nodes, latency) => {
                (Stretch::BadDisk, nodes.clone(), format!("the disk has a latency of {latency:?}"))
            }
        }
    }

    fn apply(&self, cluster: &Cluster) {
        let network = cluster.network();
        network.heal();
        let mut worse = vec![Weather::default(); self.stores.len() + 1];
        let mut stores = vec![self.good; self.stores.len()];
        let mut full = vec![false; self.stores.len()];
        let mut hung = vec![false; self.stores.len()];
        let mut unreadable = vec![0; self.stores.len()];
        let mut slow = vec![Duration::ZERO; self.stores.len()];
        for (_, effect) in &self.on {
            match effect {
                Effect::StoreOut(nodes) => nodes.iter().for_each(|node| stores[*node].out = true),
                Effect::StoreSlow { latency, before_permille, after_permille } => {
                    for faults in &mut stores {
                        faults.latency += *latency;
                        faults.jitter += *latency;
                        faults.fail_before_permille += before_permille;
                        faults.fail_after_permille += after_permille;
                    }
                }
                Effect::Weather(nodes, weather) => {
                    nodes.iter().for_each(|node| worse[*node] = worse[*node].and(*weather));
                }
                Effect::Partition(pairs) => {
                    pairs.iter().for_each(|(from, to)| network.set_blocked(*from, *to, true));
                }
                Effect::Outage(nodes, outage) => {
                    nodes.iter().for_each(|node| network.set_outage(*node, *outage))
                }
                Effect::HungDisk(nodes) => nodes.iter().for_each(|node| hung[*node] = true),
                Effect::DiskFull(nodes) => nodes.iter().for_each(|node| full[*node] = true),
                Effect::ReadErrors(nodes, permille) => {
                    nodes.iter().for_each(|node| unreadable[*node] += permille)
                }
                Effect::SlowDisk(nodes, latency) => nodes.iter().for_each(|node| slow[*node] += *latency),
            }
        }
        for (node, store) in stores.iter_mut().enumerate() {
            cluster.disk(node).set(|faults| faults.failing_reads_permille = unreadable[node]);
            cluster.disk(node).latency().set(slow[node]);
            cluster.disk(node).latency().set_hung(hung[node]);
            if self.kind == StoreKind::Private {
                store.fail_reads_permille = unreadable[node];
                store.latency += slow[node];
            }
        }
        worse.into_iter().enumerate().for_each(|(host, worse)| network.set_worse(host, worse));
        for (store, now) in self.stores.iter().zip(stores) {
            store.set(|faults| *faults = now);
        }
        for (node, _) in full.iter().enumerate().filter(|(_, full)| !**full) {
            cluster.disk(node).set(|faults| faults.room = None);
        }
    }
}
