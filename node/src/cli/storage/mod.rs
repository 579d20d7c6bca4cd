//! The commands that inspect, repair, back up and restore stored data.

pub mod backup;
pub mod damage;
pub mod fsck;
mod hung_share;
pub mod index;
pub(super) mod lock;
mod offline;
pub(super) mod owner;
pub mod pack;
mod protection;
pub mod restore;
pub(super) mod store;
