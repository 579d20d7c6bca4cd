//! A lease that lets only one node at a time notify a tenant's receivers, even while two nodes disagree about the ring.
//!
//! The new sender announces its claim to all nodes and waits. Every sender syncs with the other nodes before each
//! notification. By the end of the wait, the previous sender has therefore either sent its last notification or will
//! see the claim.

use std::collections::BTreeSet;

use grapevine_ruler::SECOND;
use grapevine_ruler::facts::{Fact, Key, What};

use crate::ruler::Ruler;

/// How long a new sender waits, ns. It is longer than a sync and a notification usually take.
const HANDOVER: i64 = 3 * SECOND;

fn key(tenant: &str) -> Key {
    Key::Lease { tenant: tenant.to_owned() }
}

impl Ruler {
    /// Whether this node notifies a tenant's receivers, according to its view of the ring.
    pub(crate) fn is_notifier(&self, tenant: &str) -> bool {
        self.is_chosen_for(&("tell", tenant), |node| node.has_receivers)
    }

    /// The facts that claim the leases which this node should hold and does not.
    pub(crate) fn claims(&self) -> Vec<(Key, What)> {
        if self.parts.replication.is_none() || self.receivers().list.is_empty() {
            return Vec::new();
        }
        let (groups, at) = (self.notified_groups(), self.parts.env.clock.now());
        let tenants: BTreeSet<&str> = groups.keys().map(|name| name.tenant.as_str()).collect();
        let wanted = tenants
            .into_iter()
            .filter(|tenant| self.claimed_at(tenant).is_none() && self.is_notifier(tenant));
        wanted.map(|tenant| (key(tenant), What::Lease { claimed_at: at })).collect()
    }

    /// Whether this node already held a tenant's lease at the time `since` (ns).
    pub(crate) fn has_lease(&self, tenant: &str, since: i64) -> bool {
        // The clock may have been set back.
        let is_old = |at: i64| since.abs_diff(at) >= HANDOVER.unsigned_abs();
        let needs_none = self.parts.replication.is_none() || injected::is("alerts-with-others");
        needs_none || self.claimed_at(tenant).is_some_and(is_old)
    }

    /// When this node claimed the lease, ns, unless it knows of a later claim by another node.
    fn claimed_at(&self, tenant: &str) -> Option<i64> {
        let (key, me) = (key(tenant), self.parts.alerts.me());
        self.parts.alerts.look(|facts| match facts.get(&key)? {
            Fact { by, what: What::Lease { claimed_at }, .. } if *by == me => Some(*claimed_at),
            _ => None,
        })
    }
}
