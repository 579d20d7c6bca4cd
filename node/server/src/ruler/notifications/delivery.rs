//! Delivers queued notifications to a destination, one at a time and in order, and keeps the queues within their limit.

use std::collections::BTreeMap;
use std::sync::Arc;

use grapevine_base::runtime::exec::lock;
use grapevine_base::telemetry::metrics::ReceiverLabel;
use grapevine_ruler::evaluate::{Alert, Phase};
use grapevine_ruler::facts::{Fact, Facts, Key, Notification, Queue, What};
use grapevine_ruler::fingerprint;
use grapevine_ruler::message::Message;
use grapevine_ruler::notify::GroupLabels;
use grapevine_ruler::queue::QueueId;
use lettre::message::Mailbox;
use tokio::time::Instant;

use super::destination::Destination;
use super::history::Attempt;
use super::masking::{mask, masked};
use super::outbox::{Failure, Mail, Post, SendError};
use super::receivers::{Receiver, Way};
use crate::ruler::Ruler;

/// The most bytes that a tenant may have queued for one destination, and for all destinations together.
const QUEUE_BYTES_MAX: (usize, usize) = (8 << 20, 32 << 20);

/// A notification that is about to be sent.
struct Next {
    /// Its position in the destination's queue.
    position: usize,
    number: u64,
    group: GroupLabels,
    message: Message,
}

impl Ruler {
    /// Sends a tenant's notifications to a destination that the caller has reserved, until none is left or one fails.
    pub(crate) async fn deliver(self: Arc<Self>, destination: String, tenant: String, is_overdue: bool) {
        let receivers = self.receivers();
        let destinations = receivers.destinations();
        if let Some(destination) = destinations.iter().find(|known| known.name == destination) {
            // The other nodes get each notification before it is sent, so that they can send its resolution.
            while self.may_continue(&tenant, is_overdue).await
                && self.deliver_next(destination, &tenant).await
            {}
        }
        lock(&self.sending).release(&destination);
    }

    async fn may_continue(&self, tenant: &str, is_overdue: bool) -> bool {
        let asked_at = self.parts.env.clock.now();
        let has_lease = self.sync_with_peers().await && self.has_lease(tenant, asked_at);
        (has_lease || is_overdue) && self.is_notifier(tenant)
    }

    /// Returns whether a notification has left the queue.
    async fn deliver_next(&self, destination: &Destination<'_>, tenant: &str) -> bool {
        let Some(Next { position, number, group, message }) = self.next(destination, tenant) else {
            return false;
        };
        let (name, metrics) = (destination.name.as_str(), &self.parts.metrics);
        let label = ReceiverLabel { alertmanager: destination.receiver_name.to_owned() };
        let sent = self.send_to(destination.receiver, destination.mailbox, &message, number).await;
        let alerts = message.firing.iter().chain(&message.resolved);
        let attempt = Attempt::of(tenant, fingerprint(&(name, number)), alerts);
        // A title can quote a log line, which a delete request could not remove from the node's own log.
        let alerts: String = Vec::from_iter(attempt.names.iter().map(String::as_str)).join(", ");
        self.record_attempt(destination.receiver_name, attempt, &sent);
        match sent {
            Ok(()) => {
                metrics.notifications.get_or_create(&label).inc();
                tracing::info!(receiver = name, alerts, "sent a notification");
                lock(&self.sending).on_success(name, position);
            }
            Err(failure) => {
                metrics.notification_errors.get_or_create(&label).inc();
                let (mut sending, error) = (lock(&self.sending), &failure.error);
                if !sending.outages.contains_key(name) {
                    tracing::warn!(receiver = name, %error, "failed to send a notification; retrying");
                }
                if !sending.on_failure(name, &failure, Instant::now())
                    && !injected::is("drops-failed-notifications")
                {
                    return false;
                }
                drop(sending);
                tracing::warn!(receiver = name, alerts, %error, "dropped a notification that the receiver rejects");
                self.count_dropped(name, 1);
            }
        }
        let id = QueueId { tenant, destination: name, group: &group };
        let removed =
            self.change_queues(|| self.parts.alerts.look(|facts| id.remove(facts, number..=number).into()));
        self.publish(removed).await;
        true
    }

    fn next(&self, destination: &Destination<'_>, tenant: &str) -> Option<Next> {
        self.parts.alerts.look(|facts| {
            let own =
                facts.queues().filter(|(id, _)| id.destination == destination.name && id.tenant == tenant);
            let mut queued: Vec<(QueueId<'_>, &Notification)> = own
                .flat_map(|(id, queue)| queue.notifications.iter().map(move |queued| (id, queued)))
                .collect();
            queued.sort_by_key(|(_, queued)| queued.number);
            let is_same_group: Vec<bool> = queued.iter().map(|(id, _)| *id == queued[0].0).collect();
            let position = lock(&self.sending).choose(&destination.name, &is_same_group);
            let (id, queued) = queued.get(position)?;
            let alerts = queued.alerts.values().map(|alert| masked(self.exported(alert, tenant)));
            let (mut firing, resolved): (Vec<Alert>, _) =
                alerts.partition(|alert| alert.phase == Phase::Firing);
            firing.sort_by_key(|alert| alert.fired_at);
            let mut message = Message {
                receiver: destination.receiver_name.to_owned(),
                group: id.group.iter().cloned().chain(self.tenant_label(tenant)).collect(),
                firing,
                resolved,
                external_url: self.parts.config.external_url.clone(),
            };
            message.group.iter_mut().for_each(|(name, value)| mask(Some(name.as_str()), value));
            Some(Next { position, number: queued.number, group: id.group.to_vec(), message })
        })
    }

    /// The queues that have notifications for this node to send.
    pub(crate) fn own_queues<'f>(&self, facts: &'f Facts) -> impl Iterator<Item = (QueueId<'f>, &'f Queue)> {
        facts.queues().filter(|(id, queue)| !queue.notifications.is_empty() && self.is_notifier(id.tenant))
    }

    /// Applies changes to the queues. They are computed under a lock, so that no other change gets lost.
    pub(crate) fn change_queues(&self, changes: impl FnOnce() -> Vec<(Key, What)>) -> Vec<(Key, Fact)> {
        let _exclusive = lock(&self.queue_lock);
        let changes = changes();
        if changes.is_empty() { Vec::new() } else { self.parts.alerts.put(changes) }
    }

    /// Saves and replicates changed queues at the same time, so that a slow node does not delay the write.
    pub(crate) async fn publish(&self, news: Vec<(Key, Fact)>) {
        let replicate = async {
            if let Some(replication) = &self.parts.replication {
                replication.tell_alerts(news).await;
            }
        };
        // The next notification may be about a disk that hangs.
        let save = self.parts.env.exec.health().unless_stuck(self.parts.alerts.save());
        if let ((), Ok(Err(error))) = tokio::join!(biased; replicate, save) {
            tracing::warn!(error = format!("{error:#}"), "failed to save the notification queues; retrying");
        }
    }

    /// The changes that drop the oldest notifications of destinations that exceed their limit.
    pub(crate) fn overflow(&self) -> Vec<(Key, What)> {
        self.parts.alerts.look(|facts| {
            let mut destinations = BTreeMap::<_, Vec<(u64, usize, QueueId<'_>)>>::new();
            for (id, queue) in self.own_queues(facts) {
                let sizes = queue.notifications.iter().map(|queued| (queued.number, queued.bytes(), id));
                destinations.entry((id.destination, id.tenant)).or_default().extend(sizes);
            }
            let limit = QUEUE_BYTES_MAX.0.min(QUEUE_BYTES_MAX.1 / destinations.len().max(1));
            let mut changes = Vec::new();
            for ((destination, _), mut queued) in destinations {
                queued.sort_unstable();
                let mut total = 0;
                let fitting = queued.iter().rev().take_while(|(_, bytes, _)| {
                    total += bytes;
                    total <= limit
                });
                let dropped = &queued[..queued.len().saturating_sub(fitting.count().max(1))];
                let last_of_queue: BTreeMap<_, _> =
                    dropped.iter().map(|(number, _, id)| (*id, *number)).collect();
                changes.extend(last_of_queue.into_iter().flat_map(|(id, last)| id.remove(facts, 0..=last)));
                if !dropped.is_empty() {
                    let count = dropped.len();
                    tracing::warn!(
                        receiver = destination,
                        count,
                        "the queue is full; dropped the oldest notifications"
                    );
                    self.count_dropped(destination, count as u64);
                }
            }
            changes
        })
    }

    pub(crate) fn count_dropped(&self, destination: &str, count: u64) {
        let label = ReceiverLabel { alertmanager: destination.to_owned() };
        self.parts.metrics.notifications_dropped.get_or_create(&label).inc_by(count);
        lock(&self.sending).on_dropped(destination, count, Instant::now());
    }

    /// Sends a test message to a receiver at once, without queueing it.
    ///
    /// # Errors
    /// The receiver, or one of its mailboxes, did not accept it.
    pub async fn send(&self, receiver: &Receiver, message: &Message) -> Result<(), SendError> {
        let now = self.parts.env.clock.now();
        let sent = self.send_to(receiver, None, message, now.unsigned_abs()).await;
        self.record_attempt(&message.receiver, Attempt::test(now), &sent);
        sent.map_err(|failure| failure.error)
    }

    /// Adds an attempt that has just ended to the history.
    pub(crate) fn record_attempt(&self, receiver: &str, attempt: Attempt, sent: &Result<(), Failure>) {
        let (at, error) = (self.parts.env.clock.now(), sent.as_ref().err().map(Into::into));
        lock(&self.history).record(receiver, Attempt { at, error, ..attempt });
    }

    /// `number` distinguishes the notification from others with the same alerts.
    async fn send_to(
        &self,
        receiver: &Receiver,
        mailbox: Option<&Mailbox>,
        message: &Message,
        number: u64,
    ) -> Result<(), Failure> {
        let (now, zone) = (self.parts.env.clock.now(), self.parts.config.zone());
        let local = message.in_zone(&zone);
        let permanent = |reason: String| SendError { is_final: true, reason };
        match &receiver.way {
            Way::Mail(server, to) => {
                let id = format!("{:016x}", fingerprint(&(&message.receiver, &message.group, number)));
                let mail = Mail {
                    server: server.clone(),
                    to: to.clone(),
                    subject: local.title(),
                    text: local.text(),
                    id,
                };
                match mailbox.or(to.first().filter(|_| to.len() == 1)) {
                    Some(mailbox) => self.outbox().mail_to(mail, mailbox).await,
                    None => Ok(self.outbox().mail(mail).await?),
                }
            }
            Way::Webhook(webhook) => {
                let url = webhook.url.read().map_err(|error| permanent(format!("{error:#}")))?;
                let (url, body) = match &webhook.body {
                    Some(body) => {
                        (url, body.write(&local, now).map_err(|error| permanent(error.to_string()))?)
                    }
                    None => {
                        let request = local.request(webhook.form, &url);
                        (request.url, request.body.to_string().into_bytes())
                    }
                };
                let headers = vec![("content-type", webhook.content_type.clone())];
                let authorization_file = webhook.authorization_file.clone();
                self.outbox().deliver(Post { url, headers, authorization_file, body }).await
            }
        }
    }
}
