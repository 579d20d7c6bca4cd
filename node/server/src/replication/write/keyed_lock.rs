//! A lock for each push ID, so that only one copy of a push is applied at a time.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Mutex;

use grapevine_base::runtime::exec::lock;
use grapevine_storage::push_id::PushId;
use tokio::sync::Notify;

/// The pushes that are being written. Two deliveries of the same push must not run concurrently.
#[derive(Debug, Default)]
pub(crate) struct KeyedLock {
    pushes: Mutex<BTreeSet<PushId>>,
    is_over: Notify,
}

/// The lock on one push.
pub(crate) struct KeyedGuard<'a>(&'a KeyedLock, PushId);

impl KeyedLock {
    /// Waits until no other delivery of the push is running.
    pub(crate) async fn begin(&self, push: PushId) -> KeyedGuard<'_> {
        loop {
            let mut over = pin!(self.is_over.notified());
            // Enabled before the check, so that a release after the check is not missed.
            over.as_mut().enable();
            if lock(&self.pushes).insert(push) {
                return KeyedGuard(self, push);
            }
            over.await;
        }
    }
}

impl Drop for KeyedGuard<'_> {
    fn drop(&mut self) {
        let KeyedGuard(takings, push) = self;
        lock(&takings.pushes).remove(push);
        takings.is_over.notify_waiters();
    }
}
