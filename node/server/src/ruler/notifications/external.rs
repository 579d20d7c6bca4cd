//! The labels that are added to an alert when it leaves the node: `rules.external_labels` and the tenant.

use grapevine_ruler::Labels;
use grapevine_ruler::evaluate::{Alert, Phase};
use grapevine_ruler::new_errors::is_summary;
use grapevine_ruler::notify::matches;

use super::notifier::reportable;
use crate::metadata::rules::kept::Name;
use crate::ruler::Ruler;

const TENANT: &str = "tenant";
/// The name of the tenant's label on an alert that has a different `tenant` label of its own.
const TENANT_FALLBACK: &str = "grapevine_tenant";

impl Ruler {
    /// The labels to add to a tenant's alerts.
    pub(crate) fn external_labels(&self, tenant: &str) -> Labels {
        let mut labels = self.parts.config.external_labels.clone();
        labels.extend(self.tenant_label(tenant));
        labels
    }

    pub(crate) fn tenant_label(&self, tenant: &str) -> Option<(String, String)> {
        self.parts.has_tenants.then(|| (TENANT.to_owned(), tenant.to_owned()))
    }

    /// An alert as receivers see it. Its own labels take precedence.
    pub(crate) fn exported(&self, alert: &Alert, tenant: &str) -> Alert {
        let mut alert = alert.clone();
        for (name, value) in self.external_labels(tenant) {
            alert.labels.entry(name).or_insert(value);
        }
        if self.parts.has_tenants && alert.labels.get(TENANT).is_some_and(|own| own != tenant) {
            alert.labels.insert(TENANT_FALLBACK.to_owned(), tenant.to_owned());
        }
        alert
    }

    /// A tenant's firing alerts as receivers see them, each with the names of its receivers.
    pub(crate) fn active_alerts(
        &self,
        tenant: &str,
        is_listed: impl Fn(&Name, &Alert) -> bool,
    ) -> Vec<(Alert, Vec<String>)> {
        let (now, groups, receivers) = (self.parts.env.clock.now(), self.notified_groups(), self.receivers());
        let (mut destinations, external) = (receivers.destinations(), self.external_labels(tenant));
        destinations.retain(|destination| destination.wants(tenant));
        destinations.dedup_by_key(|destination| destination.receiver_name);
        let with_receivers = |alert: &Alert| {
            let wanted = destinations.iter().filter(|to| matches(&to.receiver.wish.when, alert, &external));
            (self.exported(alert, tenant), wanted.map(|to| to.receiver_name.to_owned()).collect())
        };
        self.parts.alerts.look(|facts| {
            let own = reportable(&groups, facts, now).filter(|(name, _)| name.tenant == tenant);
            let firing = own.flat_map(|(name, alerts)| {
                alerts.into_iter().filter(|alert| {
                    alert.phase == Phase::Firing
                        && !(name.namespace.is_empty() && is_summary(alert))
                        && is_listed(name, alert)
                })
            });
            firing.map(|alert| with_receivers(&alert)).collect()
        })
    }
}
