//! Reports a broken alert path: as problems for `doctor` and the metrics, and as warnings in the rules API.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use grapevine_base::runtime::exec::lock;
use grapevine_base::telemetry::metrics::ReceiverLabel;
use grapevine_base::telemetry::problems::Problem;
use grapevine_ruler::SECOND;

use super::Ruler;
use super::notifications::alertmanager::name_of;
use super::notifications::deadman::DEADMAN;

const UNDELIVERED: &str = "undelivered_notifications";
const DROPPED: &str = "dropped_notifications";
/// A single failure is not reported.
const FAILURES_MIN: u32 = 2;
/// A notification that has been queued for this long (ns) shows a failure, also on the nodes that do not send it.
pub(super) const QUEUED_MAX: i64 = 30 * SECOND;
/// After so long (ns), one failure is reported too, because its server has asked for a long pause.
const PAUSED_MAX: i64 = 3 * 60 * SECOND;
/// How long dropped notifications are reported.
const DROPPED_SHOWN: Duration = Duration::from_secs(86_400);

impl Ruler {
    /// Replaces the errors that are reported for one kind of file.
    pub(super) fn report_invalid_files(&self, kind: &'static str, errors: impl IntoIterator<Item = String>) {
        let problems = errors.into_iter().map(|description| {
            (description.clone(), Problem { description, fix: "grapevine config check".to_owned() })
        });
        self.parts.metrics.problems.replace(kind, problems);
    }

    pub(super) fn report_delivery_problems(&self) {
        let (receivers, metrics) = (self.receivers(), &self.parts.metrics);
        let mut queued: BTreeMap<String, usize> =
            receivers.destinations().into_iter().map(|destination| (destination.name, 0)).collect();
        let (now, mut paused) = (self.parts.env.clock.now(), BTreeSet::<String>::new());
        self.parts.alerts.look(|facts| {
            for (id, queue) in self.own_queues(facts) {
                let oldest = queue
                    .notifications
                    .first()
                    .filter(|oldest| now.saturating_sub(oldest.queued_at) >= PAUSED_MAX);
                paused.extend(oldest.map(|_| id.destination.to_owned()));
                queued
                    .get_mut(id.destination)
                    .into_iter()
                    .for_each(|count| *count += queue.notifications.len());
            }
        });
        for (name, count) in &queued {
            let label = ReceiverLabel { alertmanager: name.clone() };
            metrics.notifications_queued.get_or_create(&label).set(*count as i64);
        }
        let mut others: BTreeSet<String> =
            self.parts.config.alertmanagers().unwrap_or_default().iter().map(name_of).collect();
        others.extend(receivers.deadman.as_ref().map(|_| DEADMAN.to_owned()));

        let mut sending = lock(&self.sending);
        sending
            .outages
            .retain(|name, _| others.contains(name) || queued.get(name).is_some_and(|count| *count > 0));
        sending.dropped.retain(|_, (_, last)| last.elapsed() < DROPPED_SHOWN);
        let problem = |description: String| Problem { description, fix: "grapevine alert test".to_owned() };
        let failing = sending
            .outages
            .iter()
            .filter(|(name, outage)| outage.failures >= FAILURES_MIN || paused.contains(*name));
        let failing = failing.map(|(name, outage)| {
            let description = match queued.get(name) {
                Some(count) => {
                    format!(
                        "{count} notifications cannot be sent to the receiver {name}: {}",
                        outage.error.message
                    )
                }
                None => format!("requests to {name} fail: {}", outage.error.message),
            };
            (name.clone(), problem(description))
        });
        metrics.problems.replace(UNDELIVERED, failing);
        let dropped = sending.dropped.iter().map(|(name, (count, _))| {
            (
                name.clone(),
                problem(format!("{count} notifications for the receiver {name} were dropped; see the log")),
            )
        });
        metrics.problems.replace(DROPPED, dropped);
    }

    /// Says which receivers do not get a tenant's notifications. The causes are left to `doctor`, since they may reveal
    /// addresses.
    pub(crate) fn delivery_warnings(&self, tenant: &str) -> Vec<String> {
        let (now, receivers) = (self.parts.env.clock.now(), self.receivers());
        let failing: BTreeSet<String> = {
            let sending = lock(&self.sending);
            let outages = sending.outages.iter().filter(|(_, outage)| outage.failures >= FAILURES_MIN);
            outages.map(|(name, _)| name.clone()).collect()
        };
        let stuck: BTreeSet<String> = self.parts.alerts.look(|facts| {
            let own = facts.queues().filter(|(id, queue)| {
                let oldest = queue.notifications.first().filter(|_| id.tenant == tenant);
                oldest.is_some_and(|oldest| {
                    failing.contains(id.destination) || now.saturating_sub(oldest.queued_at) >= QUEUED_MAX
                })
            });
            own.map(|(id, _)| id.destination.to_owned()).collect()
        });
        let destinations = receivers.destinations().into_iter().filter(|to| stuck.contains(&to.name));
        let mut names: BTreeSet<String> =
            destinations.map(|to| format!("the receiver {}", to.receiver_name)).collect();
        let alertmanagers = self.parts.config.alertmanagers().unwrap_or_default();
        if alertmanagers.iter().any(|url| failing.contains(&name_of(url))) {
            names.insert("an Alertmanager".to_owned());
        }
        let warning = |name: String| {
            format!("notifications cannot be delivered to {name}; `grapevine doctor` shows why")
        };
        names.into_iter().map(warning).collect()
    }
}
