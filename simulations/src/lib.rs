//! A deterministic simulator that runs real nodes in one process and injects faults.
//!
//! The node is the production code. Its environment is simulated: time and randomness ([`det`]), the disk
//! ([`disk`]), the network ([`net`]) and the chunk store ([`store`]). One seed determines everything, so a
//! failure replays byte for byte.

pub mod agent;
pub mod alerts;
pub mod any_site;
mod backups;
pub mod check;
pub mod client;
mod copies;
pub mod det;
pub mod disk;
pub mod effects;
mod findings;
mod fleet;
mod forward_rules;
pub mod health;
pub mod host;
pub mod hunt;
mod invariant;
pub mod logs;
pub mod member;
pub mod net;
pub mod page;
mod pods;
pub mod random;
pub mod rates;
pub mod report;
pub mod rot;
pub mod run;
pub mod scale;
pub mod scenario;
pub mod schedule;
pub mod store;
pub mod tails;
mod tiers;
pub mod timeline;
pub mod trace;
pub mod traffic;
pub mod watch;
pub mod wire;
pub mod workload;
