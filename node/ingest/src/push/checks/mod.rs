//! Decides which entries of a decoded push are accepted.

pub mod admit;
mod bounds;
pub mod fit;
pub mod idempotency;
pub mod rate_limit;
pub mod rejection;
pub mod validate;

pub use grapevine_pipeline::timestamp::units as time_units;
