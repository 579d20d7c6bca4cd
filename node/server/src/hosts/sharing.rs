//! Replicates the sightings. Each node sends its own observations, and the periodic sync repairs what was missed.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use grapevine_base::runtime::exec::lock;
use grapevine_cluster::rpc::methods::HOST_SIGHTINGS;
use grapevine_gossip::rpc::Method;
use grapevine_ruler::fingerprint;
use tokio::time::Instant;

use super::list::Hosts;
use crate::metadata::hosts::sighting::{Event, Sighting};
use crate::metadata::saved::Name;
use crate::replication::metadata::ReplicatedSet;

/// A host, what was seen of it, and the bytes to charge to its budget.
type Update = (Name, Sighting, u64);

impl Hosts {
    /// Takes the changes that have not been sent to the other nodes yet.
    pub(super) fn take_updates(&self) -> Vec<Update> {
        let table = &mut *lock(&self.table);
        let mut updates: Vec<Update> = Vec::new();

        for (tenant, rows) in &mut table.rows {
            for (name, row) in rows.iter_mut().filter(|(_, row)| row.is_changed) {
                let host = Name { tenant: tenant.clone(), name: name.clone() };
                updates.push((host, row.seen.clone().shifted(-table.listening), row.budget.unshared));
                row.is_changed = false;
                row.budget.unshared = 0;
            }
        }
        updates
    }
}

impl ReplicatedSet for Hosts {
    type Item = Update;

    const METHOD: Method = HOST_SIGHTINGS;
    const DESCRIPTION: &'static str = "the list of hosts";
    const IS_AUTOMATIC: bool = true;

    fn bytes((host, seen, _): &Update) -> usize {
        let problems: usize = seen.health.problems.iter().map(String::len).sum();

        600 + host.tenant.len() + host.name.len() + seen.losses.len() + problems
    }

    /// Recent contacts are left out, because they always differ, and the next ones replace them anyway.
    fn digest(&self) -> u64 {
        if self.is_starting.load(Ordering::Relaxed) {
            return self.env.seed;
        }

        let table = lock(&self.table);
        table.all().fold(0, |hash: u64, (tenant, name, row)| {
            let recent_seconds = if row.seen.is_agent() { 60 } else { 1800 };
            let old = row.seen.contact().filter(|stamp| stamp.listening < table.listening - recent_seconds);
            let lasting = [Event::Loss, Event::Missing, Event::Settled].map(|event| row.seen.stamp(event));
            let orders =
                [old.map(|stamp| stamp.order), lasting.into_iter().flatten().map(|stamp| stamp.order).max()];

            hash ^ fingerprint(&(tenant, name, orders))
        })
    }

    fn is_empty(&self) -> bool {
        lock(&self.table).len == 0
    }

    fn known(&self) -> Vec<Update> {
        lock(&self.table).export().into_iter().map(|(host, seen)| (host, seen, 0)).collect()
    }

    fn news(&self, theirs: &[Update]) -> Vec<Update> {
        let orders: BTreeMap<&Name, i64> =
            theirs.iter().map(|(host, seen, _)| (host, seen.order())).collect();
        let mut own = self.known();

        own.retain(|(host, seen, _)| orders.get(host).is_none_or(|order| *order < seen.order()));
        own
    }

    async fn learn(&self, theirs: Vec<Update>) -> anyhow::Result<()> {
        if injected::is("ignores-hosts-of-peers") {
            return Ok(());
        }

        self.with_table(|table, records, _| {
            for (host, seen, bytes) in theirs {
                if let Some(row) = table.import(&host, seen, records)
                    && bytes > 0
                {
                    row.budget.charge(bytes, self.budget(&host.tenant, &host.name, records), Instant::now());
                }
            }
        });
        Ok(())
    }
}
