//! Updates the cluster metrics when they are scraped.

use std::sync::atomic::Ordering;

use grapevine_base::telemetry::metrics::{MemberLabel, Metrics, PeerEventLabel, RingLabel};
use grapevine_gossip::endpoint::Event;
use grapevine_gossip::membership::State;

use crate::Cluster;

impl Cluster {
    /// Updates the metrics about cluster members and connections.
    pub fn show(&self, metrics: &Metrics) {
        let view = self.view();
        metrics.ring.clear();
        metrics.ring.get_or_create(&RingLabel { hash: view.ring().hash().to_string() }).set(1);
        for state in [State::Joining, State::Active, State::Leaving, State::Left] {
            let count = view.peers().values().filter(|peer| peer.profile.state == state).count();
            metrics.members.get_or_create(&MemberLabel { state: state.to_string() }).set(count as i64);
        }
        let live = view.peers().values().filter(|peer| peer.live).count();
        metrics.members_live.set(live as i64);
        metrics.peers_connected.set(self.peers().connected() as i64);
        for event in Event::ALL {
            let counter = metrics.peer_events.get_or_create(&PeerEventLabel { event: event.name() });
            // The endpoint does the counting, and this metric mirrors its value.
            counter.inner().store(self.peers().counters().get(event), Ordering::Relaxed);
        }
    }
}
