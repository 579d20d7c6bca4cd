//! The commands that show the health of running nodes, and control their background work.

pub(crate) mod capacity;
pub(crate) mod clock;
pub(crate) mod doctor;
mod shares;
pub(crate) mod workers;
