//! One UDP port for all traffic between nodes: gossip and RPC, over QUIC with mutual TLS.
//!
//! [`Peers`] owns the endpoint and one shared connection to each peer. It connects on first use, keeps connections
//! alive, and reconnects with backoff. Calls go to a peer's advertised address. Its packets may come from another one, so
//! a caller is identified by the name in its certificate.
//!
//! **Invariant:** data from an unauthenticated client is never parsed beyond TLS. Such a client occupies only one of
//! [`HANDSHAKES_MAX`] slots, for at most [`HANDSHAKE_TIMEOUT`].

mod backoff;
mod config;
mod counters;
mod links;
mod relay;
mod served;
mod socket;
mod tie;

use std::{
    collections::BTreeMap,
    io,
    net::SocketAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use quinn::{Connection, ConnectionError, Incoming, VarInt};
use rustls::time_provider::TimeProvider;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc},
    task::JoinSet,
    time::{Instant, timeout, timeout_at},
};

pub use counters::{Counters, Event};
pub use quinn::AsyncUdpSocket;
pub use socket::bind_udp;

use self::{
    config::Outward,
    links::{Gate, Links, chain_of, name_of},
    relay::Relay,
    served::Served,
    socket::Watched,
};
use crate::{
    identity::Identity,
    limits::{
        BODIES_BYTES_MAX, BODIES_BYTES_MIN, DUPLICATE_LINGER, GOSSIP_BYTES_MAX, GOSSIP_QUEUE_MAX,
        HANDSHAKE_TIMEOUT, HANDSHAKES_MAX,
    },
    ring::NodeId,
    rpc::{self, Call, CallError, Handler, Method, Serving},
};

/// The close code for a node that is shutting down.
const GOING_AWAY: VarInt = VarInt::from_u32(0);
/// The close code for a duplicate connection to the same peer.
const DUPLICATE: VarInt = VarInt::from_u32(2);
/// The close code for a connection above the limit.
const TOO_MANY: VarInt = VarInt::from_u32(3);
/// The reset code for a call from another node than the one that is expected at its address.
const UNEXPECTED: VarInt = VarInt::from_u32(4);

/// QUIC's error code for the TLS alert `certificate_revoked` (RFC 9001, section 4.8).
const CERTIFICATE_REVOKED: u64 = 0x100 + 44;

/// The longest wait for connections to close. QUIC waits for a multiple of the round-trip time, which is overestimated
/// by far after the process was paused. Meanwhile the node would keep working without hearing from its peers.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// A received gossip message and its sender.
pub(crate) type Gossip = (SocketAddr, Bytes);

/// The endpoint for incoming and outgoing calls. It is cheap to clone, and is closed with [`Peers::close`].
#[derive(Clone)]
pub struct Peers {
    shared: Arc<Shared>,
    route: Route,
}

/// How calls reach their peer.
#[derive(Clone, Copy)]
enum Route {
    /// As [`Peers::set_relays`] has determined for that peer.
    Current,
    Direct,
    Through(SocketAddr),
}

struct Shared {
    endpoint: quinn::Endpoint,
    time: Arc<dyn TimeProvider>,
    /// The limit on request bodies, from which the windows follow.
    bodies_bytes: usize,
    outward: Mutex<Outward>,
    links: Mutex<Links>,
    /// The relay for each peer that cannot be called directly.
    relays: Mutex<BTreeMap<SocketAddr, SocketAddr>>,
    served: Mutex<Served>,
    /// The host name of a key of this node that a peer has retired, and that peer.
    retired: Mutex<Option<(String, SocketAddr)>>,
    counters: Arc<Counters>,
    serving: Serving,
    handshakes: Arc<Semaphore>,
    gossip_in: mpsc::Sender<Gossip>,
    /// The receiver for incoming gossip, until the membership takes it.
    gossip_out: Mutex<Option<mpsc::Receiver<Gossip>>>,
}

impl std::fmt::Debug for Peers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Peers({} connected)", self.connected())
    }
}

/// Locks a mutex, ignoring poisoning. These locks are never held across an await, and a panic cannot leave their data
/// inconsistent.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Peers {
    /// Opens the endpoint on `socket` (from [`bind_udp`] or the simulator), and serves calls with `handler`. `time` is
    /// the wall clock for certificate validation. Must be called in a tokio runtime.
    ///
    /// # Errors
    /// The identity is not valid for TLS, or the socket is unusable.
    pub fn open(
        socket: Arc<dyn AsyncUdpSocket>,
        identity: &Identity,
        time: Arc<dyn TimeProvider>,
        handler: Arc<dyn Handler>,
    ) -> io::Result<Self> {
        Self::open_within(BODIES_BYTES_MAX, socket, identity, time, handler)
    }

    /// Like [`Self::open`], with about `bytes` of memory for the bodies of incoming calls.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub fn open_within(
        bytes: usize,
        socket: Arc<dyn AsyncUdpSocket>,
        identity: &Identity,
        time: Arc<dyn TimeProvider>,
        handler: Arc<dyn Handler>,
    ) -> io::Result<Self> {
        let bodies_bytes = bytes.clamp(BODIES_BYTES_MIN, BODIES_BYTES_MAX);
        let counters = Arc::new(Counters::default());
        let socket = Arc::new(Watched::new(socket, Arc::clone(&counters)));
        let server = config::server(identity, &time, bodies_bytes).map_err(io::Error::other)?;
        let outward = Outward::new(identity, &time, bodies_bytes).map_err(io::Error::other)?;
        let runtime = Arc::new(quinn::TokioRuntime);
        let endpoint =
            quinn::Endpoint::new_with_abstract_socket(config::endpoint(), Some(server), socket, runtime)?;
        let (gossip_in, gossip_out) = mpsc::channel(GOSSIP_QUEUE_MAX);
        let links = Links::new(&outward.certificate);
        let shared = Arc::new_cyclic(|shared| Shared {
            endpoint,
            time,
            bodies_bytes,
            outward: Mutex::new(outward),
            links: Mutex::new(links),
            relays: Mutex::default(),
            served: Mutex::default(),
            retired: Mutex::default(),
            serving: Serving::new(
                Arc::new(Relay { shared: shared.clone(), handler }),
                Arc::clone(&counters),
                bodies_bytes,
            ),
            counters,
            handshakes: Arc::new(Semaphore::new(HANDSHAKES_MAX)),
            gossip_in,
            gossip_out: Mutex::new(Some(gossip_out)),
        });
        tokio::spawn(Arc::clone(&shared).accept());
        Ok(Self { shared, route: Route::Current })
    }

    /// Switches to a new certificate and trust roots, before the old certificate expires. Existing connections are not
    /// affected.
    ///
    /// # Errors
    /// The identity is not valid for TLS.
    pub fn renew(&self, identity: &Identity) -> Result<(), rustls::Error> {
        let server = config::server(identity, &self.shared.time, self.shared.bodies_bytes)?;
        *lock(&self.shared.outward) = Outward::new(identity, &self.shared.time, self.shared.bodies_bytes)?;
        self.shared.endpoint.set_server_config(Some(server));
        Ok(())
    }

    /// Makes later calls to a peer use a new connection, if either side opened the present one with an earlier key. Calls
    /// in progress continue on the old connection.
    pub fn reconnect(&self, peer: SocketAddr) {
        let identity = self.identity();
        lock(&self.shared.links).release(peer, |certificate| identity.shares_key_with(certificate));
    }

    /// Closes the connections of peers that the current identity does not accept, including those whose handshake is
    /// still in progress. Nothing more is sent to them once this returns.
    pub fn close_untrusted(&self) {
        lock(&self.shared.served).close_untrusted(|connection| self.shared.trusts(connection));
    }

    /// A peer that has proved that the cluster replaced this node's current key, if there is one.
    pub fn key_retired_by(&self) -> Option<SocketAddr> {
        let (name, peer) = lock(&self.shared.retired).clone()?;
        (name == lock(&self.shared.outward).name).then_some(peer)
    }

    /// The name in the certificate of the node at an address. `None` if there is no connection.
    pub fn name_at(&self, peer: SocketAddr) -> Option<NodeId> {
        lock(&self.shared.links).name_at(peer).cloned()
    }

    /// Sets which node is expected at each address. Calls to and from an address fail while another node has it. Gossip
    /// continues, and reveals the change.
    pub fn expect_names(&self, names: BTreeMap<SocketAddr, NodeId>) {
        lock(&self.shared.links).expected = names;
    }

    /// Sets the advertised address of each node. Handlers get it as the address of that node's calls, wherever they come from.
    /// This node relays calls only to these addresses.
    pub fn set_addresses(&self, addresses: BTreeMap<NodeId, SocketAddr>) {
        lock(&self.shared.links).advertised = addresses;
    }

    /// Sets the nodes to and from which all calls fail, each with its address and the reason. Gossip with them continues.
    pub fn exclude(&self, nodes: BTreeMap<NodeId, (SocketAddr, String)>) {
        lock(&self.shared.links).excluded = nodes;
    }

    /// Sends later calls to each of these peers through another node. That node can read them.
    pub fn set_relays(&self, relays: BTreeMap<SocketAddr, SocketAddr>) {
        *lock(&self.shared.relays) = relays;
    }

    /// The same endpoint, for calls that are never relayed.
    #[must_use]
    pub fn direct(&self) -> Self {
        Self { route: Route::Direct, ..self.clone() }
    }

    /// The same endpoint, for calls that all pass through one node.
    #[must_use]
    pub fn through(&self, relay: SocketAddr) -> Self {
        Self { route: Route::Through(relay), ..self.clone() }
    }

    /// The current identity.
    pub(crate) fn identity(&self) -> Arc<Identity> {
        Arc::clone(&lock(&self.shared.outward).identity)
    }

    /// Calls a method that has a single response.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn call(
        &self,
        peer: SocketAddr,
        method: Method,
        body: Bytes,
        deadline: Instant,
    ) -> Result<Bytes, CallError> {
        self.stream(peer, method, body, deadline).await?.only().await
    }

    /// Calls a method that has a streamed response.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn stream(
        &self,
        peer: SocketAddr,
        method: Method,
        body: Bytes,
        deadline: Instant,
    ) -> Result<Call, CallError> {
        if let Some(reason) = lock(&self.shared.links).exclusion_at(peer) {
            return Err(CallError::Unreachable { peer, reason });
        }

        let relay = match self.route {
            Route::Current => lock(&self.shared.relays).get(&peer).copied(),
            Route::Direct => None,
            Route::Through(relay) => Some(relay),
        };

        match relay {
            None => self.shared.open(peer, method, body, deadline).await,
            Some(relay) => Box::pin(relay::open(&self.shared, (relay, peer), method, body, deadline)).await,
        }
    }

    /// Sends a gossip message as a datagram if it fits, and otherwise on its own stream.
    pub(crate) async fn gossip(&self, peer: SocketAddr, message: Bytes) -> Result<(), CallError> {
        let connection = self.shared.connection(peer).await?;
        let lost = |error: &dyn ToString| CallError::Lost { peer, reason: error.to_string() };
        if connection.max_datagram_size().is_some_and(|most| message.len() <= most) {
            return connection.send_datagram(message).map_err(|error| lost(&error));
        }
        let mut stream = connection.open_uni().await.map_err(|error| lost(&error))?;
        stream.write_chunk(message).await.map_err(|error| lost(&error))?;
        stream.finish().map_err(|error| lost(&error))
    }

    /// Takes the receiver for incoming gossip. Later calls return `None`.
    pub(crate) fn take_gossip(&self) -> Option<mpsc::Receiver<Gossip>> {
        lock(&self.shared.gossip_out).take()
    }

    /// The address the socket is bound to.
    ///
    /// # Errors
    /// The operating system cannot report the address.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.shared.endpoint.local_addr()
    }

    /// The event counters.
    pub fn counters(&self) -> &Counters {
        &self.shared.counters
    }

    /// The number of connected peers.
    pub fn connected(&self) -> usize {
        lock(&self.shared.links).connected()
    }

    /// The number of packets received from a peer, which rises while it is alive. `None` if there is no connection.
    pub fn heard(&self, peer: SocketAddr) -> Option<u64> {
        let connection = lock(&self.shared.links).find(peer).ok()?;
        Some(connection.stats().udp_rx.datagrams)
    }

    /// QUIC's estimate of the round-trip time to a peer. `None` if there is no connection.
    pub fn round_trip(&self, peer: SocketAddr) -> Option<Duration> {
        Some(lock(&self.shared.links).find(peer).ok()?.rtt())
    }

    /// The number of QUIC connections in any state, including unauthenticated handshakes.
    pub fn held_by_quic(&self) -> usize {
        self.shared.endpoint.open_connections()
    }

    /// Closes all connections and waits until the peers have had time to be notified.
    pub async fn close(&self) {
        self.hang_up();
        // The peers were sent the notification already, so a timeout loses nothing.
        let _ = timeout(CLOSE_TIMEOUT, self.shared.endpoint.wait_idle()).await;
    }

    /// Closes all connections without waiting. The socket is released once the peers have had time to be notified.
    pub fn hang_up(&self) {
        self.shared.endpoint.close(GOING_AWAY, b"going away");
    }
}

impl Shared {
    async fn accept(self: Arc<Self>) {
        while let Some(incoming) = self.endpoint.accept().await {
            self.on_incoming(incoming);
        }
    }

    fn on_incoming(self: &Arc<Self>, incoming: Incoming) {
        let Ok(place) = Arc::clone(&self.handshakes).try_acquire_owned() else {
            self.counters.count(Event::HandshakeRefused);
            // Send no response, because this may be a flood from spoofed addresses.
            incoming.ignore();
            return;
        };
        let crowded = self.handshakes.available_permits() < HANDSHAKES_MAX / 2;
        if crowded && !incoming.remote_address_validated() && incoming.may_retry() {
            self.counters.count(Event::HandshakeRetried);
            let _ = incoming.retry();
            return;
        }
        tokio::spawn(Arc::clone(self).shake_hands(incoming, place));
    }

    async fn shake_hands(self: Arc<Self>, incoming: Incoming, place: OwnedSemaphorePermit) {
        let handshake = async { incoming.accept()?.await };
        let outcome = timeout(HANDSHAKE_TIMEOUT, handshake).await;
        drop(place);
        match outcome {
            Ok(Ok(connection)) => {
                self.counters.count(Event::Accepted);
                self.adopt(connection, false);
            }
            Ok(Err(error)) => {
                self.counters.count(Event::HandshakeFailed);
                tracing::debug!(%error, "rejected a connection that failed the handshake");
            }
            Err(_) => self.counters.count(Event::HandshakeTimedOut),
        }
    }

    /// Starts a call on the connection to a peer.
    async fn open(
        self: &Arc<Self>,
        peer: SocketAddr,
        method: Method,
        body: Bytes,
        deadline: Instant,
    ) -> Result<Call, CallError> {
        let connection = self.checked_connection(peer, deadline).await?;
        let in_use = lock(&self.served).begin_call(&connection);

        rpc::open(&connection, in_use, peer, method, body, deadline).await
    }

    /// Like [`Self::connection`], but fails if another node than the expected one has the address.
    async fn checked_connection(
        self: &Arc<Self>,
        peer: SocketAddr,
        deadline: Instant,
    ) -> Result<Connection, CallError> {
        let connecting = timeout_at(deadline, self.connection(peer)).await;
        let connection = connecting.unwrap_or(Err(CallError::DeadlinePassed { peer }))?;

        match lock(&self.links).unexpected_at(peer) {
            Some(name) => {
                Err(CallError::Unreachable { peer, reason: format!("node `{name}` has this address now") })
            }
            None => Ok(connection),
        }
    }

    /// Returns the connection to a peer, connecting if necessary. The attempt continues if the caller is cancelled, so
    /// the next caller gets the connection or learns that the attempt failed.
    async fn connection(self: &Arc<Self>, peer: SocketAddr) -> Result<Connection, CallError> {
        let gate = match lock(&self.links).find(peer) {
            Ok(connection) => return Ok(connection),
            Err(gate) => gate,
        };
        let connecting = tokio::spawn(Arc::clone(self).connect(peer, gate));
        connecting
            .await
            .unwrap_or_else(|error| Err(CallError::Unreachable { peer, reason: error.to_string() }))
    }

    /// Connects to a peer. Only one attempt runs at a time, and other callers wait at the gate for its result.
    async fn connect(self: Arc<Self>, peer: SocketAddr, gate: Gate) -> Result<Connection, CallError> {
        let _alone = gate.lock().await;
        if let Ok(connection) = lock(&self.links).find(peer) {
            return Ok(connection);
        }
        if let Some(wait) = lock(&self.links).wait(peer, Instant::now()) {
            return Err(CallError::BackingOff { peer, wait });
        }
        match self.dial(peer).await {
            Ok(connection) => {
                self.counters.count(Event::Dialled);
                Ok(self.adopt(connection, true))
            }
            Err(reason) => {
                self.counters.count(Event::DialFailed);
                lock(&self.links).on_failure(peer, Instant::now());
                Err(CallError::Unreachable { peer, reason })
            }
        }
    }

    async fn dial(&self, peer: SocketAddr) -> Result<Connection, String> {
        let (connecting, name) = {
            let outward = lock(&self.outward);
            (self.endpoint.connect_with(outward.config.clone(), peer, &outward.name), outward.name.clone())
        };
        let connecting = connecting.map_err(|error| error.to_string())?;
        match timeout(HANDSHAKE_TIMEOUT, connecting).await {
            // This node's own verifier raises a `TransportError`. An alert from the peer would prove nothing.
            Ok(Err(ConnectionError::TransportError(error)))
                if u64::from(error.code) == CERTIFICATE_REVOKED =>
            {
                *lock(&self.retired) = Some((name, peer));
                Err("the cluster key was rotated, and this node has an earlier key".to_owned())
            }
            Ok(outcome) => outcome.map_err(|error| failure(&error)),
            Err(_) => Err(format!("no response within {HANDSHAKE_TIMEOUT:?}")),
        }
    }

    /// Whether the current identity accepts the peer of a connection.
    fn trusts(&self, connection: &Connection) -> bool {
        let identity = Arc::clone(&lock(&self.outward).identity);
        self.time.current_time().is_some_and(|now| identity.accepts(&chain_of(connection), now))
    }

    /// Registers and serves a new connection. Returns the connection to use, which may be an older one.
    fn adopt(self: &Arc<Self>, connection: Connection, begun_here: bool) -> Connection {
        let peer = connection.remote_address();
        let Some(number) = lock(&self.served).add(&connection, |connection| self.trusts(connection)) else {
            return connection;
        };
        let ours = Arc::clone(&lock(&self.outward).certificate);
        let Some(adopted) = lock(&self.links).adopt(peer, connection.clone(), begun_here, ours) else {
            lock(&self.served).remove(number);
            connection.close(TOO_MANY, b"too many connections");
            return connection;
        };
        tokio::spawn(Arc::clone(self).serve(connection, number));
        if let Some(lesser) = adopted.lesser {
            self.counters.count(Event::Duplicate);
            tokio::spawn(Arc::clone(self).close_later(lesser, adopted.is_tie));
        }
        adopted.best
    }

    /// Closes a connection that gets no new calls. If it has only lost a tie, it still works, and stays open for its calls.
    async fn close_later(self: Arc<Self>, connection: Connection, is_tie: bool) {
        let mut had_calls = false;
        while timeout(DUPLICATE_LINGER, connection.closed()).await.is_err() {
            // After the last call, one more period lets its response arrive.
            let has_calls = is_tie && lock(&self.served).has_calls(&connection);
            if !has_calls && !had_calls {
                break;
            }
            had_calls = has_calls;
        }

        connection.close(DUPLICATE, b"another connection is used");
    }

    async fn serve(self: Arc<Self>, connection: Connection, number: u64) {
        let (peer, name) = (connection.remote_address(), name_of(&connection));
        // The peer's stream limits bound the number of tasks. They are aborted when the connection ends.
        let mut work = JoinSet::new();
        loop {
            tokio::select! {
                Some(_) = work.join_next() => {}
                streams = connection.accept_bi() => {
                    let Ok((mut answers, requests)) = streams else { break };
                    if lock(&self.links).unexpected_at(peer).is_some() {
                        let _ = answers.reset(UNEXPECTED);
                        continue;
                    }
                    let shared = Arc::clone(&self);
                    let advertised = name.as_ref().and_then(|name| lock(&self.links).advertised.get(name).copied());
                    let caller = rpc::Caller { peer: advertised.unwrap_or(peer), round_trip: connection.rtt() };
                    let in_use = lock(&self.served).begin_call(&connection);
                    work.spawn(async move {
                        rpc::answer(&shared.serving, caller, answers, requests).await;
                        drop(in_use);
                    });
                }
                stream = connection.accept_uni() => {
                    let Ok(mut stream) = stream else { break };
                    let shared = Arc::clone(&self);
                    work.spawn(async move {
                        match timeout(HANDSHAKE_TIMEOUT, stream.read_to_end(GOSSIP_BYTES_MAX)).await {
                            Ok(Ok(message)) => shared.on_gossip(peer, message.into()),
                            _ => shared.counters.count(Event::Malformed),
                        }
                    });
                }
                datagram = connection.read_datagram() => {
                    let Ok(message) = datagram else { break };
                    self.on_gossip(peer, message);
                }
            }
        }
        lock(&self.served).remove(number);
        lock(&self.links).on_closed(peer, &connection, Instant::now());
    }

    fn on_gossip(&self, peer: SocketAddr, message: Bytes) {
        if self.gossip_in.try_send((peer, message)).is_err() {
            self.counters.count(Event::GossipDropped);
        }
    }
}

/// Describes why a connection failed.
fn failure(error: &ConnectionError) -> String {
    // Codes 0x100 to 0x1ff are TLS alerts (RFC 9001, section 4.8), raised by either side.
    let code = match error {
        ConnectionError::TransportError(error) => u64::from(error.code),
        ConnectionError::ConnectionClosed(close) => u64::from(close.error_code),
        _ => 0,
    };
    if (0x100..0x200).contains(&code) {
        return format!(
            "it belongs to another cluster, or a certificate is expired or not yet valid ({error})"
        );
    }
    error.to_string()
}
