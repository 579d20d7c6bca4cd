//! The list of hosts: every agent, and every other sender that names its host.
//!
//! ```text
//! enrollment      invitations, credentials, revocations and settings, in the replicated registry
//! joined          the proof of a credential at a later join, and the joined hosts of a stopped node
//! labels          the labels and the lifetime of each host, in a second replicated store
//! expiry          retires the hosts that have stayed away
//! rename          moves a host's credential, settings and labels to another name
//! leaving         lets a host retire itself
//! list            records pushes and reports in the `table`, and applies each host's `budget`
//! diagnosis       derives a host's state and `findings`
//! acknowledgement ends the findings that an operator has seen
//! absent_nodes    finds the hosts that may be sending to an unreachable node
//! restored        finds the hosts whose lines a restore has lost
//! unknown         remembers the names in rejected credentials
//! name_limit      limits the host names that are taken from one sender's fields
//! invalid_encoding reports the syslog senders whose bytes are replaced
//! monitor         advances the listening time, publishes the findings, and saves the table
//! sharing         replicates the table
//! visibility      applies access by label
//! ```
//!
//! A node without hosts runs no timers and sends no messages for any of this.

mod absent_nodes;
mod acknowledgement;
mod budget;
mod clock_skew;
mod diagnosis;
pub(crate) mod enrollment;
mod expiry;
pub(crate) mod findings;
mod former_names;
mod invalid_encoding;
pub mod joined;
pub mod json;
mod labels;
mod leaving;
pub(crate) mod list;
mod losses;
pub(crate) mod monitor;
pub(crate) mod name_limit;
mod notes;
mod rename;
mod restored;
mod sharing;
mod table;
mod unknown;
pub(crate) mod visibility;
