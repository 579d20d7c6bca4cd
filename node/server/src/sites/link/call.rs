//! The types that callers and handlers of a link share.

use std::sync::Arc;

use bytes::Bytes;
use grapevine_gossip::rpc::Refusal;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use super::limits::BUFFERED_REQUEST_BYTES_MAX;

/// The kind of a call. The numbers are part of the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Service {
    Query = 1,
    Tail = 2,
    /// Its requests are sent only while no other call has data to send.
    Forward = 3,
    Status = 4,
}

impl Service {
    /// The service with this number, if this release has it.
    pub(crate) fn from_wire(number: u8) -> Option<Self> {
        [Self::Query, Self::Tail, Self::Forward, Self::Status]
            .into_iter()
            .find(|known| *known as u8 == number)
    }
}

/// Serves the peer's calls.
#[async_trait::async_trait]
pub(crate) trait LinkHandler: Send + Sync {
    /// Serves one call. Sending to `reply` waits while the caller or the link is behind. The future is dropped if the
    /// call is cancelled or the link closes.
    async fn serve(&self, service: Service, body: Bytes, reply: mpsc::Sender<Bytes>) -> Result<(), Refusal>;

    /// The memory for the peer's requests. All links of one peer should share it.
    fn request_memory(&self) -> RequestMemory {
        RequestMemory::default()
    }
}

/// Limits the total size of the requests that are being received or served. Clones share the limit.
#[derive(Clone, Debug)]
pub(crate) struct RequestMemory(Arc<Semaphore>);

impl Default for RequestMemory {
    fn default() -> Self {
        RequestMemory(Arc::new(Semaphore::new(BUFFERED_REQUEST_BYTES_MAX)))
    }
}

impl RequestMemory {
    pub(super) fn try_reserve(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        self.0.clone().try_acquire_many_owned(u32::try_from(bytes).ok()?).ok()
    }
}

/// Why a call failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum LinkError {
    /// The peer rejected the call, or the call exceeded a limit of the link.
    #[error(transparent)]
    Refused(Refusal),
    /// Nothing arrived on the link for as long as the caller allowed.
    #[error("the link is unresponsive")]
    Silent,
    #[error("the link closed: {0}")]
    Closed(String),
}
