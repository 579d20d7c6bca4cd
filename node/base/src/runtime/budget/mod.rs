//! The node's memory budget, which queries, flushes and compactions draw from.
//!
//! A query starts with a small grant and extends it as its intermediate results grow. It never waits while it holds
//! memory: if the grant cannot be extended, the query drops its results, waits in a queue for a larger grant, and runs
//! again. Flushes and compactions have a share of their own and never wait. `ledger` makes these decisions.

mod account;
pub mod detect;
mod ledger;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use grapevine_storage::backoff;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep, timeout_at};
use xxhash_rust::xxh3::xxh3_64_with_seed;

pub use self::account::Account;
use self::account::Shortage;
pub use self::account::current;
pub use self::account::held;
pub use self::account::hold;
pub(crate) use self::account::inherit;
pub use self::account::release;
pub use self::account::release_held;
pub use self::account::reservation;
pub use self::account::reserve;
use self::ledger::{Claim, Ledger, Ticket};

/// The budget of a simulated node unless one is configured: a run must not depend on the host.
pub(crate) const SIMULATED_BYTES: usize = u32::MAX as usize;
/// The longest pause before a query is retried that a peer had no memory for.
const PEER_PAUSE_MAX: Duration = Duration::from_secs(1);

/// The metrics that a budget updates.
#[derive(Debug, Default)]
pub struct Gauges {
    pub queries: Gauge,
    pub flushes: Gauge,
    pub compactions: Gauge,
    pub waiting: Gauge,
    pub restarts: Counter,
    pub too_large: Counter,
    pub busy: Counter,
}

/// The memory of one node.
#[derive(Debug)]
pub struct Budget {
    total: usize,
    query_bytes_max: usize,
    ledger: Mutex<Ledger>,
    /// One permit for each KiB of the bodies of waiting and running queries.
    bodies: Semaphore,
    requests: AtomicU64,
    seed: u64,
    gauges: Gauges,
}

/// A request for query memory.
#[derive(Clone, Copy, Debug)]
pub struct Admission {
    /// When the client's query arrived, in Unix nanoseconds. Older queries have priority, on all nodes.
    pub arrived: i64,
    /// When to stop waiting.
    pub deadline: Instant,
    /// Whether another node sent the query and holds memory while it waits for the result.
    pub is_subquery: bool,
}

/// A query did not get its memory in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "not enough free memory for the query: other queries are using the memory budget; retry later, or raise \
     `memory.budget` or `query_timeout`"
)]
pub struct Busy;

impl Busy {
    /// The HTTP status of this error, also between nodes.
    pub const STATUS: u16 = 503;
}

/// Background work that draws from the budget.
#[derive(Clone, Copy, Debug)]
pub enum Background {
    Flush,
    Compaction,
}

/// Memory that background work holds until this is dropped.
#[derive(Debug)]
pub struct BackgroundGrant<'a> {
    budget: &'a Budget,
    gauge: &'a Gauge,
    bytes: usize,
}

/// The part of a budget that all queries together may use.
fn query_share(total: usize) -> usize {
    total / 16 * 7
}

impl Budget {
    /// A budget of `total` bytes.
    pub fn new(total: usize, seed: u64, gauges: Gauges) -> Self {
        let ledger = Ledger::new(query_share(total), total / 8);
        Budget {
            total,
            query_bytes_max: ledger.query_bytes_max(),
            ledger: Mutex::new(ledger),
            bodies: Semaphore::new(body_kib_max(total)),
            requests: AtomicU64::new(0),
            seed,
            gauges,
        }
    }

    /// The whole budget.
    pub fn total(&self) -> usize {
        self.total
    }

    /// The most that one query may use.
    pub fn query_bytes_max(&self) -> usize {
        self.query_bytes_max
    }

    /// The most that one compaction may use.
    pub fn background_bytes(&self) -> usize {
        self.total / 8
    }

    /// The limit for the open blocks of heads, and for the pushes in flight.
    pub fn buffer_bytes(&self) -> usize {
        self.total / 16
    }

    /// The limit for one cache.
    pub fn cache_bytes(&self) -> usize {
        self.total / 32
    }

    /// Reserves memory for a flush or a compaction at once. Queries get less while these exceed their share.
    pub fn reserve(&self, work: Background, bytes: usize) -> BackgroundGrant<'_> {
        let gauge = match work {
            Background::Flush => &self.gauges.flushes,
            Background::Compaction => &self.gauges.compactions,
        };
        let bytes = bytes.min(self.total);
        gauge.inc_by(bytes as i64);
        self.update(|ledger| ledger.add_background(bytes));
        BackgroundGrant { budget: self, gauge, bytes }
    }

    /// Waits until there is room for the body of a query, which stays in memory while the query waits.
    pub async fn admit_body(&self, bytes: usize, deadline: Instant) -> Result<SemaphorePermit<'_>, Busy> {
        let kib = u32::try_from(bytes.div_ceil(1024).min(body_kib_max(self.total))).unwrap_or(u32::MAX);
        let permit = timeout_at(deadline, self.bodies.acquire_many(kib)).await;
        permit.ok().and_then(Result::ok).ok_or_else(|| self.reject())
    }

    /// Runs a query with an account, which the functions of this module charge while `attempt` runs. An attempt that
    /// other queries left no memory for is discarded and repeated. The memory stays reserved until the returned
    /// account is dropped. Within another call, the query runs once, on the account of that call.
    pub async fn run<T, F: Future<Output = T>>(
        self: &Arc<Self>,
        admission: Admission,
        mut attempt: impl FnMut() -> F,
    ) -> Result<(T, Arc<Account>), Busy> {
        if let Some(account) = current() {
            return Ok((Box::pin(attempt()).await, account));
        }
        let request = self.requests.fetch_add(1, Ordering::Relaxed);
        let mut ticket = Ticket { arrived: admission.arrived, request, attempt: 0 };
        let mut claim = Claim::first(admission.is_subquery);
        loop {
            let account = Account::admit(self, ticket, claim, admission.deadline).await;
            let account = account.ok_or_else(|| self.reject())?;
            let mut leak = Leak(injected::is("leaks-cancelled-queries").then(|| account.clone()));
            let result = account.scope(Box::pin(attempt())).await;
            leak.0 = None;
            let Some(shortage) = account.shortage() else { return Ok((result, account)) };
            drop((result, account));
            ticket.attempt += 1;
            match shortage {
                Shortage::Here { needed } => claim = self.update(|ledger| ledger.next_claim(claim, needed)),
                Shortage::OnPeer => sleep(self.pause(ticket)).await,
            }
            if Instant::now() >= admission.deadline {
                return Err(self.reject());
            }
            self.gauges.restarts.inc();
        }
    }

    /// Exponential backoff with jitter.
    fn pause(&self, ticket: Ticket) -> Duration {
        let longest = backoff::delay(Duration::from_millis(50), PEER_PAUSE_MAX, ticket.attempt);
        let dice = xxh3_64_with_seed(&ticket.request.to_le_bytes(), self.seed ^ u64::from(ticket.attempt));
        longest * (128 + u32::from(dice as u8 / 2)) / 256
    }

    fn reject(&self) -> Busy {
        self.gauges.busy.inc();
        Busy
    }

    fn update<T>(&self, change: impl FnOnce(&mut Ledger) -> T) -> T {
        let mut ledger = self.ledger.lock().unwrap_or_else(PoisonError::into_inner);
        let result = change(&mut ledger);
        self.gauges.queries.set(ledger.granted() as i64);
        self.gauges.waiting.set(ledger.waiting() as i64);
        result
    }
}

fn body_kib_max(total: usize) -> usize {
    (total / 32 / 1024).clamp(1, 1 << 20)
}

impl Drop for BackgroundGrant<'_> {
    fn drop(&mut self) {
        self.gauge.dec_by(self.bytes as i64);
        self.budget.update(|ledger| ledger.remove_background(self.bytes));
    }
}

/// Implements the injected bug `leaks-cancelled-queries`: an account that is still in here on drop is never released.
struct Leak(Option<Arc<Account>>);

impl Drop for Leak {
    fn drop(&mut self) {
        if let Some(account) = self.0.take() {
            std::mem::forget(account);
        }
    }
}

#[cfg(test)]
mod tests;
