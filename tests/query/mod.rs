//! Queries, live tail, and compatibility with Loki and Grafana.

/// "What changed" on a node, in a cluster and on a hub.
mod changes;
/// Conformance with responses recorded from Loki.
pub mod conformance;
/// Equal results before and after a flush, and packs that `zcat` can read.
mod consistency;
/// `grapevine errors` on a node, in a cluster and on a hub.
mod errors;
/// Custom log formats, and `grapevine formats`.
mod formats;
/// Grafana's alert rules, Alertmanager data source and volume chart.
mod grafana;
/// Which rows "What changed" has for incidents and quiet periods.
mod incidents;
/// Live tail over a WebSocket.
pub mod live_tail;
/// The order of the rows of "What changed", their causes, and what is routine.
mod timeline;
