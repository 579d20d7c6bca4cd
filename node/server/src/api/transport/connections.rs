//! Keeps HTTP connections and their buffers within the memory budget.
//!
//! At the limit, a new connection waits until the oldest has finished its requests and is closed. Clients then take turns,
//! and idle or stalled ones cannot lock others out.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use grapevine_base::runtime::exec::lock;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::{Instant, timeout};

/// The memory of a connection with a small read buffer and a waiting request.
const CONNECTION_BYTES: usize = 64 << 10;
/// The memory of hyper's largest read buffer, and of the part of a body that was read before.
const LARGE_BUFFERS_BYTES: usize = 800 << 10;
/// The size of a read without a large buffer. hyper doubles its buffer whenever a read fills it, so this is just below a size.
const SMALL_READ_BYTES: usize = 15 << 10;
/// The range of the window of an HTTP/2 request, which is how much of a body is buffered before its handler reads it.
const WINDOW_BYTES_MIN: usize = 64 << 10;
const WINDOW_BYTES_MAX: usize = 256 << 10;
/// A connection has this long for its first request before it can be closed for another one.
const AGE_MIN: Duration = Duration::from_secs(2);
/// If a connection takes longer than this to close, the next one is closed too.
const CLOSE_WAIT: Duration = Duration::from_millis(5);

/// The limits that the listeners of a node share. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Connections(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    slots: Arc<Semaphore>,
    /// When each connection was opened, and the signal that closes it, oldest first.
    open: Mutex<VecDeque<(Instant, oneshot::Sender<()>)>>,
    large_buffers: Arc<Semaphore>,
    windows: Arc<Semaphore>,
    window_bytes: usize,
}

/// The right to keep a connection open.
#[derive(Debug)]
pub(super) struct Slot {
    _permit: OwnedSemaphorePermit,
    /// Completes when another connection needs the slot.
    pub(super) wanted: oneshot::Receiver<()>,
}

/// Decides how much one HTTP/1 connection reads at once.
#[derive(Debug)]
pub(super) struct ReadLimit {
    large_buffers: Arc<Semaphore>,
    permit: Option<OwnedSemaphorePermit>,
}

impl Connections {
    /// The limits for a memory budget of this many bytes.
    pub fn within(budget: usize) -> Self {
        let permits = |count: usize| Arc::new(Semaphore::new(count.clamp(1, Semaphore::MAX_PERMITS)));
        let window_bytes = (budget / 4096).clamp(WINDOW_BYTES_MIN, WINDOW_BYTES_MAX);

        Connections(Arc::new(Shared {
            slots: permits(budget / 8 / CONNECTION_BYTES),
            open: Mutex::default(),
            large_buffers: permits(budget / 64 / LARGE_BUFFERS_BYTES),
            windows: permits(budget / 16 / window_bytes),
            window_bytes,
        }))
    }

    /// Waits until another connection fits.
    pub(super) async fn admit(&self) -> Slot {
        let permit = match self.0.slots.clone().try_acquire_owned() {
            Ok(permit) => permit,
            Err(_) => self.replace_oldest().await,
        };

        let (close, wanted) = oneshot::channel();
        let mut open = lock(&self.0.open);
        if open.len() == open.capacity() {
            open.retain(|(_, close)| !close.is_closed());
            let more = open.len();
            open.reserve(more);
        }
        open.push_back((Instant::now(), close));
        Slot { _permit: permit, wanted }
    }

    async fn replace_oldest(&self) -> OwnedSemaphorePermit {
        loop {
            self.close_oldest();
            if let Ok(Ok(permit)) = timeout(CLOSE_WAIT, self.0.slots.clone().acquire_owned()).await {
                return permit;
            }
        }
    }

    fn close_oldest(&self) {
        let mut open = lock(&self.0.open);
        while let Some((_, close)) = open.pop_front_if(|(since, _)| since.elapsed() >= AGE_MIN) {
            if close.send(()).is_ok() {
                return;
            }
        }
    }

    pub(super) fn read_limit(&self) -> ReadLimit {
        ReadLimit { large_buffers: self.0.large_buffers.clone(), permit: None }
    }

    /// The window of an HTTP/2 request.
    pub(super) fn window_bytes(&self) -> u32 {
        self.0.window_bytes as u32
    }

    /// Takes the memory for one such window, if it is free.
    pub(super) fn try_admit_window(&self) -> Option<OwnedSemaphorePermit> {
        self.0.windows.clone().try_acquire_owned().ok()
    }
}

#[cfg(test)]
impl Default for Connections {
    fn default() -> Self {
        Connections::within(1 << 30)
    }
}

impl ReadLimit {
    /// The most that the next read may return, if the server has room for `wanted` bytes.
    pub(super) fn bytes(&mut self, wanted: usize) -> u64 {
        if self.permit.is_none() && wanted > SMALL_READ_BYTES {
            self.permit = self.large_buffers.clone().try_acquire_owned().ok();
        }

        if self.permit.is_some() { u64::MAX } else { SMALL_READ_BYTES as u64 }
    }
}

#[cfg(test)]
mod tests {
    use super::{Connections, SMALL_READ_BYTES};

    #[test]
    fn only_some_connections_get_a_large_read_buffer() {
        let connections = Connections::within(64 << 20);
        let [mut quiet, mut first, mut second] = [(); 3].map(|()| connections.read_limit());

        assert_eq!(quiet.bytes(8 << 10), SMALL_READ_BYTES as u64);
        assert_eq!([first.bytes(16 << 10), second.bytes(16 << 10)], [u64::MAX, SMALL_READ_BYTES as u64]);

        drop(first);
        assert_eq!(second.bytes(16 << 10), u64::MAX);
    }
}
