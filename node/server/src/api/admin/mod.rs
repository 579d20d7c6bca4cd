//! The endpoints for operators.

pub(crate) mod backup;
pub(crate) mod balance;
pub mod capacity;
pub(crate) mod clock;
pub mod damage;
pub mod delete;
mod delete_search;
pub mod doctor;
pub(crate) mod hosts;
mod leave_check;
pub mod ops;
pub mod ring;
pub(crate) mod site;
pub(crate) mod sites;
pub(crate) mod stores;
pub mod workers;
mod zones;
