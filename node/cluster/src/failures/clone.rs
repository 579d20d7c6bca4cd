//! Keeps two copies of one data directory from running at once.
//!
//! Other nodes treat the two as one replica, so entries that one of them stores would be missing when the other is
//! read. A node therefore remembers where its identity has run, and does not start while a node of its name responds
//! at one of those addresses or at the one in the ring. If two run nevertheless, the one that gossip ranks lower stops.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Result, bail};
use futures_util::future::join_all;
use grapevine_base::runtime::exec::{Exec, Lane, lock};
use grapevine_gossip::endpoint::Peers;
use grapevine_gossip::membership::{Peer, Settings, View};
use grapevine_gossip::ring::NodeId;
use grapevine_gossip::rpc::{Handler, Reply, Request, Served};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::node_state::NodeState;
use crate::rpc::methods;
use crate::rpc::typed::Rpc;

const IDENTIFY: Rpc<(), String> = Rpc::new(methods::IDENTIFY);

/// How long the start waits for a response from an earlier address.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);

const ADVICE: &str = "this node was replaced, or a data directory was copied, as with a cloned virtual machine. To add \
                      this host as a new node, empty its data directory and join the cluster again";

/// Handles the method `IDENTIFY`.
#[derive(Debug)]
pub(crate) struct IdentifyHandler(pub(crate) NodeId);

impl Handler for IdentifyHandler {
    fn serve<'a>(&'a self, request: Request, reply: &'a mut Reply) -> Served<'a> {
        IDENTIFY.serve(request, reply, move |()| async move { Ok(self.0.to_string()) })
    }
}

/// Fails if a node named `me` responds at one of the addresses. It runs before this node handles `IDENTIFY`, so an
/// address that leads back here does no harm.
pub(crate) async fn ensure_not_running(peers: &Peers, me: &NodeId, addresses: &[SocketAddr]) -> Result<()> {
    let is_me = async |address: &SocketAddr| {
        let deadline = Instant::now() + CALL_TIMEOUT;
        (IDENTIFY.call(peers, *address, &(), deadline).await.ok()? == me.as_str()).then_some(*address)
    };
    match join_all(addresses.iter().map(is_me)).await.into_iter().flatten().next() {
        Some(address) if !injected::is("ignores-clones") => {
            bail!("node `{me}` is already running at {address}: {ADVICE}")
        }
        _ => Ok(()),
    }
}

/// Takes this node out of the cluster as soon as gossip shows another instance of it in its place.
pub(crate) struct CloneWatch {
    pub(crate) me: Settings,
    pub(crate) peers: Peers,
    pub(crate) home: Arc<Mutex<NodeState>>,
    pub(crate) exec: Exec,
    /// Receives the reason why the node must stop.
    pub(crate) stop_reason: watch::Sender<Option<String>>,
}

impl CloneWatch {
    pub(crate) async fn run(self, mut views: watch::Receiver<Arc<View>>) {
        let own = (self.me.incarnation, self.me.advertise);
        while views.changed().await.is_ok() {
            let view = Arc::clone(&views.borrow_and_update());
            if let Some(other) = view.peer(&self.me.id).filter(|peer| (peer.incarnation, peer.address) != own)
                && !injected::is("ignores-clones")
            {
                return self.step_down(other).await;
            }
        }
    }

    async fn step_down(self, other: &Peer) {
        let (name, address, incarnation) = (&other.id, other.address, other.incarnation);
        let reason = format!(
            "the cluster knows another instance of node `{name}` at {address}. If that instance is gone, start this \
             node again. Otherwise {ADVICE}"
        );
        tracing::error!("{reason}");
        self.peers.hang_up();
        // The next start first looks for the other instance, and takes its place if it is gone.
        let home = self.home;
        let noted = self.exec.run(Lane::Disk, move || lock(&home).note_instance(address, incarnation)).await;
        if let Err(error) = noted {
            tracing::warn!(%error, "failed to store the address of the other instance");
        }
        self.stop_reason.send_replace(Some(reason));
    }
}
