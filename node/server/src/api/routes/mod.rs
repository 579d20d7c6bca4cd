//! The route table, which declares each route's handler, permission, audit class, memory class and description.
//!
//! The router, the middleware, the API reference and the tests of access control all read it.

mod admin;
mod alerting;
pub(crate) mod class;
mod hosts;
mod ingestion;
mod queries;
pub(crate) mod route;
pub(crate) mod table;
#[cfg(test)]
mod tests;
pub(crate) mod ui;
