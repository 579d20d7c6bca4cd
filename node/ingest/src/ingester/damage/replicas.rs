//! The interface through which a repair gets data from other nodes. Replication implements it.

use std::fmt;
use std::net::SocketAddr;
use std::ops::Range;

use bytes::Bytes;
use grapevine_base::workers::worker::Worker;

/// The result of asking the other nodes for a pack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fetch {
    /// A verified copy is now in the spool.
    Spooled,
    /// Every node responded, and none has an intact copy.
    NoCopy,
    /// No intact copy was received, but a node was unavailable or the local disk failed.
    Incomplete,
}

/// The other nodes.
#[async_trait::async_trait]
pub trait Replicas: Send + Sync + fmt::Debug {
    /// Downloads a pack of `bytes` into the spool, at the worker's rate, from the first node that has an intact copy.
    async fn fetch(&self, key: &str, bytes: u64, worker: &Worker) -> Fetch;

    /// The nodes that may have their own copy of a pack and respond to [`Self::read_ranges`].
    fn sources(&self) -> Vec<SocketAddr>;

    /// Finds a node that can read a pack while this one cannot reach its store.
    async fn find_reader(&self, _key: &str) -> Option<SocketAddr> {
        None
    }

    /// Reads ranges of a pack from one node. The caller must verify the bytes.
    async fn read_ranges(&self, from: SocketAddr, key: &str, ranges: &[Range<u64>]) -> Option<Vec<Bytes>>;

    /// A hash of the live nodes and their incarnations. When it changes, a failed repair may succeed.
    fn membership(&self) -> u64;

    /// Has every other node resend the pushes that this node is missing. Returns true if this node then holds every
    /// push that was acknowledged with more than one copy.
    async fn resend_pushes(&self) -> bool;
}
