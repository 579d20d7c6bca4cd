//! Limits the log messages about failed logins, so that a client that keeps failing does not hide the others.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::Instant;

use super::event::Fields;

/// The time after which the same failure is logged again.
const WINDOW: Duration = Duration::from_secs(60);
/// Maximum number of messages in a window. Anybody can cause them, so a higher value lets the log grow faster.
const MESSAGES_MAX: usize = 30;
/// Maximum number of those with the same reason, as when many agents have an outdated token.
const PER_REASON_MAX: usize = 10;

/// The failures that were logged in the current window.
#[derive(Debug, Default)]
pub(super) struct LoginLog {
    window_start: Option<Instant>,
    /// The reason, the user and the address of each.
    logged: BTreeSet<[String; 3]>,
}

impl LoginLog {
    /// Whether to log the failure with these fields.
    pub(super) fn allow(&mut self, fields: &Fields, now: Instant) -> bool {
        if self.window_start.is_none_or(|start| now.duration_since(start) >= WINDOW) {
            *self = LoginLog { window_start: Some(now), logged: BTreeSet::new() };
        }
        let key = ["reason", "user", "address"].map(|name| fields.text(name).unwrap_or_default().to_owned());
        let with_reason = self.logged.iter().filter(|other| other[0] == key[0]).count();
        self.logged.len() < MESSAGES_MAX && with_reason < PER_REASON_MAX && self.logged.insert(key)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::{LoginLog, MESSAGES_MAX, PER_REASON_MAX, WINDOW};
    use crate::audit::event::Fields;

    #[test]
    fn a_flood_is_limited_and_does_not_hide_another_reason() {
        let (mut log, start) = (LoginLog::default(), Instant::now());
        let mut allow = |reason: usize, address: usize, now: Instant| {
            let mut fields = Fields::default();
            fields.set_text("reason", &reason.to_string());
            fields.set_text("address", &address.to_string());
            log.allow(&fields, now)
        };
        assert_eq!((0..100).filter(|_| allow(0, 0, start)).count(), 1);
        assert_eq!((1..100).filter(|address| allow(0, *address, start)).count(), PER_REASON_MAX - 1);
        assert_eq!((1..100).filter(|reason| allow(*reason, 0, start)).count(), MESSAGES_MAX - PER_REASON_MAX);
        assert!(allow(0, 0, start + WINDOW));
    }
}
