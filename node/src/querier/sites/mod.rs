//! Queries across sites. A hub sends each site the subqueries that it sends to its own nodes, and the site runs them on its
//! whole ring.

pub(crate) mod answer;
mod call;
pub(crate) mod copies;
pub(crate) mod fan_out;
pub(crate) mod labels;
pub(crate) mod links;
pub(crate) mod progress;
pub(crate) mod request;
pub(crate) mod rules;
pub(crate) mod site_label;
pub(crate) mod subquery;
pub(super) mod target;
pub(super) mod view;
pub(crate) mod warnings;
