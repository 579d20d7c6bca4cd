//! Limits what pushes add to the heads between two runs of the flush policy, which a flood would otherwise outpace.

use std::pin::pin;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use futures_util::future::{Either, select};
use tokio::sync::Notify;

/// How long pushes wait before they ask for another run of the policy, while blocks are being compressed.
const RETRY: Duration = Duration::from_millis(10);

/// The bytes that may still be added.
#[derive(Debug)]
pub(super) struct Allowance {
    left: AtomicI64,
    used_up: Notify,
    renewed: Notify,
}

/// Why a wait has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Woken {
    UsedUp,
    Notified,
}

impl Allowance {
    pub(super) fn new() -> Self {
        Allowance { left: AtomicI64::new(0), used_up: Notify::new(), renewed: Notify::new() }
    }

    /// Replaces what is left.
    pub(super) fn renew(&self, bytes: u64) {
        self.left.store(i64::try_from(bytes).unwrap_or(i64::MAX), Ordering::SeqCst);
        if bytes > 0 {
            self.renewed.notify_waiters();
        }
    }

    /// Records added bytes. Returns whether more may follow.
    pub(super) fn spend(&self, bytes: u64) -> bool {
        let bytes = i64::try_from(bytes).unwrap_or(i64::MAX);

        self.left.fetch_sub(bytes, Ordering::SeqCst) > bytes
    }

    /// Asks for runs of the policy until one allows more.
    pub(super) async fn until_renewed(&self) {
        while self.left.load(Ordering::SeqCst) <= 0 {
            let renewed = self.renewed.notified();
            self.used_up.notify_one();
            let _ = tokio::time::timeout(RETRY, renewed).await;
        }
    }

    /// Waits until pushes ask for a run of the policy, or until `other` is notified.
    pub(super) async fn until_used_up_or(&self, other: &Notify) -> Woken {
        match select(pin!(other.notified()), pin!(self.used_up.notified())).await {
            Either::Left(_) => Woken::Notified,
            Either::Right(_) => Woken::UsedUp,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Allowance, Notify, Woken};

    #[tokio::test(start_paused = true)]
    async fn pushes_ask_for_the_policy_until_it_allows_more() {
        let allowance = Allowance::new();
        allowance.renew(100);
        assert!(allowance.spend(99));
        assert!(!allowance.spend(1));

        let policy = async {
            for bytes in [0, 0, 50] {
                assert_eq!(allowance.until_used_up_or(&Notify::new()).await, Woken::UsedUp);
                allowance.renew(bytes);
            }
        };
        tokio::join!(allowance.until_renewed(), policy);
        assert!(allowance.spend(49));
    }
}
