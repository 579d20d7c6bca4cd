//! Sends a node's status to the hub, as rarely as the hub's view of it allows.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use grapevine_base::runtime::env::WallClock;
use grapevine_ruler::SECOND;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::sites::forward::ForwardStatus;
use crate::sites::link::{Link, Service};
use crate::sites::protocol::{CLOCK_SKEW_MAX, STATUS_BYTES_MAX, Status, StatusResponse};

/// The interval at which the status is compared with the last one sent.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The longest interval while only the size of the lag or the text of an error changes, or the hub rejects reports.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(3 * 60);

/// The interval of reports without any change. Their responses name the nodes that were added to the hub.
const REFRESH_INTERVAL: Duration = Duration::from_secs(30 * 60);

/// Maximum length of a reported error.
const ERROR_CHARS_MAX: usize = 300;

/// Reports the status on one link.
#[derive(Debug)]
pub(super) struct Reporter {
    link: Link,
    clock: Arc<dyn WallClock>,
    node: String,
    forwarding: watch::Receiver<ForwardStatus>,
    /// The last status, unless the hub failed to accept it.
    sent: Option<ForwardStatus>,
}

impl Reporter {
    pub(super) fn new(
        link: Link,
        clock: Arc<dyn WallClock>,
        node: String,
        forwarding: watch::Receiver<ForwardStatus>,
    ) -> Self {
        Reporter { link, clock, node, forwarding, sent: None }
    }

    /// Sends the current status.
    pub(super) async fn send(&mut self) -> Result<StatusResponse> {
        let forwarding = self.forwarding.borrow().clone();
        let status = Status {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            node: self.node.clone(),
            time: Some(self.clock.now() / SECOND),
            lag_seconds: forwarding.lag_seconds,
            forward_error: forwarding
                .error
                .as_ref()
                .map(|error| error.chars().take(ERROR_CHARS_MAX).collect()),
        };
        self.sent = None;
        let response = self.link.request(Service::Status, serde_json::to_vec(&status)?.into(), None).await?;
        self.sent = Some(forwarding);
        ensure!(response.len() <= STATUS_BYTES_MAX, "the response is too large");
        Ok(serde_json::from_slice(&response)?)
    }

    /// Waits until the next report is due, or the clock is set.
    pub(super) async fn wait(&self) {
        let began = Instant::now();
        while began.elapsed() < self.interval() {
            let before = self.clock.now() / SECOND;
            sleep(CHECK_INTERVAL).await;
            if (self.clock.now() / SECOND - before).abs() > CLOCK_SKEW_MAX / 2 {
                return;
            }
        }
    }

    fn interval(&self) -> Duration {
        self.sent.as_ref().map_or(PROGRESS_INTERVAL, |sent| interval(sent, &self.forwarding.borrow()))
    }
}

/// How long after one status another is worth sending.
fn interval(sent: &ForwardStatus, current: &ForwardStatus) -> Duration {
    let outline = |status: &ForwardStatus| (status.lag_seconds.map(|lag| lag > 0), status.error.is_some());
    if outline(sent) != outline(current) {
        CHECK_INTERVAL
    } else if sent != current {
        // The lag that the hub shows is then within about a tenth of the real one.
        Duration::from_secs(current.lag_seconds.unwrap_or(0) / 10).clamp(CHECK_INTERVAL, PROGRESS_INTERVAL)
    } else {
        REFRESH_INTERVAL
    }
}

#[cfg(test)]
mod tests {
    use super::interval;
    use crate::sites::forward::ForwardStatus;

    #[test]
    fn only_the_start_and_the_end_of_a_lag_or_an_error_are_reported_promptly() {
        let status = |lag: u64, error: Option<&str>| ForwardStatus {
            lag_seconds: Some(lag),
            error: error.map(str::to_owned),
        };
        let after = [
            status(60, None),
            status(90, None),
            status(9000, None),
            status(0, None),
            status(60, Some("disk full")),
        ];
        assert_eq!(
            after.map(|current| interval(&status(60, None), &current).as_secs()),
            [1800, 9, 180, 5, 5]
        );
    }
}
