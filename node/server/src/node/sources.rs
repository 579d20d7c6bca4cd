//! Watches the hosts, the sites and the errors of services, and turns their problems into alerts.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::Node;
use crate::hosts::findings::Urgency;
use crate::hosts::monitor::{INTERVAL, Monitor};
use crate::ruler::new_errors::ErrorChecks;

/// How long sites get to reconnect and to catch up after the node has started.
const RECONNECT_TIME: Duration = Duration::from_secs(15 * 60);

impl Node {
    async fn await_expiring_certificate(&self) {
        while self.ruler.certificate_findings().is_empty() {
            sleep(INTERVAL).await;
        }
    }

    /// Checks for new errors until the future is dropped.
    pub(super) async fn watch_errors(self: Arc<Self>) {
        let mut checks = ErrorChecks::default();

        loop {
            sleep(self.ruler.error_check_interval()).await;

            let is_enabled: bool = self.in_effect().rules.new_errors;
            let joined = |tenant: &str, host: &str| self.hosts.joined_at(tenant, host);
            Box::pin(self.ruler.check_new_errors(&mut checks, &self.ingester, &joined, is_enabled)).await;
        }
    }

    /// Runs from the first host, site or expiring certificate until the future is dropped.
    pub(super) async fn watch_sources(self: Arc<Self>) {
        let restarted = self.hub.has_sites().then(Instant::now);
        if self.ruler.tenants_with_built_in_state().is_empty() {
            tokio::select! {
                biased;
                () = self.hosts.filled() => {}
                () = self.hub.filled() => {}
                () = self.await_expiring_certificate() => {}
            }
        }

        let mut monitor = Monitor::new(self.hosts.clone(), self.metrics.clone());
        monitor.check(Duration::ZERO);
        loop {
            sleep(INTERVAL).await;
            let Some(mut findings) = monitor.check(INTERVAL) else { continue };

            let is_early = restarted.is_some_and(|at| at.elapsed() < RECONNECT_TIME);
            findings.extend(self.hub.findings(if is_early { Urgency::Warning } else { Urgency::Alert }));
            if !self.in_effect().hosts.alerts {
                findings.clear();
            }
            findings.extend(self.ruler.certificate_findings());
            Box::pin(self.ruler.update_built_in_alerts(&findings)).await;
        }
    }
}
