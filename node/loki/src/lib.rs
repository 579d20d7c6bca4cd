//! Reads the storage and configuration of Grafana Loki, and imports them into a node. See `README.md` for an overview.
//!
//! The futures of this crate read files and decompress on the calling thread, so run them with `block_on`. Network
//! requests run in spawned tasks.

mod config;
mod format;
mod obstacles;
mod report;
mod source;
#[cfg(feature = "testdata")]
pub mod testdata;
mod transfer;

pub use self::config::translate::translate;
pub use self::config::{Config, ConfigOptions};
pub use self::report::{Event, Failure, Progress, Reporter};
pub use self::source::catalog::Selection;
pub use self::source::rules::RuleFile;
pub use self::source::{Inventory, Source};
pub use self::transfer::journal::Counts;
pub use self::transfer::target::{Request, Response, Target, Transport};
pub use self::transfer::{Import, ImportOptions};
