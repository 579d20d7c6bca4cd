//! Decodes and validates pushes, from the HTTP body to the batch that an ingester appends.
//!
//! This module is synchronous and does no IO. The decoders (`protobuf`, `json`, `otlp`, `records`) feed one
//! [`batch::BatchBuilder`]. `validate` and `admit` remove what the tenant's limits reject, and [`wal`] encodes the rest for
//! the WAL. [`request`] runs these steps in order.

pub mod batch;
pub mod body;
pub mod checks;
pub mod error;
pub mod formats;
pub mod labeling;
pub mod receipt;
pub mod repeats;
pub mod request;
pub(crate) mod rewrite;
pub mod secrets;
pub mod wal;

#[cfg(test)]
#[path = "../../../../tests/ingest/bad_requests.rs"]
pub mod bad_requests;
#[cfg(test)]
mod exam;
#[cfg(test)]
mod testing;
