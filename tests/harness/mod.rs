//! The test harness: nodes as child processes, a raw HTTP client, and a workload whose lines follow from their
//! position.

pub mod answers;
pub mod browser;
pub mod client;
pub mod cluster;
pub mod containers;
pub mod daemon;
pub mod disk;
pub mod dns;
pub mod docker;
pub mod files;
pub mod fleet;
pub mod http;
pub mod kubernetes;
pub mod load;
pub mod log;
pub mod machine;
pub mod multi_tenant;
pub mod net;
pub mod node;
pub mod package;
pub mod proxies;
pub mod push;
pub mod s3;
pub mod slapd;
pub mod tls;
pub mod tools;
pub mod workload;

use std::time::Duration;

pub use grapevine_storage::testdata::Random;
use tokio::time::Instant;

/// The timeout of every wait, far longer than a busy machine needs.
pub const DEADLINE: Duration = Duration::from_secs(120);
/// The initial polling interval. It grows over time, because polling takes CPU time from the nodes.
const LOOK_EVERY: Duration = Duration::from_millis(5);

/// Polls until `look` returns a value.
///
/// # Panics
/// Panics after the deadline, with `what` in the message.
pub fn until<T>(what: &str, mut look: impl FnMut() -> Option<T>) -> T {
    let began = Instant::now();
    loop {
        if let Some(found) = look() {
            return found;
        }
        assert!(began.elapsed() < DEADLINE, "never came: {what}");
        std::thread::park_timeout((began.elapsed() / 20).clamp(LOOK_EVERY, 10 * LOOK_EVERY));
    }
}
