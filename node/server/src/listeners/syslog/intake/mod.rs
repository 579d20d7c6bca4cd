//! Stores lines from senders that cannot act on a rejection: syslog, GELF and journal uploads.
//!
//! Lines are adapted to the tenant's limits where that keeps their text. A stream that is rejected does not hold up the
//! others, and everything that is dropped or altered is reported with its sender.

mod with_pipeline;

use std::collections::BTreeSet;
use std::fmt::Display;
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use std::time::Duration;

use grapevine_agent::clock::Stamps;
use grapevine_agent::loss::{Effect, Loss, Warnings};
use grapevine_agent::syslog::frame::boundary;
use grapevine_agent::syslog::record::{IMPOSSIBLE_TIMESTAMP, ORIGINAL_TIMESTAMP};
use grapevine_base::config::limits::retention::Retention;
use grapevine_base::config::limits::{Limits, TenantLimits};
use grapevine_base::runtime::env::WallClock;
use grapevine_base::telemetry::metrics::{Discard, LossLabel, Metrics};
use grapevine_ingest::ingester::Ingester;
use grapevine_ingest::push::checks::rejection::{Reason, stream_limit};
use grapevine_ingest::push::error::{ErrorCode, PushError};
use grapevine_ingest::push::formats::lines::{Line, StreamLines};
use grapevine_ingest::push::labeling::labels::{LabelString, quoted};
use grapevine_ingest::push::labeling::stream_cache::{NamedStream, Naming, StreamCache};
use grapevine_ingest::push::request::{Context, accept_lines};
use grapevine_storage::index::Day;
use grapevine_storage::stream::StreamId;
use tokio::time::{Instant, sleep};

use crate::distributor::Distributor;

/// Shared by all uploads, so that a sender that reconnects is not logged each time.
static WARNINGS: LazyLock<Warnings> = LazyLock::new(Warnings::default);

/// The number of streams that the distributor names when it rejects their lines as too fast or too late.
const STREAMS_NAMED_MAX: usize = 10;
/// The marker of the per-stream summary line in the distributor's error.
const IGNORED: &str = "', total ignored: ";
/// Maximum bytes of text in one push. It is lowered to the tenant's burst sizes, since a larger push would never pass.
const BATCH_BYTES_MAX: usize = 1 << 20;
/// The pause before a retry.
const PAUSE: Duration = Duration::from_millis(500);
/// How long lines wait for a temporary limit, where the wait is limited.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// Maximum number of senders that one warning names.
const SOURCES_MAX: usize = 3;

const SPLIT: Loss = Loss {
    effect: Effect::Altered,
    reason: "line_too_long",
    message: "a line is longer than limits.max_line_size or the burst size; splitting it into several lines",
};
const TRUNCATED: Loss = Loss {
    effect: Effect::Altered,
    reason: "line_truncated",
    message: "truncated a line that is longer than limits.max_line_size",
};
const METADATA: Loss = Loss {
    effect: Effect::Altered,
    reason: "metadata_rejected",
    message: "the limits do not allow the structured metadata of a line; appending it to the line",
};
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

/// An input that fits the limits.
#[derive(Debug)]
struct Part {
    input: Input,
    named: Arc<NamedStream>,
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
    distributor: Arc<Distributor>,
    clock: Arc<dyn WallClock>,
    tenant: String,
    node: Option<NodeParts>,
    /// The retention rules, and the limits from which they were compiled. A reload replaces the limits.
    retention: Mutex<Option<(Arc<Limits>, Retention)>>,
    cache: StreamCache,
    stamps: Stamps,
}

impl Intake {
    /// Without `node`, lines are adapted to the default limits, and losses are logged but not counted.
    pub(crate) fn new(
        distributor: Arc<Distributor>,
        clock: Arc<dyn WallClock>,
        node: Option<NodeParts>,
        tenant: String,
    ) -> Intake {
        let (retention, cache, stamps) = Default::default();
        Intake { distributor, clock, tenant, node, retention, cache, stamps }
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

    /// Adapts lines to the limits without storing them, for a protocol that can return an error.
    pub(crate) fn fit(&self, Input { source, stream }: Input) -> StreamLines {
        StreamLines { lines: self.adapt(stream.lines, &source, usize::MAX), ..stream }
    }

    async fn store_batch(&self, mut parts: Vec<Part>, sender: Sender) -> Result<(), PushError> {
        let deadline = Instant::now() + WAIT_MAX;
        while !parts.is_empty() {
            let (admitted, excess) = self.within_stream_limit(parts);
            let (mut pending, is_late) = (Pending::default(), Instant::now() >= deadline);
            for part in excess {
                let cause = stream_limit(&self.tenant, &part.named);
                if sender == Sender::Resends {
                    pending.wait([part], cause);
                } else {
                    self.discard(&part.input, Reason::StreamLimit, &cause);
                }
            }
            let waits = sender == Sender::Resends || sender == Sender::Waits && !is_late;
            let stored = if admitted.is_empty() {
                Ok(())
            } else if self.has_pipeline() {
                Box::pin(self.push_to_pipeline(&admitted, sender, waits))
                    .await
                    .map(|limited| pending = limited)
            } else {
                let streams = admitted.iter().map(|part| part.input.stream.clone()).collect();
                self.distributor.take(self.tenant.clone(), streams).await
            };
            match stored {
                Ok(()) => {}
                Err(cause) if cause.message.contains(IGNORED) => {
                    self.sort_ignored(admitted, &cause, waits, &mut pending);
                }
                Err(cause) if cause.code.is_retryable() => pending.wait(admitted, cause),
                Err(cause) => {
                    let all = admitted.iter().map(Part::lines).sum();
                    let (reason, count) = match cause.code {
                        ErrorCode::Partial(count) => ("rejected", count),
                        ErrorCode::Invalid => ("rejected", all),
                        _ if sender == Sender::Resends => return Err(cause),
                        ErrorCode::Blocked(_) => (Reason::BlockedIngestion.as_str(), all),
                        _ => ("rejected", all),
                    };
                    self.report(&rejected(reason), &sources(&admitted), count, &cause);
                }
            }
            parts = pending.parts;
            if let Some(cause) = pending.cause {
                WARNINGS.warn(&DELAYED, &sources(&parts), parts.iter().map(Part::lines).sum(), &cause);
                if sender == Sender::Resends && is_late {
                    return Err(cause);
                }
                sleep(PAUSE).await;
            }
        }
        Ok(())
    }

    /// Handles an error that names streams whose lines exceeded a rate limit or were too old. The other streams were
    /// stored.
    fn sort_ignored(&self, mut parts: Vec<Part>, error: &PushError, waits: bool, pending: &mut Pending) {
        let (mut is_too_fast, mut named) = (false, 0);
        // Each stream has some lines that give reasons, followed by a summary.
        for line in error.message.lines() {
            let Some((_, summary)) = line.split_once(IGNORED).filter(|_| line.starts_with("user '")) else {
                is_too_fast = line.contains("reason: 'per stream rate limit");
                continue;
            };
            named += 1;
            let is_named = |part: &mut Part| {
                summary.ends_with(&format!("stream: {}", LabelString(part.named.labels.iter())))
            };
            let own: Vec<Part> = parts.extract_if(.., is_named).collect();
            if !is_too_fast {
                let count = summary.split(' ').next().and_then(|count| count.parse().ok()).unwrap_or(1);
                self.report(&rejected(Reason::TooFarBehind.as_str()), &sources(&own), count, &line);
            } else if waits {
                pending.wait(own, PushError::new(ErrorCode::RateLimited, error.message.clone()));
            } else {
                own.iter().for_each(|part| self.discard(&part.input, Reason::PerStreamRateLimit, &line));
            }
        }
        // More streams may be affected. Lines that are stored twice are deduplicated.
        if named >= STREAMS_NAMED_MAX {
            pending.parts.extend(parts);
        }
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

    /// Separates the parts that the tenant's stream limit admits from the others. A push that exceeds the limit would
    /// be rejected as a whole.
    fn within_stream_limit(&self, parts: Vec<Part>) -> (Vec<Part>, Vec<Part>) {
        let limit = if self.has_pipeline() { 0 } else { self.limits().max_global_streams_per_user };
        let is_near = |node: &&NodeParts| limit > 0 && node.ingester.heads().len() + parts.len() > limit;
        let Some(node) = self.node.as_ref().filter(is_near) else { return (parts, Vec::new()) };
        let heads = node.ingester.heads().of_tenant(&self.tenant, Day(i32::MIN), Day(i32::MAX));
        let mut active: BTreeSet<StreamId> = heads.iter().map(|head| head.id).collect();
        parts.into_iter().partition(|part| {
            active.contains(&part.named.id) || active.len() < limit && active.insert(part.named.id)
        })
    }

    /// Validates a stream's labels, and drops the lines that validation would reject. Otherwise the distributor's error
    /// would not name their sender, and would hide the streams that exceed their rate limit.
    fn validate(&self, input: &mut Input) -> Option<Arc<NamedStream>> {
        let (now, labels) = (self.now(), &input.stream.labels);
        let probe =
            [StreamLines { labels: labels.clone(), lines: vec![Line { timestamp: now, ..Line::default() }] }];
        let context = Context { tenant: &self.tenant, limits: self.limits(), cache: &self.cache, now };
        if !self.has_pipeline()
            && let Ok((_, outcome)) = accept_lines(&probe, &context)
            && let (Some(reason), Some(cause)) = (outcome.discarded.keys().next(), outcome.complaints.error())
        {
            self.discard(input, *reason, &cause);
            return None;
        }
        let named =
            self.name(labels).inspect_err(|cause| self.discard(input, Reason::InvalidLabels, cause)).ok()?;
        let lines: Vec<Line> =
            input.stream.lines.extract_if(.., |line| self.is_too_old(line.timestamp, now)).collect();
        if !lines.is_empty() {
            let old =
                Input { source: input.source.clone(), stream: StreamLines { labels: Vec::new(), lines } };
            self.discard(&old, Reason::GreaterThanMaxSampleAge, &"");
        }
        (!input.stream.lines.is_empty()).then_some(named)
    }

    /// Adapts the lines to the limits, and divides them into pushes.
    fn batches(&self, inputs: Vec<Input>) -> Vec<Vec<Part>> {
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
        for mut input in inputs {
            let Some(named) = self.validate(&mut input) else { continue };
            let Input { source, stream: StreamLines { labels, lines } } = input;
            let part = |lines: Vec<Line>| Part {
                input: Input {
                    source: source.clone(),
                    stream: StreamLines { labels: labels.clone(), lines },
                },
                named: named.clone(),
            };
            let mut current = Vec::new();
            for line in self.adapt(lines, &source, burst) {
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

    /// Replaces timestamps in the future, moves rejected metadata into the line, and splits long lines.
    fn adapt(&self, lines: Vec<Line>, source: &str, burst: usize) -> Vec<Line> {
        let (limits, now) = (self.limits(), self.now());
        let line_bytes_max =
            Some(limits.max_line_size.bytes()).filter(|bytes| *bytes > 0).unwrap_or(usize::MAX);
        let mut adapted = Vec::with_capacity(lines.len());
        let is_truncated = limits.max_line_size_truncate && line_bytes_max <= burst;
        let bytes_max = if is_truncated { usize::MAX } else { line_bytes_max.min(burst).max(1) };
        for mut line in lines {
            if line.timestamp > now.saturating_add(limits.creation_grace_period.nanos()) {
                let original = jiff::Timestamp::from_nanosecond(line.timestamp.into()).unwrap_or_default();
                // `i64::MAX` means that the line has no timestamp.
                let original = (line.timestamp < i64::MAX).then(|| original.to_string());
                self.report(&IMPOSSIBLE_TIMESTAMP, source, 1, &original.as_deref().unwrap_or_default());
                line.metadata.extend(original.map(|original| (ORIGINAL_TIMESTAMP.to_owned(), original)));
                line.timestamp = self.stamps.take(now, line.text.len() / bytes_max + 1);
            }
            if !accepts_metadata(limits, &line.metadata) {
                self.report(&METADATA, source, 1, &"");
                for (name, value) in line.metadata.drain(..) {
                    line.text.extend(format!(" {name}={}", quoted(&value)).bytes());
                }
            }
            if line.text.len() <= bytes_max {
                if line.text.len() > line_bytes_max {
                    self.report(&TRUNCATED, source, 1, &"");
                }
                adapted.push(line);
                continue;
            }
            self.report(&SPLIT, source, 1, &format_args!("{} bytes", line.text.len()));
            let (mut rest, mut timestamp) = (&line.text[..], line.timestamp);
            while !rest.is_empty() {
                let piece;
                (piece, rest) = rest.split_at(boundary(rest, bytes_max));
                adapted.push(Line { timestamp, text: piece.to_vec(), metadata: line.metadata.clone() });
                timestamp += 1;
            }
        }
        adapted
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

/// The parts of a batch that are pushed again.
#[derive(Debug, Default)]
struct Pending {
    parts: Vec<Part>,
    /// The temporary error that they wait for, if any.
    cause: Option<PushError>,
}

impl Pending {
    fn wait(&mut self, parts: impl IntoIterator<Item = Part>, cause: PushError) {
        self.parts.extend(parts);
        self.cause = Some(cause);
    }
}

impl Part {
    fn lines(&self) -> u64 {
        self.input.stream.lines.len() as u64
    }
}

/// Counts input that was dropped or altered, and logs a rate-limited warning.
pub(crate) fn report_loss(metrics: &Metrics, loss: &Loss, source: &str, count: u64, detail: &dyn Display) {
    let label = LossLabel { effect: loss.effect.name(), reason: loss.reason };
    metrics.input_losses.get_or_create(&label).inc_by(count);
    WARNINGS.warn(loss, source, count, detail);
}

fn rejected(reason: &'static str) -> Loss {
    Loss {
        effect: Effect::Dropped,
        reason,
        message: "dropped received lines that the tenant's limits reject",
    }
}

/// The first few senders of a push.
fn sources(parts: &[Part]) -> String {
    let all: BTreeSet<&str> = parts.iter().map(|part| part.input.source.as_str()).collect();
    let more = (all.len() > SOURCES_MAX).then_some("and others");
    all.into_iter().take(SOURCES_MAX).chain(more).collect::<Vec<_>>().join(", ")
}

fn accepts_metadata(limits: &Limits, metadata: &[(String, String)]) -> bool {
    let within = |value: usize, limit: usize| limit == 0 || value <= limit;
    let bytes = metadata.iter().map(|(name, value)| name.len() + value.len()).sum();
    metadata.is_empty()
        || limits.allow_structured_metadata
            && within(bytes, limits.max_structured_metadata_size.bytes())
            && within(metadata.len(), limits.max_structured_metadata_entries_count)
}
