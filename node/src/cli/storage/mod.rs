//! The commands that inspect, repair, back up and restore stored data.

pub(crate) mod backup;
pub(crate) mod damage;
pub(crate) mod fsck;
mod hung_share;
pub(crate) mod index;
pub(super) mod lock;
mod offline;
pub(super) mod owner;
pub(crate) mod pack;
mod protection;
pub(crate) mod restore;
pub(super) mod store;
