//! Joining by invitation: a new node presents an invitation to an existing node and receives the cluster key.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use grapevine_base::runtime::env::{CertificateTime, Env};
use grapevine_gossip::endpoint::Peers;
use grapevine_gossip::identity::{ClusterKey, Invitation, JoinToken};
use grapevine_gossip::membership::Peer;
use grapevine_gossip::rpc::{CallError, Handler, NoMethods, Refusal, RefusalCode, Reply, Request, Served};
use grapevine_macros::compile_once;
use tokio::time::{Instant, sleep};

use super::rpc::{message, methods};
use super::{Cluster, lock};

/// The timeout of a call to one node.
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// How long to keep retrying, because the first node may still be starting.
pub const PATIENCE: Duration = Duration::from_secs(20);
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The cluster key, and each node's name, address and liveness.
type InvitationResponse = (String, Vec<(String, String, bool)>);

/// The response to a valid invitation.
#[derive(Clone, Debug)]
pub struct Admission {
    /// The cluster key and the addresses of the nodes.
    pub token: JoinToken,
    /// The names of the live nodes.
    pub living: Vec<String>,
}

/// Sends the cluster key and the list of nodes to an invited node.
#[derive(Debug)]
pub struct InvitationHandler(pub Weak<Cluster>);

impl Handler for InvitationHandler {
    fn serve<'a>(&'a self, _: Request, reply: &'a mut Reply) -> Served<'a> {
        Box::pin(async {
            let gone = || Refusal::new(RefusalCode::Unavailable, "the node is stopping");
            let cluster = self.0.upgrade().ok_or_else(gone)?;
            let keys = lock(&cluster.home).keys().clone();
            // The caller may have only the key that is being replaced.
            if keys.is_rotating() {
                return Err(Refusal::new(RefusalCode::Unavailable, "a key rotation is in progress"));
            }
            let key = keys.active().expose();
            let member = |peer: &Peer| (peer.id.to_string(), peer.address.to_string(), peer.live);
            let answer: InvitationResponse = (key, cluster.view().peers().values().map(member).collect());
            Ok(reply.send(message::encode(&answer)?).await?)
        })
    }
}

/// Why the cluster key could not be obtained.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// None of the nodes was reachable.
    #[error(
        "failed to join through any node in the join token: {0}; check that the node is running, that its \
         UDP port is open, that both clocks are correct, and that the token is newer than the last key rotation"
    )]
    Unreachable(String),
    /// The response does not contain a valid key.
    #[error("invalid response from the node at `{0}`: {1}")]
    Malformed(SocketAddr, String),
}

/// Requests the cluster key from the nodes in an invitation, and retries for up to `patience`.
///
/// # Errors
/// No node returned the key.
#[compile_once]
pub async fn ask(env: &Env, invitation: &Invitation, patience: Duration) -> Result<Admission, JoinError> {
    let until = Instant::now() + patience;
    loop {
        let mut reasons = Vec::new();
        for seed in &invitation.seeds {
            let addresses = match env.net.resolve(seed).await {
                Ok(addresses) => addresses,
                Err(error) => {
                    reasons.push(format!("`{seed}`: {error}"));
                    continue;
                }
            };
            for address in addresses {
                match call(env, invitation, address).await {
                    Ok(answer) => return read(&answer, address, invitation),
                    Err(error) => reasons.push(error.to_string()),
                }
            }
        }
        if Instant::now() >= until {
            return Err(JoinError::Unreachable(reasons.join("; ")));
        }
        sleep(RETRY_DELAY).await;
    }
}

async fn call(env: &Env, invitation: &Invitation, member: SocketAddr) -> Result<Bytes, CallError> {
    let unusable = |error: &dyn ToString| CallError::Unreachable { peer: member, reason: error.to_string() };
    let any = match member {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = env.net.udp(SocketAddr::new(any, 0)).map_err(|error| unusable(&error))?;
    let identity = invitation.identity().map_err(|error| unusable(&error))?;
    let time = Arc::new(CertificateTime(env.clock.clone()));
    let peers =
        Peers::open(socket, &identity, time, Arc::new(NoMethods)).map_err(|error| unusable(&error))?;
    let answer = peers.call(member, methods::KEY, Bytes::new(), Instant::now() + CALL_TIMEOUT).await;
    peers.close().await;
    answer
}

fn read(answer: &Bytes, member: SocketAddr, invitation: &Invitation) -> Result<Admission, JoinError> {
    let malformed = |error: &dyn ToString| JoinError::Malformed(member, error.to_string());
    let (key, members): InvitationResponse = message::decode(answer).map_err(|error| malformed(&error))?;
    let key = key.parse::<ClusterKey>().map_err(|error| malformed(&error))?;
    if key.cluster_name() != invitation.cluster_name() {
        return Err(malformed(&"the key belongs to another cluster"));
    }
    // List the node that responded first, because it is known to be reachable.
    let first = member.to_string();
    let others = members.iter().map(|(_, address, _)| address).filter(|address| **address != first);
    let seeds = std::iter::once(&first).chain(others).cloned().collect();
    let living = members.iter().filter(|(_, _, live)| *live).map(|(name, ..)| name.clone()).collect();
    Ok(Admission { token: JoinToken { key, seeds }, living })
}
