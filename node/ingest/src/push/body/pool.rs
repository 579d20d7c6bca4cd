//! A limit on the memory of the pushes at one stage of the write path.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Memory, with one permit for each KiB. A request for more than the whole limit takes all of it.
#[derive(Debug)]
pub struct Pool {
    free: Arc<Semaphore>,
    kib: u32,
}

impl Pool {
    /// A pool of this size.
    pub fn new(bytes: u64) -> Self {
        let most = u32::try_from(Semaphore::MAX_PERMITS).unwrap_or(u32::MAX);
        let kib = u32::try_from(bytes.div_ceil(1024)).unwrap_or(u32::MAX).min(most);

        Pool { free: Arc::new(Semaphore::new(kib as usize)), kib }
    }

    /// Waits for memory.
    pub async fn enter(&self, bytes: usize) -> OwnedSemaphorePermit {
        let permit = self.free.clone().acquire_many_owned(self.kib_for(bytes)).await;
        permit.expect("the semaphores are never closed")
    }

    /// Takes memory if it is free.
    pub fn try_enter(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        self.free.clone().try_acquire_many_owned(self.kib_for(bytes)).ok()
    }

    /// Takes exactly this many KiB if they are free.
    pub fn try_take_kib(&self, kib: usize) -> Option<OwnedSemaphorePermit> {
        self.free.clone().try_acquire_many_owned(u32::try_from(kib).ok()?).ok()
    }

    fn kib_for(&self, bytes: usize) -> u32 {
        u32::try_from(bytes.div_ceil(1024)).unwrap_or(u32::MAX).min(self.kib)
    }
}
