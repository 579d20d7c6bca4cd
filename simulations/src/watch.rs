//! Monitors the nodes during a run: their repair traffic, and the size of their heads and WAL.

use std::sync::Arc;
use std::time::Duration;

use grapevine_gossip::membership::View;
use grapevine_server::node::Node;

use crate::health;
use crate::invariant::Invariant::SizeLimits;
use crate::member::Nodes;
use crate::scenario::Scenario;
use crate::timeline::{self, Mark};

/// How far heads may exceed their memory limit. The limit is checked at each push, so data arrives between checks.
const HELD_SLACK_BYTES: u64 = 4 << 20;
/// The factor by which a WAL may exceed its size limit. A node keeps entries that another node should flush for twice
/// as long, and trims an oversized WAL by half at a time.
const LOG_TIMES: u64 = 4;

/// The last observed state of each node.
#[derive(Debug)]
pub struct Watch {
    carried: Vec<Carried>,
    /// The view from which the primaries were last recorded.
    view: Option<Arc<View>>,
}

/// The bytes that a node's current process has sent for repairs, and has fetched.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Carried {
    repaired: u64,
    fetched: u64,
}

impl Carried {
    fn of(node: &Node) -> Self {
        let metrics = &node.metrics;
        Carried { repaired: metrics.repaired_bytes.get(), fetched: metrics.fetched_bytes.get() }
    }

    /// The increase since an earlier sample. A counter that was reset by a restart counts in full.
    fn since(self, before: Self) -> Self {
        let grown = |now: u64, then: u64| now.checked_sub(then).unwrap_or(now);
        Carried {
            repaired: grown(self.repaired, before.repaired),
            fetched: grown(self.fetched, before.fetched),
        }
    }
}

impl Watch {
    /// Creates a monitor without samples.
    pub fn new(nodes: usize) -> Self {
        Watch { carried: vec![Carried::default(); nodes], view: None }
    }

    /// Adds the primaries and the repair traffic since the last sample to the timeline. Returns the size limits that
    /// nodes exceed.
    pub fn look(&mut self, nodes: &Nodes, scenario: &Scenario) -> Vec<String> {
        if let Some(view) = health::widest_view(nodes, scenario)
            && !self.view.as_ref().is_some_and(|last| Arc::ptr_eq(last, &view))
        {
            timeline::lead(health::leads(&view, scenario));
            self.view = Some(view);
        }
        let mut excesses = Vec::new();
        for (number, carried) in self.carried.iter_mut().enumerate() {
            let Some(node) = nodes.get(number) else { continue };
            let now = Carried::of(&node);
            let Carried { repaired, fetched } = now.since(std::mem::replace(carried, now));
            let moved = |text: String| timeline::mark(Mark::Moved, Some(number), || text);
            if repaired > 0 {
                moved(format!("sent {repaired} bytes of missing pushes to other replicas"));
            }
            if fetched > 0 {
                moved(format!("fetched {fetched} bytes of packs"));
            }
            excesses.extend(
                excess(&node).map(|text| format!("{SizeLimits} `{}` {text}", scenario.nodes[number].name)),
            );
        }
        excesses
    }
}

/// Describes a size limit that the node exceeds, if any.
fn excess(node: &Node) -> Option<String> {
    let (metrics, head) = (&node.metrics, &node.config.head);
    let held = (metrics.head_open_bytes.get() + metrics.head_sealed_bytes.get()).max(0) as u64;
    // The node's own heads, plus twice the open text for streams that other nodes flush. New data accumulates while one
    // such amount is being written.
    let most = 2 * head.sealed_size_max.0 + 3 * head.open_size_max.0 + HELD_SLACK_BYTES;
    if held > most {
        return Some(format!("holds {} MiB in heads; the limit is {}", held >> 20, most >> 20));
    }
    let (log, most) = (metrics.wal_bytes.get().max(0) as u64, LOG_TIMES * node.config.wal.size_max.0);
    (log > most).then(|| format!("has a WAL of {} MiB; the limit is {}", log >> 20, most >> 20))
}

/// The sampling interval.
pub const LOOK_EVERY: Duration = Duration::from_millis(500);

#[cfg(test)]
mod tests {
    use super::Carried;

    #[test]
    fn what_a_new_process_has_carried_counts_from_nothing() {
        let of = |repaired, fetched| Carried { repaired, fetched };
        assert_eq!(of(9, 5).since(of(4, 5)), of(5, 0));
        assert_eq!(of(3, 0).since(of(4, 5)), of(3, 0));
    }
}
