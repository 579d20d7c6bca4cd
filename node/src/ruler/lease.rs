//! One member at a time tells a tenant's receivers, also while two think that the ring makes it theirs.
//!
//! Who is to tell says so to all, and waits. Before each message it asks the others: so the one before it has either sent its
//! last by then, or hears that it is to send no more.

use std::collections::BTreeSet;

use grapevine_ruler::SECOND;
use grapevine_ruler::facts::{Key, Told, What};

use super::Ruler;
use crate::planted::{self, Bug};

/// How long that is waited, ns: longer than asking the others and sending a message take.
const HANDOVER: i64 = 3 * SECOND;

/// A lease is kept as what was told to a receiver without a name.
fn key(tenant: &str) -> Key {
    Key::Told { tenant: tenant.to_owned(), receiver: String::new(), group: Vec::new() }
}

impl Ruler {
    /// Whether this member is to tell a tenant's receivers, as it sees the ring.
    pub(super) fn is_teller(&self, tenant: &str) -> bool {
        self.is_mine(&("tell", tenant))
    }

    /// What all are to know, so that this member gets the leases that it should have.
    pub(super) fn claims(&self) -> Vec<(Key, What)> {
        if self.parts.replication.is_none() || self.receivers().list.is_empty() {
            return Vec::new();
        }
        let (groups, at) = (self.parts.rules.known(), self.parts.env.clock.now());
        let tenants: BTreeSet<&str> = groups.keys().map(|name| name.tenant.as_str()).collect();
        let wanted =
            tenants.into_iter().filter(|tenant| self.claimed_at(tenant).is_none() && self.is_teller(tenant));
        wanted.map(|tenant| (key(tenant), What::Told(Told { at, ..Told::default() }))).collect()
    }

    /// Whether this member has had a tenant's lease since the moment `since` (ns) at least.
    pub(super) fn has_lease(&self, tenant: &str, since: i64) -> bool {
        // The clock may have been set back.
        let is_old = |at: i64| since.abs_diff(at) >= HANDOVER.unsigned_abs();
        let needs_none = self.parts.replication.is_none() || planted::is(Bug::AlertsWithOthers);
        needs_none || self.claimed_at(tenant).is_some_and(is_old)
    }

    /// When this member claimed it, ns, unless another is known to have done so since.
    fn claimed_at(&self, tenant: &str) -> Option<i64> {
        let (key, me) = (key(tenant), self.parts.alerts.me());
        self.parts.alerts.look(|facts| {
            facts.get(&key).filter(|fact| fact.by == me).and(facts.told(&key)).map(|told| told.at)
        })
    }
}
