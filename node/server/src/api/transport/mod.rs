//! Accepts and serves HTTP connections.

mod activity;
pub mod connections;
pub(crate) mod http2;
pub mod listen;
pub(crate) mod long_query;
pub(crate) mod stopping;
pub(crate) mod target;
pub mod tls;
