//! Batches lines and sends them, with retries.
//!
//! Each destination has its own [`Lane`] and its own readers, so a slow or unreachable destination does not block the
//! others.

pub mod batch;
pub mod batcher;
mod body;
mod cause;
mod delivery;
mod destination;
pub mod encoding;
pub(crate) mod failover;
mod holds;
mod lane;
pub mod link;
mod offset;
pub mod outbox;
pub mod push;
mod queue;
mod restamp;
mod retry;
pub mod returning;
mod sealed;
mod store;
mod time_ranges;
mod verdict;

pub(crate) use self::destination::{Connection, Destination};
pub(crate) use self::holds::HoldWatch;
pub use self::lane::Lane;
pub use self::retry::Retry;
pub use self::store::{Joined, Store, Stores};
pub use self::verdict::Answer;
pub use self::verdict::Response;

#[cfg(test)]
pub(crate) mod tests;
