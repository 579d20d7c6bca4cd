//! The faults `rotate-key` and `revoke`: an operator runs the command, and repeats it until it succeeds.
//!
//! After each success, a client with the earlier key calls the nodes, and none may respond. A revoked node keeps running
//! until the faults end, but gets no client traffic.

use std::cell::Cell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use grapevine_base::runtime::env::{CertificateTime, Env};
use grapevine_cluster::rotation::{Exclusions, Rotation};
use grapevine_cluster::rpc::methods;
use grapevine_cluster::{Cluster, node_state};
use grapevine_gossip::endpoint::Peers;
use grapevine_gossip::identity::{ClusterKey, Identity, KeySet, VALIDITY};
use grapevine_gossip::rpc::{CallError, NoMethods};
use tokio::time::Instant;

use super::{Run, state};
use crate::client::Clients;
use crate::invariant::Invariant::KeyRotation;

/// The delay before a failed command is repeated.
const RETRY_DELAY: Duration = Duration::from_secs(2);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// The client with the earlier key uses this port plus the generation of the new key.
const PROBE_PORT: u16 = 4000;

/// The commands that have not succeeded yet, and the nodes that they revoke.
#[derive(Default)]
pub(super) struct Rotations {
    commands: Vec<Command>,
    revoked: Vec<usize>,
}

struct Command {
    /// The node that it is sent to.
    node: usize,
    excluded: Exclusions,
    /// Shared with the task of the current attempt, which a crash drops.
    succeeded: Rc<Cell<bool>>,
    retry_at: Duration,
}

impl Command {
    fn is_running(&self) -> bool {
        Rc::strong_count(&self.succeeded) > 1
    }
}

impl Run {
    /// Sends the command to a node, even if another one is running.
    pub(super) fn rotate_key(&mut self, node: usize, revoke: Option<usize>) -> Result<()> {
        let name = revoke.map(|revoked| self.scenario.nodes[revoked].name.parse()).transpose()?;
        if let Some(revoked) = revoke {
            self.members[revoked].belongs = false;
            self.clients.set_member(revoked, false);
            self.expected_errors.insert("rejects this node's cluster key");
            self.rotations.revoked.push(revoked);
        }
        let excluded = Exclusions { revoke: name, ..Exclusions::default() };
        let command = Command { node, excluded, succeeded: Rc::default(), retry_at: Duration::ZERO };
        self.attempt(&command);
        self.rotations.commands.push(command);
        Ok(())
    }

    /// Repeats a failed command once no other is running.
    pub(super) fn retry_rotations(&mut self) {
        self.rotations.revoked.iter().for_each(|node| self.clients.note_trouble(*node));
        let (now, commands) = (self.cluster.now(), &mut self.rotations.commands);
        commands.retain(|command| !command.succeeded.get());
        if commands.iter().any(Command::is_running) {
            commands.iter_mut().for_each(|command| command.retry_at = now + RETRY_DELAY);
        } else if commands.first().is_some_and(|command| command.retry_at <= now) {
            let command = Command { retry_at: now + RETRY_DELAY, ..commands.remove(0) };
            self.attempt(&command);
            self.rotations.commands.push(command);
        }
    }

    /// Steps until all commands have succeeded, and then switches the revoked nodes off.
    pub(super) fn await_rotations(&mut self, bound: Duration) -> Result<()> {
        let deadline = self.cluster.now() + bound;
        while !self.rotations.commands.is_empty() {
            ensure!(self.cluster.now() < deadline, "{KeyRotation} not within {bound:?}: a key rotation");
            self.step()?;
        }
        std::mem::take(&mut self.rotations.revoked).into_iter().for_each(|node| self.kill(node, None));
        Ok(())
    }

    fn attempt(&self, command: &Command) {
        let (host, clients) = (command.node, self.clients.clone());
        let Some(node) = self.nodes.get(host) else { return };
        let (Some(cluster), env) = (node.cluster.clone(), node.env.clone()) else { return };
        let (excluded, succeeded) = (command.excluded.clone(), Rc::clone(&command.succeeded));
        state(Some(host), "begins a key rotation");
        self.cluster.spawn(host, async move {
            match Box::pin(rotate(&cluster, &env, &excluded, &clients)).await {
                Ok(()) => {
                    state(Some(host), "has rotated the key");
                    succeeded.set(true);
                }
                Err(error) => state(Some(host), &format!("failed to rotate the key: {error:#}")),
            }
        });
    }
}

async fn rotate(cluster: &Cluster, env: &Env, excluded: &Exclusions, clients: &Clients) -> Result<()> {
    let key = || -> Result<ClusterKey> { node_state::key(&env.data_dir)?.context("the node has no key") };
    let earlier = key()?;
    let Rotation { generation, nodes } = cluster.rotate_key(excluded).await?;
    // The client trusts the new key too, so that the outcome depends only on the nodes.
    let keys = KeySet::from_parts(earlier, vec![key()?], Vec::new());
    let until = Duration::from_nanos(u64::try_from(env.clock.now())?) + VALIDITY;
    let identity = Identity::mint_with(&keys, &"intruder".parse()?, until)?;
    let port = PROBE_PORT.saturating_add(u16::try_from(generation)?);
    let socket = env.net.udp(SocketAddr::new(cluster.address().ip(), port))?;
    let time = Arc::new(CertificateTime(env.clock.clone()));
    let intruder = Peers::open(socket, &identity, time, Arc::new(NoMethods))?;
    for (name, address) in nodes.into_iter().filter(|(_, address)| *address != cluster.address()) {
        let response =
            intruder.call(address, methods::ALIVE, Bytes::new(), Instant::now() + PROBE_TIMEOUT).await;
        if matches!(response, Ok(_) | Err(CallError::Refused { .. })) {
            clients.tell(&format!("{KeyRotation} node `{name}` accepts the earlier key after a rotation"));
        }
    }
    intruder.hang_up();
    Ok(())
}
