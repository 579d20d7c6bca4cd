//! The distributor decodes a push, validates it, applies the limits and forwards it to its replicas.
//!
//! A standalone node passes it to its own ingester, and a cluster node passes it to `replication`.

mod admission;
mod claims;
pub(crate) mod forwarded;
mod pinned;
mod rejection_log;
mod retries;
pub(crate) mod secrets;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

use grapevine_base::config::limits::TenantLimits;
use grapevine_base::config::limits::retention::Retention;
use grapevine_base::policy;
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::{Lane, lock};
use grapevine_base::telemetry::metrics::{Discard, LossLabel, Metrics, PipelineDrop, ProtocolLabel, Tenant};
use grapevine_cluster::rpc::methods;
use grapevine_ingest::deletes::Deletes;
use grapevine_ingest::ingester::Ingester;
use grapevine_ingest::ingester::log::AppendError;
use grapevine_ingest::pipeline::PipelineFile;
use grapevine_ingest::pipeline::apply::{RejectedStreams, Report};
use grapevine_ingest::push::batch::PushBatch;
use grapevine_ingest::push::batch::origin::Origin;
use grapevine_ingest::push::body::pool::Pool;
use grapevine_ingest::push::body::size_limit;
use grapevine_ingest::push::checks::idempotency::{Name, Stored};
use grapevine_ingest::push::checks::rate_limit::RateLimiter;
use grapevine_ingest::push::checks::validate::Outcome;
use grapevine_ingest::push::error::{ErrorCode, PushError};
use grapevine_ingest::push::formats::lines::{self, StreamLines};
use grapevine_ingest::push::labeling::services::ServiceLabels;
use grapevine_ingest::push::labeling::stream_cache::{NamedStream, Naming, StreamCache};
use grapevine_ingest::push::receipt::{Receipt, Tracker};
use grapevine_ingest::push::repeats::merged::RecentLines;
use grapevine_ingest::push::request::{Context, Endpoint, Headers, decode};
use grapevine_ingest::push::secrets::Redactor;
use grapevine_ingest::tenant::{AUDIT_TENANT, check_name};
use grapevine_macros::compile_once;
use grapevine_pipeline::clock::Stamps;
use grapevine_pipeline::labels::to_name_part;
use grapevine_pipeline::loss::Warnings;
use grapevine_storage::stream::StreamId;

use self::admission::{Admitted, AlteredStreams, LOKI, Part};
use self::claims::LocalLedger;
use self::pinned::PinnedLabels;
use self::rejection_log::{RejectionLog, host_of};
use self::retries::LocalKeys;
use crate::hosts::list::Hosts;
use crate::metadata::rules::late::LateLines;
use crate::replication::Replication;
use bytes::Bytes;
use futures_util::future::join_all;
pub use grapevine_base::disk::Gate;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// A push of this size is accepted whatever the memory budget is: clients send batches of a few MB by default.
const PUSH_BYTES_MIN: usize = 8 << 20;
/// A node decodes one push at a time for this many bytes of its budget, because a large one takes several times its size.
const BUDGET_PER_DECODE: usize = 128 << 20;
/// Labels are cut to this many characters in the log. Their length may be why they were rejected.
const LOGGED_CHARS_MAX: usize = 500;

/// Accepts pushes.
#[derive(Debug)]
pub struct Distributor {
    env: Env,
    limits: Arc<TenantLimits>,
    ingester: Arc<Ingester>,
    replication: Option<Arc<Replication>>,
    metrics: Arc<Metrics>,
    cache: Arc<StreamCache>,
    rates: Mutex<Rates>,
    retention: Arc<Retention>,
    disk: Arc<dyn Gate>,
    in_flight: InFlight,
    /// Limits the pushes that are being decoded, or are decoded and wait for room in `in_flight`.
    decoding: Semaphore,
    late: OnceLock<Arc<LateLines>>,
    stored: Stored,
    ledger: Arc<LocalLedger>,
    keys: Arc<LocalKeys>,
    /// The timestamps of lines whose own are in the future.
    arrivals: Stamps,
    pinned: PinnedLabels,
    services: ServiceLabels,
    recent: Mutex<RecentLines>,
    /// `cluster.write_acks`, if a strict quorum requires more than the one copy that a node without a cluster can store.
    unreachable_quorum: OnceLock<usize>,
    /// Whether streams with the label of the audit trail are rejected.
    is_audit_label_reserved: AtomicBool,
    pipeline: Option<PipelineFile>,
    redactor: Redactor,
    deletes: Option<Arc<Deletes>>,
    hosts: Option<Arc<Hosts>>,
    /// Logs the lines that the pipeline could not process as intended.
    warnings: Warnings,
    rejection_log: Mutex<RejectionLog>,
}

/// The memory for pushes in flight, with one permit for each KiB. Request bodies and decoded pushes that wait for the
/// WAL have separate limits, because a body that waits to be decoded must not block a decoded push.
#[derive(Debug)]
struct InFlight {
    /// The half of the memory for bodies that is charged as their bytes arrive.
    received: Pool,
    /// The half in which whole bodies are reserved.
    reserved: Pool,
    decoded: Pool,
}

impl InFlight {
    fn new(bytes: u64) -> Self {
        let half = bytes.div_ceil(2);

        InFlight { received: Pool::new(half), reserved: Pool::new(half), decoded: Pool::new(bytes) }
    }
}

#[derive(Debug, Default)]
struct Rates {
    tenants: RateLimiter<String>,
    streams: RateLimiter<StreamId>,
}

/// The headers of a push, as owned values so that decoding can run off the runtime.
#[derive(Clone, Debug, Default)]
pub struct PushHeaders {
    /// `Content-Type`.
    pub content_type: Option<String>,
    /// `Content-Encoding`.
    pub content_encoding: Option<String>,
    /// `X-Loki-Backfill-Shard`.
    pub backfill_shard: Option<String>,
}

impl Distributor {
    /// Creates a distributor for the local ingester and, in a cluster, those of the other nodes.
    #[expect(clippy::too_many_arguments, reason = "each is a part of the node")]
    pub fn new(
        env: Env,
        limits: Arc<TenantLimits>,
        ingester: Arc<Ingester>,
        replication: Option<Arc<Replication>>,
        metrics: Arc<Metrics>,
        retention: Arc<Retention>,
        disk: Arc<dyn Gate>,
        in_flight_bytes: u64,
    ) -> Self {
        let (cache, rates, in_flight) = (Arc::default(), Mutex::default(), InFlight::new(in_flight_bytes));
        let late = OnceLock::new();
        let decodes_max = (env.exec.budget().total() / BUDGET_PER_DECODE).max(2);
        Distributor {
            ledger: Arc::new(LocalLedger::new(env.exec.clone())),
            keys: Arc::new(LocalKeys::new(&env)),
            arrivals: Stamps::default(),
            pinned: PinnedLabels::default(),
            services: ServiceLabels::default(),
            recent: Mutex::default(),
            decoding: Semaphore::new((2 * env.exec.parallelism()).min(decodes_max)),
            env,
            limits,
            ingester,
            replication,
            metrics,
            cache,
            rates,
            retention,
            disk,
            in_flight,
            late,
            stored: Stored::default(),
            unreachable_quorum: OnceLock::new(),
            is_audit_label_reserved: AtomicBool::new(false),
            pipeline: None,
            redactor: Redactor::default(),
            deletes: None,
            hosts: None,
            warnings: Warnings::default(),
            rejection_log: Mutex::default(),
        }
    }

    /// Starts granting claims on timestamps. A node that had data has forgotten those from before its start.
    pub(crate) fn open_ledger(&self, started_empty: bool) {
        if !started_empty {
            self.ledger.forget_before(self.env.clock.now());
        }
        if let Some(replication) = &self.replication {
            replication.cluster().methods().register(&[methods::CLAIM_TIMES], self.ledger.clone());
            replication.cluster().methods().register(&[methods::FIRST_TIMES], self.keys.clone());
        }
    }

    /// Sets the ingest pipeline.
    pub(crate) fn with_pipeline(self, pipeline: Option<PipelineFile>) -> Self {
        Distributor { pipeline, ..self }
    }

    /// Protects new lines from the processed requests among these.
    pub(crate) fn with_deletes(self, deletes: Arc<Deletes>) -> Self {
        Distributor { deletes: Some(deletes), ..self }
    }

    /// Records the senders in this list, and applies their budgets.
    pub(crate) fn with_hosts(self, hosts: Arc<Hosts>) -> Self {
        Distributor { hosts: Some(hosts), ..self }
    }

    pub(crate) fn hosts(&self) -> Option<&Hosts> {
        self.hosts.as_deref()
    }

    /// The ingest pipeline, if one is configured.
    pub fn pipeline(&self) -> Option<&PipelineFile> {
        self.pipeline.as_ref()
    }

    /// From now on, records in `late` the streams that receive late entries, once those are durable.
    ///
    /// # Panics
    /// If it was already called.
    pub(crate) fn note_late_lines(&self, late: Arc<LateLines>) {
        assert!(self.late.set(late).is_ok(), "late lines are noted in one place");
    }

    /// Applies `cluster.strict_quorum` to a node without a cluster: if it requires several copies, all pushes are rejected.
    pub(crate) fn apply_strict_quorum(&self, cluster: &grapevine_base::config::sections::cluster::Cluster) {
        if cluster.strict_quorum && cluster.write_acks > 1 && self.replication.is_none() {
            tracing::warn!(
                "cluster.strict_quorum is set, but this node belongs to no cluster; rejecting all pushes"
            );
            self.unreachable_quorum.get_or_init(|| cluster.write_acks);
        }
    }

    /// The largest push that the memory budget allows, compressed or not.
    pub(crate) fn push_bytes_max(&self) -> usize {
        self.env.exec.budget().buffer_bytes().max(PUSH_BYTES_MIN)
    }

    /// Waits for memory for a body of this size. Hold the permit for as long as the body.
    pub async fn admit_body(&self, bytes: usize) -> OwnedSemaphorePermit {
        self.in_flight.reserved.enter(bytes).await
    }

    /// Takes the memory that the received `bytes` of a body need in addition to `held`, if it is free.
    pub(crate) fn try_admit_received(
        &self,
        held: Option<&OwnedSemaphorePermit>,
        bytes: usize,
    ) -> Option<OwnedSemaphorePermit> {
        let kib = bytes.div_ceil(1024).saturating_sub(held.map_or(0, OwnedSemaphorePermit::num_permits));

        self.in_flight.received.try_take_kib(kib)
    }

    /// Ingests an HTTP push. It returns once the accepted entries are durable.
    ///
    /// # Errors
    /// Some or all entries were rejected. The rest may have been stored.
    pub async fn push(
        self: &Arc<Self>,
        endpoint: Endpoint,
        tenant: String,
        headers: PushHeaders,
        body: Bytes,
    ) -> Result<(), PushError> {
        self.push_with_key(None, endpoint, tenant, headers, body).await.map(drop)
    }

    /// Like `push`. The lines of a retry with the same idempotency key get the same timestamps. Returns the number of lines.
    pub(crate) async fn push_with_key(
        self: &Arc<Self>,
        key: Option<String>,
        endpoint: Endpoint,
        tenant: String,
        headers: PushHeaders,
        body: Bytes,
    ) -> Result<u32, PushError> {
        let decode = move |context: &Context<'_>| {
            let headers = Headers {
                content_type: headers.content_type.as_deref(),
                content_encoding: headers.content_encoding.as_deref(),
                backfill_shard: headers.backfill_shard.as_deref(),
            };
            let mut batch = decode(endpoint, headers, &body, context)?;
            // In Loki's protocol, an entry that equals one of another request is a retry anyway.
            batch.origin.set_key(key.as_deref().filter(|_| endpoint == Endpoint::Otlp), &body);
            let lines = batch.entry_count() as u32;
            Ok((batch, lines))
        };

        let receipt = self.enter(tenant, self.pipeline(), Tracker::off(), decode).await?;
        receipt.error.map_or(Ok(receipt.decoded), Err)
    }

    /// Like `push`, with an idempotency key. A push that was recently stored in full is not stored again.
    ///
    /// # Errors
    /// As [`Self::push`].
    #[compile_once]
    pub(crate) async fn push_once(
        self: &Arc<Self>,
        key: String,
        endpoint: Endpoint,
        tenant: String,
        headers: PushHeaders,
        body: Bytes,
    ) -> Result<(), PushError> {
        // After a change of the delete requests, the lines of an earlier push may be gone.
        let deletes = self.deletes.as_ref().map_or(0, |deletes| deletes.digest());
        // Two hosts can send equal bodies, whose lines get different names.
        let host = policy::current().and_then(|policy| Some(policy.host.as_ref()?.name.clone()));
        let scope = format!("{tenant} {deletes} {}", host.unwrap_or_default());
        let all = body.clone();
        let (name, key) = self.env.exec.run(Lane::Decode, move || (Name::new(&scope, &key, &all), key)).await;

        match self.stored.lines(name) {
            Some(lines) => {
                self.count_retries(if endpoint == Endpoint::Otlp { "otlp" } else { LOKI }, lines.into())
            }
            None => self
                .stored
                .note_lines(name, self.push_with_key(Some(key), endpoint, tenant, headers, body).await?),
        }
        Ok(())
    }

    /// Ingests lines that are already decoded, for all inputs other than HTTP. Limits, replication and errors are the
    /// same as for a push. It returns once the accepted entries are durable.
    ///
    /// # Errors
    /// The tenant name is invalid; otherwise as [`Self::push`]. If the error code is retryable, the same lines may be
    /// sent again.
    #[compile_once]
    pub async fn take(self: &Arc<Self>, tenant: String, streams: Vec<StreamLines>) -> Result<(), PushError> {
        self.ingest_lines(tenant, self.pipeline(), streams).await
    }

    /// Like `take`, for the samples of recording rules, which do not pass the ingest pipeline.
    pub(crate) async fn ingest_recorded(
        self: &Arc<Self>,
        tenant: String,
        streams: Vec<StreamLines>,
    ) -> Result<(), PushError> {
        self.ingest_lines(tenant, None, streams).await
    }

    async fn ingest_lines(
        self: &Arc<Self>,
        tenant: String,
        pipeline: Option<&PipelineFile>,
        streams: Vec<StreamLines>,
    ) -> Result<(), PushError> {
        check_name(&tenant)?;
        let decode =
            move |context: &Context<'_>| Ok((lines::batch(&streams, context.naming(), context.cache)?, ()));
        self.enter(tenant, pipeline, Tracker::off(), decode).await?.into_result()
    }

    /// Ingests the batch that `decode` builds off the runtime, and reports what happened to each of its entries. The
    /// second value of `decode` is passed on in the receipt.
    ///
    /// # Errors
    /// The whole batch was rejected.
    pub(crate) async fn ingest_records<T: Send + 'static>(
        self: &Arc<Self>,
        tenant: String,
        decode: impl FnOnce(&Context<'_>) -> Result<(PushBatch, T), PushError> + Send + 'static,
    ) -> Result<Receipt<T>, PushError> {
        self.enter(tenant, self.pipeline(), Tracker::on(), decode).await
    }

    /// From now on, rejects pushed streams that have the label of the audit trail.
    pub(crate) fn reserve_audit_label(&self) {
        self.is_audit_label_reserved.store(true, Ordering::Relaxed);
    }

    /// Whether the label is reserved, which it is if the node has an audit trail.
    pub(crate) fn reserves_audit_label(&self) -> bool {
        self.is_audit_label_reserved.load(Ordering::Relaxed)
    }

    /// Stores audit records. No limit applies to them, and they do not wait behind pushes for memory.
    pub(crate) async fn store_audit_records(
        self: &Arc<Self>,
        streams: Vec<StreamLines>,
    ) -> Result<(), PushError> {
        self.check_writable()?;
        let this = self.clone();
        let naming = Naming { tenant: AUDIT_TENANT, service_name_sources: &[] };
        let decode = move || {
            let mut batch = lines::batch(&streams, naming, &this.cache)?;
            this.redact(AUDIT_TENANT, &mut batch, &mut Origin::default()).map(|()| batch)
        };

        let batch = self.env.exec.run(Lane::Decode, decode).await?;
        self.forward(AUDIT_TENANT, batch).await
    }

    fn check_writable(&self) -> Result<(), PushError> {
        let health = self.env.exec.health().check();
        health.map_err(|stuck| PushError::new(ErrorCode::Unavailable, stuck.to_string()))?;

        if let Some((why, _)) = self.disk.closed() {
            return Err(PushError::new(ErrorCode::RateLimited, why));
        }
        match self.unreachable_quorum.get() {
            Some(required) => Err(crate::replication::write::coordinator::no_quorum(1, *required)),
            None => Ok(()),
        }
    }

    /// Tells all nodes if a batch has lines that a processed delete request would delete if it ran again.
    async fn protect_from_deletes(&self, tenant: &str, batch: PushBatch) -> Result<PushBatch, PushError> {
        let Some(deletes) = &self.deletes else { return Ok(batch) };
        let reached = deletes.reached_by(tenant, &batch);
        if reached.is_empty() {
            return Ok(batch);
        }

        let matcher = deletes.clone();
        let (names, batch) =
            self.env.exec.run(Lane::Decode, move || (matcher.matching(&reached, &batch), batch)).await;
        if names.is_empty() {
            return Ok(batch);
        }

        let noted = Box::pin(deletes.note_new_lines(&names)).await;
        noted.map_err(|error| PushError::new(ErrorCode::Unavailable, error.to_string()))?;
        if let Some(replication) = &self.replication {
            join_all(names.iter().map(|(tenant, id)| replication.tell_delete(tenant, id))).await;
        }
        Ok(batch)
    }

    /// Makes a batch durable on its replicas.
    async fn forward(&self, tenant: &str, batch: PushBatch) -> Result<(), PushError> {
        let batch = self.protect_from_deletes(tenant, batch).await?;

        match &self.replication {
            Some(replication) => replication.push(tenant.into(), batch).await?,
            None => {
                self.ingester
                    .push(tenant.into(), None, batch)
                    .await
                    .map_err(|error| to_push_error(&error))?;
            }
        }
        Ok(())
    }

    /// Decodes a push, applies the limits and forwards it.
    async fn enter<T: Send + 'static>(
        self: &Arc<Self>,
        tenant: String,
        pipeline: Option<&PipelineFile>,
        tracker: Tracker,
        decode: impl FnOnce(&Context<'_>) -> Result<(PushBatch, T), PushError> + Send + 'static,
    ) -> Result<Receipt<T>, PushError> {
        if tenant == AUDIT_TENANT {
            check_name(&tenant)?;
        }
        self.check_writable()?;
        let (policy, is_private) = (policy::current(), pipeline.is_some());
        let (this, owner, pipeline) = (self.clone(), tenant.clone(), pipeline.map(PipelineFile::current));
        let decode = move || {
            size_limit::within(this.push_bytes_max(), || {
                let (limits, now) = (this.limits.of(&owner), this.env.clock.now());
                let context = Context { tenant: &owner, limits, cache: &this.cache, now };
                let (batch, decoded) = decode(&context)?;
                Ok::<_, PushError>((
                    this.admit_push(pipeline.as_deref(), &context, policy.as_deref(), batch, tracker)?,
                    decoded,
                ))
            })
        };
        let turn = self.decoding.acquire().await;
        let (
            Admitted {
                mut parts,
                protocol,
                error,
                report,
                rejected_streams,
                altered_streams,
                verdicts,
                losses,
            },
            decoded,
        ) = self.env.exec.run(Lane::Decode, decode).await?;
        let memory = parts.iter().map(|(_, part)| part.memory()).sum();
        let _room = self.in_flight.decoded.enter(memory).await;
        drop(turn);
        Box::pin(self.assign_timestamps(&tenant, is_private, &mut parts)).await;
        let stored =
            join_all(parts.into_iter().map(|(tenant, part)| self.store_part(tenant, protocol, part))).await;
        stored.into_iter().collect::<Result<(), PushError>>()?;
        self.count_report(&tenant, &report, &rejected_streams, &altered_streams);
        Ok(Receipt { decoded, verdicts, losses, error })
    }

    /// Moves equal events apart, and retried lines to the timestamps of their first attempt.
    async fn assign_timestamps(&self, tenant: &str, is_private: bool, parts: &mut [(String, Part)]) {
        let replication = self.replication.as_deref();
        let mut claims = Vec::new();
        for (_, part) in parts.iter_mut() {
            if !part.claims.list.is_empty() {
                claims.push(async move {
                    let offsets =
                        self.ledger.offsets(replication, &part.claims.list, self.env.clock.now()).await;
                    part.claims.apply(&mut part.batch, &offsets);
                });
            }
        }
        join_all(claims).await;

        let cluster = replication.map(Replication::cluster);
        for (_, part) in parts.iter_mut().filter(|(_, part)| !part.keys.is_empty()) {
            self.keys.resolve(cluster, tenant, &part.keys, is_private, &mut part.batch).await;
        }
    }

    async fn store_part(&self, tenant: String, protocol: &'static str, part: Part) -> Result<(), PushError> {
        if !part.batch.is_empty() {
            let fingerprints = part.fingerprints.with_times(&part.batch);
            self.forward(&tenant, part.batch).await?;

            let retries = lock(&self.recent).add(&fingerprints);
            self.count_retries(protocol, retries);
            if let Some(known) = self.late.get() {
                known.note(&tenant, part.late);
            }
        }
        self.count(&tenant, &part.outcome);
        Ok(())
    }

    fn count_retries(&self, protocol: &'static str, lines: u64) {
        if lines > 0 {
            self.metrics.retried_lines.get_or_create(&ProtocolLabel { protocol }).inc_by(lines);
        }
    }

    fn count_report(
        &self,
        tenant: &str,
        report: &Report,
        streams: &RejectedStreams,
        altered: &AlteredStreams,
    ) {
        for (dropped, lines) in &report.dropped {
            let label = PipelineDrop { reason: to_name_part(&dropped.reason), tenant: tenant.to_owned() };
            self.metrics.pipeline_dropped_lines.get_or_create(&label).inc_by(*lines);
        }
        for (violation, rejected) in &report.rejected {
            self.discard(
                tenant,
                violation.reason(),
                (rejected.ordinals.len() as u64, rejected.bytes),
                streams[violation].values(),
            );
        }
        for (loss, lines) in &report.losses {
            let label = LossLabel { effect: loss.effect.name(), reason: loss.reason };
            self.metrics.input_losses.get_or_create(&label).inc_by(*lines);

            let stream = altered.get(loss);
            let source = match stream.and_then(|stream| host_of(stream)) {
                Some(host) => format!("a push of host {} for tenant {tenant}", shorten(host)),
                None => format!("a push for tenant {tenant}"),
            };
            let labels = stream.map(|stream| shorten(&stream.labels.to_string()));
            self.warnings.warn(loss, &source, *lines, &labels.unwrap_or_default());
        }
    }

    fn count(&self, tenant: &str, outcome: &Outcome) {
        let label = Tenant { tenant: tenant.to_owned() };
        self.metrics.received_lines.get_or_create(&label).inc_by(outcome.lines);
        self.metrics.received_bytes.get_or_create(&label).inc_by(outcome.line_bytes);
        self.metrics.received_metadata_bytes.get_or_create(&label).inc_by(outcome.metadata_bytes);
        for (reason, discarded) in &outcome.discarded {
            let streams = outcome.complaints.streams(*reason);
            self.discard(tenant, reason.as_str(), (discarded.entries, discarded.bytes), streams);
        }
    }

    /// Counts the lines of a push that were rejected for one reason, and logs whose they are.
    fn discard<'a>(
        &self,
        tenant: &str,
        reason: &'static str,
        (lines, bytes): (u64, u64),
        streams: impl Iterator<Item = &'a NamedStream>,
    ) {
        let label = Discard { reason, tenant: tenant.to_owned() };
        self.metrics.discarded_lines.get_or_create(&label).inc_by(lines);
        self.metrics.discarded_bytes.get_or_create(&label).inc_by(bytes);

        let now = Instant::now();
        let allow_more = || self.metrics.discard_log.allow();
        for stream in streams {
            if lock(&self.rejection_log).is_due(now, tenant, reason, stream, allow_more) {
                tracing::warn!(
                    tenant,
                    reason,
                    lines,
                    bytes,
                    host = host_of(stream).map(shorten),
                    stream = shorten(&stream.labels.to_string()),
                    "rejected lines of a push (logged once a minute for each host and reason)"
                );
            }
        }
    }
}

fn shorten(text: &str) -> String {
    text.chars().take(LOGGED_CHARS_MAX).collect()
}

fn to_push_error(error: &AppendError) -> PushError {
    let code = match error {
        AppendError::DiskFull(_) => ErrorCode::RateLimited,
        AppendError::Log(_) | AppendError::Closed => ErrorCode::Unavailable,
    };
    PushError::new(code, error.to_string())
}

#[cfg(test)]
mod tests {
    use grapevine_ingest::push::error::ErrorCode;
    use grapevine_ingest::push::formats::lines::{Line, StreamLines};

    use crate::testbed::{SECOND, Testbed};

    const NOW: i64 = 1_700_000_000 * SECOND;

    fn stream(labels: &[(&str, &str)], lines: &[(i64, &str)]) -> StreamLines {
        let owned = |pairs: &[(&str, &str)]| {
            pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
        };
        let line = |(at, text): &(i64, &str)| Line {
            timestamp: NOW + at,
            text: text.as_bytes().to_vec(),
            metadata: owned(&[("from", "here")]),
        };
        StreamLines { labels: owned(labels), lines: lines.iter().map(line).collect() }
    }

    #[tokio::test]
    async fn lines_from_non_http_inputs_have_the_same_limits_and_are_queryable() {
        let bed = Testbed::new(NOW, &[("limits.max_line_size", "8")]).await;
        let take = async |streams| bed.node.distributor.take("fake".into(), streams).await;
        let quoted = stream(&[("unit", "a \"b\" \\ c"), ("app", "x")], &[(-2, "one"), (-1, "two")]);
        take(vec![quoted, stream(&[("app", "y")], &[(-3, "zero")])]).await.unwrap();
        assert_eq!(bed.lines(r#"{app=~"x|y"} | from="here""#, NOW - 9, NOW).await, ["zero", "one", "two"]);
        assert_eq!(bed.lines(r#"{unit="a \"b\" \\ c", service_name="x"}"#, NOW - 9, NOW).await.len(), 2);

        let error =
            take(vec![stream(&[("app", "z")], &[(-2, "much too long"), (-1, "short")])]).await.unwrap_err();
        assert_eq!(error.code, ErrorCode::Partial(1), "{error}");
        assert_eq!(bed.lines(r#"{app="z"}"#, NOW - 9, NOW).await, ["short"], "the rest is kept");
        let other = bed.node.distributor.take("a/b".into(), Vec::new()).await;
        assert_eq!(other.unwrap_err().code, ErrorCode::Invalid);
    }

    #[tokio::test]
    async fn deleted_lines_can_be_pushed_again_with_their_first_key() {
        let bed = Testbed::new(NOW, &[]).await;
        let headers = [("Content-Type", "application/json"), ("Idempotency-Key", "same")];
        let body = format!(r#"{{"streams":[{{"stream":{{"a":"b"}},"values":[["{NOW}","one"]]}}]}}"#);
        let stored = async || bed.lines(r#"{a="b"}"#, NOW - 1, NOW + 1).await;
        bed.call_text("POST", "/loki/api/v1/push", &headers, &body).await;
        bed.flush().await;

        bed.node.deletes.create("fake", r#"{a="b"}"#, NOW - 1, NOW).await.unwrap();
        for days in 2..5 {
            bed.set_clock(NOW + days * 86_400_000_000_000);
            Box::pin(bed.node.compactor.expire()).await.unwrap();
            Box::pin(bed.node.compactor.erase(&bed.node.ingester)).await.unwrap();
        }
        assert_eq!(stored().await, [""; 0]);

        bed.call_text("POST", "/loki/api/v1/push", &headers, &body).await;
        assert_eq!(stored().await, ["one"]);
    }

    #[tokio::test]
    async fn a_repeated_push_with_an_idempotency_key_is_stored_once() {
        let bed = Testbed::new(NOW, &[("limits.max_line_size", "8")]).await;
        let headers = [("Content-Type", "application/json"), ("Idempotency-Key", "same")];
        for (line, expected) in
            [("one", 204), ("one", 204), ("another", 204), ("much too long", 400), ("much too long", 400)]
        {
            let body = format!(r#"{{"streams":[{{"stream":{{"a":"b"}},"values":[["{NOW}","{line}"]]}}]}}"#);
            let (status, text) = bed.call_text("POST", "/loki/api/v1/push", &headers, &body).await;
            assert_eq!(status.as_u16(), expected, "{text}");
        }
        let (_, head) = bed.node.ingester.heads().all().pop().unwrap();
        assert_eq!(head.size().open_bytes, "one\nanother\n".len() as u64);
        assert!(bed.node.metrics.text().contains("grapevine_retried_lines_total{protocol=\"loki\"} 1\n"));
    }
}
