//! Calls that pass through a third node, for two nodes that cannot connect to each other.
//!
//! The caller sends [`FORWARD`] to the relay, which sends [`DELIVER`] to the target and copies its response. The target first
//! sends an empty item, so the caller never mistakes a rejection by the relay for one by the target.

use std::{
    net::SocketAddr,
    sync::{Arc, Weak},
};

use bytes::{Buf, BufMut, Bytes};
use tokio::time::Instant;

use super::{Shared, lock};
use crate::rpc::{self, Call, CallError, Handler, Method, Refusal, RefusalCode, Reply, Request, Served};

/// The address in its envelope is that of the target.
const FORWARD: Method = Method { id: u16::MAX, version: 1 };
/// The address in its envelope is that of the caller.
const DELIVER: Method = Method { id: u16::MAX - 1, version: 1 };

/// A request inside another one.
#[derive(Debug, PartialEq, Eq)]
struct Envelope {
    address: SocketAddr,
    method: Method,
    body: Bytes,
}

impl Envelope {
    fn encode(&self) -> Bytes {
        let address = self.address.to_string();
        let mut bytes = Vec::with_capacity(5 + address.len() + self.body.len());

        bytes.put_u16(self.method.id);
        bytes.put_u16(self.method.version);
        bytes.put_u8(u8::try_from(address.len()).expect("a socket address has at most 58 characters"));
        bytes.put_slice(address.as_bytes());
        bytes.put_slice(&self.body);
        bytes.into()
    }

    fn decode(mut bytes: Bytes) -> Option<Self> {
        let method = Method { id: bytes.try_get_u16().ok()?, version: bytes.try_get_u16().ok()? };
        let length = usize::from(bytes.try_get_u8().ok()?);
        let address = str::from_utf8(bytes.get(..length)?).ok()?.parse().ok()?;

        Some(Self { address, method, body: bytes.slice(length..) })
    }
}

/// Starts a call to `target` through `relay`.
pub(super) async fn open(
    shared: &Arc<Shared>,
    (relay, target): (SocketAddr, SocketAddr),
    method: Method,
    body: Bytes,
    deadline: Instant,
) -> Result<Call, CallError> {
    let failed = |error: CallError| match error {
        CallError::DeadlinePassed { .. } => CallError::DeadlinePassed { peer: target },
        CallError::TooLarge(_) => error,
        _ => CallError::Lost { peer: target, reason: format!("the call through `{relay}` failed: {error}") },
    };

    let connection = shared.checked_connection(relay, deadline).await.map_err(failed)?;
    let envelope = Envelope { address: target, method, body }.encode();
    let in_use = lock(&shared.served).begin_call(&connection);
    let mut call =
        rpc::open(&connection, in_use, target, FORWARD, envelope, deadline).await.map_err(failed)?;

    call.next().await.map_err(failed)?;
    Ok(call)
}

/// Serves the two methods of relaying, and passes all others on unless the caller is excluded.
pub(super) struct Relay {
    pub(super) shared: Weak<Shared>,
    pub(super) handler: Arc<dyn Handler>,
}

impl Handler for Relay {
    fn serve<'a>(&'a self, request: Request, reply: &'a mut Reply) -> Served<'a> {
        match request.method {
            FORWARD => Box::pin(self.forward(request, reply)),
            DELIVER => Box::pin(self.deliver(request, reply)),
            _ => self.pass_on(request, reply),
        }
    }
}

impl Relay {
    fn pass_on<'a>(&'a self, request: Request, reply: &'a mut Reply) -> Served<'a> {
        match self.shared.upgrade().and_then(|shared| lock(&shared.links).exclusion_at(request.peer)) {
            // With this code, the caller counts this node as unresponsive. Any other would show that it is alive.
            Some(reason) => Box::pin(async move { Err(Refusal::new(RefusalCode::Unavailable, reason)) }),
            None => self.handler.serve(request, reply),
        }
    }

    async fn forward(&self, request: Request, reply: &mut Reply) -> Result<(), Refusal> {
        let inner = envelope_of(&request)?;
        let target = inner.address;
        let unavailable = |reason: &dyn ToString| Refusal::new(RefusalCode::Unavailable, reason.to_string());
        let shared = self.shared.upgrade().ok_or_else(|| unavailable(&"the node is stopping"))?;
        if !lock(&shared.links).is_advertised(target) {
            return Err(unavailable(&format!("no live node advertises {target}")));
        }

        let envelope = Envelope { address: request.peer, ..inner }.encode();
        let opened = shared.open(target, DELIVER, envelope, request.deadline).await;
        let mut call = opened.map_err(|error| unavailable(&error))?;

        loop {
            match call.next().await {
                Ok(Some(item)) => reply.send(item).await?,
                Ok(None) => return Ok(()),
                Err(CallError::Refused { refusal, .. }) => return Err(refusal),
                Err(error @ CallError::DeadlinePassed { .. }) => {
                    return Err(Refusal::new(RefusalCode::DeadlinePassed, error.to_string()));
                }
                // A rejection would tell the caller that the target is alive.
                Err(error) => {
                    reply.reset();
                    return Err(unavailable(&error));
                }
            }
        }
    }

    async fn deliver(&self, request: Request, reply: &mut Reply) -> Result<(), Refusal> {
        let Envelope { address, method, body } = envelope_of(&request)?;

        reply.send(Bytes::new()).await?;
        self.pass_on(Request { peer: address, method, body, ..request }, reply).await
    }
}

fn envelope_of(request: &Request) -> Result<Envelope, Refusal> {
    Envelope::decode(request.body.clone())
        .ok_or_else(|| Refusal::new(RefusalCode::Invalid, "invalid envelope of a relayed call"))
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, SocketAddr};

    use proptest::prelude::{prop_assert_eq, proptest};

    use super::{Envelope, Method};

    proptest! {
        #[test]
        fn an_envelope_is_read_as_written(ip: IpAddr, port: u16, id: u16, version: u16, body: Vec<u8>) {
            let envelope = Envelope { address: SocketAddr::new(ip, port), method: Method { id, version }, body: body.into() };
            let bytes = envelope.encode();

            for cut in 0..5 + envelope.address.to_string().len() {
                prop_assert_eq!(Envelope::decode(bytes.slice(..cut)), None);
            }
            prop_assert_eq!(Envelope::decode(bytes), Some(envelope));
        }
    }
}
