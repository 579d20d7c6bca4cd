//! The endpoints that accept logs.

pub mod gelf;
pub(crate) mod grpc;
pub mod ingest;
mod push_body;
pub(crate) mod senders;
pub mod upload;
