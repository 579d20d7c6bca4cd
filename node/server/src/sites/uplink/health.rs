//! Shows the state of the link in the node's log, its metrics, `grapevine doctor` and `grapevine site status`.

use std::sync::{Arc, Mutex};

use grapevine_base::clock::rfc3339;
use grapevine_base::runtime::env::WallClock;
use grapevine_base::runtime::exec::lock;
use grapevine_base::telemetry::metrics::{Metrics, SiteLabel};
use grapevine_base::telemetry::problems::Problem;

use super::error::ConnectError;
use super::json::{UplinkReport, UplinkState};
use crate::sites::link::HubUrl;

/// The kind of problem of a node that has a token but no link.
pub(super) const PROBLEM: &str = "hub_link_down";

/// The state of the link.
#[derive(Debug)]
pub(super) struct Health {
    clock: Arc<dyn WallClock>,
    metrics: Arc<Metrics>,
    report: Mutex<UplinkReport>,
}

impl Health {
    pub(super) fn new(clock: Arc<dyn WallClock>, metrics: Arc<Metrics>) -> Self {
        Health { clock, metrics, report: Mutex::default() }
    }

    /// A report in which only the fields about the link's state are set.
    pub(super) fn report(&self) -> UplinkReport {
        lock(&self.report).clone()
    }

    /// Starts over as the site with this name, or as a node without a hub.
    pub(super) fn reset(&self, name: Option<&str>) {
        *lock(&self.report) = UplinkReport { name: name.map(str::to_owned), ..UplinkReport::default() };
        self.metrics.hub_link_up.clear();
        self.metrics.problems.clear(PROBLEM, "");
        if name.is_some() {
            self.enter(UplinkState::Connecting, None, None);
        }
    }

    pub(super) fn on_connected(&self, url: &HubUrl) {
        tracing::info!(%url, "connected to the hub");
        self.metrics.problems.clear(PROBLEM, "");
        self.enter(UplinkState::Online, Some(url.to_string()), None);
    }

    pub(super) fn on_closed(&self, reason: &str) {
        tracing::info!(reason, "the link to the hub closed; reconnecting");
        self.enter(UplinkState::Connecting, None, None);
    }

    pub(super) fn on_failure(&self, error: &ConnectError) {
        let (state, fix) = match error {
            ConnectError::Rejected(_) => (
                UplinkState::Rejected,
                "grapevine site join # with a new token from the hub; to stay apart: grapevine site leave",
            ),
            ConnectError::Unreachable(_) => {
                (UplinkState::Offline, "grapevine site status # then check the network and the hub")
            }
        };
        let error = error.to_string();
        self.metrics.problems.report(
            PROBLEM,
            "",
            Problem { description: error.clone(), fix: fix.to_owned() },
        );
        if self.enter(state, None, Some(error.clone())) {
            tracing::warn!(error, "failed to connect to the hub; retrying");
        }
    }

    /// Returns whether the state is new.
    fn enter(&self, state: UplinkState, hub: Option<String>, error: Option<String>) -> bool {
        let mut report = lock(&self.report);
        let is_new = report.state != state;
        if is_new {
            report.since = Some(rfc3339(self.clock.now()));
        }
        (report.state, report.hub, report.error) = (state, hub, error);
        let label = SiteLabel { site: report.name.clone().unwrap_or_default() };
        self.metrics.hub_link_up.get_or_create(&label).set(i64::from(state == UplinkState::Online));
        is_new
    }
}
