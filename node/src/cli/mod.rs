//! The command line interface, with one folder for each subject and one module for each command.
//!
//! The released modules are re-exported here, so their public paths do not name the subject.

mod access;
mod alerting;
pub mod arguments;
pub mod client;
pub mod exit;
pub mod generate;
pub mod help;
mod ingest;
mod membership;
pub mod output;
mod privileges;
pub mod program;
mod prompt;
mod public_cas;
mod querying;
mod secret_arguments;
mod server;
mod status;
mod storage;
pub mod time;

pub use self::access::{hash, user};
pub use self::alerting::{alert, rules};
pub use self::ingest::{agent, import, pipeline, push};
pub use self::membership::{cluster, leave, replace, ring, site, upgrade};
pub use self::querying::{labels, pages, query, tail};
pub use self::server::{config, demo, notify, serve};
pub use self::status::{capacity, clock, doctor, workers};
pub use self::storage::{backup, damage, fsck, index, pack, restore};
