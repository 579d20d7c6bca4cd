//! Batches lines and sends them, with retries.
//!
//! Each destination has its own [`Lane`] and its own readers, so a slow or unreachable destination does not block the
//! others.

pub mod batch;
pub mod batcher;
mod body;
mod cause;
mod delivery;
mod destination;
pub mod encoding;
mod holds;
mod lane;
#[doc(hidden)]
pub mod link;
mod offset;
pub mod outbox;
mod parcel;
pub mod push;
mod queue;
mod restamp;
pub mod returning;
mod verdict;

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

pub(crate) use self::destination::{Connection, Destination};
use self::encoding::Encoding;
pub(crate) use self::holds::HoldWatch;
pub use self::lane::Lane;
#[doc(hidden)]
pub use self::verdict::Response;
use crate::config::{Backoff, Client};
use crate::metrics::Metrics;

/// The server's response to a push.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The lines were accepted.
    Taken,
    /// Lines were permanently rejected. The server kept those that the message does not mention.
    Refused(String),
    /// The request was too large.
    TooLarge(String),
    /// The request was rate limited.
    Limited(String),
    /// Retry later: the server is unreachable, failed, or rejected the credentials.
    Later(String),
}

/// A connection to a log server.
#[async_trait::async_trait]
pub trait Store: Debug + Send + Sync {
    /// Pushes a `PushRequest` for a tenant, in an encoding that the server requests now or requested earlier.
    async fn push(&self, tenant: Option<&str>, body: Bytes) -> Answer;

    /// Like [`Self::push`], with a timeout for the request, and with the details of the response.
    #[doc(hidden)]
    async fn exchange(&self, tenant: Option<&str>, body: Bytes, _timeout: Duration) -> Response {
        Response::new(self.push(tenant, body).await, None)
    }

    /// Asks for the server's time, in nanoseconds since the Unix epoch.
    #[doc(hidden)]
    async fn time(&self) -> Option<i64> {
        None
    }

    /// The compression format that the server prefers.
    fn encoding(&self) -> Encoding {
        Encoding::Snappy
    }
}

/// Creates connections to log servers.
pub trait Stores: Debug + Send + Sync {
    /// Creates the connection for a client.
    ///
    /// # Errors
    /// The client configuration is invalid.
    fn open(&self, client: &Client, metrics: &Metrics) -> anyhow::Result<Arc<dyn Store>>;
}

/// Exponential backoff with an upper limit, and with jitter so that agents do not all retry at once.
#[derive(Debug)]
pub struct Retry {
    backoff: Backoff,
    next: Duration,
    random: StdRng,
}

impl Retry {
    /// Starts at the minimum delay.
    pub fn new(backoff: Backoff, seed: u64) -> Retry {
        Retry { backoff, next: backoff.min, random: StdRng::seed_from_u64(seed) }
    }

    /// Returns the delay after a failed attempt.
    pub fn wait(&mut self) -> Duration {
        let wait = self.next;
        self.next = (self.next * 2).min(self.backoff.max);
        wait.mul_f64(self.random.random_range(0.5..1.0))
    }
}

#[cfg(test)]
pub(crate) mod tests;
