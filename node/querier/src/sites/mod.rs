//! Queries across sites. A hub sends each site the subqueries that it sends to its own nodes, and the site runs them on its
//! whole ring.

pub mod answer;
mod call;
pub(crate) mod copies;
pub(crate) mod fan_out;
pub mod labels;
pub mod links;
mod originals;
pub mod progress;
pub mod request;
pub mod rules;
pub mod site_label;
pub(crate) mod subquery;
pub(super) mod target;
pub(super) mod view;
pub mod warnings;
