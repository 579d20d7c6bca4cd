//! Reunites the parts of a cluster that have forgotten each other during a long partition.
//!
//! Gossip contacts only the nodes that it remembers and the seeds of this start. While nodes are forgotten, this module tries
//! their last addresses too. It leaves two nodes apart if an operator has dismissed one of them on the other.

use std::net::SocketAddr;
use std::sync::Weak;
use std::time::Duration;

use futures_util::future::{join_all, select_ok};
use grapevine_gossip::endpoint::Peers;
use grapevine_gossip::ring::NodeId;
use grapevine_gossip::rpc::{Handler, Reply, Request, Served};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::rpc::methods;
use crate::rpc::typed::{Rpc, stopping};
use crate::{Cluster, lock};

const IS_MEMBER: Rpc<MemberRequest, MemberResponse> = Rpc::control(methods::IS_MEMBER);

const ATTEMPT_INTERVAL: Duration = Duration::from_secs(10);
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// How many nodes a start asks, and how long it waits for them. Without a response, gossip finds a second instance later.
const ASKED_MAX: usize = 3;
const START_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct MemberRequest {
    name: String,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct MemberResponse {
    is_member: bool,
    /// Where a node of that name is alive.
    address: Option<SocketAddr>,
}

/// Runs until the cluster is dropped.
pub(crate) async fn keep_trying(cluster: Weak<Cluster>) {
    loop {
        sleep(ATTEMPT_INTERVAL).await;
        let Some(cluster) = cluster.upgrade() else { return };
        if cluster.forgotten().is_empty() || injected::is("gives-up-on-forgotten-nodes") {
            continue;
        }

        let view = cluster.view();
        let mut addresses: Vec<SocketAddr> =
            lock(&cluster.home).seeds().iter().filter_map(|seed| seed.parse().ok()).collect();
        addresses.retain(|address| view.peers().values().all(|peer| peer.address != *address));

        join_all(addresses.into_iter().map(|address| try_address(&cluster, address))).await;
    }
}

async fn try_address(cluster: &Cluster, address: SocketAddr) {
    let request = MemberRequest { name: cluster.me().to_string() };
    let response = IS_MEMBER.call(&cluster.peers, address, &request, Instant::now() + CALL_TIMEOUT).await;
    let is_expected = response.is_ok_and(|response| response.is_member);

    let node =
        cluster.peers.name_at(address).filter(|name| is_expected && cluster.forgotten().contains(name));
    if let Some((node, membership)) = node.zip(lock(&cluster.running).membership.clone()) {
        tracing::info!(%node, %address, "a forgotten node is reachable again; reconnecting");
        membership.contact(address);
    }
}

/// Where the first of some nodes to respond knows a live node of this name. Its replacement has an address that it never had.
pub(crate) async fn address_in_ring(
    peers: &Peers,
    me: &NodeId,
    seeds: Vec<SocketAddr>,
) -> Option<SocketAddr> {
    let (request, deadline) = (MemberRequest { name: me.to_string() }, Instant::now() + START_TIMEOUT);
    let calls = seeds
        .into_iter()
        .take(ASKED_MAX)
        .map(|seed| Box::pin(IS_MEMBER.call(peers, seed, &request, deadline)));
    let calls = Some(Vec::from_iter(calls)).filter(|calls| !calls.is_empty())?;

    select_ok(calls).await.ok()?.0.address
}

/// Handles the method `IS_MEMBER`.
pub(crate) struct MemberHandler(pub(crate) Weak<Cluster>);

impl Handler for MemberHandler {
    fn serve<'a>(&'a self, request: Request, reply: &'a mut Reply) -> Served<'a> {
        IS_MEMBER.serve(request, reply, move |MemberRequest { name }| async move {
            let cluster = self.0.upgrade().ok_or_else(stopping)?;
            let view = cluster.view();
            let live = view.peers().values().find(|peer| peer.live && peer.id.as_str() == name);

            Ok(MemberResponse {
                is_member: cluster.roster().iter().any(|member| member.as_str() == name),
                address: live.map(|peer| peer.address),
            })
        })
    }
}
