//! The path of every decoded push: the pipeline, each tenant's limits, and the separation of equal events. It does no I/O.

use std::borrow::Cow;
use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use grapevine_base::config::limits::{Limits, RateStrategy};
use grapevine_base::policy::Policy;
use grapevine_base::policy::stream_filter::StreamFilter;
use grapevine_base::runtime::exec::lock;
use grapevine_ingest::pipeline::Pipeline;
use grapevine_ingest::pipeline::apply::{RejectedStreams, Report};
use grapevine_ingest::push::batch::origin::{Identity, Origin};
use grapevine_ingest::push::batch::{PushBatch, PushStream};
use grapevine_ingest::push::checks::admit::{
    admit, admit_streams, drop_excess, drop_expired, drop_forbidden, drop_labeled, drop_late, refund, size,
};
use grapevine_ingest::push::checks::fit::{chosen_streams_max, fit_entries, fit_streams};
use grapevine_ingest::push::checks::rejection::{Ignored, Reason};
use grapevine_ingest::push::checks::validate::{Outcome, validate};
use grapevine_ingest::push::error::{ErrorCode, PushError};
use grapevine_ingest::push::labeling::host::{replace_former_names, set_host, set_labels};
use grapevine_ingest::push::labeling::services::lacks_service;
use grapevine_ingest::push::labeling::stream_cache::NamedStream;
use grapevine_ingest::push::receipt::{Tracker, Verdict};
use grapevine_ingest::push::repeats::keyed::LineKeys;
use grapevine_ingest::push::repeats::merged::Fingerprints;
use grapevine_ingest::push::repeats::{self, Claims, arrivals};
use grapevine_ingest::push::request::Context;
use grapevine_ingest::tenant::AUDIT_LABEL;
use grapevine_pipeline::loss::Loss;
use grapevine_ruler::Labels;

use super::{Distributor, Rates};
use crate::metadata::rules::late::Spans;

/// The maximum number of errors about late entries or rate-limited streams in one response.
const IGNORED_SHOWN_MAX: usize = 10;

/// The name of Loki's protocol in metrics.
pub(super) const LOKI: &str = "loki";

/// What one tenant stores of a push.
pub(super) struct Part {
    pub(super) batch: PushBatch,
    pub(super) outcome: Outcome,
    /// Why entries were rejected.
    pub(super) errors: Vec<PushError>,
    pub(super) late: Spans,
    pub(super) claims: Claims,
    pub(super) keys: LineKeys,
    pub(super) fingerprints: Fingerprints,
}

impl Part {
    pub(super) fn memory(&self) -> usize {
        self.batch.memory() + self.keys.memory() + self.fingerprints.memory()
    }
}

/// For each way in which entries were fitted to the limits, a stream to name in the log.
pub(super) type AlteredStreams = BTreeMap<Loss, Arc<NamedStream>>;

/// A push after the pipeline and the limits of its tenants.
pub(super) struct Admitted {
    pub(super) parts: Vec<(String, Part)>,
    pub(super) protocol: &'static str,
    pub(super) error: Option<PushError>,
    pub(super) report: Report,
    pub(super) rejected_streams: RejectedStreams,
    pub(super) altered_streams: AlteredStreams,
    pub(super) verdicts: Vec<Verdict>,
    /// The losses that a listener reports itself, because it knows the senders.
    pub(super) losses: BTreeMap<Loss, u64>,
}

impl Distributor {
    /// Runs the pipeline, and applies each tenant's limits to its part. The sender's `policy` applies to the resulting
    /// streams of all tenants.
    pub(super) fn admit_push(
        &self,
        pipeline: Option<&Pipeline>,
        context: &Context<'_>,
        policy: Option<&Policy>,
        mut batch: PushBatch,
        mut tracker: Tracker,
    ) -> Result<Admitted, PushError> {
        let writable = &policy.map(|policy| policy.filter(context.tenant)).unwrap_or_default();
        let host = policy.and_then(|policy| policy.host.as_ref());
        let mut labels: Vec<(i64, Labels)> = Vec::new();
        if let Some((host, hosts)) = host.zip(self.hosts.as_ref()) {
            replace_former_names(&mut batch, host, context.naming(), &|name| {
                hosts.is_former_name(host, name)
            });
            let was_renamed = set_host(&mut batch, host, context.naming());
            labels = hosts.label_versions(host);
            set_labels(&mut batch, &labels, context.naming());
            hosts.admit(host, &batch, was_renamed)?;
        }

        let mut origin = std::mem::take(&mut *batch.origin);
        if matches!(origin.identity, Identity::Request(_)) {
            origin.attempt = rand::random();
        }

        let oldest_as_sent = pipeline.and_then(|_| {
            let oldest = |stream: &PushStream| {
                self.retention.oldest_kept(context.tenant, stream.labels(), context.now)
            };
            batch.streams().iter().map(|stream| oldest(stream).unwrap_or(i64::MIN)).max()
        });

        tracker.start(&batch);
        let mut rejected_streams = RejectedStreams::new();
        let (batches, mut report) = match (pipeline, batch) {
            (Some(pipeline), batch) => {
                pipeline.apply_with_streams(&batch, &mut origin, context, &mut rejected_streams)?
            }
            (None, batch) => (vec![(context.tenant.to_owned(), batch)], Report::default()),
        };
        origin.has_unproven_lines =
            batches.iter().any(|(_, batch)| repeats::has_unproven_lines(batch, &origin));

        let (mut parts, mut errors, mut rejected) = (Vec::new(), Vec::new(), 0);
        for (violation, entries) in &report.rejected {
            tracker.mark(&entries.ordinals, Verdict::Invalid);
            rejected += entries.ordinals.len();
            errors.push(PushError::invalid(format!(
                "{}; rejected lines: {}",
                violation.message(),
                entries.ordinals.len()
            )));
        }
        let is_whole_push = batches.len() == 1 && report.rejected.is_empty();
        for (tenant, mut batch) in batches {
            let oldest_as_sent = oldest_as_sent.filter(|_| tenant == context.tenant);
            let limits = with_room_for(&labels, self.limits.of(&tenant), &batch);
            let context = Context { tenant: &tenant, limits: &limits, ..*context };
            // A stage can take a label from the text of a line.
            if let Some(host) = host.filter(|_| pipeline.is_some()) {
                set_host(&mut batch, host, context.naming());
                set_labels(&mut batch, &labels, context.naming());
            }

            self.label_services(&context, &mut batch, &mut origin);

            let entries = batch.entry_count();
            tracker.start(&batch);
            let admitted = self
                .fit(&context, &labels, &mut batch, &mut origin)
                .and_then(|()| self.admit(&context, writable, batch, &origin, &mut tracker, oldest_as_sent));
            match admitted {
                Ok(mut part) => {
                    if !part.errors.is_empty() {
                        rejected += entries - part.batch.line_count();
                    }
                    errors.append(&mut part.errors);
                    self.hosts.iter().for_each(|hosts| hosts.record_lines(&tenant, &part.batch));
                    part.fingerprints = Fingerprints::of(&part.batch);
                    part.keys = arrivals::assign(&mut part.batch, &origin, &self.arrivals, context.now);
                    part.claims = Claims::separate(&mut part.batch, &origin);
                    parts.push((tenant, part));
                }
                Err(error) if is_whole_push => return Err(error),
                // The operator has chosen to drop this tenant's lines silently.
                Err(error) if error.code == ErrorCode::Blocked(200) => {}
                Err(error) => {
                    tracker.mark_rest(if error.code.is_retryable() {
                        Verdict::RateLimited
                    } else {
                        Verdict::Invalid
                    });
                    rejected += entries;
                    errors.push(error);
                }
            }
        }
        // A sender that gets a status for each entry also needs the reason for the invalid ones.
        let invalid = errors.iter().find(|error| origin.retries_entries && !error.code.is_retryable());
        if let Some(reason) = invalid.map(|error| error.message.clone()) {
            for error in errors.iter_mut().filter(|error| error.code.is_retryable()) {
                error.message = format!("{reason}\n{}", error.message);
            }
        }
        let error = match combine(errors) {
            Some(error) if error.code.is_retryable() && origin.duplicates_on_retry() => {
                parts.iter().for_each(|(tenant, part)| self.refund(tenant, part));
                return Err(error);
            }
            Some(error)
                if !error.code.is_retryable() && parts.iter().any(|(_, part)| !part.batch.is_empty()) =>
            {
                Some(PushError { code: ErrorCode::Partial(rejected as u64), ..error })
            }
            error => error,
        };
        if !origin.has_messages {
            report.losses.append(&mut origin.losses);
        }
        let protocol = origin.protocol.unwrap_or(LOKI);
        Ok(Admitted {
            parts,
            protocol,
            error,
            report,
            rejected_streams,
            altered_streams: origin.altered_streams,
            verdicts: tracker.finish(),
            losses: origin.losses,
        })
    }

    /// Gives the lines of a batch their service as a label.
    fn label_services(&self, context: &Context<'_>, batch: &mut PushBatch, origin: &mut Origin) {
        // Release 0.7.0 would apply selectors to the new names without regard to the former ones.
        if context.naming().service_name_sources.is_empty()
            || !batch.streams().iter().any(lacks_service)
            || self.replication.as_ref().is_some_and(|replication| replication.has_earlier_release())
        {
            return;
        }

        // More streams must not bring a tenant to its limit.
        let most = Some(context.limits.max_global_streams_per_user / 2)
            .filter(|most| *most > 0)
            .unwrap_or(usize::MAX);
        let active = self.ingester.heads().active_near(batch, context.tenant, most);
        self.services.apply(batch, origin, context, active.is_none_or(|active| active.len() < most));
    }

    /// Redacts secrets, and fits a batch to its tenant's limits. `host_labels` are those that the node has added.
    fn fit(
        &self,
        context: &Context<'_>,
        host_labels: &[(i64, Labels)],
        batch: &mut PushBatch,
        origin: &mut Origin,
    ) -> Result<(), PushError> {
        let Context { tenant, limits, .. } = *context;
        // This precedes fitting, which could cut a secret.
        self.redact(tenant, batch, origin)?;

        if let Some(active) =
            self.ingester.heads().active_near(batch, tenant, chosen_streams_max(origin, limits))
        {
            fit_streams(batch, origin, context, active)?;
        }

        let pinned = LazyCell::new(|| self.pinned_labels(tenant));
        fit_entries(batch, origin, context, &|name| {
            pinned.contains(name) || host_labels.iter().any(|(_, labels)| labels.contains_key(name))
        })
    }

    /// Applies one tenant's limits, and counts what they reject. `oldest_as_sent` is the time from
    /// which retention would keep all lines if the pipeline had not changed their labels.
    pub(super) fn admit(
        &self,
        context: &Context<'_>,
        writable: &StreamFilter,
        mut batch: PushBatch,
        origin: &Origin,
        tracker: &mut Tracker,
        oldest_as_sent: Option<i64>,
    ) -> Result<Part, PushError> {
        let (Context { tenant, limits, now, .. }, heads) = (*context, self.ingester.heads());
        let discard_all = |reason: Reason, batch: &PushBatch| {
            self.discard(tenant, reason.as_str(), size(batch), batch.streams().iter().map(PushStream::named));
        };
        tracker.start(&batch);
        let mut outcome = validate(&mut batch, tenant, limits, now).inspect_err(|error| {
            if matches!(error.code, ErrorCode::Blocked(_)) {
                discard_all(Reason::BlockedIngestion, &batch);
            }
        })?;
        if self.reserves_audit_label() {
            drop_labeled(&mut batch, &mut outcome, AUDIT_LABEL);
        }
        drop_forbidden(&mut batch, &mut outcome, writable).inspect_err(|_| self.count(tenant, &outcome))?;
        tracker.mark_removed(&batch, Verdict::Invalid);
        let mut errors = Vec::from_iter(outcome.complaints.error());

        let mut left = (outcome.lines, outcome.line_bytes);
        let mut reject = |ignored: &[Ignored], reason: Reason, batch: &PushBatch| {
            let error = ignored_error(ignored)?;
            let before = std::mem::replace(&mut left, size(batch));
            let streams = ignored.iter().map(|ignored| &*ignored.stream);
            self.discard(tenant, reason.as_str(), (before.0 - left.0, before.1 - left.1), streams);
            Some(error)
        };
        let mut late = drop_late(&mut batch, tenant, limits, |stream| heads.newest(tenant, stream));
        let oldest = |stream: &PushStream| self.retention.oldest_kept(tenant, stream.labels(), now);
        let has_retention = self.retention.is_limited(tenant);
        if has_retention {
            late.extend(drop_expired(&mut batch, tenant, |stream| {
                Some(oldest(stream)?.min(oldest_as_sent.unwrap_or(i64::MAX)))
            }));
        }
        errors.extend(reject(&late, Reason::TooFarBehind, &batch));
        tracker.mark_removed(&batch, Verdict::TooLate);

        // These lines have expired as the operator wants. A sender that got an error would doubt the times of its other lines.
        if has_retention && oldest_as_sent.is_some() {
            let expired = drop_expired(&mut batch, tenant, oldest);
            reject(&expired, Reason::TooFarBehind, &batch);
            tracker.start(&batch);
        }

        let limit = Some(limits.max_global_streams_per_user).filter(|limit| *limit > 0).unwrap_or(usize::MAX);
        // A push that a retry would duplicate is rejected as a whole, before it is charged.
        if origin.duplicates_on_retry()
            && let Some(active) = heads.active_near(&batch, tenant, limit)
        {
            let whole = size(&batch);
            if let Some(error) = drop_excess(&mut batch, &mut outcome, tenant, active, limit) {
                let streams = outcome.complaints.streams(Reason::StreamLimit);
                self.discard(tenant, Reason::StreamLimit.as_str(), whole, streams);
                return Err(error);
            }
        }
        let mut rates = lock(&self.rates);
        admit(&outcome, &mut rates.tenants, tenant, limits, self.nodes_sharing_rate(limits), now)
            .inspect_err(|_| discard_all(Reason::RateLimited, &batch))?;
        let too_fast = admit_streams(&mut batch, &mut rates.streams, tenant, limits, now);
        drop(rates);
        errors.extend(reject(&too_fast, Reason::PerStreamRateLimit, &batch));
        tracker.mark_removed(&batch, Verdict::RateLimited);
        if let Some(active) = heads.active_near(&batch, tenant, limit) {
            errors.extend(drop_excess(&mut batch, &mut outcome, tenant, active, limit));
            tracker.mark_removed(&batch, Verdict::TooManyStreams);
        }

        let late = self.late.get().map(|late| late.find(tenant, &batch, now)).unwrap_or_default();
        Ok(Part {
            claims: Claims::default(),
            keys: LineKeys::default(),
            fingerprints: Fingerprints::default(),
            batch,
            outcome,
            errors,
            late,
        })
    }

    /// Returns what a part was charged. Otherwise two limits could take turns rejecting its retries forever.
    pub(super) fn refund(&self, tenant: &str, part: &Part) {
        let Rates { tenants, streams } = &mut *lock(&self.rates);
        refund(&part.batch, &part.outcome, tenant, tenants, streams);
    }

    /// The number of nodes that share a tenant's rate limit.
    fn nodes_sharing_rate(&self, limits: &Limits) -> usize {
        match (limits.ingestion_rate_strategy, &self.replication) {
            (RateStrategy::Global, Some(replication)) => replication.living(),
            _ => 1,
        }
    }
}

/// The labels that the node adds to a host's lines must not get those rejected.
fn with_room_for<'a>(added: &[(i64, Labels)], limits: &'a Limits, batch: &PushBatch) -> Cow<'a, Limits> {
    let mut limits = Cow::Borrowed(limits);
    let count = added.iter().map(|(_, labels)| labels.len()).max().unwrap_or(0);
    let limit = limits.max_label_names_per_series;

    if count > 0 && batch.streams().iter().any(|stream| stream.labels().len() > limit) {
        limits.to_mut().max_label_names_per_series = limit.saturating_add(count);
    }
    limits
}

/// The error of a whole push. The sender must retry if any entry needs it. Otherwise it gets every reason.
fn combine(errors: Vec<PushError>) -> Option<PushError> {
    if let Some(retryable) = errors.iter().find(|error| error.code.is_retryable()) {
        return Some(retryable.clone());
    }

    errors.into_iter().reduce(|all, next| PushError::new(all.code, format!("{all}\n{next}")))
}

fn ignored_error(ignored: &[Ignored]) -> Option<PushError> {
    let code = ignored.first()?.error().code;
    let texts: Vec<String> = ignored.iter().take(IGNORED_SHOWN_MAX).map(ToString::to_string).collect();
    Some(PushError::new(code, texts.join("\n")))
}
