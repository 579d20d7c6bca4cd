//! Reports the syslog senders whose messages are not valid in `syslog.encoding`.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use grapevine_base::runtime::exec::lock;
use grapevine_base::telemetry::problems::{Problem, Problems};
use tokio::time::Instant;

/// Maximum number of senders that are reported.
const REPORTED_MAX: usize = 20;
/// How long a sender is reported after its last invalid message.
const REPORTED_FOR: Duration = Duration::from_secs(3600);

const KIND: &str = "invalid_encoding";
const FIX: &str = "grapevine query '{job=\"syslog\"} |= \"\\ufffd\"' # set the sender to UTF-8, or set `syslog.encoding` to its \
                   encoding, such as windows-1252, and restart the node";

/// When each reported sender last sent an invalid message.
#[derive(Debug, Default)]
pub(crate) struct InvalidSenders(Mutex<BTreeMap<String, Instant>>);

impl InvalidSenders {
    /// Reports the address of a sender. Returns whether the report is new.
    pub(super) fn report(&self, sender: &str, problems: &Problems) -> bool {
        let mut senders = lock(&self.0);
        let has_room = senders.len() < REPORTED_MAX || senders.contains_key(sender);
        if !has_room || senders.insert(sender.to_owned(), Instant::now()).is_some() {
            return false;
        }

        let description = format!(
            "the syslog sender {sender} has sent invalid bytes within the last hour; its lines are stored with U+FFFD in \
             their place"
        );
        problems.report(KIND, sender, Problem { description, fix: FIX.to_owned() })
    }

    /// Ends the reports of the senders that have stopped.
    pub(crate) fn expire(&self, now: Instant, problems: &Problems) {
        let mut senders = lock(&self.0);

        for (sender, _) in senders.extract_if(.., |_, last| now.duration_since(*last) >= REPORTED_FOR) {
            problems.clear(KIND, &sender);
        }
    }
}
