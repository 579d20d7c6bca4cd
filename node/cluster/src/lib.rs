//! Cluster membership of a node: its identity, its connections to other nodes, and its view of the ring.
//!
//! A [`Cluster`] is opened before the node's other components, which register their RPC handlers with
//! [`Cluster::methods`], and is started after them. From then on gossip runs, and a background task saves the
//! state that the node needs after a restart.
//!
//! **Invariant.** A node without a cluster key, in its data directory or in its settings, opens no cluster
//! port.

pub mod capacity;
mod discovery;
pub mod doctor;
pub mod failures;
pub mod invitation;
mod listen;
mod membership_task;
pub mod node_state;
pub mod reporting;
pub mod rotation;
pub mod rpc;
mod seeds;
pub mod token_ranges;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use grapevine_base::config::Config;
use grapevine_base::config::sections::cluster::Meant;
use grapevine_base::runtime::env::{CertificateTime, Env};
use grapevine_base::runtime::exec::{Exec, Lane, lock};
use grapevine_gossip::endpoint::Peers;
use grapevine_gossip::identity::{Identity, JoinToken, KeySet, VALIDITY};
use grapevine_gossip::membership::{Membership, Peer, Profile, Settings, State, Tuning, View};
use grapevine_gossip::ring::NodeId;
use grapevine_macros::compile_once;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rustls::time_provider::TimeProvider;
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::Instant;

use self::discovery::Discovery;
use self::failures::absent::{self, AbsentNodes, MembersHandler};
use self::failures::address_change::OwnAddress;
use self::failures::broken_links::{self, Links};
use self::failures::clone::{self, CloneWatch, IdentifyHandler};
use self::failures::forgotten::Forgotten;
use self::failures::liveness::Liveness;
use self::failures::reconnect::{self, MemberHandler};
use self::failures::stopped::Stopped;
use self::failures::stuck;
use self::failures::unheard::Unheard;
use self::failures::uptime::Uptime;
pub use self::listen::advertised;
use self::node_state::last_ring::LastRing;
use self::node_state::{NodeSettings, NodeState, NodeStateError};
use self::reporting::status::StatusCache;
use self::rpc::methods::{self, Dispatch};
use self::token_ranges::TokenRangeSet;

/// A node's membership in its cluster.
#[derive(Debug)]
pub struct Cluster {
    settings: Settings,
    replication_factor: usize,
    write_acks: usize,
    strict_quorum: bool,
    exec: Exec,
    time: CertificateTime,
    peers: Peers,
    liveness: Arc<Liveness>,
    methods: Arc<Dispatch>,
    home: Arc<Mutex<NodeState>>,
    views: watch::Sender<Arc<View>>,
    running: Mutex<Running>,
    asked: StatusCache,
    /// Whether a decommission has begun, which the view shows only later. It is held while the state changes.
    is_leaving: tokio::sync::Mutex<bool>,
    /// Set if the node finds its peers through `cluster.peers`.
    discovery: Option<Arc<Discovery>>,
    /// Whether other nodes were known before this node started.
    knew_others: bool,
    /// Whether `grapevine cluster join` has given it no address but its own, as when all hosts have the same private address.
    has_joined_itself: bool,
    /// Whether the names of the other members were stored and readable at the start.
    had_member_list: bool,
    has_own_store: bool,
    stored_ranges: TokenRangeSet,
    is_resuming: AtomicBool,
    /// Whether any other node has been seen since.
    heard: AtomicBool,
    unheard: Arc<Unheard>,
    absent: Mutex<AbsentNodes>,
    last_ring: Arc<Mutex<LastRing>>,
    awake: Mutex<Uptime>,
    forgotten: Arc<Forgotten>,
    stopped: Stopped,
    own_address: OwnAddress,
    links: Mutex<Links>,
    /// See [`Cluster::must_stop`].
    stop_reason: watch::Sender<Option<String>>,
}

grapevine_base::thread_safe! {
    Cluster: settings replication_factor write_acks strict_quorum exec time peers liveness methods home views
    running asked is_leaving discovery knew_others has_own_store stored_ranges is_resuming heard unheard
    awake forgotten stopped stop_reason absent last_ring had_member_list own_address links has_joined_itself
}

/// The state that exists once gossip has started.
#[derive(Debug, Default)]
struct Running {
    membership: Option<Arc<Membership>>,
    since: Option<Instant>,
    /// When the view last changed.
    changed: Option<Instant>,
    was_ready: bool,
    membership_handle: Option<AbortHandle>,
    background_tasks: Vec<AbortHandle>,
    /// A message that explains why the node is not in the ring yet.
    waiting: String,
    /// Whether the last attempt to save the cluster state failed.
    has_unsaved_state: bool,
    /// The members that were found alive and too old, each with the incarnation that has been reported.
    old_nodes: BTreeMap<NodeId, u64>,
}

impl Cluster {
    /// Opens the cluster port. Calls are served as soon as their handlers are registered. Returns `None` for a
    /// standalone node.
    ///
    /// # Errors
    /// The stored state is damaged or conflicts with the configuration, the port cannot be bound, or the address to
    /// advertise cannot be determined.
    #[compile_once(Self)]
    pub async fn open(env: &Env, config: &Config) -> Result<Option<Arc<Self>>> {
        let meant = config.cluster.meant()?;
        let Some(home) = open_node_state(env, config, &meant).await? else { return Ok(None) };
        let time = CertificateTime(env.clock.clone());
        let identity = identity(home.keys(), home.name(), &time)?;
        let methods = Arc::new(Dispatch::new(env.exec.health().clone()));

        let mut seeds = listen::resolve(&*env.net, home.seeds()).await;
        let mut known = [&seeds[..], home.addresses()].concat();
        if listen::lacks_default_route(&*env.net, &meant) {
            let names = config.cluster.peers.with_port(meant.listen.port()).map_err(anyhow::Error::msg)?;
            known.extend(listen::resolve(&*env.net, &Vec::from_iter(names)).await);
        }
        let listen = listen::listen_address(&*env.net, &meant, &known)?;
        seeds.retain(|seed| seed.is_ipv4() == listen.is_ipv4());

        let socket = env
            .net
            .udp(listen)
            .with_context(|| format!("failed to listen for other nodes on `{listen}` (UDP)"))?;
        let bytes = env.exec.budget().buffer_bytes();
        let peers = Peers::open_within(bytes, socket, &identity, Arc::new(time.clone()), methods.clone())?;
        let local = peers.local_addr()?;
        let names = config.cluster.peers.with_port(local.port()).map_err(anyhow::Error::msg)?;
        let discovery = Discovery::new(env.net.clone(), names, local, config.cluster.expected_nodes);
        let mut routes = seeds.clone();
        if let Some(discovery) =
            discovery.as_ref().filter(|_| meant.advertise.is_none() && local.ip().is_unspecified())
        {
            routes.splice(..0, discovery.first_addresses().await);
        }
        let ip = listen::advertised_for(&*env.net, &meant, listen, &routes)?;
        let advertise = SocketAddr::new(ip, local.port());
        let home = claim_identity(env, &peers, home, &meant, advertise, discovery.is_none()).await?;
        methods.register(&[methods::IDENTIFY], Arc::new(IdentifyHandler(home.name().clone())));
        let own = advertise.to_string();
        let knew_others = match discovery {
            // Stored addresses may be outdated, so only names count.
            Some(_) => !home.others().is_empty() || !home.forgotten().is_empty(),
            None => home.seeds().iter().any(|seed| *seed != own),
        };
        // The first node may have the same configured token as the others.
        let has_joined_itself = !knew_others && !home.seeds().is_empty() && meant.join.is_none();
        let unheard = Arc::new(Unheard::new(home.others().iter().cloned(), meant.forget_after));
        let (dir, name, tokens, weight) =
            (env.data_dir.clone(), home.name().clone(), home.tokens().to_vec(), meant.weight.get());
        let load = move || {
            let ranges = node_state::stored_ranges::load(&dir, !tokens.is_empty());
            ranges.map(|ranges| (ranges, node_state::weight::tokens_for(&dir, &name, tokens, weight)))
        };
        let (stored_ranges, tokens) = env.exec.run(Lane::Disk, load).await?;
        let has_own_store = config.server.chunk_store.is_empty();
        // While a node is joining, the next nodes on the ring keep its streams, for which they would copy or index its packs.
        let is_resuming = !stored_ranges.is_empty() && home.others().len() >= meant.replication_factor;
        let settings = Settings {
            id: home.name().clone(),
            incarnation: home.incarnation(),
            advertise,
            cluster: identity.origin().to_owned(),
            seeds: seeds.into_iter().filter(|seed| *seed != advertise).collect(),
            profile: Profile {
                state: if is_resuming { State::Active } else { State::Joining },
                zone: meant.zone,
                weight: meant.weight,
                tokens,
                build: env.version.to_owned(),
                is_stuck: false,
            },
            replicas: meant.replication_factor,
            tuning: Tuning { grace: meant.forget_after, ..Tuning::default() },
        };
        tracing::info!(cluster = settings.cluster, name = %settings.id, %advertise, "started as a cluster node");
        let dir = env.data_dir.clone();
        let last_ring = env.exec.run(Lane::Disk, move || LastRing::load(dir)).await;
        let keeps_absent = !home.tokens().is_empty() && !injected::is("drops-absent-nodes");
        let absent =
            last_ring.peers().filter(|peer| keeps_absent && home.others().contains(&peer.id)).collect();

        let own_address = OwnAddress::new(env.net.clone(), advertise, home.addresses());
        let had_member_list = home.had_member_list;
        let home = Arc::new(Mutex::new(home));
        Ok(Some(Arc::new(Self {
            forgotten: Arc::new(Forgotten::new(home.clone(), env.exec.clone())),
            stopped: Stopped::new(
                env.clock.clone(),
                config.cluster.stop_promise.then_some(meant.forget_after),
            ),
            settings,
            replication_factor: meant.replication_factor,
            write_acks: meant.write_acks,
            strict_quorum: config.cluster.strict_quorum,
            exec: env.exec.clone(),
            time,
            liveness: Arc::new(Liveness::new(peers.clone())),
            peers,
            methods,
            home,
            views: watch::Sender::new(Arc::default()),
            running: Mutex::default(),
            asked: StatusCache::default(),
            is_leaving: tokio::sync::Mutex::default(),
            discovery,
            knew_others,
            has_joined_itself,
            had_member_list,
            own_address,
            links: Mutex::default(),
            has_own_store,
            stored_ranges,
            is_resuming: AtomicBool::new(is_resuming),
            heard: AtomicBool::new(false),
            unheard,
            absent: Mutex::new(AbsentNodes::new(absent)),
            last_ring: Arc::new(Mutex::new(last_ring)),
            awake: Mutex::new(Uptime::new(Instant::now())),
            stop_reason: watch::Sender::new(None),
        })))
    }

    /// Whether the node had a place in the ring before this start.
    pub fn had_tokens(&self) -> bool {
        !self.settings.profile.tokens.is_empty()
    }

    /// Whether the node was given no other node to join, as after `grapevine cluster init`.
    pub fn is_founder(&self) -> bool {
        !self.knew_others && self.discovery.is_none()
    }

    /// Starts gossip in the background.
    pub fn start(self: &Arc<Self>) {
        self.liveness.transitions.on_start();
        let membership_handle = tokio::spawn(membership_task::run(
            Arc::downgrade(self),
            self.peers.clone(),
            self.settings.clone(),
            self.discovery.clone(),
        ));
        lock(&self.running).since = Some(Instant::now());
        lock(&self.running).membership_handle = Some(membership_handle.abort_handle());
        self.run_beside(membership_task::renew(Arc::downgrade(self)));
        self.run_beside(membership_task::look(Arc::downgrade(self)));
        self.run_beside(absent::keep_in_ring(Arc::downgrade(self)));
        self.run_beside(stuck::publish(Arc::downgrade(self), self.exec.health().clone()));
        self.run_beside(broken_links::watch(Arc::downgrade(self)));
        self.run_beside(reconnect::keep_trying(Arc::downgrade(self)));
        self.resolve_seeds_in_background();
        self.methods.register(&[methods::IS_MEMBER], Arc::new(MemberHandler(Arc::downgrade(self))));
        self.methods.register(&[methods::RING_MEMBERS], Arc::new(MembersHandler(Arc::downgrade(self))));
        let clones = CloneWatch {
            me: self.settings.clone(),
            peers: self.peers.clone(),
            home: self.home.clone(),
            exec: self.exec.clone(),
            stop_reason: self.stop_reason.clone(),
        };
        self.run_beside(clones.run(self.watch()));
        self.run_beside(self.forgotten.clone().watch(self.watch(), self.unheard.clone()));
        self.methods.register(&[methods::FORGET], self.forgotten.clone());
    }

    /// The nodes that dropped out of the ring without leaving, and that no operator has dismissed.
    pub fn forgotten(&self) -> BTreeSet<NodeId> {
        self.forgotten.names()
    }

    /// The promises of nodes that have stopped cleanly.
    pub fn stopped(&self) -> &Stopped {
        &self.stopped
    }

    /// The members and the forgotten nodes. It also includes a node that is just changing from one to the other.
    pub fn roster(&self) -> BTreeSet<NodeId> {
        let (mut names, view) = (self.forgotten.roster(), self.view());
        names.extend(
            view.peers()
                .values()
                .filter(|peer| peer.profile.state != State::Left)
                .map(|peer| peer.id.clone()),
        );
        names
    }

    /// Also reports these nodes, which dropped out before this one joined.
    pub async fn adopt_forgotten(&self, names: Vec<NodeId>) -> Result<()> {
        self.forgotten.adopt(names).await
    }

    /// Stops expecting and reporting a node that is known to have left.
    pub async fn drop_member(&self, name: &NodeId) -> Result<()> {
        self.unheard.dismiss(name);
        self.forgotten.drop_member(name).await
    }

    /// Stops reporting a forgotten node on all nodes. Returns whether any node reported it.
    pub async fn dismiss(&self, name: &NodeId) -> Result<bool> {
        self.forgotten.dismiss(name, &self.peers, &self.view(), self.me()).await
    }

    /// Completes, with the reason, once this node must be stopped without a flush: another instance of it has taken its place,
    /// or it has started while a live member is more than one release behind.
    pub async fn must_stop(&self) -> String {
        let mut reason = self.stop_reason.subscribe();
        let reason = reason.wait_for(Option::is_some).await.expect("`self` holds the sender");
        reason.clone().unwrap_or_default()
    }

    /// Runs a background task for as long as gossip runs.
    pub fn run_beside(&self, task: impl Future<Output = ()> + Send + 'static) {
        let task = tokio::spawn(task);
        lock(&self.running).background_tasks.push(task.abort_handle());
    }

    /// Stops gossip and RPC, drops the handlers, and notifies the other nodes so that they do not wait for responses.
    #[compile_once]
    pub async fn stop(&self) {
        let view = self.view();
        self.end();
        let others = view.peers().values().filter(|peer| peer.live && peer.id != *self.me());
        self.liveness.take_leave(others.map(|peer| peer.address)).await;
        self.peers.close().await;
        while injected::is("closes-without-timeout") && self.peers.held_by_quic() > 0 {
            self.peers.close().await;
        }
    }

    fn end(&self) {
        let Running { membership, membership_handle, background_tasks, .. } =
            std::mem::take(&mut *lock(&self.running));
        drop(membership);
        if let Some(membership_handle) = membership_handle {
            membership_handle.abort();
        }
        background_tasks.iter().for_each(AbortHandle::abort);
        self.methods.clear();
    }

    /// The registry of RPC handlers. They are registered between [`Cluster::open`] and [`Cluster::start`].
    pub fn methods(&self) -> &Dispatch {
        &self.methods
    }

    /// This node's name.
    pub fn me(&self) -> &NodeId {
        &self.settings.id
    }

    /// The address that this node advertises.
    pub fn address(&self) -> SocketAddr {
        self.settings.advertise
    }

    /// The cluster's name, which stays the same when its key is rotated.
    pub fn name(&self) -> &str {
        &self.settings.cluster
    }

    /// The current membership view. It is empty before gossip starts.
    pub fn view(&self) -> Arc<View> {
        Arc::clone(&self.views.borrow())
    }

    /// Subscribes to changes of the membership view.
    pub fn watch(&self) -> watch::Receiver<Arc<View>> {
        self.views.subscribe()
    }

    /// The RPC client for calling other nodes.
    pub fn peers(&self) -> &Peers {
        &self.peers
    }

    /// The liveness of the other nodes.
    pub fn liveness(&self) -> &Arc<Liveness> {
        &self.liveness
    }

    /// The number of replicas of each token range.
    pub fn replication_factor(&self) -> usize {
        self.replication_factor
    }

    /// The number of replicas that must store a push before it is acknowledged.
    pub fn write_acks(&self) -> usize {
        self.write_acks
    }

    /// Whether a push needs [`Cluster::write_acks`] copies even if fewer nodes are alive.
    pub fn has_strict_quorum(&self) -> bool {
        self.strict_quorum
    }

    /// Why the node is not in the ring yet, or `None` once it is.
    pub fn waiting(&self) -> Option<String> {
        let view = self.view();
        if view.peer(self.me()).is_some_and(|me| !me.profile.tokens.is_empty()) {
            return None;
        }
        let waiting = lock(&self.running).waiting.clone();
        Some(if waiting.is_empty() {
            let others = view.peers().values().filter(|peer| peer.live && peer.id != *self.me()).count();
            format!("waiting to join the ring; other nodes seen so far: {others}")
        } else {
            waiting
        })
    }

    /// Changes this node's state and gossips it.
    pub async fn set_state(&self, state: State) {
        let mut is_leaving = self.is_leaving.lock().await;
        *is_leaving = state > State::Active;
        let membership = lock(&self.running).membership.clone();
        if let Some(membership) = membership {
            membership.set_state(state).await;
        }
    }

    /// Whether this node cannot tell which data it is missing: it knows that other nodes exist but has seen none since it
    /// started, or it has not found a ring through `cluster.peers` yet.
    pub fn is_cut_off(&self) -> bool {
        self.misses_all_known_nodes() || self.discovery.is_some() && self.view().ring().members().is_empty()
    }

    fn misses_all_known_nodes(&self) -> bool {
        self.knew_others && !self.heard.load(Ordering::Acquire)
    }

    /// Whether this node was configured to join a cluster, but has never been in its ring and has seen none
    /// of its nodes. The cluster then knows neither this node nor the entries that it ingests.
    pub fn is_stranger(&self) -> bool {
        self.is_cut_off() && self.settings.profile.tokens.is_empty()
    }

    /// The nodes that were members before this node started and have not been seen since. They may hold the only copy
    /// of some data.
    pub fn unheard(&self) -> Vec<NodeId> {
        self.unheard.names()
    }

    /// How long this node has run since it started, or was last paused or stuck.
    pub fn awake_for(&self) -> Duration {
        let mut uptime = lock(&self.awake);
        if self.exec.health().check().is_err() {
            *uptime = Uptime::new(Instant::now());
        }

        uptime.look(Instant::now())
    }

    /// The number of members, including this node: those in the view, dead or alive, and those known from before the
    /// start.
    pub fn size(&self) -> usize {
        let view = self.view();
        let others = view.peers().values().filter(|peer| peer.id != *self.me());
        let in_sight = others.filter(|peer| peer.profile.state != State::Left).count();
        let unheard = self.unheard().iter().filter(|member| view.peer(member).is_none()).count();
        1 + (in_sight + unheard).max(usize::from(self.is_cut_off()))
    }

    /// Whether this node knew of other nodes when it started, or has found some through `cluster.peers`.
    pub fn knew_others(&self) -> bool {
        self.knew_others || self.discovery.is_some() && self.size() > 1
    }

    /// Whether gossip has reported, as dead or alive, every node that this node knew before it started.
    /// Gossip reports a few nodes first, and in a smaller ring this node would appear to have more token
    /// ranges.
    pub fn has_heard_of_all(&self) -> bool {
        if self.discovery.is_some() {
            return self.unheard().is_empty() && !self.is_cut_off();
        }
        let view = self.view();
        let is_known = |seed: &SocketAddr| view.peers().values().any(|peer| peer.address == *seed);
        self.settings.seeds.iter().all(is_known)
    }

    /// Whether the node stores packs in its data directory. A configured chunk store is assumed to be shared.
    pub fn has_own_store(&self) -> bool {
        self.has_own_store
    }

    /// The token ranges whose packs the node had before it started.
    pub fn stored_ranges_at_start(&self) -> &TokenRangeSet {
        &self.stored_ranges
    }

    /// Whether the node has restarted as active, and has not finished its first pack sync. It serves no subquery until then.
    pub fn is_resuming(&self) -> bool {
        self.is_resuming.load(Ordering::Acquire)
    }

    /// Announces that this node has the data of its token ranges and can serve queries.
    pub async fn set_active(&self) {
        let is_leaving = self.is_leaving.lock().await;
        self.is_resuming.store(false, Ordering::Release);
        let membership = lock(&self.running).membership.clone();
        let joins = self.own_peer(&self.view()).is_some_and(|me| me.profile.state == State::Joining);
        if let Some(membership) = membership.filter(|_| joins && !*is_leaving) {
            membership.set_state(State::Active).await;
        }
    }

    /// Switches to a new certificate that is valid from now on. Existing connections are not affected.
    fn renew(&self) -> Result<()> {
        // Hold the lock to the end, or this could undo a step of a key rotation.
        let home = lock(&self.home);
        let identity = identity(home.keys(), home.name(), &self.time)?;
        Ok(self.peers.renew(&identity)?)
    }

    /// This node's incarnation, which increases at each start.
    pub fn life(&self) -> u64 {
        self.settings.incarnation
    }

    fn own_peer<'a>(&self, view: &'a View) -> Option<&'a Peer> {
        view.peer(self.me()).filter(|me| me.incarnation == self.settings.incarnation)
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.end();
        self.peers.hang_up();
    }
}

/// Issues the TLS certificate of this node.
fn identity(keys: &KeySet, name: &NodeId, time: &CertificateTime) -> Result<Identity> {
    let now = time.current_time().context("the system clock is set to a time before 1970")?;
    Ok(Identity::mint_with(keys, name, Duration::from_secs(now.as_secs()) + VALIDITY)?)
}

async fn open_node_state(env: &Env, config: &Config, meant: &Meant) -> Result<Option<NodeState>> {
    let mut wish = NodeSettings {
        join: meant.join.clone(),
        name: meant.name.clone(),
        fresh_name: node_state::fresh_name(&host_name(), StdRng::seed_from_u64(env.seed).random()),
        now: u64::try_from(env.clock.now() / 1_000_000_000).unwrap_or_default(),
    };
    let (dir, settings) = (env.data_dir.clone(), config.cluster.clone());
    let open = move || {
        if let Some(key) = settings.shared_key()? {
            wish.join = Some(JoinToken { key, seeds: Vec::new() });
        }
        match NodeState::open(&dir, wish) {
            Err(NodeStateError::OtherCluster { kept, joined, .. }) if settings.has_shared_key() => bail!(
                "`{}` belongs to the cluster `{kept}`, but the configured key is for `{joined}`; restore the \
                 previous key, or use the output of `grapevine cluster token`. To change the key, run \
                 `grapevine cluster rotate-key`",
                dir.display()
            ),
            Ok(None) if !settings.peers.is_empty() => {
                bail!(
                    "`cluster.peers` is set, but there is no cluster key; set `cluster.key_file` or `cluster.key`"
                )
            }
            opened => Ok(opened?),
        }
    };
    env.exec.run(Lane::Disk, open).await
}

/// Checks that this node does not already run elsewhere, and records its address for the next start.
async fn claim_identity(
    env: &Env,
    peers: &Peers,
    mut home: NodeState,
    meant: &Meant,
    own: SocketAddr,
    needs_seeds: bool,
) -> Result<NodeState> {
    // A cloned host inherits a configured address, which then leads to the original.
    let is_foreign = meant.advertise.is_some() && env.net.route(own).is_ok_and(|local| local != own.ip());
    let mut addresses = home.addresses().to_vec();
    addresses.retain(|address| *address != own || is_foreign);
    let mut suspects = addresses.clone();
    if !home.tokens().is_empty() {
        let seeds = home.seeds().iter().filter_map(|seed| seed.parse().ok()).filter(|seed| *seed != own);
        let current = reconnect::address_in_ring(peers, home.name(), seeds.collect()).await;
        suspects.extend(current.filter(|address| *address != own && !addresses.contains(address)));
    }
    clone::ensure_not_running(peers, home.name(), &suspects).await?;

    // The former address stays until another node is reached, so that `doctor` can name the cause after further restarts.
    let mut stored = vec![own];
    if needs_seeds && !(home.others().is_empty() && home.forgotten().is_empty()) {
        stored.extend(addresses.into_iter().find(|address| *address != own));
    }
    Ok(env.exec.run(Lane::Disk, move || home.save_addresses(stored).map(|()| home)).await?)
}

fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

#[cfg(test)]
mod tests;
