//! Ties an RPC method to the types of its request and its response, for both the caller and the handler.

use std::marker::PhantomData;
use std::net::SocketAddr;
use std::time::Duration;

use bincode::{Decode, Encode};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use grapevine_gossip::endpoint::Peers;
use grapevine_gossip::membership::{Peer, View};
use grapevine_gossip::ring::NodeId;
use grapevine_gossip::rpc::{CallError, Method, Refusal, RefusalCode, Reply, Request, Served};
use tokio::time::Instant;

use super::message::{self, MessageError};

/// The maximum number of concurrent calls of [`Rpc::call_each`].
const CALLS_MAX: usize = 32;

/// A method with a request `Q` and one response `R`. The type `()` stands for an empty body.
#[derive(Debug)]
pub struct Rpc<Q, R>(Method, PhantomData<fn(Q) -> R>);

impl<Q: Encode + Decode<()> + Send + Sync + 'static, R: Encode + Decode<()> + Send + 'static> Rpc<Q, R> {
    pub const fn new(method: Method) -> Self {
        Rpc(method, PhantomData)
    }

    /// Calls one node.
    ///
    /// # Errors
    /// The call fails. An invalid message counts as a rejection.
    pub async fn call(
        &self,
        peers: &Peers,
        peer: SocketAddr,
        request: &Q,
        deadline: Instant,
    ) -> Result<R, CallError> {
        let invalid = |error: MessageError| CallError::Refused { peer, refusal: error.into() };
        decode(&peers.call(peer, self.0, encode(request).map_err(invalid)?, deadline).await?).map_err(invalid)
    }

    /// Calls several nodes, each with its own timeout, and returns the responses in the order of the nodes.
    pub async fn call_each<'p>(
        &self,
        peers: &Peers,
        nodes: Vec<&'p Peer>,
        request: &Q,
        timeout: Duration,
    ) -> Vec<(&'p Peer, Result<R, CallError>)> {
        let mut calls = Vec::new();
        for node in nodes {
            calls.push(async move {
                (node, self.call(peers, node.address, request, Instant::now() + timeout).await)
            });
        }
        stream::iter(calls).buffered(CALLS_MAX).collect().await
    }

    /// Decodes a request, and sends the result of `respond`.
    pub fn serve<'a, F: Future<Output = Result<R, Refusal>> + Send>(
        &self,
        request: Request,
        reply: &'a mut Reply,
        respond: impl FnOnce(Q) -> F + Send + 'a,
    ) -> Served<'a> {
        Box::pin(async move {
            let response = encode(&respond(decode(&request.body)?).await?)?;
            Ok(reply.send(response).await?)
        })
    }
}

/// The live nodes other than `me`.
pub fn live_others<'v>(view: &'v View, me: &NodeId) -> Vec<&'v Peer> {
    view.peers().values().filter(|peer| peer.live && peer.id != *me).collect()
}

/// The response of a handler that has failed.
pub fn failed(error: impl std::fmt::Display) -> Refusal {
    Refusal::new(RefusalCode::Failed, format!("{error:#}"))
}

/// The response of a handler whose node has been dropped.
pub(crate) fn stopping() -> Refusal {
    Refusal::new(RefusalCode::Unavailable, "the node is stopping")
}

fn encode<T: Encode>(value: &T) -> Result<Bytes, MessageError> {
    if size_of::<T>() == 0 { Ok(Bytes::new()) } else { message::encode(value) }
}

fn decode<T: Decode<()>>(body: &[u8]) -> Result<T, MessageError> {
    if size_of::<T>() == 0 { message::decode(&message::encode(&())?) } else { message::decode(body) }
}
