//! Decides which entries of a decoded push are accepted.

pub mod admit;
pub mod idempotency;
pub mod rate_limit;
pub mod rejection;
pub mod time_units;
pub mod validate;
