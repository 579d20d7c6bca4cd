//! Changing addresses and a DNS name that lists them, as for the pods of a Kubernetes StatefulSet.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use crate::random::Random;

/// The name that lists all pods.
pub(crate) const NAME: &str = "pods.test";
/// The longest time until DNS lists a new pod, and the longest time that a lookup hangs.
const DELAY_MS_MAX: u64 = 20_000;
/// The fraction of lookups that hang and then fail, in thousandths.
const FAILURE_PERMILLE: u64 = 50;

#[derive(Debug)]
struct Lease {
    host: usize,
    listed_from: Duration,
}

/// The addresses of the running pods.
#[derive(Debug)]
pub(crate) struct Pods {
    random: Random,
    leases: BTreeMap<IpAddr, Lease>,
}

impl Pods {
    pub(crate) fn new(seed: u64) -> Self {
        Pods { random: Random::of_part(seed, "pods"), leases: BTreeMap::new() }
    }

    /// Gives a host one of the two lowest free addresses, so that it often gets that of a pod that has just stopped.
    pub(crate) fn start(&mut self, host: usize, now: Duration) {
        let pool = (Ipv4Addr::new(10, 2, 0, 1)..=Ipv4Addr::BROADCAST).map(IpAddr::V4);
        let mut free = pool.filter(|address| !self.leases.contains_key(address));
        let address = free.nth(self.random.below(2) as usize).expect("there are more addresses than hosts");
        let listed_from = now + self.delay();
        self.leases.insert(address, Lease { host, listed_from });
    }

    pub(crate) fn stop(&mut self, host: usize) {
        self.leases.retain(|_, lease| lease.host != host);
    }

    pub(crate) fn address_of(&self, host: usize) -> Option<IpAddr> {
        self.leases.iter().find(|(_, lease)| lease.host == host).map(|(address, _)| *address)
    }

    pub(crate) fn host_at(&self, address: IpAddr) -> Option<usize> {
        self.leases.get(&address).map(|lease| lease.host)
    }

    /// Looks up [`NAME`]. Returns how long that takes, and the addresses.
    pub(crate) fn look_up(&mut self, now: Duration) -> (Duration, Vec<IpAddr>) {
        if self.random.permille(FAILURE_PERMILLE) {
            return (self.delay(), Vec::new());
        }
        let listed = self.leases.iter().filter(|(_, lease)| lease.listed_from <= now);
        (Duration::ZERO, listed.map(|(address, _)| *address).collect())
    }

    fn delay(&mut self) -> Duration {
        Duration::from_millis(self.random.below(DELAY_MS_MAX))
    }
}
