//! On-demand liveness probes, which detect an unresponsive node faster than gossip does.
//!
//! Gossip takes 5 to 10 s to declare a node dead, and a connection times out no sooner. A caller that waits
//! for a response therefore sends a probe, to which every node responds immediately, however busy it is. Any
//! other packet from the node also counts, because a response can be delayed on a slow link. Calls to an
//! unresponsive node are abandoned, and new calls fail immediately until it responds again. A node that shuts
//! down announces it.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use grapevine_base::runtime::exec::lock;
use grapevine_gossip::endpoint::Peers;
use grapevine_gossip::limits::CONNECTIONS_MAX;
use grapevine_gossip::membership::Peer;
use grapevine_gossip::rpc::{CallError, Handler, RefusalCode, Reply, Request, Served};
use tokio::time::{Instant, sleep, timeout};

use super::transitions::Transitions;
use crate::rpc::methods::ALIVE;

/// How long a call waits before it sends a liveness probe, and how long a successful probe stays valid.
const PROBE_INTERVAL: Duration = Duration::from_millis(200);
/// The timeout of a liveness probe. Together with [`PROBE_INTERVAL`], it is how long a node that has just failed
/// delays a query or a push. A live node that pauses for longer is treated as failed, and queries warn about
/// it.
const PROBE_TIMEOUT: Duration = Duration::from_millis(1200);
/// How long a node counts as unresponsive without a new probe.
const UNRESPONSIVE_FOR: Duration = Duration::from_secs(3);
/// How long queries avoid a node that reported too large a backlog.
const AVOID_FOR: Duration = Duration::from_secs(1);
/// How long queries avoid a node after this node has repaired it. Other replicas finish within two of their rounds.
const AVOID_AFTER_REPAIR_FOR: Duration = Duration::from_secs(5);
/// The request body with which a node announces that it is stopping.
const STOP_NOTICE: &[u8] = b"stopping";

/// The liveness of the other nodes.
#[derive(Debug)]
pub struct Liveness {
    peers: Peers,
    peer_states: Mutex<BTreeMap<SocketAddr, Arc<PeerLiveness>>>,
    pub(crate) transitions: Transitions,
}

#[derive(Debug, Default)]
struct PeerLiveness {
    /// Held during a probe, so that concurrent callers wait for its result.
    asking: tokio::sync::Mutex<()>,
    last: Mutex<Option<ProbeResult>>,
    /// When the outstanding probe was sent.
    probed_at: Mutex<Option<Instant>>,
    avoided_until: Mutex<Option<Instant>>,
    lags: AtomicBool,
    /// When the node stopped lagging.
    lagged_until: Mutex<Option<Instant>>,
    /// Whether a call to it was ever awaited. Other entries, including this node's own, were only looked up.
    was_called: AtomicBool,
}

/// The result of the last probe.
#[derive(Clone, Debug)]
struct ProbeResult {
    at: Instant,
    /// Why the node counts as unresponsive, if it does.
    silence: Option<String>,
}

impl Liveness {
    /// Creates a tracker that sends its probes through `peers`.
    pub fn new(peers: Peers) -> Self {
        Liveness { peers, peer_states: Mutex::default(), transitions: Transitions::default() }
    }

    fn peer_state(&self, peer: SocketAddr) -> Arc<PeerLiveness> {
        let mut peer_states = lock(&self.peer_states);
        if peer_states.len() >= CONNECTIONS_MAX && !peer_states.contains_key(&peer) {
            peer_states.clear();
        }
        peer_states.entry(peer).or_default().clone()
    }

    /// Waits for a node's response for as long as the node responds to probes. A node that is already
    /// unresponsive is not called, or repeated calls would each wait for the timeout.
    ///
    /// # Errors
    /// The reason why the node counts as unresponsive.
    pub async fn while_alive<T>(
        self: &Arc<Self>,
        peer: SocketAddr,
        answer: impl Future<Output = T>,
    ) -> Result<T, String> {
        if self.is_silent(peer) {
            return Err("the node is unresponsive".to_owned());
        }
        self.peer_state(peer).was_called.store(true, Ordering::Relaxed);
        let silence = async {
            loop {
                sleep(PROBE_INTERVAL).await;
                if let Some(silence) =
                    self.probe_with_peers(peer).await.filter(|_| !injected::is("waits-for-the-dead"))
                {
                    return silence;
                }
            }
        };
        tokio::select! {
            biased;
            answer = answer => Ok(answer),
            silence = silence => Err(silence),
        }
    }

    /// Whether the node failed its last probe. If so, it is probed again in the background.
    pub fn is_silent(self: &Arc<Self>, peer: SocketAddr) -> bool {
        let peer_state = self.peer_state(peer);
        let last = lock(&peer_state.last).clone();
        let Some(ProbeResult { at, silence: Some(_) }) = last.filter(|_| !injected::is("waits-for-the-dead"))
        else {
            return false;
        };
        if at.elapsed() >= PROBE_INTERVAL {
            self.probe(peer);
        }
        at.elapsed() < UNRESPONSIVE_FOR
    }

    /// Starts a probe of a node, unless one is outstanding.
    fn probe(self: &Arc<Self>, peer: SocketAddr) {
        if self.peer_state(peer).asking.try_lock().is_ok() {
            let this = self.clone();
            tokio::spawn(async move { this.run_probe(peer).await });
        }
    }

    /// Whether a probe is overdue, but has not timed out yet.
    pub fn is_overdue(&self, peer: SocketAddr) -> bool {
        let peer_state = self.peer_state(peer);
        let is_overdue =
            lock(&peer_state.probed_at).is_some_and(|probed_at| probed_at.elapsed() >= PROBE_INTERVAL);
        is_overdue && peer_state.asking.try_lock().is_err() && !injected::is("waits-for-the-dead")
    }

    /// Whether a node is unresponsive. If a probe is overdue, this waits for its outcome.
    pub async fn proves_unresponsive(self: &Arc<Self>, peer: SocketAddr) -> bool {
        self.is_silent(peer) || self.is_overdue(peer) && self.run_probe(peer).await.is_some()
    }

    /// Like [`Self::run_probe`], but also probes all other nodes once this probe is overdue. A partition cuts off several
    /// nodes at once, and a caller that tries them in turn would otherwise wait for each.
    async fn probe_with_peers(self: &Arc<Self>, peer: SocketAddr) -> Option<String> {
        let mut asking = pin!(self.run_probe(peer));
        if let Ok(silence) = timeout(PROBE_INTERVAL, &mut asking).await {
            return silence;
        }
        let peer_states = lock(&self.peer_states).clone();
        let called =
            peer_states.iter().filter(|(_, peer_state)| peer_state.was_called.load(Ordering::Relaxed));
        called.for_each(|(other, _)| self.probe(*other));
        asking.await
    }

    /// Probes a node, unless it was just probed. Returns the reason if the node is unresponsive.
    async fn run_probe(&self, peer: SocketAddr) -> Option<String> {
        let peer_state = self.peer_state(peer);
        let _turn = peer_state.asking.lock().await;
        let last = lock(&peer_state.last).clone();
        if let Some(ProbeResult { silence, .. }) = last.filter(|sign| sign.at.elapsed() < PROBE_INTERVAL) {
            return silence;
        }
        let before = self.peers.heard(peer);
        *lock(&peer_state.probed_at) = Some(Instant::now());
        let answer = self.peers.call(peer, ALIVE, Bytes::new(), Instant::now() + PROBE_TIMEOUT).await;
        let after = self.peers.heard(peer);
        let silence = match answer {
            Ok(_) => None,
            // A node that is starting or stopping responds with `Unavailable`. Any other rejection shows that it is alive.
            Err(CallError::Refused { refusal, .. }) if refusal.code != RefusalCode::Unavailable => None,
            Err(CallError::DeadlinePassed { .. }) if after.is_some() && after != before => None,
            Err(error) => Some(format!("the node is unresponsive: {error}")),
        };
        *lock(&peer_state.last) = Some(ProbeResult { at: Instant::now(), silence: silence.clone() });
        silence
    }

    /// Makes queries avoid a node for a while, because it has too large a backlog.
    pub fn spare(&self, peer: SocketAddr) {
        *lock(&self.peer_state(peer).avoided_until) = Some(Instant::now() + AVOID_FOR);
    }

    /// Records whether a node is missing much data that repair has yet to send. Queries avoid it while it is.
    pub fn note_lag(&self, peer: SocketAddr, lags: bool) {
        let peer_state = self.peer_state(peer);
        if peer_state.lags.swap(lags, Ordering::Relaxed) && !lags {
            *lock(&peer_state.lagged_until) = Some(Instant::now());
        }
    }

    /// Whether queries should avoid a node.
    pub fn is_spared(&self, peer: &Peer) -> bool {
        let peer_state = self.peer_state(peer.address);
        peer_state.lags.load(Ordering::Relaxed)
            || lock(&peer_state.lagged_until).is_some_and(|until| until.elapsed() < AVOID_AFTER_REPAIR_FOR)
            || lock(&peer_state.avoided_until).is_some_and(|until| Instant::now() < until)
    }

    /// Notifies the nodes that this node is stopping. Those that miss the message detect it later.
    pub async fn take_leave(&self, peers: impl IntoIterator<Item = SocketAddr>) {
        let deadline = Instant::now() + PROBE_TIMEOUT;
        let told = peers.into_iter().map(|peer| self.peers.call(peer, ALIVE, STOP_NOTICE.into(), deadline));
        join_all(told).await;
    }
}

/// Responds to liveness probes, and receives the notices of nodes that stop.
#[derive(Debug)]
pub struct LivenessHandler(pub Arc<Liveness>);

impl Handler for LivenessHandler {
    fn serve<'a>(&'a self, request: Request, reply: &'a mut Reply) -> Served<'a> {
        Box::pin(async move {
            if request.body == STOP_NOTICE {
                let silence = Some("the node announced that it is stopping".to_owned());
                *lock(&self.0.peer_state(request.peer).last) =
                    Some(ProbeResult { at: Instant::now(), silence });
            }
            Ok(reply.send(Bytes::new()).await?)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::net::SocketAddr;
    use std::sync::Arc;
    use std::time::Duration;

    use grapevine_base::runtime::env::{CertificateTime, Env};
    use grapevine_gossip::endpoint::{Peers, bind_udp};
    use grapevine_gossip::identity::{ClusterKey, Identity};
    use grapevine_gossip::membership::{Peer, Profile};
    use rustls::time_provider::TimeProvider;
    use tokio::time::{advance, sleep};

    use super::{AVOID_AFTER_REPAIR_FOR, Liveness, LivenessHandler, PROBE_INTERVAL, PROBE_TIMEOUT};
    use crate::rpc::methods::{ALIVE, Dispatch};

    fn member(key: &ClusterKey, name: &str) -> (Peers, Arc<Liveness>, SocketAddr) {
        let time = Arc::new(CertificateTime(Env::system(".".into()).clock));
        let identity = Identity::mint(key, &name.parse().unwrap(), time.current_time().unwrap()).unwrap();
        let methods = Arc::new(Dispatch::default());
        let socket = bind_udp(SocketAddr::from(([127, 0, 0, 1], 0))).unwrap();
        let peers = Peers::open(socket, &identity, time, methods.clone()).unwrap();
        let liveness = Arc::new(Liveness::new(peers.clone()));
        methods.register(&[ALIVE], Arc::new(LivenessHandler(liveness.clone())));
        let address = peers.local_addr().unwrap();
        (peers, liveness, address)
    }

    #[tokio::test]
    async fn a_call_waits_for_a_slow_node_but_not_for_a_dead_one() {
        let key = ClusterKey::generate().unwrap();
        let ((_, here, _), (other, _, address)) = (member(&key, "a"), member(&key, "b"));
        let slow = sleep(2 * (PROBE_INTERVAL + PROBE_TIMEOUT));
        assert_eq!(here.while_alive(address, slow).await, Ok(()));
        assert!(!here.is_silent(address));
        other.close().await;
        let why = here.while_alive(address, pending::<()>()).await.unwrap_err();
        assert!(why.starts_with("the node is unresponsive: "), "{why}");
        assert!(here.is_silent(address), "the next does not begin to wait");
    }

    #[tokio::test]
    async fn an_overdue_probe_triggers_probes_of_other_nodes() {
        let (_peers, here, _) = member(&ClusterKey::generate().unwrap(), "a");
        let deaf = [(); 2].map(|()| std::net::UdpSocket::bind("127.0.0.1:0").unwrap());
        let [one, other] = [&deaf[0], &deaf[1]].map(|socket| socket.local_addr().unwrap());
        here.while_alive(other, async {}).await.unwrap();
        here.while_alive(one, pending::<()>()).await.unwrap_err();
        tokio::task::yield_now().await;
        assert!(here.peer_state(other).probed_at.lock().unwrap().is_some());
    }

    #[tokio::test]
    async fn the_liveness_check_waits_for_an_overdue_probe() {
        let (_peers, here, _) = member(&ClusterKey::generate().unwrap(), "a");
        let deaf = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
        let address = deaf.local_addr().unwrap();
        assert!(!here.proves_unresponsive(address).await, "nobody has asked it");
        here.probe(address);
        tokio::task::yield_now().await;
        sleep(PROBE_INTERVAL).await;
        assert!(here.proves_unresponsive(address).await);
    }

    #[tokio::test(start_paused = true)]
    async fn a_lagging_node_is_avoided_for_a_while() {
        let (_peers, here, address) = member(&ClusterKey::generate().unwrap(), "a");
        let profile = Profile::default();
        let peer = Peer { id: "b".parse().unwrap(), incarnation: 1, address, profile, live: true };
        here.note_lag(address, false);
        assert!(!here.is_spared(&peer));
        here.note_lag(address, true);
        here.note_lag(address, false);
        assert!(here.is_spared(&peer));
        advance(AVOID_AFTER_REPAIR_FOR).await;
        assert!(!here.is_spared(&peer));
    }

    #[tokio::test]
    async fn a_node_that_announces_its_stop_is_unresponsive_until_it_responds_again() {
        let key = ClusterKey::generate().unwrap();
        let ((_, here, own), (_, there, address)) = (member(&key, "a"), member(&key, "b"));
        there.take_leave([own]).await;
        assert!(here.is_silent(address));
        while here.is_silent(address) {
            sleep(Duration::from_millis(10)).await;
        }
    }
}
