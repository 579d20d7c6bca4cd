//! Queries across sites. A hub sends each site the subqueries that it sends to its own nodes, and the site runs them on its
//! whole ring.

mod call;
pub(crate) mod copies;
pub(crate) mod fan_out;
pub mod links;
mod originals;
pub mod progress;
pub mod request;
pub mod rules;
pub(super) mod target;
