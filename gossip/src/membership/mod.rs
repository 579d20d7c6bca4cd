//! Cluster membership: gossip (chitchat, Scuttlebutt) over the endpoint, summarized in a [`View`].
//!
//! The failure detector is tuned for small clusters; with chitchat's defaults it takes 23 to 34 s to detect the failure
//! of a recently started node. It can be wrong, so correctness must not depend on it. A node that stays dead for
//! [`Tuning::grace`] is forgotten by all nodes and leaves the ring automatically.

mod admission;
mod room;
mod state;
mod transport;
mod view;

use std::{net::SocketAddr, sync::Arc, time::Duration};

use chitchat::{
    Chitchat, ChitchatConfig, ChitchatHandle, ChitchatId, DeletionStatus, FailureDetectorConfig,
    VersionedValue, spawn_chitchat,
};
use tokio::{
    sync::watch,
    task::JoinHandle,
    time::{Instant, MissedTickBehavior, interval},
};

pub use room::Room;
pub use state::{Profile, State, UnknownState};
pub use view::{Peer, View};

use self::{admission::Admission, transport::Carrier};
use crate::{
    endpoint::Peers,
    ring::{NodeId, Token},
};

/// The membership settings of a node.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The node's name.
    pub id: NodeId,
    /// A counter that is stored on disk and incremented at each start. The start time is not used, because clocks can
    /// jump.
    pub incarnation: u64,
    /// The address of the endpoint that other nodes connect to.
    pub advertise: SocketAddr,
    /// The cluster's name: [`Identity::origin`](crate::identity::Identity::origin).
    pub cluster: String,
    /// The resolved addresses of the seed nodes. Empty for the first node, which claims its tokens immediately.
    pub seeds: Vec<SocketAddr>,
    /// Its initial profile. If it has tokens from an earlier incarnation, it claims them again. Otherwise it is
    /// placed as soon as its view is stable.
    pub profile: Profile,
    /// The replication factor, which token placement uses to compute loads.
    pub replicas: usize,
    /// The timing settings.
    pub tuning: Tuning,
}

/// The timing of gossip and failure detection.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Tuning {
    /// The interval between gossip rounds. A shorter one spreads changes faster but causes more traffic (about 4 KiB
    /// per round with 100 nodes).
    pub interval: Duration,
    /// How long a node must be silent to count as dead, as a multiple of its mean heartbeat interval. chitchat calls
    /// this phi, although it is not logarithmic. A lower value detects failures faster, with more false positives on
    /// slow networks.
    pub phi: f64,
    /// How long a dead node is remembered and stays in the ring.
    pub grace: Duration,
    /// How long membership must be stable before a joining node claims its tokens. It should be several rounds, so that
    /// nodes that join together learn of each other.
    pub settle: Duration,
}

impl Default for Tuning {
    /// A failed node is detected in about 5 to 10 s and forgotten after 15 minutes. That lets a host reboot without its
    /// ranges moving.
    fn default() -> Self {
        Self {
            interval: Duration::from_secs(1),
            phi: 8.0,
            grace: Duration::from_secs(15 * 60),
            settle: Duration::from_secs(5),
        }
    }
}

impl Tuning {
    fn failure_detector(&self) -> FailureDetectorConfig {
        FailureDetectorConfig {
            phi_threshold: self.phi,
            // Each pair of nodes has a window. A size of 1,000 would use 8 GB in total with 1,000 nodes.
            sampling_window_size: 32,
            max_interval: self.interval * 10,
            // The assumed interval for a new node. chitchat weights it like five heartbeats, so its default of 5 s
            // makes failure detection slow for new nodes.
            initial_interval: self.interval,
            dead_node_grace_period: self.grace,
        }
    }
}

/// Gossip could not be started.
#[derive(Debug, thiserror::Error)]
#[error("cannot start gossip: {0}")]
pub struct StartError(String);

/// This node's cluster membership. Dropping it stops gossip immediately, and other nodes detect that as a failure.
pub struct Membership {
    me: NodeId,
    gossip: Arc<ChitchatHandle>,
    views: watch::Receiver<Arc<View>>,
    watching: JoinHandle<()>,
}

impl std::fmt::Debug for Membership {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Membership({})", self.me)
    }
}

impl Drop for Membership {
    fn drop(&mut self) {
        self.watching.abort();
        self.gossip.abort();
    }
}

impl Membership {
    /// Starts gossip over `peers`.
    ///
    /// # Errors
    /// The endpoint is already used by another membership.
    pub async fn start(peers: &Peers, mut settings: Settings) -> Result<Self, StartError> {
        if settings.seeds.is_empty() && settings.profile.tokens.is_empty() {
            // The first node of a cluster has nobody to wait for.
            settings.profile.tokens = admission::tokens_alone(&settings);
        }
        Self::spawn(peers, settings, None).await
    }

    /// Starts gossip on a node that finds its peers later, and passes them to [`Membership::contact`]. A node without
    /// tokens joins any ring that it sees, but takes part in founding one only while `may_found` is true.
    ///
    /// # Errors
    /// The same as for [`Membership::start`].
    pub async fn start_discovering(
        peers: &Peers,
        settings: Settings,
        may_found: watch::Receiver<bool>,
    ) -> Result<Self, StartError> {
        Self::spawn(peers, settings, Some(may_found)).await
    }

    async fn spawn(
        peers: &Peers,
        settings: Settings,
        may_found: Option<watch::Receiver<bool>>,
    ) -> Result<Self, StartError> {
        let admission = settings.profile.tokens.is_empty().then(|| {
            Admission::new(settings.id.clone(), settings.replicas, settings.tuning.settle)
                .founding_if(may_found)
        });
        let config = ChitchatConfig {
            chitchat_id: ChitchatId::new(settings.id.as_str(), settings.incarnation, settings.advertise),
            cluster_id: settings.cluster,
            gossip_interval: settings.tuning.interval,
            listen_addr: settings.advertise,
            seed_nodes: settings.seeds.iter().map(SocketAddr::to_string).collect(),
            failure_detector_config: settings.tuning.failure_detector(),
            marked_for_deletion_grace_period: settings.tuning.grace,
            catchup_callback: None,
            extra_liveness_predicate: None,
        };
        let carrier = Carrier(peers.clone());
        let gossip = spawn_chitchat(config, settings.profile.encode(), &carrier).await;
        let gossip = Arc::new(gossip.map_err(|error| StartError(error.to_string()))?);
        let first = Arc::new(gossip.with_chitchat(|chitchat| read(chitchat)).await);
        let (sender, views) = watch::channel(first);
        let watching =
            tokio::spawn(watch_gossip(Arc::clone(&gossip), sender, admission, settings.tuning.interval));
        Ok(Self { me: settings.id, gossip, views, watching })
    }

    /// Gossips once with the node at an address, if there is one.
    pub fn contact(&self, address: SocketAddr) {
        // This fails only after gossip has stopped.
        let _ = self.gossip.gossip(address);
    }

    /// The current view of the cluster.
    pub fn view(&self) -> Arc<View> {
        Arc::clone(&self.views.borrow())
    }

    /// Subscribes to changes of the view.
    pub fn watch(&self) -> watch::Receiver<Arc<View>> {
        self.views.clone()
    }

    /// This node's name.
    pub fn me(&self) -> &NodeId {
        &self.me
    }

    /// Publishes a new state.
    pub async fn set_state(&self, state: State) {
        self.update(|profile| profile.state = state).await;
    }

    /// Publishes whether this node is stuck. Unlike one that stops gossiping, it keeps its place in the ring.
    pub async fn set_stuck(&self, is_stuck: bool) {
        self.gossip.with_chitchat(|chitchat| chitchat.self_node_state().set(state::STUCK, is_stuck)).await;
    }

    /// Claims these tokens.
    pub async fn set_tokens(&self, tokens: &[Token]) {
        self.update(|profile| profile.tokens = tokens.to_vec()).await;
    }

    /// Publishes that all known incarnations of another node have left, which removes it from the ring. That node must be
    /// unable to gossip, or it may overwrite this. A later incarnation is a member again.
    pub async fn evict(&self, node: &NodeId) {
        self.gossip.with_chitchat(|chitchat| evict(chitchat, node)).await;
    }

    async fn update(&self, change: impl Fn(&mut Profile)) {
        update(&self.gossip, change).await;
    }
}

async fn update(gossip: &ChitchatHandle, change: impl Fn(&mut Profile)) {
    let apply = |chitchat: &mut Chitchat| {
        let own = chitchat.self_node_state();
        // The node publishes its whole profile at startup, so all keys are present.
        let mut profile = Profile::decode(|key| own.get(key)).unwrap_or_default();
        change(&mut profile);
        // chitchat ignores keys whose value is unchanged.
        profile.encode().into_iter().for_each(|(key, value)| own.set(key, value));
    };
    gossip.with_chitchat(apply).await;
}

fn evict(chitchat: &mut Chitchat, node: &NodeId) {
    let me = chitchat.self_chitchat_id();
    let states = chitchat.node_states().iter().filter(|(id, _)| *id.node_id == *node.as_str() && *id != me);
    let states: Vec<(ChitchatId, chitchat::NodeState)> =
        states.map(|(id, state)| (id.clone(), state.clone())).collect();
    for (id, known) in states {
        // A new version in an incomplete profile would hide a missing value. The nodes that have all of it update it.
        let stays = Profile::decode(|key| known.get(key)).is_some_and(|profile| profile.state != State::Left);
        let Some(version) = known.max_version().checked_add(1).filter(|_| stays) else { continue };
        let left = VersionedValue { value: State::Left.to_string(), version, status: DeletionStatus::Set };
        let values = known.key_values_including_deleted().map(|(key, value)| {
            (key.to_owned(), if key == state::STATE { left.clone() } else { value.clone() })
        });
        chitchat.reset_node_state_if_update(&id, values, version, known.last_gc_version());
    }
}

/// Updates the view from the gossip state, in each round and whenever the set of live nodes changes.
async fn watch_gossip(
    gossip: Arc<ChitchatHandle>,
    views: watch::Sender<Arc<View>>,
    mut admission: Option<Admission>,
    every: Duration,
) {
    let mut rounds = interval(every);
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut lives = gossip.with_chitchat(|chitchat| chitchat.live_nodes_watcher()).await;
    loop {
        tokio::select! {
            _ = rounds.tick() => {}
            changed = lives.changed() => if changed.is_err() { return },
        }
        let view = gossip.with_chitchat(|chitchat| read(chitchat)).await;
        let tokens = admission.as_mut().and_then(|admission| admission.handle_view(Instant::now(), &view));
        publish(&views, view);
        if let Some(tokens) = tokens {
            update(&gossip, |profile| profile.tokens.clone_from(&tokens)).await;
            publish(&views, gossip.with_chitchat(|chitchat| read(chitchat)).await);
            admission = None;
        }
    }
}

fn publish(views: &watch::Sender<Arc<View>>, view: View) {
    views.send_if_modified(|known| {
        let changed = **known != view;
        if changed {
            *known = Arc::new(view);
        }
        changed
    });
}

/// Converts the gossip state to a view. Nodes with invalid names are omitted. So are incarnations whose profile has not
/// arrived yet: without its tokens the node would drop out of the ring, and its data would go missing unnoticed.
fn read(chitchat: &Chitchat) -> View {
    let me = chitchat.self_chitchat_id();
    let live: std::collections::BTreeSet<&ChitchatId> = chitchat.live_nodes().collect();
    let peer = |(id, state): (&ChitchatId, &chitchat::NodeState)| {
        Some(Peer {
            id: id.node_id.parse().ok()?,
            incarnation: id.generation_id,
            address: id.gossip_advertise_addr,
            profile: Profile::decode(|key| state.get(key))?,
            live: id == me || live.contains(id),
        })
    };
    View::with_clones(chitchat.node_states().iter().filter_map(peer).collect())
}
