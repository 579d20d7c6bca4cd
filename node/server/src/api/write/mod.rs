//! The endpoints that accept logs.

pub mod gelf;
pub(crate) mod grpc;
pub mod ingest;
pub(crate) mod senders;
pub mod upload;
