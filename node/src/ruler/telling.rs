//! Tells people: sends each receiver what is due, and Alertmanagers how alerts are. Who does not answer is tried again and
//! holds up nobody else.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use grapevine_ruler::evaluate::{Alert, Phase};
use grapevine_ruler::facts::{Facts, Key, Told, What};
use grapevine_ruler::message::{Message, for_alertmanager};
use grapevine_ruler::notify::due;
use grapevine_ruler::state::GroupState;
use grapevine_ruler::{SECOND, fingerprint};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use url::Url;

use super::identity::with_states;
use super::mutex::lock;
use super::outbox::{Mail, Post, SendError};
use super::receivers::{Receiver, Receivers, Way};
use super::{Ruler, TICK};
use crate::metrics::ReceiverLabel;
use crate::rules::kept::{Groups, Kept, Name};

/// How often an Alertmanager is told what it knows, ns: it forgets alerts that it hears nothing of.
const RESEND: i64 = 60 * SECOND;

/// How long more changes are waited for before it is looked who is to be told.
const GATHER: Duration = Duration::from_millis(200);

/// How long messages wait for others to answer, and for a lease: longer than it takes to notice that this member is cut off.
/// After that it is better to be told twice than never.
const HELD_MAX: Duration = Duration::from_secs(30);

impl Ruler {
    pub(super) async fn keep_telling(self: Arc<Self>) {
        // Dropped with this: then what is under way ends as well.
        let (mut messages, mut last, mut held_since) = (JoinSet::new(), 0, None);
        loop {
            self.ask_after_sleep(&mut last).await;
            while messages.try_join_next().is_some() {}
            let (ruler, claims) = (self.clone(), self.claims());
            if !claims.is_empty() {
                messages.spawn(async move { ruler.note(claims).await });
            }
            let is_overdue = held_since.is_some_and(|since: Instant| since.elapsed() >= HELD_MAX);
            let is_held = self.tell_receivers(&mut messages, is_overdue).await;
            held_since = is_held.then(|| held_since.unwrap_or_else(Instant::now));
            self.tell_alertmanagers(&mut messages);
            self.call_deadman(&mut messages);
            tokio::select! {
                () = sleep(TICK) => {}
                // Groups that are evaluated together are gone through together.
                () = self.parts.alerts.changed() => sleep(GATHER).await,
            }
        }
    }

    /// The messages that are due and this member's to send.
    fn messages(&self, receivers: &Receivers) -> Vec<(Key, Message, Told)> {
        if receivers.list.is_empty() {
            return Vec::new();
        }
        let (now, groups) = (self.parts.env.clock.now(), self.parts.rules.known());
        self.parts.alerts.look(|facts| {
            let mut tenants: BTreeMap<&str, Vec<Cow<'_, Alert>>> = BTreeMap::new();
            for (name, told) in told_by_group(&groups, facts, now) {
                tenants.entry(&name.tenant).or_default().extend(told);
            }
            let own = tenants.into_iter().filter(|(tenant, _)| self.is_teller(tenant));
            own.flat_map(|(tenant, alerts)| self.due_messages(receivers, facts, &alerts, tenant, now))
                .collect()
        })
    }

    /// Sends what is due, and says whether some of it was held back; nothing is if it `is_overdue`.
    pub(super) async fn tell_receivers(
        self: &Arc<Self>,
        messages: &mut JoinSet<()>,
        is_overdue: bool,
    ) -> bool {
        let (receivers, asked_at) = (self.receivers(), self.parts.env.clock.now());
        if !self.messages(&receivers).iter().any(|(key, ..)| lock(&self.sending).may_begin(key)) {
            return false;
        }
        // Another may have told them, and this member not have heard of it.
        let is_heard = self.ask_others().await;
        let may_leave = |key: &Key| is_overdue || is_heard && self.has_lease(key.tenant(), asked_at);
        let (due, held): (Vec<_>, Vec<_>) =
            self.messages(&receivers).into_iter().partition(|(key, ..)| may_leave(key));
        for (key, message, told) in due {
            if !lock(&self.sending).begin(&key) {
                continue;
            }
            let (ruler, receivers) = (self.clone(), receivers.clone());
            messages.spawn(async move {
                let receiver = &receivers.list[&message.receiver];
                ruler.tell(key, receiver, message, told).await;
            });
        }
        !held.is_empty()
    }

    /// The messages that a tenant's receivers are to get now.
    fn due_messages(
        &self,
        receivers: &Receivers,
        facts: &Facts,
        alerts: &[Cow<'_, Alert>],
        tenant: &str,
        now: i64,
    ) -> Vec<(Key, Message, Told)> {
        let silences: Vec<_> = facts.silences(tenant).map(|(_, silence)| silence).collect();
        let mut messages = Vec::new();
        for (name, receiver) in &receivers.list {
            if !receiver.tenants.is_empty() && !receiver.tenants.iter().any(|of| of == tenant) {
                continue;
            }
            let key = |group: &[(String, String)]| Key::Told {
                tenant: tenant.to_owned(),
                receiver: name.clone(),
                group: group.to_vec(),
            };
            let told = |group: &[(String, String)]| facts.told(&key(group)).cloned();
            for due in due(&receiver.wish, alerts.iter().map(|alert| &**alert), &silences, told, now) {
                let message = Message {
                    receiver: name.clone(),
                    group: due.group.iter().cloned().collect(),
                    firing: due.firing.into_iter().cloned().collect(),
                    resolved: due.resolved.into_iter().cloned().collect(),
                    external_url: self.parts.config.external_url.clone(),
                };
                messages.push((key(&due.group), message, due.told));
            }
        }
        messages
    }

    async fn tell(&self, key: Key, receiver: &Receiver, message: Message, told: Told) {
        let is_silent = message.firing.is_empty() && message.resolved.is_empty();
        let sent = if is_silent { Ok(()) } else { self.send(receiver, &message).await };
        let name = &message.receiver;
        let label = ReceiverLabel { alertmanager: name.clone() };
        let is_done = match &sent {
            Ok(()) => {
                if !is_silent {
                    self.parts.metrics.notifications.get_or_create(&label).inc();
                    tracing::info!(receiver = name, title = message.title(), "told");
                }
                true
            }
            Err(error) => {
                self.parts.metrics.notification_errors.get_or_create(&label).inc();
                // What was refused for good may be taken once the operator has mended something.
                tracing::debug!(receiver = name, %error, "not told");
                false
            }
        };
        if is_done {
            // At once, whoever is slow to hear of it: after a crash nobody is to be told again.
            let noted = self.note(vec![(key.clone(), What::Told(told))]);
            if let ((), Err(error)) = tokio::join!(biased; noted, self.parts.alerts.save()) {
                tracing::warn!(error = format!("{error:#}"), "who was told cannot be written");
            }
        }
        if lock(&self.sending).end(&key, is_done)
            && let Err(error) = sent
        {
            tracing::warn!(receiver = name, %error, "a receiver is not told of an alert; it is tried again");
        }
    }

    /// Sends a message by the receiver's way.
    ///
    /// # Errors
    /// It did not arrive.
    pub async fn send(&self, receiver: &Receiver, message: &Message) -> Result<(), SendError> {
        let now = self.parts.env.clock.now();
        let broken = |error: String| SendError { is_final: true, reason: error };
        match &receiver.way {
            Way::Mail(server, to) => {
                let alerts: Vec<(u64, i64, Phase)> = message
                    .firing
                    .iter()
                    .chain(&message.resolved)
                    .map(|alert| (alert.fingerprint(), alert.fired_at, alert.phase))
                    .collect();
                let id = fingerprint(&(&message.receiver, &message.group, alerts, now / (600 * SECOND)));
                let mail = Mail {
                    server: server.clone(),
                    to: to.clone(),
                    subject: message.title(),
                    text: message.text(),
                    id: format!("{id:016x}"),
                };
                self.outbox().mail(mail).await
            }
            Way::Webhook(webhook) => {
                let url = webhook.url.read().map_err(|error| broken(format!("{error:#}")))?;
                let (url, body) = match &webhook.body {
                    Some(body) => (url, body.write(message, now).map_err(|error| broken(error.to_string()))?),
                    None => {
                        let request = message.request(webhook.form, &url);
                        (request.url, request.body.to_string().into_bytes())
                    }
                };
                let headers = vec![("content-type", webhook.content_type.clone())];
                let authorization_file = webhook.authorization_file.clone();
                self.outbox().post(Post { url, headers, authorization_file, body }).await
            }
        }
    }

    /// Each Alertmanager hears of the groups that are evaluated here.
    fn tell_alertmanagers(self: &Arc<Self>, messages: &mut JoinSet<()>) {
        // They were checked when the node started.
        let urls = self.parts.config.alertmanagers().unwrap_or_default();
        if urls.is_empty() {
            return;
        }
        let now = self.parts.env.clock.now();
        let groups = self.parts.rules.known();
        lock(&self.sending).alertmanagers.retain(|(_, name), _| groups.contains_key(name));
        let told: Vec<(&Name, Vec<Alert>)> = self.parts.alerts.look(|facts| {
            let own = told_by_group(&groups, facts, now).filter(|(name, _)| self.is_mine(name));
            own.map(|(name, told)| (name, told.into_iter().map(Cow::into_owned).collect())).collect()
        });
        for (name, alerts) in told {
            let interval = groups[name].group.as_ref().map_or(0, |group| self.interval(group));
            let outcome: BTreeSet<_> =
                alerts.iter().map(|alert| (alert.fingerprint(), alert.phase)).collect();
            let outcome = fingerprint(&outcome);
            let valid_until = now.saturating_add(RESEND.max(interval).saturating_mul(4));
            for url in &urls {
                let place = (url.to_string(), name.clone());
                let known = lock(&self.sending).alertmanagers.get(&place).copied();
                let is_fresh =
                    known.is_some_and(|(told, at)| told == outcome && now.saturating_sub(at) < RESEND);
                let key = Key::Told {
                    tenant: name.tenant.clone(),
                    receiver: format!("alertmanager {url}"),
                    group: vec![(name.namespace.clone(), name.group.clone())],
                };
                if is_fresh || !lock(&self.sending).begin(&key) {
                    continue;
                }
                let body = for_alertmanager(alerts.iter(), &self.parts.config.external_url, valid_until);
                let (ruler, url, body) = (self.clone(), url.clone(), body.to_string().into_bytes());
                messages.spawn(async move {
                    let sent = ruler.post_alerts(&url, body).await;
                    let mut sending = lock(&ruler.sending);
                    if sent.is_ok() {
                        sending.alertmanagers.insert(place, (outcome, now));
                    }
                    if sending.end(&key, sent.is_ok())
                        && let Err(error) = sent
                    {
                        let host = url.host_str();
                        tracing::warn!(host, %error, "an Alertmanager does not take alerts; it is tried again");
                    }
                });
            }
        }
    }

    async fn post_alerts(&self, url: &Url, body: Vec<u8>) -> Result<(), SendError> {
        let mut to = url.clone();
        to.set_path(&format!("{}/api/v2/alerts", url.path().trim_end_matches('/')));
        let headers = vec![("content-type", "application/json".to_owned())];
        let authorization_file = self.parts.config.alertmanager_authorization_file.clone();
        let sent = self.outbox().post(Post { url: to, headers, authorization_file, body }).await;
        let label = ReceiverLabel { alertmanager: url.host_str().unwrap_or_default().to_owned() };
        let metrics = &self.parts.metrics;
        let counted = if sent.is_ok() { &metrics.notifications } else { &metrics.notification_errors };
        counted.get_or_create(&label).inc();
        sent
    }

    /// Calls whoever notices when nobody calls any more. Only while rules are evaluated: this loop runs beside them, and a
    /// member that is cut off has none.
    fn call_deadman(self: &Arc<Self>, messages: &mut JoinSet<()>) {
        let receivers = self.receivers();
        let Some(deadman) = &receivers.deadman else { return };
        let called = lock(&self.sending).called_at;
        if called.is_some_and(|at| at.elapsed() < deadman.every.0)
            || !self.is_mine(&"deadman")
            || !self.is_well()
        {
            return;
        }
        lock(&self.sending).called_at = Some(Instant::now());
        let (ruler, url) = (self.clone(), deadman.url.clone());
        messages.spawn(async move {
            let called = match url.read() {
                Err(error) => Err(SendError { is_final: true, reason: format!("{error:#}") }),
                Ok(url) => {
                    let post = Post {
                        url,
                        headers: Vec::new(),
                        authorization_file: Default::default(),
                        body: Vec::new(),
                    };
                    ruler.outbox().post(post).await
                }
            };
            if let Err(error) = called {
                tracing::warn!(%error, "the dead man's switch cannot be called");
            }
        });
    }

    /// Whether groups are evaluated in their time.
    fn is_well(&self) -> bool {
        let (now, groups) = (self.parts.env.clock.now(), self.parts.rules.known());
        let is_late = |(_, kept, state): (&Name, &Kept, Option<&GroupState>)| {
            let (Some(group), Some(state)) = (&kept.group, state) else { return false };
            let most = self.interval(group).saturating_mul(3).saturating_add(60 * SECOND);
            state.evaluated_at != 0
                && !group.rules.is_empty()
                && now.saturating_sub(state.evaluated_at) > most
        };
        !self.parts.alerts.look(|facts| with_states(&groups, facts).any(is_late))
    }
}

/// Groups of which there is something to tell; also those that were taken away, or nobody would hear that what fired is over.
fn told_by_group<'g, 'f>(
    groups: &'g Groups,
    facts: &'f Facts,
    now: i64,
) -> impl Iterator<Item = (&'g Name, Vec<Cow<'f, Alert>>)> {
    let told = with_states(groups, facts)
        .filter_map(move |(name, _, state)| Some((name, state?.told((&name.namespace, &name.group), now))));
    told.filter(|(_, told)| !told.is_empty())
}
