//! Chooses the node of a clustered site that forwards the lines of the whole ring.
//!
//! A node keeps the role while it has a link. If no node has the role, the linked node with the lowest name takes it. During
//! a partition each side has one, which costs only traffic.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bincode::{Decode, Encode};
use grapevine_base::runtime::exec::lock;
use grapevine_cluster::Cluster;
use grapevine_cluster::rpc::methods;
use grapevine_cluster::rpc::typed::{Rpc, live_others};
use grapevine_gossip::rpc::{Handler, Reply, Request, Served};
use tokio::time::Instant;

const CLAIM: Rpc<(), Option<Claim>> = Rpc::new(methods::FORWARD_CLAIM);

const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// A claim ends this long after the node last had a link, so that a brief interruption does not move the role.
const CLAIM_LIFETIME: Duration = Duration::from_secs(10);
/// How long a node that has just started waits for the others, one of which is probably forwarding, before it acts alone.
const STARTUP_WAIT: Duration = Duration::from_secs(15);

/// The claim of a linked node, from weak to strong.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
enum Claim {
    Candidate,
    Forwarding,
}

/// This node's claim and when it was renewed. It handles [`methods::FORWARD_CLAIM`].
#[derive(Debug, Default)]
struct OwnClaim(Mutex<Option<(Claim, Instant)>>);

impl OwnClaim {
    fn get(&self) -> Option<Claim> {
        lock(&self.0).filter(|(_, at)| at.elapsed() < CLAIM_LIFETIME).map(|(claim, _)| claim)
    }

    fn set(&self, claim: Claim) {
        *lock(&self.0) = Some((claim, Instant::now()));
    }
}

impl Handler for OwnClaim {
    fn serve<'a>(&'a self, request: Request, reply: &'a mut Reply) -> Served<'a> {
        CLAIM.serve(request, reply, move |()| async move { Ok(self.get()) })
    }
}

/// This node's part in the election.
#[derive(Debug)]
pub(super) struct Election {
    cluster: Option<Arc<Cluster>>,
    claim: Arc<OwnClaim>,
}

impl Election {
    pub(super) fn new(cluster: Option<Arc<Cluster>>) -> Self {
        let claim: Arc<OwnClaim> = Arc::default();
        if let Some(cluster) = &cluster {
            cluster.methods().register(&[methods::FORWARD_CLAIM], claim.clone());
        }
        Election { cluster, claim }
    }

    /// Whether this node has just started, and has yet to meet the others.
    pub(super) fn is_too_early(&self) -> bool {
        self.cluster
            .as_ref()
            .is_some_and(|cluster| cluster.is_cut_off() && cluster.awake_for() < STARTUP_WAIT)
    }

    /// Renews this node's claim if it has a link, and returns whether another node has a stronger one.
    pub(super) async fn is_lost(&self, is_linked: bool) -> bool {
        let Some(cluster) = &self.cluster else { return false };
        if is_linked {
            self.claim.set(self.claim.get().unwrap_or(Claim::Candidate));
        }
        let (own, view) = (self.claim.get(), cluster.view());
        let claims =
            CLAIM.call_each(cluster.peers(), live_others(&view, cluster.me()), &(), CALL_TIMEOUT).await;
        let is_lost = claims.into_iter().any(|(peer, theirs)| {
            theirs.is_ok_and(|theirs| theirs.is_some() && (theirs, cluster.me()) > (own, &peer.id))
        });
        if is_linked {
            self.claim.set(if is_lost { Claim::Candidate } else { Claim::Forwarding });
        }
        is_lost
    }
}
