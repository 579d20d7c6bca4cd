//! The memory account of one attempt of a query.
//!
//! The account belongs to the task that runs the query, and `exec` passes it on to blocking work, so any code that a
//! query calls can charge it. Outside a query, charging always succeeds and has no effect.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use grapevine_logql::reservation::{MemoryExhausted, MemoryPool, Reservation};
use tokio::time::{Instant, timeout_at};

use super::Budget;
use super::ledger::{Claim, Denial, Ticket};

tokio::task_local! {
    static ACCOUNT: Arc<Account>;
}

/// Why an attempt must be repeated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shortage {
    /// This node could not extend the grant to so many bytes.
    Here { needed: usize },
    /// Another node had no memory for a subquery.
    OnPeer,
}

/// The grant of a query, and how much of it is in use. Dropping the account releases the grant.
#[derive(Debug)]
pub struct Account {
    budget: Arc<Budget>,
    ticket: Ticket,
    is_subquery: bool,
    granted: AtomicUsize,
    used: AtomicUsize,
    /// The highest value of `used` since [`Account::begin_part`].
    peak: AtomicUsize,
    /// The part of `used` that [`hold`] charged.
    held: AtomicUsize,
    shortage: OnceLock<Shortage>,
    was_too_large: AtomicBool,
    /// How long the query has scanned.
    pub(crate) scan_time: Mutex<Duration>,
}

impl Account {
    /// Waits for a grant. Returns `None` if the query is rejected or the deadline passes.
    pub(super) async fn admit(
        budget: &Arc<Budget>,
        ticket: Ticket,
        claim: Claim,
        deadline: Instant,
    ) -> Option<Arc<Self>> {
        // Created before the wait, so that a cancelled query leaves the queue.
        let account = Arc::new(Account {
            budget: budget.clone(),
            ticket,
            is_subquery: claim.is_subquery,
            granted: AtomicUsize::new(0),
            used: AtomicUsize::new(0),
            peak: AtomicUsize::new(0),
            held: AtomicUsize::new(0),
            shortage: OnceLock::new(),
            was_too_large: AtomicBool::new(false),
            scan_time: Mutex::default(),
        });
        let admitted = budget.update(|ledger| ledger.enqueue(ticket, claim));
        account.granted.store(timeout_at(deadline, admitted).await.ok()?.ok()?, Ordering::Relaxed);
        Some(account)
    }

    pub(super) fn scope<F: Future>(self: &Arc<Self>, attempt: F) -> impl Future<Output = F::Output> + use<F> {
        ACCOUNT.scope(self.clone(), attempt)
    }

    pub(super) fn shortage(&self) -> Option<Shortage> {
        self.shortage.get().copied()
    }

    /// When the client's query arrived, in Unix nanoseconds.
    pub fn arrived(&self) -> i64 {
        self.ticket.arrived
    }

    /// Whether another node sent the query.
    pub fn is_subquery(&self) -> bool {
        self.is_subquery
    }

    /// The size of the grant.
    fn granted(&self) -> usize {
        self.granted.load(Ordering::Relaxed)
    }

    /// The bytes that are in use.
    pub fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    /// Starts a new part of the query: resets the peak, and forgets that an earlier part was too large.
    pub fn begin_part(&self) {
        self.peak.store(self.used(), Ordering::Relaxed);
        self.was_too_large.store(false, Ordering::Relaxed);
    }

    /// The most bytes that were in use since [`Self::begin_part`].
    pub fn peak(&self) -> usize {
        self.peak.load(Ordering::Relaxed)
    }

    /// Whether this attempt will be discarded and repeated, because other queries have the memory that it needs.
    pub fn will_restart(&self) -> bool {
        self.shortage.get().is_some()
    }

    /// Records that a peer had no memory for a subquery. The query is repeated after a pause.
    pub fn on_busy_peer(&self) {
        let _ = self.shortage.set(Shortage::OnPeer);
    }

    /// Records that the query failed, for the metric of queries that were too large.
    pub fn on_failure(&self) {
        if self.was_too_large.swap(false, Ordering::Relaxed) {
            self.budget.gauges.too_large.inc();
        }
    }

    /// Releases all memory except that of the encoded response.
    pub fn keep_response(&self, bytes: usize) {
        self.budget.update(|ledger| ledger.keep_response(self.ticket, bytes));
    }

    fn extend(&self, needed: usize) -> bool {
        match self.budget.update(|ledger| ledger.extend(self.ticket, needed)) {
            Ok(granted) => {
                self.granted.fetch_max(granted, Ordering::Relaxed);
                return true;
            }
            Err(Denial::TooLarge) => self.was_too_large.store(true, Ordering::Relaxed),
            Err(Denial::Busy) => self.shortage.set(Shortage::Here { needed }).unwrap_or_default(),
        }
        false
    }
}

impl MemoryPool for Account {
    fn acquire(&self, bytes: usize) -> Result<(), MemoryExhausted> {
        let limit = self.budget.query_bytes_max();
        // An attempt that will be repeated ends as soon as possible.
        if self.shortage.get().is_some() {
            return Err(MemoryExhausted { limit });
        }
        let bytes = bytes.min(limit + 1);
        let needed = self.used.fetch_add(bytes, Ordering::Relaxed).saturating_add(bytes);
        if needed <= self.granted() || self.extend(needed) {
            self.peak.fetch_max(needed, Ordering::Relaxed);
            return Ok(());
        }
        self.release(bytes);
        Err(MemoryExhausted { limit })
    }

    fn release(&self, bytes: usize) {
        self.used.fetch_sub(bytes, Ordering::Relaxed);
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        self.budget.update(|ledger| ledger.remove(self.ticket));
    }
}

/// The account of the query that is running.
pub fn current() -> Option<Arc<Account>> {
    ACCOUNT.try_with(Arc::clone).ok()
}

/// Makes blocking work charge the current account. The work keeps the grant until it ends, even if the query is
/// cancelled.
pub(crate) fn inherit<R, F: FnOnce() -> R>(work: F) -> impl FnOnce() -> R + use<R, F> {
    let account = current();
    move || match account {
        Some(account) => ACCOUNT.sync_scope(account, work),
        None => work(),
    }
}

/// An empty reservation in the current account.
pub fn reservation() -> Reservation {
    current().map_or_else(Reservation::default, |account| Reservation::new(account))
}

/// Charges the current account until the reservation is dropped.
pub fn reserve(bytes: usize) -> Result<Reservation, MemoryExhausted> {
    let mut reservation = reservation();
    reservation.grow(bytes)?;
    Ok(reservation)
}

/// Charges the current account until the query ends. This is for results, whose types cannot carry a reservation.
pub fn hold(bytes: usize) -> Result<(), MemoryExhausted> {
    let charge = |account: &Arc<Account>| {
        account.acquire(bytes)?;
        account.held.fetch_add(bytes, Ordering::Relaxed);
        Ok(())
    };
    ACCOUNT.try_with(charge).unwrap_or(Ok(()))
}

/// The bytes that [`hold`] has charged to the current account.
pub fn held() -> usize {
    ACCOUNT.try_with(|account| account.held.load(Ordering::Relaxed)).unwrap_or(0)
}

/// Releases up to `bytes` of what [`hold`] charged, after part of a result was discarded.
pub fn release(bytes: usize) {
    let _ = ACCOUNT.try_with(|account| {
        let held = account.held.swap(0, Ordering::Relaxed);
        account.held.fetch_add(held.saturating_sub(bytes), Ordering::Relaxed);
        account.release(held.min(bytes));
    });
}

/// Releases everything that [`hold`] charged. A request that runs several queries calls this between them.
pub fn release_held() {
    let _ = ACCOUNT.try_with(|account| account.release(account.held.swap(0, Ordering::Relaxed)));
}
