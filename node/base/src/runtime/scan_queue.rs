//! Decides whose turn it is to scan, when more queries run than the node has cores.
//!
//! Rule evaluations and queries that have scanned little go first. Tenants take turns, and so do the users of a tenant.
//! A user's long queries run in the order of their arrival, so that they finish one after another.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bincode::{Decode, Encode};
use tokio::sync::oneshot;
use xxhash_rust::xxh3::xxh3_64;

/// A query is long once it has scanned for this long.
const SHORT_TIME_MAX: Duration = Duration::from_millis(250);
/// A long query gets a turn after this many others, so that short ones cannot starve it.
const SHORT_TURNS_MAX: u32 = 4;
/// The number of tenants and users whose last turn is remembered.
const OWNERS_MAX: usize = 4096;

tokio::task_local! {
    static CLIENT: Client;
}

/// Who runs a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub enum Client {
    Ruler,
    /// By the hash of the name.
    User(u64),
    /// A hub, a node of an older release, or background work.
    Internal,
}

impl Client {
    /// The client with this user name, which is empty without authentication.
    pub fn user(name: &str) -> Self {
        Client::User(xxh3_64(name.as_bytes()))
    }

    /// The client of the current task.
    pub fn current() -> Self {
        CLIENT.try_with(|client| *client).unwrap_or(Client::Internal)
    }

    /// Attributes the scans of a future to this client.
    pub fn scope<F: Future>(self, work: F) -> impl Future<Output = F::Output> {
        CLIENT.scope(self, work)
    }
}

/// A request for a turn.
#[derive(Clone, Copy, Debug)]
pub(super) struct Request {
    tenant: u64,
    client: Client,
    arrived: i64,
    /// How long the query has scanned so far.
    spent: Duration,
}

impl Request {
    /// The request of the current task.
    pub(super) fn new(tenant: &str, arrived: i64, spent: Duration) -> Self {
        Request { tenant: xxh3_64(tenant.as_bytes()), client: Client::current(), arrived, spent }
    }

    fn is_short(&self) -> bool {
        self.client == Client::Ruler || self.spent < SHORT_TIME_MAX
    }

    /// The tenant and the user, each within the class of the request.
    fn owners(&self) -> [Owner; 2] {
        [None, Some(self.client)].map(|client| (self.is_short(), self.tenant, client))
    }
}

type Owner = (bool, u64, Option<Client>);

/// The order of turns.
#[derive(Debug, Default)]
struct Order {
    turns: u64,
    last_turn: BTreeMap<Owner, u64>,
    short_in_a_row: u32,
}

impl Order {
    /// Chooses the next request, and returns its index.
    fn next(&mut self, waiting: impl Iterator<Item = Request>) -> Option<usize> {
        let prefers_short = self.short_in_a_row < SHORT_TURNS_MAX;
        let (index, request) = waiting.enumerate().min_by_key(|(_, request)| {
            let last_turns = request.owners().map(|owner| self.last_turn.get(&owner).copied());
            (
                request.is_short() != prefers_short,
                last_turns,
                request.spent.min(SHORT_TIME_MAX),
                request.arrived,
            )
        })?;
        if self.last_turn.len() > OWNERS_MAX {
            self.last_turn.clear();
        }
        self.turns += 1;
        self.last_turn.extend(request.owners().map(|owner| (owner, self.turns)));
        self.short_in_a_row = if request.is_short() { self.short_in_a_row.saturating_add(1) } else { 0 };
        Some(index)
    }
}

#[derive(Debug, Default)]
struct State {
    free: usize,
    waiting: Vec<(Request, oneshot::Sender<Turn>)>,
    order: Order,
}

/// The queue of one node.
#[derive(Debug)]
pub(super) struct ScanQueue(Mutex<State>);

/// The right to scan on one core, until it is dropped.
#[derive(Debug)]
pub(super) struct Turn(Arc<ScanQueue>);

impl ScanQueue {
    pub(super) fn new(cores: usize) -> Arc<Self> {
        Arc::new(ScanQueue(Mutex::new(State { free: cores, ..State::default() })))
    }

    /// Queues a request. Dropping the receiver withdraws it.
    pub(super) fn enqueue(self: &Arc<Self>, request: Request) -> oneshot::Receiver<Turn> {
        let (sender, receiver) = oneshot::channel();
        self.update(|state| state.waiting.push((request, sender)));
        receiver
    }

    fn update(self: &Arc<Self>, change: impl FnOnce(&mut State)) {
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        change(&mut state);
        let State { free, waiting, order } = &mut *state;
        waiting.retain(|(_, sender)| !sender.is_closed());
        if *free > 0
            && let Some(next) = order.next(waiting.iter().map(|(request, _)| *request))
        {
            *free -= 1;
            let (_, sender) = waiting.remove(next);
            // A turn that is not delivered is dropped, which takes the lock.
            drop(state);
            drop(sender.send(Turn(self.clone())));
        }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.0.update(|state| state.free += 1);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Client, Order, Request, ScanQueue};

    fn long(tenant: u64, user: u64, arrived: i64) -> Request {
        Request {
            tenant,
            client: Client::User(user),
            arrived,
            spent: Duration::from_secs(60 - arrived as u64),
        }
    }

    /// How many of 100 turns each query gets.
    fn shares<const N: usize>(queries: [Request; N]) -> [u32; N] {
        let (mut order, mut turns) = (Order::default(), [0; N]);
        (0..100).for_each(|_| turns[order.next(queries.into_iter()).unwrap()] += 1);
        turns
    }

    #[test]
    fn long_queries_run_in_order_and_share_the_cores_by_tenant_and_user() {
        assert_eq!(shares([long(1, 1, 2), long(1, 1, 1), long(1, 2, 3), long(2, 1, 4)]), [0, 25, 25, 50]);
    }

    #[test]
    fn short_queries_and_rules_go_first_without_starving_long_queries() {
        let (short, rule) = (
            Request { spent: Duration::ZERO, ..long(1, 1, 2) },
            Request { client: Client::Ruler, ..long(1, 1, 3) },
        );
        assert_eq!(shares([long(1, 1, 1), short, rule]), [20, 40, 40]);
    }

    #[test]
    fn a_cancelled_query_passes_its_turn_on() {
        let queue = ScanQueue::new(1);
        let [running, cancelled, mut last] = [1, 2, 3].map(|arrived| queue.enqueue(long(1, 1, arrived)));
        drop(cancelled);
        last.try_recv().unwrap_err();
        drop(running);
        last.try_recv().unwrap();
    }
}
