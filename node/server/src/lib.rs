//! A whole node: replication, the compactor, the ruler, sites, backups and the HTTP API.

pub mod api;
pub(crate) mod audit;
pub mod backup;
pub mod compactor;
pub mod distributor;
pub mod dry_run;
pub mod hosts;
pub mod listeners;
pub mod metadata;
pub mod node;
pub mod packs;
pub mod replication;
pub mod ruler;
mod search_notes;
pub mod sites;
mod stored;
pub mod stores;
#[cfg(test)]
pub(crate) mod testbed;
#[cfg(test)]
mod tests;
