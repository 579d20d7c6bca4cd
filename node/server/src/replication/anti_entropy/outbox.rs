//! Batches the confirmations that a coordinator sends to the nodes that hold its pushes. It does no I/O.
//!
//! A node hears only of pushes that it was sent. In a large cluster the pushes of a tick have many different replicas,
//! so most batches wait for a few ticks instead of carrying one push each.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use grapevine_gossip::ring::{NodeId, RingHash};
use grapevine_storage::push_id::{PushId, PushSet};

/// A batch is sent after this many ticks at the latest, which is before anti-entropy would check its pushes.
const TICKS_MAX: u32 = 7;
/// A batch with this many confirmations is sent at the next tick. Until then, queries must list its pushes.
const CONFIRMATIONS_MAX: usize = 16;

/// The pushes that each node has stored.
pub(crate) type Held = BTreeMap<NodeId, PushSet>;

#[derive(Debug, Default)]
struct Batch {
    held: Held,
    confirmations: usize,
    ticks: u32,
}

/// The confirmations that have not been sent yet, by recipient.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    /// The hash of the ring for which the confirmations are valid.
    ring: u64,
    batches: BTreeMap<NodeId, Batch>,
}

impl Outbox {
    /// Queues for a recipient that `holder` has stored a push.
    pub(crate) fn add(&mut self, ring: RingHash, recipient: &NodeId, holder: &NodeId, push: PushId) {
        if self.ring != ring.0 {
            // Comparisons make up for confirmations that were not sent.
            *self = Outbox { ring: ring.0, batches: BTreeMap::new() };
        }
        let batch = self.batches.entry(recipient.clone()).or_default();
        batch.held.entry(holder.clone()).or_default().insert(push);
        batch.confirmations += 1;
    }

    /// Returns the ring, and the batches to send now: the `at_least` oldest ones, and all that are full or overdue.
    pub(crate) fn tick(&mut self, at_least: usize) -> (u64, Vec<(NodeId, Held)>) {
        let mut batches = Vec::from_iter(std::mem::take(&mut self.batches));
        batches.sort_by_key(|(_, batch)| Reverse(batch.ticks));
        let mut due = Vec::new();
        for (recipient, mut batch) in batches {
            batch.ticks += 1;
            if due.len() < at_least || batch.ticks >= TICKS_MAX || batch.confirmations >= CONFIRMATIONS_MAX {
                due.push((recipient, batch.held));
            } else {
                self.batches.insert(recipient, batch);
            }
        }
        (self.ring, due)
    }
}

#[cfg(test)]
mod tests {
    use super::{NodeId, Outbox, PushId, RingHash, TICKS_MAX};

    #[test]
    fn every_confirmation_is_sent_in_time_and_the_messages_do_not_grow_with_the_cluster() {
        for nodes in [3, 18, 500] {
            let node = |n: u64| NodeId::new(&format!("n{}", n % nodes)).unwrap();
            let (mut outbox, mut messages, mut sent) = (Outbox::default(), 0, 0);
            for tick in 0..100 + u64::from(TICKS_MAX) {
                for replica in (0..3).filter(|_| tick < 100) {
                    outbox.add(
                        RingHash(1),
                        &node(tick * 3 + replica),
                        &node(0),
                        PushId { origin: 1, sequence: tick },
                    );
                }
                for (_, held) in outbox.tick(2).1 {
                    messages += 1;
                    for run in held[&node(0)].runs() {
                        assert!(tick - run.first < u64::from(TICKS_MAX));
                        sent += run.more + 1;
                    }
                }
            }
            assert!(
                sent == 300 && messages <= 300,
                "{nodes} nodes: {sent} confirmations in {messages} messages"
            );
        }
    }
}
