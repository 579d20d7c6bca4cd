//! The stop promises that this node has received from nodes that stopped cleanly. They are kept only in
//! memory.
//!
//! A stop promise says that other nodes hold all entries of the stopped node, and that it accepts no pushes
//! until it has withdrawn the promise or a period has passed.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use grapevine_base::runtime::env::WallClock;
use grapevine_base::runtime::exec::lock;
use grapevine_gossip::membership::View;
use grapevine_gossip::ring::NodeId;
use tokio::time::Instant;

/// A promise outlasts `forget_after` by this much, the time in which gossip notices that a node is down.
const MARGIN: Duration = Duration::from_secs(30);
/// The longest promise, however long `forget_after` is.
const PERIOD_MAX: Duration = Duration::from_secs(3600);

/// Nodes, each with the incarnation that made its promise.
pub type Promised = BTreeMap<NodeId, u64>;

#[derive(Debug)]
struct Promise {
    incarnation: u64,
    /// Its end by the monotonic clock, which ignores a suspend, and by the wall clock, which may jump. The earlier one counts.
    ends: (Instant, i64),
}

#[derive(Debug)]
pub struct Stopped {
    clock: Arc<dyn WallClock>,
    period: Option<Duration>,
    promises: Mutex<BTreeMap<NodeId, Promise>>,
}

impl Stopped {
    /// `forget_after` is `None` if this node neither makes nor keeps promises of its own.
    pub(crate) fn new(clock: Arc<dyn WallClock>, forget_after: Option<Duration>) -> Self {
        let period = forget_after.map(|forget_after| forget_after.saturating_add(MARGIN).min(PERIOD_MAX));
        Stopped { clock, period, promises: Mutex::default() }
    }

    /// How long this node's own promises last.
    pub fn period(&self) -> Option<Duration> {
        self.period
    }

    /// Records a promise, unless one from a later incarnation is known. A zero period withdraws earlier ones.
    pub fn record(&self, node: NodeId, incarnation: u64, period: Duration) {
        let (mut promises, period, now) = (lock(&self.promises), period.min(PERIOD_MAX), Instant::now());
        promises.retain(|_, promise| now < promise.ends.0 + PERIOD_MAX);
        if promises.get(&node).is_none_or(|known| known.incarnation <= incarnation) {
            let ends = (now + period, self.clock.now().saturating_add(period.as_nanos() as i64));
            promises.insert(node, Promise { incarnation, ends });
        }
    }

    /// Ends the promises that another node does not hold.
    pub fn keep_only(&self, theirs: &Promised) {
        for (node, promise) in lock(&self.promises).iter_mut() {
            if theirs.get(node) != Some(&promise.incarnation) {
                promise.ends.0 = promise.ends.0.min(Instant::now());
            }
        }
    }

    /// The promises that are in force.
    pub fn held(&self, view: &View) -> Promised {
        let promises = lock(&self.promises);
        let held = promises.iter().filter(|(node, promise)| {
            let has_restarted = view.peer(node).is_some_and(|peer| peer.incarnation > promise.incarnation);
            !has_restarted && Instant::now() < promise.ends.0 && self.clock.now() < promise.ends.1
        });
        held.map(|(node, promise)| (node.clone(), promise.incarnation)).collect()
    }
}
