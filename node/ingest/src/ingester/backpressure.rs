//! Backpressure: delays pushes while the heads are too many or too large, and a flush is freeing some.
//!
//! A push waits for one flush at most. It continues even if that flush fails or is cancelled.

use tokio::sync::watch;

/// The number of heads above which pushes wait.
#[derive(Debug)]
pub(super) struct Backpressure(watch::Sender<usize>);

/// A guard that lifts the limit when it is dropped.
pub(super) struct Bound<'a>(&'a Backpressure);

impl Backpressure {
    /// Creates the state without a limit.
    pub(super) fn new() -> Self {
        Backpressure(watch::Sender::new(usize::MAX))
    }

    /// Sets the limit. Only one guard may exist at a time.
    pub(super) fn bound(&self, heads: usize) -> Bound<'_> {
        self.0.send_replace(heads);
        Bound(self)
    }

    /// Wakes waiting pushes after heads were removed.
    pub(super) fn on_retired(&self) {
        self.0.send_modify(|_| ());
    }

    /// Waits until the number of heads, as returned by `heads`, is within the limit.
    pub(super) async fn wait(&self, heads: impl Fn() -> usize) {
        if heads() > *self.0.borrow() {
            // It fails only without a sender, and that is `self`.
            drop(self.0.subscribe().wait_for(|most| heads() <= *most).await);
        }
    }
}

impl Bound<'_> {
    /// Makes all pushes wait.
    pub(super) fn pause(&self) {
        self.0.0.send_replace(0);
    }
}

impl Drop for Bound<'_> {
    fn drop(&mut self) {
        self.0.0.send_replace(usize::MAX);
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::pin::pin;

    use futures_util::FutureExt;

    use super::Backpressure;

    #[test]
    fn pushes_wait_until_heads_are_retired_or_the_flush_ends() {
        let (pressure, heads) = (Backpressure::new(), Cell::new(11));
        assert!(pressure.wait(|| heads.get()).now_or_never().is_some());
        let bound = pressure.bound(10);
        let (mut relieved, mut stuck) = (pin!(pressure.wait(|| heads.get())), pin!(pressure.wait(|| 11)));
        assert!((&mut relieved).now_or_never().is_none());
        heads.set(10);
        pressure.on_retired();
        assert!(relieved.now_or_never().is_some() && (&mut stuck).now_or_never().is_none());
        drop(bound);
        assert!(stuck.now_or_never().is_some());
    }
}
