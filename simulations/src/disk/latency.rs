//! A disk that is slow or hangs. System calls cannot wait in simulated time, so the node's
//! [`grapevine_base::runtime::exec::Exec`] delays each piece of blocking work instead.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use grapevine_base::runtime::exec::{DiskLatency, lock};

use crate::random::Random;

/// The mean latency of one disk with the generator that varies it, and whether the disk hangs.
#[derive(Debug)]
pub struct Latency(Mutex<(Duration, Random)>, AtomicBool);

impl Latency {
    pub(super) fn new(random: Random) -> Self {
        Latency(Mutex::new((Duration::ZERO, random)), AtomicBool::new(false))
    }

    /// Sets the mean latency. Zero is a healthy disk.
    pub fn set(&self, mean: Duration) {
        lock(&self.0).0 = mean;
    }

    /// Makes all work wait without an error, or lets it continue.
    pub(crate) fn set_hung(&self, is_hung: bool) {
        self.1.store(is_hung, Ordering::Relaxed);
    }
}

impl DiskLatency for Latency {
    fn is_slow(&self) -> bool {
        !lock(&self.0).0.is_zero() || self.is_hung()
    }

    fn is_hung(&self) -> bool {
        self.1.load(Ordering::Relaxed)
    }

    fn next(&self) -> Duration {
        let (mean, random) = &mut *lock(&self.0);
        *mean / 1000 * random.within(500..=1500) as u32
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};
    use std::time::Duration;

    use futures_util::FutureExt;
    use grapevine_base::runtime::exec::{Exec, Lane, lock};
    use tokio::time::Instant;

    use super::Latency;
    use crate::random::Random;

    #[tokio::test(start_paused = true)]
    async fn slow_wal_work_is_not_overtaken_when_the_disk_recovers() {
        let latency = Arc::new(Latency::new(Random::new(1)));
        let (exec, order) =
            (Exec::inline().with_disk_latency(latency.clone()), Arc::new(Mutex::new(Vec::new())));
        let work = |number: u8| {
            let order = order.clone();
            Box::pin(exec.run(Lane::Log, move || lock(&order).push(number)))
        };
        assert_eq!(work(0).now_or_never(), Some(()), "a healthy disk does not wait");
        latency.set(Duration::from_secs(2));
        let (began, mut slow) = (Instant::now(), work(1));
        assert_eq!((&mut slow).now_or_never(), None);
        latency.set(Duration::ZERO);
        tokio::join!(work(2), slow);
        assert_eq!(*lock(&order), [0, 1, 2]);
        assert!(began.elapsed() >= Duration::from_secs(1));
    }
}
