//! The stores of a node: opens them, remembers those that it has used, and moves packs between them.

pub(crate) mod buckets;
mod cold;
mod destination;
mod known;
pub mod mount_points;
pub(crate) mod mover;
pub mod open;
mod origin;
mod previous;
#[cfg(test)]
pub(crate) mod tests;
mod transfer;
