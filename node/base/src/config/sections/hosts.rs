//! The `[hosts]` settings.

use crate::config::keys::table;
use crate::config::units::{ByteSize, Period};

table! {
    /// The [list of hosts](hosts.md). `grapevine host set` overrides the thresholds and the budget for one host.
    HostsWritten => Hosts {
        /// Whether the problems of hosts and sites raise alerts, and whether `grapevine doctor` reports those of hosts.
        alerts: bool = true,
        /// How long an agent may send neither lines nor reports. It reports every 30 seconds.
        agent_silent_after: Period = Period::seconds(90),
        /// How long a sender without Grapevine's agent may send no lines.
        sender_silent_after: Period = Period::seconds(25 * 60 * 60),
        /// The same for a sender whose lines have arrived around the clock, in nearly every quarter of an hour.
        steady_sender_silent_after: Period = Period::seconds(60 * 60),
        /// How long the oldest line that an agent has not delivered may wait.
        lag_after: Period = Period::seconds(5 * 60),
        /// Maximum number of bytes of lines per second from each host that has joined. Further lines are delayed. 0 means no
        /// limit.
        budget: ByteSize = ByteSize(0),
    }
}
