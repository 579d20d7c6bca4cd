//! The steps of a key rotation, as each node applies them. Every step can be repeated.

use std::net::SocketAddr;
use std::sync::{Arc, Weak};

use anyhow::Result;
use bincode::{Decode, Encode};
use grapevine_base::runtime::exec::{Lane, lock};
use grapevine_gossip::identity::{ClusterKey, KeySet, Superseded};
use grapevine_gossip::membership::{State, View};
use grapevine_gossip::ring::NodeId;
use grapevine_gossip::rpc::{Handler, Refusal, RefusalCode, Reply, Request, Served};

use crate::rpc::methods;
use crate::rpc::typed::{Rpc, stopping};
use crate::{Cluster, identity};

pub(super) const ROTATE_KEY: Rpc<Step, NodeReport> = Rpc::new(methods::ROTATE_KEY);

/// A request of the method `ROTATE_KEY`. It has no `Debug`, because it contains the new key.
#[derive(Clone, Encode, Decode)]
pub(super) enum Step {
    /// Changes nothing.
    Inspect,
    /// See [`KeySet::stage`].
    Stage { key: String, endorsement: [u8; 32], in_use: Vec<String> },
    /// See [`KeySet::activate`].
    Activate { key: String },
    /// Moves later calls to these nodes onto connections with the active key.
    Reconnect { addresses: Vec<SocketAddr> },
    /// Stops trusting all other keys, and closes the connections that were made with them.
    Retire { key: String },
    /// Removes a node from the ring.
    Evict { node: String },
}

/// A node's state after a step. It contains no secret, because the caller may have only an earlier key.
#[derive(Clone, Debug, Encode, Decode)]
pub(super) struct NodeReport {
    pub(super) name: String,
    /// The name of its active key.
    pub(super) active: String,
    /// The generation of its newest key.
    pub(super) generation: u32,
    /// See [`Cluster::members`].
    pub(super) members: Vec<String>,
}

/// Handles the method `ROTATE_KEY`.
#[derive(Debug)]
pub struct StepHandler(pub Weak<Cluster>);

impl Handler for StepHandler {
    fn serve<'a>(&'a self, request: Request, reply: &'a mut Reply) -> Served<'a> {
        ROTATE_KEY.serve(request, reply, move |step| async move {
            self.0.upgrade().ok_or_else(stopping)?.apply(step).await
        })
    }
}

impl Cluster {
    /// Applies a step, and returns once its effect is durable.
    pub(super) async fn apply(&self, step: Step) -> Result<NodeReport, Refusal> {
        self.try_apply(step).await.map_err(|error| {
            let code = if error.is::<Superseded>() { RefusalCode::Invalid } else { RefusalCode::Failed };
            Refusal::new(code, format!("{error:#}"))
        })?;
        let members = self.members().iter().map(NodeId::to_string).collect();
        let keys = lock(&self.home).keys().clone();
        let (active, generation) = (keys.active().cluster_name(), keys.newest().generation());
        Ok(NodeReport { name: self.me().to_string(), active, generation, members })
    }

    async fn try_apply(&self, step: Step) -> Result<()> {
        match step {
            Step::Inspect => Ok(()),
            Step::Stage { key, endorsement, in_use } => {
                self.change_keys(&key, move |keys, key| keys.stage(key, endorsement, &in_use)).await
            }
            Step::Activate { key } => self.change_keys(&key, KeySet::activate).await,
            Step::Reconnect { addresses } => {
                addresses.into_iter().for_each(|address| self.peers.reconnect(address));
                Ok(())
            }
            Step::Retire { .. } if injected::is("trusts-retired-keys") => Ok(()),
            Step::Retire { key } => self.change_keys(&key, KeySet::retire_others).await,
            Step::Evict { node } => self.evict(node.parse()?).await,
        }
    }

    /// Changes the keys on disk and in the endpoint. All of it happens under the lock of the node state, so that neither a
    /// certificate renewal nor a request for the key sees one without the other, and it completes even if the call is
    /// cancelled.
    async fn change_keys(
        &self,
        key: &str,
        change: impl FnOnce(&mut KeySet, &ClusterKey) -> Result<(), Superseded> + Send + 'static,
    ) -> Result<()> {
        let key: ClusterKey = key.parse()?;
        let (home, peers, time) = (Arc::clone(&self.home), self.peers.clone(), self.time.clone());
        let work = move || -> Result<()> {
            let mut home = lock(&home);
            let mut keys = home.keys().clone();
            change(&mut keys, &key)?;
            if keys == *home.keys() {
                return Ok(());
            }
            let (identity, is_complete) = (identity(&keys, home.name(), &time)?, !keys.is_rotating());
            home.save_keys(keys, || {
                peers.renew(&identity)?;
                if is_complete {
                    peers.close_untrusted();
                    tracing::info!(generation = key.generation(), "rotated the cluster key");
                }
                Ok(())
            })
        };
        self.exec.run(Lane::Disk, work).await
    }

    /// Removes a node from the ring, and stops expecting and reporting it.
    async fn evict(&self, node: NodeId) -> Result<()> {
        let membership = lock(&self.running).membership.clone();
        if let Some(membership) = membership {
            membership.evict(&node).await;
        }
        self.update_view(|absent| absent.dismiss(&node));
        let is_gone =
            |view: &Arc<View>| view.peer(&node).is_none_or(|peer| peer.profile.state == State::Left);
        self.watch().wait_for(is_gone).await.map(drop)?;
        self.drop_member(&node).await?;
        tracing::info!(%node, "removed a revoked node from the ring");
        Ok(())
    }
}
