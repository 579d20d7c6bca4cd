//! Decides when to ping the peer, and when to stop waiting for it.

use std::time::Duration;

use tokio::time::Instant;
use tokio_tungstenite::tungstenite::protocol::Role;

/// A site pings after it has received nothing for this long. Reverse proxies commonly close a connection that is idle
/// for 60 seconds. A ping and its response take 230 to 380 bytes with all headers.
const SITE_KEEPALIVE: Duration = Duration::from_secs(40);

/// The hub waits longer, so that only one end of an idle link pings.
const HUB_KEEPALIVE: Duration = Duration::from_secs(50);

/// The link closes if nothing arrives for this long after a keepalive. TCP retransmits about five times in it.
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(30);

/// How long to wait for any packet from the peer.
#[derive(Clone, Copy, Debug)]
pub(super) struct SilenceLimit {
    since: Instant,
    before_ping: Duration,
    after_ping: Duration,
}

impl SilenceLimit {
    /// The limit after which the link closes.
    pub(super) fn of_link(now: Instant, role: Role) -> Self {
        let before_ping = if role == Role::Client { SITE_KEEPALIVE } else { HUB_KEEPALIVE };
        SilenceLimit { since: now, before_ping, after_ping: KEEPALIVE_TIMEOUT }
    }

    /// The limit of a call that starts now.
    pub(super) fn of_call(now: Instant, silence: Duration) -> Self {
        let silence = silence.min(HUB_KEEPALIVE + KEEPALIVE_TIMEOUT);
        SilenceLimit { since: now, before_ping: silence / 3, after_ping: silence - silence / 3 }
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Liveness {
    pub(super) last_heard: Instant,
    /// When the peer was pinged, if nothing has arrived since. The transport is reliable, so one ping is enough.
    pub(super) pinged: Option<Instant>,
    /// Whether a call has timed out since the last packet.
    pub(super) is_silent: bool,
}

impl Liveness {
    pub(super) fn heard_at(now: Instant) -> Self {
        Liveness { last_heard: now, pinged: None, is_silent: false }
    }

    /// When to ping or, after a ping, when to give up. The second wait starts no earlier than the ping, so that a pause
    /// of this process is not blamed on the peer.
    pub(super) fn deadline(&self, limit: SilenceLimit) -> Instant {
        let ping_due = self.last_heard.max(limit.since) + limit.before_ping;
        self.pinged.map_or(ping_due, |pinged| pinged.max(ping_due) + limit.after_ping)
    }
}
