//! Passes the client of a query on to other nodes, so that their scan queues also prefer rules and let users take turns.

use bytes::Bytes;
use grapevine_base::runtime::scan_queue::Client;
use grapevine_cluster::rpc::message::{MessageError, decode, encode};
use grapevine_cluster::rpc::methods::WITH_CLIENT;
use grapevine_gossip::rpc::{Method, Request};

/// The client, and the ID, version and body of the inner request.
type Wrapped = (Client, u16, u16, Vec<u8>);

/// Adds the client of the current task to a request.
pub(crate) fn wrap((method, body): (Method, Bytes)) -> Result<(Method, Bytes), MessageError> {
    if Client::current() == Client::Internal {
        return Ok((method, body));
    }
    let wrapped: Wrapped = (Client::current(), method.id, method.version, body.into());
    Ok((WITH_CLIENT, encode(&wrapped)?))
}

/// Replaces a wrapped request with the inner one, and returns its client.
pub(crate) fn unwrap(request: &mut Request) -> Result<Client, MessageError> {
    if request.method != WITH_CLIENT {
        return Ok(Client::Internal);
    }
    let (client, id, version, body): Wrapped = decode(&request.body)?;
    (request.method, request.body) = (Method { id, version }, body.into());
    Ok(client)
}
