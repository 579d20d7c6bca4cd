//! Loki's HTTP API.

pub mod admin;
pub mod alerting;
pub mod codec;
#[cfg(test)]
mod edge_cases;
mod login;
pub mod middleware;
pub mod read;
#[cfg(test)]
mod reference;
mod routes;
pub mod server;
pub mod state;
mod stream_access;
pub mod transport;
pub mod ui;
pub mod write;
