//! Lets concurrent queries share one read repair fetch from a node (single flight).

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use grapevine_base::runtime::exec::lock;
use grapevine_gossip::ring::NodeId;
use grapevine_storage::index::Day;
use tokio::time::Instant;

type Turn<T> = Arc<tokio::sync::Mutex<T>>;
/// When the last successful pack sync began.
type LastSync = Option<Instant>;

/// The locks that are held during fetches.
#[derive(Debug, Default)]
pub(crate) struct SingleFlight {
    pushes: Mutex<BTreeMap<NodeId, Turn<()>>>,
    packs: Mutex<BTreeMap<(NodeId, Day), Turn<LastSync>>>,
}

impl SingleFlight {
    /// The lock for the pushes of a holder.
    pub(crate) fn of_pushes(&self, holder: &NodeId) -> Turn<()> {
        lock(&self.pushes).entry(holder.clone()).or_default().clone()
    }

    /// The lock for its packs of one day. Another day may be waiting for a cold store that hangs.
    pub(crate) fn of_packs(&self, holder: &NodeId, day: Day) -> Turn<LastSync> {
        let mut packs = lock(&self.packs);

        // The time of a sync matters only to the queries that are already waiting.
        packs.retain(|_, turn| Arc::strong_count(turn) > 1);
        packs.entry((holder.clone(), day)).or_default().clone()
    }
}
