//! Lets concurrent queries share one read repair fetch from a node (single flight).

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use grapevine_base::runtime::exec::lock;
use grapevine_gossip::ring::NodeId;
use grapevine_storage::index::Day;
use tokio::time::Instant;

/// The state of shared fetches, for each holder.
#[derive(Debug, Default)]
pub(crate) struct SingleFlight(Mutex<BTreeMap<NodeId, Arc<FromHolder>>>);

/// The state of fetches from one holder.
#[derive(Debug, Default)]
pub(crate) struct FromHolder {
    /// Locked during a fetch.
    pub(crate) turn: tokio::sync::Mutex<()>,
    /// For each day, when the last successful pack sync began.
    pub(crate) synced: Mutex<BTreeMap<Day, Instant>>,
}

impl SingleFlight {
    /// The state for a holder.
    pub(crate) fn from(&self, holder: &NodeId) -> Arc<FromHolder> {
        lock(&self.0).entry(holder.clone()).or_default().clone()
    }
}
