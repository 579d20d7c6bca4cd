//! Ingestion protocols, their real clients, and imports.

/// Push requests that must be rejected, shared with the unit tests.
mod bad_requests;
/// Real clients from PyPI, npm and crates.io.
mod clients;
/// The same bytes through every input.
mod encodings;
/// Timestamps and multi-line events of imported files.
pub mod file_import;
/// Syslog and the journal's uploader, without an agent.
mod listeners;
/// Importing the stores of Loki.
mod loki_import;
/// The ingest pipeline.
mod pipeline;
/// Bad requests over a socket, with a limit on memory growth.
mod rejections;
/// Searches in stages, and retention and deletion by level.
mod selectors;
/// Real clients of Elasticsearch and Splunk HEC.
mod senders;
