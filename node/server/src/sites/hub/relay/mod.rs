//! Relays requests to links that other nodes of the hub have.
//!
//! One RPC for each request would not work: a connection carries 256 RPCs at a time, so a live tail of 500 sites would
//! block replication. All requests to a node therefore share a *session*, which is one streaming RPC for the responses, and
//! one RPC at a time for commands. Each request has one item in flight, so a slow reader delays no other request.

pub(super) mod client;
pub(super) mod server;
