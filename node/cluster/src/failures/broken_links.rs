//! Finds the live nodes that this one cannot connect to, and routes its calls to them through other nodes.
//!
//! Gossip spreads through all nodes, so two nodes that a firewall separates still consider each other alive. A connection that
//! works receives a packet every few seconds, so a healthy cluster sends no probes.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Weak;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use grapevine_base::telemetry::problems::Problem;
use grapevine_gossip::endpoint::Peers;
use grapevine_gossip::limits::KEEP_ALIVE;
use grapevine_gossip::membership::{Peer, State};
use grapevine_gossip::ring::NodeId;
use grapevine_gossip::rpc::CallError;
use tokio::time::{Instant, sleep};

use crate::rpc::methods::ALIVE;
use crate::rpc::typed::live_others;
use crate::{Cluster, lock};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A link is probed after this long without a packet.
const QUIET_MAX: Duration = Duration::from_secs(KEEP_ALIVE.as_secs() + 1);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// After this long without a packet, a link is reported. Gossip finds a node dead much sooner, and a lossy
/// link is never so quiet.
const REPORTED_AFTER: Duration = Duration::from_secs(30);
/// How many nodes are tried as relays in one round.
const CANDIDATES_MAX: usize = 3;

/// The links to the other live nodes. This state machine does no I/O.
#[derive(Debug, Default)]
pub(crate) struct Links(BTreeMap<(NodeId, SocketAddr), Link>);

#[derive(Debug)]
struct Link {
    /// The number of packets of its connection, and when that last changed.
    packets: Option<u64>,
    heard_at: Instant,
    /// How many probes have failed since.
    failures: usize,
    relay: Option<SocketAddr>,
}

impl Links {
    /// Follows the live nodes and their packet counts. Returns the addresses to probe.
    fn update(&mut self, live: Vec<(&Peer, Option<u64>)>, now: Instant) -> Vec<SocketAddr> {
        let mut before = std::mem::take(&mut self.0);

        for (peer, packets) in live {
            let key = (peer.id.clone(), peer.address);
            let unchanged = before.remove(&key).filter(|link| packets.is_none() || packets == link.packets);

            self.0
                .insert(key, unchanged.unwrap_or(Link { packets, heard_at: now, failures: 0, relay: None }));
        }
        self.0
            .iter()
            .filter(|(_, link)| now - link.heard_at > QUIET_MAX)
            .map(|((_, address), _)| *address)
            .collect()
    }

    /// The nodes to try as relays: the current one, and the next ones in turn. Each link starts at another, to spread the load.
    fn candidates(&self, target: SocketAddr, now: Instant) -> Vec<SocketAddr> {
        let Some((position, (_, link))) =
            self.0.iter().enumerate().find(|(_, ((_, address), _))| *address == target)
        else {
            return Vec::new();
        };
        if let Some(relay) = link.relay {
            return vec![relay];
        }

        let working = self.0.iter().filter(|(_, link)| now - link.heard_at <= QUIET_MAX);
        let mut working = Vec::from_iter(working.map(|((_, address), _)| *address));
        let first = (position + link.failures * CANDIDATES_MAX) % working.len().max(1);

        working.rotate_left(first);
        working.truncate(CANDIDATES_MAX);
        working
    }

    fn on_failed_probe(&mut self, target: SocketAddr, relay: Option<SocketAddr>) {
        for (_, link) in self.0.iter_mut().filter(|((_, address), _)| *address == target) {
            link.failures += 1;
            link.relay = relay;
        }
    }

    fn relays(&self) -> BTreeMap<SocketAddr, SocketAddr> {
        self.0.iter().filter_map(|((_, address), link)| Some((*address, link.relay?))).collect()
    }

    /// The broken links. Both ends give a link the same subject.
    pub(crate) fn problems(&self, me: &NodeId, now: Instant) -> Vec<(String, Problem)> {
        let broken =
            self.0.iter().filter(|(_, link)| link.failures > 1 && now - link.heard_at >= REPORTED_AFTER);

        let describe = |((name, address), link): (&(NodeId, SocketAddr), &Link)| {
            let ends = format!("{} and {}", me.min(name), me.max(name));
            let effect = match link.relay {
                Some(_) => "another node relays their traffic",
                None => "no other node can relay their traffic",
            };
            let description = format!(
                "it cannot connect to node `{name}` at {address}, although both are running; {effect}"
            );
            let fix = format!(
                "grapevine ring # then check the network between {ends}: firewalls, VPNs, `--advertise`, UDP port {}, and an \
                 MTU of at least 1280",
                address.port()
            );

            (ends, Problem { description, fix })
        };
        broken.map(describe).collect()
    }
}

/// Runs until the cluster is dropped.
pub(crate) async fn watch(cluster: Weak<Cluster>) {
    loop {
        sleep(CHECK_INTERVAL).await;
        let Some(cluster) = cluster.upgrade() else { return };

        let view = cluster.view();
        let live =
            live_others(&view, cluster.me()).into_iter().filter(|peer| peer.profile.state != State::Left);
        let live = live.map(|peer| (peer, cluster.peers.heard(peer.address))).collect();
        let quiet = lock(&cluster.links).update(live, Instant::now());

        join_all(quiet.into_iter().map(|target| check(&cluster, target))).await;
        if !injected::is("never-relays") {
            cluster.peers.set_relays(lock(&cluster.links).relays());
        }
    }
}

/// Probes a link. If that succeeds, the next round finds new packets.
async fn check(cluster: &Cluster, target: SocketAddr) {
    let candidates = lock(&cluster.links).candidates(target, Instant::now());
    if responds(cluster.peers.direct(), target).await {
        return;
    }

    let responses =
        join_all(candidates.iter().map(|relay| responds(cluster.peers.through(*relay), target))).await;
    let relay =
        candidates.into_iter().zip(responses).find_map(|(relay, responded)| responded.then_some(relay));
    lock(&cluster.links).on_failed_probe(target, relay);
}

async fn responds(peers: Peers, target: SocketAddr) -> bool {
    let response = peers.call(target, ALIVE, Bytes::new(), Instant::now() + PROBE_TIMEOUT).await;

    matches!(response, Ok(_) | Err(CallError::Refused { .. }))
}

#[cfg(test)]
mod tests {
    use grapevine_gossip::membership::Profile;

    use super::{Duration, Instant, Links, Peer, REPORTED_AFTER};

    fn peers() -> Vec<Peer> {
        let peer = |number: u16| Peer {
            id: format!("n{number}").parse().unwrap(),
            incarnation: 1,
            address: ([127, 0, 0, 1], number).into(),
            profile: Profile::default(),
            live: true,
        };
        (1..=7).map(peer).collect()
    }

    /// Runs one round a second, in which only the link to the first node has no packets. Returns the last time.
    fn run(links: &mut Links, peers: &[Peer], start: Instant, seconds: u64, relay: Option<&Peer>) -> Instant {
        for second in 0..=seconds {
            let now = start + Duration::from_secs(second);
            let packets = peers.iter().enumerate().map(|(at, peer)| (peer, (at > 0).then_some(second)));

            for target in links.update(packets.collect(), now) {
                assert_eq!(target, peers[0].address);
                let mut candidates = links.candidates(target, now).into_iter();
                links.on_failed_probe(
                    target,
                    candidates.find(|one| Some(*one) == relay.map(|peer| peer.address)),
                );
            }
        }
        start + Duration::from_secs(seconds)
    }

    #[test]
    fn the_only_possible_relay_is_found_and_the_first_packet_ends_its_use() {
        let (peers, me) = (peers(), "n9".parse().unwrap());

        for relay in &peers[1..] {
            let mut links = Links::default();
            let now = run(&mut links, &peers, Instant::now(), REPORTED_AFTER.as_secs(), Some(relay));
            assert_eq!(links.relays(), [(peers[0].address, relay.address)].into());
            assert_eq!(links.problems(&me, now)[0].0, "n1 and n9");

            links.update(peers.iter().map(|peer| (peer, Some(0))).collect(), now);
            assert!(links.relays().is_empty() && links.problems(&me, now).is_empty());
        }
    }

    #[test]
    fn neither_a_brief_silence_nor_a_dead_node_nor_a_pause_of_this_one_is_reported() {
        let (peers, me) = (peers(), "n9".parse().unwrap());
        let mut links = Links::default();
        let start = Instant::now();

        run(&mut links, &peers, start, 0, None);
        assert!(links.problems(&me, start + 2 * REPORTED_AFTER).is_empty());

        let now = run(&mut links, &peers, start, 20, None);
        assert!(links.problems(&me, now).is_empty());

        links.update(peers[1..].iter().map(|peer| (peer, Some(99))).collect(), now);
        assert!(links.problems(&me, now + REPORTED_AFTER).is_empty());
    }
}
