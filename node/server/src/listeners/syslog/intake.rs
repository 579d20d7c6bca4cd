//! Stores lines from senders that cannot act on a rejection: syslog, GELF and journal uploads.
//!
//! A stream that is rejected does not hold up the others, and everything that is dropped or altered is reported with its
//! sender.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::net::IpAddr;
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use std::time::Duration;

use grapevine_base::config::limits::retention::Retention;
use grapevine_base::config::limits::{Limits, TenantLimits};
use grapevine_base::runtime::env::WallClock;
use grapevine_base::telemetry::metrics::{Discard, LossLabel, Metrics};
use grapevine_ingest::ingester::Ingester;
use grapevine_ingest::push::batch::PushBatch;
use grapevine_ingest::push::batch::origin::{Identity, Origin};
use grapevine_ingest::push::checks::rejection::Reason;
use grapevine_ingest::push::error::{ErrorCode, PushError};
use grapevine_ingest::push::formats::lines::{self, Line, StreamLines};
use grapevine_ingest::push::labeling::labels::LabelString;
use grapevine_ingest::push::labeling::stream_cache::{NamedStream, Naming, StreamCache};
use grapevine_ingest::push::receipt::{Receipt, Verdict};
use grapevine_ingest::push::request::{Context, accept_lines};
use grapevine_ingest::tenant::check_name;
use grapevine_pipeline::loss::{Effect, Loss, Warnings};
use tokio::time::{Instant, sleep};

use crate::distributor::Distributor;
use crate::hosts::list::Hosts;
use crate::hosts::name_limit::{SENDER_HOSTS_MIN, Source};

/// Shared by all uploads, so that a sender that reconnects is not logged each time.
static WARNINGS: LazyLock<Warnings> = LazyLock::new(Warnings::default);

/// Maximum bytes of text in one push. It is lowered to the tenant's burst sizes, so that a flood is limited evenly.
const BATCH_BYTES_MAX: usize = 1 << 20;
/// The pause before a retry.
const PAUSE: Duration = Duration::from_millis(500);
/// How long lines wait for a temporary limit, where the wait is limited.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// Maximum number of senders that one warning names.
const SOURCES_MAX: usize = 3;

const DELAYED: Loss =
    Loss { effect: Effect::Altered, reason: "delayed", message: "failed to store received lines; retrying" };

/// What the sender does while its lines cannot be stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sender {
    /// It keeps sending, as with datagrams. A wait for one stream would lose the lines of others.
    Continues,
    /// It waits, as with a TCP connection, but never sends a line again.
    Waits,
    /// It waits, and sends the lines again after an error.
    Resends,
}

/// Lines of one stream, and the sender to name in warnings.
#[derive(Clone, Debug)]
pub(crate) struct Input {
    pub(crate) source: String,
    pub(crate) stream: StreamLines,
}

/// The parts of a node that an [`Intake`] consults.
#[derive(Clone, Debug)]
pub struct NodeParts {
    pub(crate) limits: Arc<TenantLimits>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) ingester: Arc<Ingester>,
}

/// Stores lines for one tenant.
#[derive(Debug)]
pub struct Intake {
    /// `None` in a dry run.
    distributor: Option<Arc<Distributor>>,
    clock: Arc<dyn WallClock>,
    tenant: String,
    node: Option<NodeParts>,
    /// The retention rules, and the limits from which they were compiled. A reload replaces the limits.
    retention: Mutex<Option<(Arc<Limits>, Retention)>>,
    cache: StreamCache,
    /// Whether the messages have fields, as those of GELF do.
    pub(crate) has_fields: bool,
}

impl Intake {
    /// Without `node`, lines are adapted to the default limits, and losses are logged but not counted.
    pub(crate) fn new(
        distributor: Arc<Distributor>,
        clock: Arc<dyn WallClock>,
        node: Option<NodeParts>,
        tenant: String,
    ) -> Intake {
        Intake { distributor: Some(distributor), node, ..Intake::for_dry_run(clock, tenant) }
    }

    /// An intake with the default limits that can store nothing.
    pub(crate) fn for_dry_run(clock: Arc<dyn WallClock>, tenant: String) -> Intake {
        let (retention, cache) = Default::default();
        Intake { distributor: None, clock, tenant, node: None, retention, cache, has_fields: false }
    }

    /// The current time.
    pub(crate) fn now(&self) -> i64 {
        self.clock.now()
    }

    /// Counts input that was dropped or altered, and logs a rate-limited warning.
    pub(crate) fn report(&self, loss: &Loss, source: &str, count: u64, detail: &dyn Display) {
        match &self.node {
            Some(node) => report_loss(&node.metrics, loss, source, count, detail),
            None => WARNINGS.warn(loss, source, count, detail),
        }
    }

    fn hosts(&self) -> Option<&Hosts> {
        self.distributor.as_ref()?.hosts()
    }

    /// Maximum number of host names of one sender of GELF.
    pub(crate) fn hosts_max(&self) -> usize {
        self.hosts().map_or(SENDER_HOSTS_MIN, |hosts| hosts.names.hosts_max)
    }

    /// Makes `doctor` name a sender that has too many host names in a field.
    pub(crate) fn report_excess_host(&self, address: IpAddr, field: &str) {
        if let Some((hosts, node)) = self.hosts().zip(self.node.as_ref()) {
            hosts.report_excess_name(Source { tenant: &self.tenant, address, field }, &node.metrics.problems);
        }
    }

    /// Makes `doctor` name a syslog sender whose messages have invalid bytes.
    pub(crate) fn report_invalid_encoding(&self, sender: &str) {
        if let Some((hosts, node)) = self.hosts().zip(self.node.as_ref()) {
            hosts.report_invalid_encoding(sender, &node.metrics.problems);
        }
    }

    /// Whether the tenant's limits and retention accept a line of this stream with this timestamp.
    pub(crate) fn accepts_time(&self, labels: &[(String, String)], time: i64, now: i64) -> bool {
        let limits = self.limits();
        if time > now.saturating_add(limits.creation_grace_period.nanos()) || self.is_too_old(time, now) {
            return false;
        }
        let Some(node) = &self.node else { return true };
        let mut cached = self.retention.lock().unwrap_or_else(PoisonError::into_inner);
        cached.take_if(|(compiled, _)| !Arc::ptr_eq(compiled, limits));
        // The node has already validated the rules.
        let compile = || (limits.clone(), Retention::new(&node.limits).unwrap_or_default());
        let (_, retention) = cached.get_or_insert_with(compile);
        let is_ordered = !limits.max_out_of_order_age.is_zero();
        if !is_ordered && !retention.is_limited(&self.tenant) {
            return true;
        }
        let Ok(named) = self.name(labels) else { return true };
        let newest = if is_ordered { node.ingester.heads().newest(&self.tenant, named.id) } else { None };
        let in_order = newest.map(|newest| newest.saturating_sub(limits.max_out_of_order_age.nanos()));
        Some(time) >= in_order.max(retention.oldest_kept(&self.tenant, &named.labels, now))
    }

    fn is_too_old(&self, time: i64, now: i64) -> bool {
        self.limits().reject_old_samples
            && time < now.saturating_sub(self.limits().reject_old_samples_max_age.nanos())
    }

    /// Stores lines, and waits while the node cannot store any.
    ///
    /// # Errors
    /// Only for [`Sender::Resends`]: some lines were not stored, and may be accepted later.
    pub(crate) async fn store(&self, inputs: Vec<Input>, sender: Sender) -> Result<(), PushError> {
        for batch in self.batches(inputs) {
            self.store_batch(batch, sender).await?;
        }
        Ok(())
    }

    async fn store_batch(&self, inputs: Vec<Input>, sender: Sender) -> Result<(), PushError> {
        let (mut inputs, deadline, id) = (Arc::new(inputs), Instant::now() + WAIT_MAX, rand::random());
        while !inputs.is_empty() {
            let is_late = Instant::now() >= deadline;
            let cause = match self.push(inputs.clone(), sender, id).await {
                Ok(Receipt { verdicts, losses, error, .. }) => {
                    losses.iter().for_each(|(loss, count)| self.report(loss, &sources(&inputs), *count, &""));
                    let Some(cause) = error else { break };
                    let sender = if is_late && sender == Sender::Waits { Sender::Continues } else { sender };
                    inputs = Arc::new(self.keep_retryable(
                        Arc::unwrap_or_clone(inputs),
                        &verdicts,
                        sender,
                        &cause,
                    ));
                    cause
                }
                Err(cause) if cause.code.is_retryable() => cause,
                Err(cause) if sender == Sender::Resends && cause.code != ErrorCode::Invalid => {
                    return Err(cause);
                }
                Err(cause) => {
                    let reason = if matches!(cause.code, ErrorCode::Blocked(_)) {
                        Reason::BlockedIngestion.as_str()
                    } else {
                        "rejected"
                    };
                    self.report(&rejected(reason), &sources(&inputs), count_lines(&inputs), &cause);
                    break;
                }
            };
            if !inputs.is_empty() {
                WARNINGS.warn(&DELAYED, &sources(&inputs), count_lines(&inputs), &cause);
                if sender == Sender::Resends && is_late {
                    return Err(cause);
                }
                sleep(PAUSE).await;
            }
        }
        Ok(())
    }

    async fn push(&self, inputs: Arc<Vec<Input>>, sender: Sender, id: u64) -> Result<Receipt<()>, PushError> {
        check_name(&self.tenant)?;
        let mut origin = Origin::of_messages(id, self.has_fields);
        origin.retries_entries = true;
        if sender == Sender::Resends {
            // It sends the same entries again, in other batches.
            origin.identity = Identity::Entries;
            origin.protocol = Some("journal");
        }
        let decode = move |context: &Context<'_>| Ok((batch_of(&inputs, origin, context)?, ()));
        let distributor =
            self.distributor.as_ref().ok_or_else(|| PushError::invalid("a dry run stores nothing"))?;
        distributor.ingest_records(self.tenant.clone(), decode).await
    }

    /// Reports the lines that are rejected for good, and returns those to push again.
    fn keep_retryable(
        &self,
        mut inputs: Vec<Input>,
        verdicts: &[Verdict],
        sender: Sender,
        cause: &PushError,
    ) -> Vec<Input> {
        let mut verdicts = verdicts.iter();
        inputs.retain_mut(|Input { source, stream }| {
            let mut dropped: BTreeMap<&'static str, u64> = BTreeMap::new();
            stream.lines.retain(|_| {
                let reason = match verdicts.next() {
                    None | Some(Verdict::Accepted) => return false,
                    Some(Verdict::RateLimited) if sender != Sender::Continues => return true,
                    Some(Verdict::TooManyStreams) if sender == Sender::Resends => return true,
                    Some(Verdict::RateLimited) => Reason::PerStreamRateLimit.as_str(),
                    Some(Verdict::TooManyStreams) => Reason::StreamLimit.as_str(),
                    Some(Verdict::TooLate) => Reason::TooFarBehind.as_str(),
                    Some(Verdict::Invalid) => "rejected",
                };
                *dropped.entry(reason).or_default() += 1;
                false
            });
            dropped.into_iter().for_each(|(reason, count)| {
                self.report(&rejected(reason), source, count, &format_args!("{:.300}", cause.message))
            });
            !stream.lines.is_empty()
        });
        inputs
    }

    /// Drops lines that the distributor has not counted as discarded.
    fn discard(&self, input: &Input, reason: Reason, cause: &dyn Display) {
        let lines = &input.stream.lines;
        if let Some(NodeParts { metrics, .. }) = &self.node {
            let label = Discard { reason: reason.as_str(), tenant: self.tenant.clone() };
            metrics.discarded_lines.get_or_create(&label).inc_by(lines.len() as u64);
            metrics
                .discarded_bytes
                .get_or_create(&label)
                .inc_by(lines.iter().map(|line| line.text.len() as u64).sum());
        }
        self.report(&rejected(reason.as_str()), &input.source, lines.len() as u64, cause);
    }

    /// Validates a stream's labels, and drops the lines that validation would reject. Otherwise the distributor's error
    /// would not name their sender.
    fn validate(&self, mut input: Input) -> Option<Input> {
        let (now, labels) = (self.now(), &input.stream.labels);
        let probe =
            [StreamLines { labels: labels.clone(), lines: vec![Line { timestamp: now, ..Line::default() }] }];
        let context = Context { tenant: &self.tenant, limits: self.limits(), cache: &self.cache, now };
        if self.distributor.as_deref().and_then(Distributor::pipeline).is_none()
            && let Ok((_, outcome)) = accept_lines(&probe, &context)
            && let (Some(reason), Some(cause)) = (outcome.discarded.keys().next(), outcome.complaints.error())
        {
            self.discard(&input, *reason, &cause);
            return None;
        }
        self.name(labels).inspect_err(|cause| self.discard(&input, Reason::InvalidLabels, cause)).ok()?;
        let lines: Vec<Line> =
            input.stream.lines.extract_if(.., |line| self.is_too_old(line.timestamp, now)).collect();
        if !lines.is_empty() {
            let old =
                Input { source: input.source.clone(), stream: StreamLines { labels: Vec::new(), lines } };
            self.discard(&old, Reason::GreaterThanMaxSampleAge, &"");
        }
        (!input.stream.lines.is_empty()).then_some(input)
    }

    /// Divides the lines into pushes.
    fn batches(&self, inputs: Vec<Input>) -> Vec<Vec<Input>> {
        let limits = self.limits();
        let mut burst = usize::MAX;
        if limits.ingestion_rate_mb > 0.0 {
            burst = burst.min((limits.ingestion_burst_size_mb * 1_048_576.0) as usize);
        }
        if limits.per_stream_rate_limit.0 > 0 {
            burst = burst.min(limits.per_stream_rate_limit_burst.bytes());
        }
        let bytes_max = burst.min(BATCH_BYTES_MAX);
        let (mut batches, mut batch, mut bytes) = (Vec::new(), Vec::new(), 0);
        for Input { source, stream: StreamLines { labels, lines } } in
            inputs.into_iter().filter_map(|input| self.validate(input))
        {
            let part = |lines: Vec<Line>| Input {
                source: source.clone(),
                stream: StreamLines { labels: labels.clone(), lines },
            };
            let mut current = Vec::new();
            for line in lines {
                if bytes > 0 && bytes + line.text.len() > bytes_max {
                    batch.extend((!current.is_empty()).then(|| part(std::mem::take(&mut current))));
                    batches.push(std::mem::take(&mut batch));
                    bytes = 0;
                }
                bytes += line.text.len();
                current.push(line);
            }
            batch.push(part(current));
        }
        batches.push(batch);
        batches
    }

    fn limits(&self) -> &Arc<Limits> {
        static DEFAULT: LazyLock<Arc<Limits>> = LazyLock::new(Arc::default);
        self.node.as_ref().map_or(&*DEFAULT, |node| node.limits.of(&self.tenant))
    }

    fn name(&self, labels: &[(String, String)]) -> Result<Arc<NamedStream>, PushError> {
        let naming =
            Naming { tenant: &self.tenant, service_name_sources: &self.limits().discover_service_name };
        let labels = LabelString(labels.iter().map(|(name, value)| (name.as_str(), value.as_str())));
        self.cache.stream(naming, &labels.to_string())
    }
}

/// Counts input that was dropped or altered, and logs a rate-limited warning.
pub(crate) fn report_loss(metrics: &Metrics, loss: &Loss, source: &str, count: u64, detail: &dyn Display) {
    let label = LossLabel { effect: loss.effect.name(), reason: loss.reason };
    metrics.input_losses.get_or_create(&label).inc_by(count);
    WARNINGS.warn(loss, source, count, detail);
}

/// Builds the batch of a push.
pub(crate) fn batch_of(
    inputs: &[Input],
    origin: Origin,
    context: &Context<'_>,
) -> Result<PushBatch, PushError> {
    let mut batch =
        lines::batch_of(inputs.iter().map(|input| &input.stream), context.naming(), context.cache)?;
    *batch.origin = origin;
    Ok(batch)
}

fn count_lines(inputs: &[Input]) -> u64 {
    inputs.iter().map(|input| input.stream.lines.len() as u64).sum()
}

fn rejected(reason: &'static str) -> Loss {
    Loss {
        effect: Effect::Dropped,
        reason,
        message: "dropped received lines that the tenant's limits reject",
    }
}

/// The first few senders of a push.
fn sources(inputs: &[Input]) -> String {
    let all: BTreeSet<&str> = inputs.iter().map(|input| input.source.as_str()).collect();
    let more = (all.len() > SOURCES_MAX).then_some("and others");
    all.into_iter().take(SOURCES_MAX).chain(more).collect::<Vec<_>>().join(", ")
}
