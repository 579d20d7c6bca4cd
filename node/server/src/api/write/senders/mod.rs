//! The endpoints for senders that do not speak Loki's protocol: JSON lines, Elasticsearch bulk and Splunk HEC.
//!
//! Handlers and middleware report errors as plain text, and [`translate`] rewrites those in the format of the protocol.

pub(crate) mod elasticsearch;
mod handshake;
mod host_limit;
pub(crate) mod json_lines;
#[cfg(test)]
mod limit_tests;
pub(crate) mod paths;
pub(crate) mod receive;
pub(crate) mod splunk;
#[cfg(test)]
mod tests;
pub(crate) mod translate;
