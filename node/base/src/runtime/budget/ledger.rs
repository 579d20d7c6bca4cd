//! Decides which queries get memory, and in which order.
//!
//! A query with a large grant is *heavy*. Heavy queries together leave a reserve free, so that light queries do not
//! wait for them. Older queries have priority: a query cannot become or stay heavy at the expense of an older one that
//! waits.
//!
//! A subquery is the only request that waits while its query holds memory, on another node. It waits only if all
//! queries that this node coordinates are younger (the wait-die rule), so no cycle of waiting queries can form.

use std::collections::BTreeMap;

use tokio::sync::oneshot;

/// The grant that a query starts with, which is enough for most.
const FIRST_GRANT_BYTES: usize = 1 << 20;
/// A grant is extended by this much more than is needed, if possible.
const SPARE_BYTES: usize = 512 << 10;
/// A query that needed so many bytes when it was stopped waits for this multiple, since it was still growing.
const RETRY_FACTOR: usize = 4;
/// Queries beyond this number are rejected instead of queued. Each holds a connection and its request.
const WAITING_MAX: usize = 1024;

/// Identifies an attempt of a query. Lower tickets have priority.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Ticket {
    pub(super) arrived: i64,
    pub(super) request: u64,
    pub(super) attempt: u32,
}

/// The grant that a query waits for.
#[derive(Clone, Copy, Debug)]
pub(super) struct Claim {
    needed: usize,
    wanted: usize,
    pub(super) is_subquery: bool,
}

impl Claim {
    /// The claim of a first attempt.
    pub(super) fn first(is_subquery: bool) -> Self {
        Claim { needed: FIRST_GRANT_BYTES, wanted: FIRST_GRANT_BYTES, is_subquery }
    }
}

/// Why a grant was not extended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Denial {
    /// No query gets that much.
    TooLarge,
    /// Other queries have the memory, or have priority.
    Busy,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    /// The query may wait for subqueries on other nodes.
    Coordinator,
    Subquery,
    /// The query has ended and its response is being sent.
    Response,
}

#[derive(Debug)]
struct Waiter {
    claim: Claim,
    /// Receives the grant. It is dropped if the query is rejected.
    admitted: oneshot::Sender<usize>,
}

/// The grants and the queue of one node.
#[derive(Debug)]
pub(super) struct Ledger {
    capacity: usize,
    background_share: usize,
    background: usize,
    granted: usize,
    /// The part of `granted` that heavy queries hold.
    heavy: usize,
    grants: BTreeMap<Ticket, (usize, Role)>,
    queue: BTreeMap<Ticket, Waiter>,
}

impl Ledger {
    /// Queries share `capacity`, less whatever background work uses beyond `background_share`.
    pub(super) fn new(capacity: usize, background_share: usize) -> Self {
        let (grants, queue) = (BTreeMap::new(), BTreeMap::new());
        Ledger { capacity, background_share, background: 0, granted: 0, heavy: 0, grants, queue }
    }

    pub(super) fn granted(&self) -> usize {
        self.granted
    }

    pub(super) fn waiting(&self) -> usize {
        self.queue.len()
    }

    /// The limit for all heavy queries together, and so for one query.
    pub(super) fn query_bytes_max(&self) -> usize {
        self.capacity - self.reserve()
    }

    fn reserve(&self) -> usize {
        self.capacity / 7
    }

    fn light_bytes_max(&self) -> usize {
        (self.reserve() / 2).clamp(FIRST_GRANT_BYTES, 64 << 20)
    }

    fn heavy_part(&self, bytes: usize) -> usize {
        if bytes > self.light_bytes_max() { bytes } else { 0 }
    }

    /// The largest grant that a query can have now, if it holds `held` bytes.
    fn available(&self, held: usize) -> usize {
        let excess = self.background.saturating_sub(self.background_share);
        let free = self.capacity.saturating_sub(self.granted - held).saturating_sub(excess);
        let for_heavy = self.query_bytes_max().saturating_sub(self.heavy - self.heavy_part(held));
        free.min(for_heavy.max(self.light_bytes_max()))
    }

    fn set(&mut self, ticket: Ticket, grant: Option<(usize, Role)>) {
        let before = match grant {
            Some(grant) => self.grants.insert(ticket, grant),
            None => self.grants.remove(&ticket),
        };
        let [before, after] = [before, grant].map(|grant| grant.map_or(0, |(bytes, _)| bytes));
        self.granted = self.granted - before + after;
        self.heavy = self.heavy - self.heavy_part(before) + self.heavy_part(after);
    }

    /// Queues a query. The receiver gets its grant, or is closed if the query is rejected.
    pub(super) fn enqueue(&mut self, ticket: Ticket, claim: Claim) -> oneshot::Receiver<usize> {
        let (admitted, receiver) = oneshot::channel();
        self.queue.insert(ticket, Waiter { claim, admitted });
        self.admit();
        if self.queue.len() > WAITING_MAX {
            self.queue.pop_last();
        }
        receiver
    }

    /// Extends a grant to at least `needed` bytes, and returns its new size.
    pub(super) fn extend(&mut self, ticket: Ticket, needed: usize) -> Result<usize, Denial> {
        let (held, role) = *self.grants.get(&ticket).ok_or(Denial::Busy)?;
        if needed <= held {
            return Ok(held);
        }
        if needed > self.query_bytes_max() {
            return Err(Denial::TooLarge);
        }
        let (light, mut available) = (self.light_bytes_max(), self.available(held));
        if needed <= light || self.queue.range(..ticket).any(|(_, older)| older.claim.wanted > light) {
            available = available.min(light);
        }
        if needed > available {
            return Err(Denial::Busy);
        }
        let bytes = available.min(needed + SPARE_BYTES);
        self.set(ticket, Some((bytes, role)));
        Ok(bytes)
    }

    /// The claim for the next attempt of a query that was denied `needed` bytes.
    pub(super) fn next_claim(&self, claim: Claim, needed: usize) -> Claim {
        let light = self.light_bytes_max();
        let most = if needed <= light { light } else { self.query_bytes_max() };
        Claim { needed, wanted: needed.saturating_mul(RETRY_FACTOR).min(most), ..claim }
    }

    /// Reduces the grant of a query that has ended to the size of its response.
    pub(super) fn keep_response(&mut self, ticket: Ticket, bytes: usize) {
        if let Some(&(held, _)) = self.grants.get(&ticket) {
            self.set(ticket, Some((bytes.min(held), Role::Response)));
            self.admit();
        }
    }

    /// Removes a query, whether it waits or runs.
    pub(super) fn remove(&mut self, ticket: Ticket) {
        self.queue.remove(&ticket);
        self.set(ticket, None);
        self.admit();
    }

    pub(super) fn add_background(&mut self, bytes: usize) {
        self.background = self.background.saturating_add(bytes);
    }

    pub(super) fn remove_background(&mut self, bytes: usize) {
        self.background = self.background.saturating_sub(bytes);
        self.admit();
    }

    /// Admits waiting queries. First attempts, light retries and heavy retries each keep their order.
    fn admit(&mut self) {
        let (mut blocked, mut admitted_up_to) = ([false; 3], None::<Ticket>);
        loop {
            let from = admitted_up_to.map_or(std::ops::Bound::Unbounded, std::ops::Bound::Excluded);
            let next = self.queue.range((from, std::ops::Bound::Unbounded)).find_map(|(ticket, waiter)| {
                let wanted = waiter.claim.wanted;
                let class =
                    usize::from(wanted > FIRST_GRANT_BYTES) + usize::from(self.heavy_part(wanted) > 0);
                // Subqueries end the wait of other nodes, so light ones may overtake.
                let is_blocked = blocked[class] && !(waiter.claim.is_subquery && class < 2);
                let grant = if is_blocked { None } else { self.grant(waiter.claim, blocked[2]) };
                blocked[class] |= grant.is_none();
                Some((*ticket, grant?))
            });
            let Some((ticket, bytes)) = next else { break };
            let Some(Waiter { claim, admitted }) = self.queue.remove(&ticket) else { break };
            let role = if claim.is_subquery { Role::Subquery } else { Role::Coordinator };
            self.set(ticket, Some((bytes, role)));
            // If the query was cancelled, its account is being dropped and removes the grant.
            let _ = admitted.send(bytes);
            admitted_up_to = Some(ticket);
        }
        self.reject_younger_subqueries();
    }

    /// What a claim can be granted now.
    fn grant(&self, claim: Claim, older_heavy_waits: bool) -> Option<usize> {
        let available = self.available(0);
        if self.heavy_part(claim.wanted) > 0 {
            // Light queries and responses may never all end, so the first heavy query takes what it can get.
            let is_heavy =
                |(bytes, role): &(usize, Role)| *role != Role::Response && self.heavy_part(*bytes) > 0;
            let least = if self.grants.values().any(is_heavy) { claim.wanted } else { claim.needed };
            return (available >= least).then(|| available.min(claim.wanted));
        }
        if claim.is_subquery {
            return (available >= claim.wanted).then_some(claim.wanted);
        }
        // Coordinators leave room for subqueries, and only use the reserve while a heavy query waits.
        let limit = if older_heavy_waits { self.heavy + self.reserve() } else { self.capacity };
        let fits = self.granted + claim.wanted + self.reserve() / 4 <= limit || self.granted == self.heavy;
        (fits && available >= claim.wanted).then_some(claim.wanted)
    }

    fn reject_younger_subqueries(&mut self) {
        if !self.queue.values().any(|waiter| waiter.claim.is_subquery) {
            return;
        }
        let running = self.grants.iter().find(|(_, (_, role))| *role == Role::Coordinator).map(|(t, _)| t);
        let waiting = self.queue.iter().find(|(_, waiter)| !waiter.claim.is_subquery).map(|(t, _)| t);
        let Some(oldest) = running.into_iter().chain(waiting).map(|ticket| ticket.arrived).min() else {
            return;
        };
        let before = self.queue.len();
        self.queue.retain(|ticket, waiter| !waiter.claim.is_subquery || ticket.arrived < oldest);
        if self.queue.len() < before {
            self.admit();
        }
    }
}
