//! Sends the state of alerts to external Alertmanagers, which group and route them by themselves.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use grapevine_base::clock::nanos;
use grapevine_base::runtime::exec::lock;
use grapevine_base::telemetry::metrics::ReceiverLabel;
use grapevine_ruler::backlog::BacklogId;
use grapevine_ruler::evaluate::Alert;
use grapevine_ruler::message::{Message, for_alertmanager};
use grapevine_ruler::{SECOND, fingerprint};
use serde_json::Value as Json;
use tokio::task::JoinSet;
use tokio::time::Instant;
use url::Url;

use super::history::Attempt;
use super::masking::masked;
use super::notifier::reportable;
use super::outbox::{Failure, Post, SendError};
use super::received::{Batch, RESEND, state_of};
use crate::metadata::rules::kept::Name;
use crate::ruler::Ruler;

/// How long an alert fires in Alertmanager if it was already resolved when it could be sent, and how long a test alert does,
/// ns. It is longer than Alertmanager's default `group_wait`.
const BRIEF_FIRING_DURATION: i64 = 60 * SECOND;
const PATH: &str = "/api/v2/alerts";

/// The name of an Alertmanager in logs and problems. It has no credentials or query.
pub(crate) fn name_of(url: &Url) -> String {
    format!("Alertmanager {}{}", url.origin().ascii_serialization(), url.path().trim_end_matches('/'))
}

impl Ruler {
    /// Sends each Alertmanager the groups that this node evaluates.
    pub(crate) fn notify_alertmanagers(self: &Arc<Self>, tasks: &mut JoinSet<()>) {
        // The configuration has been validated.
        let urls = self.parts.config.alertmanagers().unwrap_or_default();
        let (wall, now, groups) = (self.parts.env.clock.now(), Instant::now(), self.notified_groups());
        let mut received = lock(&self.alertmanagers);
        received.retain(|(url, name), _| groups.contains_key(name) && urls.contains(url));
        let mut backlogs = Vec::new();
        for url in urls {
            let alertmanager = &name_of(&url);
            let is_ready = lock(&self.sending).is_ready(alertmanager, now);
            let is_failing = lock(&self.sending).outages.contains_key(alertmanager);
            let (mut batches, mut dropped) = (Vec::new(), 0);
            self.parts.alerts.look(|facts| {
                let mut own: BTreeMap<&Name, _> = reportable(&groups, facts, wall).collect();
                for id in facts.backlogs().filter(|id| id.alertmanager == alertmanager) {
                    let [tenant, namespace, group] = id.group.map(str::to_owned);
                    if let Some((name, _)) = groups.get_key_value(&Name { tenant, namespace, group }) {
                        own.entry(name).or_default();
                    }
                }
                own.retain(|name, _| self.is_responsible_for(name));
                for name in own.keys() {
                    received.entry((url.clone(), (*name).clone())).or_default();
                }
                for ((_, name), received) in received.iter_mut().filter(|((to, _), _)| *to == url) {
                    let alerts: Vec<&Alert> =
                        own.get(name).into_iter().flatten().map(|alert| &**alert).collect();
                    received.redact(|alert| self.parts.alerts.redacted(&name.tenant, alert));
                    dropped += received.observe(&alerts);
                    if own.contains_key(name) {
                        let id =
                            BacklogId { alertmanager, group: [&name.tenant, &name.namespace, &name.group] };
                        received.restore(id.alerts(facts));
                        backlogs.extend(received.backlog_change(is_failing).map(|alerts| id.store(alerts)));
                    }
                    if is_ready && received.is_due(&alerts, now) {
                        let episodes = alerts.iter().map(|alert| alert.episode()).collect();
                        batches.push((received.batch(name, &alerts), (state_of(&alerts), episodes)));
                    }
                }
            });
            if dropped > 0 {
                tracing::warn!(
                    host = url.host_str(),
                    dropped,
                    "the backlog for an Alertmanager is full; dropped alerts"
                );
                self.count_dropped(alertmanager, dropped as u64);
            }
            if !batches.is_empty() && lock(&self.sending).reserve(alertmanager, now) {
                tasks.spawn(self.clone().post_batches(url, batches));
            }
        }
        if !backlogs.is_empty() {
            let (ruler, news) = (self.clone(), self.parts.alerts.put(backlogs));
            tasks.spawn(async move { ruler.publish(news).await });
        }
    }

    async fn post_batches(self: Arc<Self>, url: Url, batches: Vec<(Batch, (u64, BTreeSet<u64>))>) {
        let (destination, mut failed) = (name_of(&url), None);
        for (batch, state) in batches {
            let sent = Instant::now();
            let result = self.post_alerts(&url, &batch.name.tenant, self.body_of(&batch)).await;
            // The periodic resends of unchanged alerts count as one notification.
            let (id, alerts) =
                (fingerprint(&(&batch.name, &state)), batch.current.iter().chain(&batch.missed));
            self.record_attempt(&destination, Attempt::of(&batch.name.tenant, id, alerts), &result);
            match result {
                Ok(()) => {
                    let mut received = lock(&self.alertmanagers);
                    received
                        .entry((url.clone(), batch.name.clone()))
                        .or_default()
                        .on_accepted(&batch, &state, sent);
                }
                // A group that is rejected must not block the others.
                Err(failure) if failure.error.is_final => failed = Some(failure),
                Err(failure) => {
                    failed = Some(failure);
                    break;
                }
            }
        }
        let mut sending = lock(&self.sending);
        match failed {
            None => sending.on_success(&destination, 0),
            Some(failure) => {
                if !sending.outages.contains_key(&destination) {
                    let (host, error) = (url.host_str(), &failure.error);
                    tracing::warn!(host, %error, "failed to send alerts to an Alertmanager; retrying");
                }
                sending.on_failure(&destination, &failure, Instant::now());
            }
        }
        sending.release(&destination);
    }

    fn body_of(&self, batch: &Batch) -> Json {
        let (now, groups) = (self.parts.env.clock.now(), self.parts.rules.known());
        let group = groups.get(&batch.name).and_then(|kept| kept.group.as_ref());
        let lifetime = group.map_or(0, |group| self.interval(group)).max(nanos(RESEND)).saturating_mul(4);
        let mut all = Vec::new();
        for (alerts, lifetime) in [(&batch.current, lifetime), (&batch.missed, BRIEF_FIRING_DURATION)] {
            let exported: Vec<Alert> =
                alerts.iter().map(|alert| masked(self.exported(alert, &batch.name.tenant))).collect();
            let valid_until = now.saturating_add(lifetime);
            if let Json::Array(alerts) =
                for_alertmanager(exported.iter(), &self.parts.config.external_url, valid_until)
            {
                all.extend(alerts);
            }
        }
        Json::Array(all)
    }

    /// Sends a test alert to the named Alertmanager or to all, and returns their names and the results.
    pub(crate) async fn test_alertmanagers(
        &self,
        wanted: Option<&str>,
    ) -> Vec<(String, Result<(), SendError>)> {
        let (now, external_url) = (self.parts.env.clock.now(), &self.parts.config.external_url);
        let groups = self.parts.rules.known();
        let tenant =
            groups.keys().next().map_or(grapevine_ingest::tenant::SINGLE_TENANT, |name| &name.tenant);
        let alerts = Message::trial("", external_url, now).firing;
        let alerts: Vec<Alert> = alerts.iter().map(|alert| self.exported(alert, tenant)).collect();
        let mut results = Vec::new();
        for url in self.parts.config.alertmanagers().unwrap_or_default() {
            let name = name_of(&url);
            if wanted.is_some_and(|wanted| wanted != name) {
                continue;
            }
            let body =
                for_alertmanager(alerts.iter(), external_url, now.saturating_add(BRIEF_FIRING_DURATION));
            let sent = self.post_alerts(&url, tenant, body).await;
            self.record_attempt(&name, Attempt::test(now), &sent);
            results.push((name, sent.map_err(|failure| failure.error)));
        }
        results
    }

    async fn post_alerts(&self, url: &Url, tenant: &str, body: Json) -> Result<(), Failure> {
        let mut to = url.clone();
        to.set_path(&format!("{}{PATH}", url.path().trim_end_matches('/').trim_end_matches(PATH)));
        let headers =
            vec![("content-type", "application/json".to_owned()), ("x-scope-orgid", tenant.to_owned())];
        let authorization_file = self.parts.config.alertmanager_authorization_file.clone();
        let post = Post { url: to, headers, authorization_file, body: body.to_string().into_bytes() };
        let sent = self.outbox().deliver(post).await;
        let label = ReceiverLabel { alertmanager: url.host_str().unwrap_or_default().to_owned() };
        let metrics = &self.parts.metrics;
        let counted = if sent.is_ok() { &metrics.notifications } else { &metrics.notification_errors };
        counted.get_or_create(&label).inc();
        sent
    }
}
