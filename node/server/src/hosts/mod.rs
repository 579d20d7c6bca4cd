//! The list of hosts: every agent, and every other sender that names its host.
//!
//! ```text
//! enrollment   invitations, credentials, revocations and settings, in the replicated registry
//! leaving      lets a host retire itself
//! list         records pushes and reports in the `table`, and applies each host's `budget`
//! diagnosis    derives a host's state and `findings`
//! monitor      advances the listening time, publishes the findings, and saves the table
//! sharing      replicates the table
//! visibility   applies access by label
//! ```
//!
//! A node without hosts runs no timers and sends no messages for any of this.

mod budget;
mod diagnosis;
pub(crate) mod enrollment;
pub(crate) mod findings;
pub mod json;
mod leaving;
pub(crate) mod list;
pub(crate) mod monitor;
mod sharing;
mod table;
pub(crate) mod visibility;
