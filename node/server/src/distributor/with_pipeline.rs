//! The write path of a node with an ingest pipeline, which can divide a push among several tenants.

use std::sync::Arc;

use futures_util::future::join_all;
use grapevine_agent::labels::to_name_part;
use grapevine_base::policy::stream_filter::StreamFilter;
use grapevine_base::runtime::exec::Lane;
use grapevine_base::telemetry::metrics::{LossLabel, PipelineDrop};
use grapevine_ingest::pipeline::Pipeline;
use grapevine_ingest::pipeline::apply::Report;
use grapevine_ingest::push::batch::PushBatch;
use grapevine_ingest::push::body::size_limit;
use grapevine_ingest::push::error::{ErrorCode, PushError};
use grapevine_ingest::push::receipt::{Receipt, Tracker, Verdict};
use grapevine_ingest::push::request::Context;

use super::{Decoded, Distributor, partial_push_error};

/// A push after the pipeline and the limits of its tenants.
#[derive(Default)]
struct Admitted {
    parts: Vec<(String, Decoded)>,
    /// Why some entries were rejected.
    errors: Vec<PushError>,
    /// The number of rejected entries.
    rejected: u64,
    report: Report,
    verdicts: Vec<Verdict>,
}

impl Distributor {
    /// Like `enter`, with the pipeline between decoding and admission.
    pub(super) async fn enter_pipeline<T: Send + 'static>(
        self: &Arc<Self>,
        pipeline: Arc<Pipeline>,
        tenant: String,
        writable: StreamFilter,
        tracker: Tracker,
        decode: impl FnOnce(&Context<'_>) -> Result<(PushBatch, T), PushError> + Send + 'static,
    ) -> Result<Receipt<T>, PushError> {
        let (this, owner) = (self.clone(), tenant.clone());
        let decode = move || {
            size_limit::within(this.push_bytes_max(), || {
                let (limits, now) = (this.limits.of(&owner), this.env.clock.now());
                let context = Context { tenant: &owner, limits, cache: &this.cache, now };
                let (batch, decoded) = decode(&context)?;
                Ok::<_, PushError>((
                    this.admit_parts(&pipeline, &context, &writable, batch, tracker)?,
                    decoded,
                ))
            })
        };
        let turn = self.decoding.acquire().await;
        let (Admitted { parts, errors, rejected, report, verdicts }, decoded) =
            self.env.exec.run(Lane::Decode, decode).await?;
        let stores_some = parts.iter().any(|(_, part)| !part.batch.is_empty());
        let memory = parts.iter().map(|(_, part)| part.batch.memory()).sum();
        let _room = self.in_flight.enter(&self.in_flight.decoded, memory).await;
        drop(turn);
        let stored = join_all(parts.into_iter().map(|(tenant, part)| self.store_part(tenant, part))).await;
        stored.into_iter().collect::<Result<(), PushError>>()?;
        self.count_report(&tenant, &report);
        // The sender must retry if any tenant needs it. Lines that are stored twice are deduplicated.
        let error = errors.into_iter().min_by_key(|error| !error.code.is_retryable()).map(|error| {
            match stores_some && !error.code.is_retryable() {
                true => PushError { code: ErrorCode::Partial(rejected), ..error },
                false => error,
            }
        });
        Ok(Receipt { decoded, verdicts, error })
    }

    /// Runs the pipeline, and applies each tenant's limits to its part. `writable` applies to the resulting streams of
    /// all tenants.
    fn admit_parts(
        &self,
        pipeline: &Pipeline,
        context: &Context<'_>,
        writable: &StreamFilter,
        batch: PushBatch,
        mut tracker: Tracker,
    ) -> Result<Admitted, PushError> {
        tracker.start(&batch);
        let (batches, report) = pipeline.apply(&batch, context)?;
        drop(batch);
        let mut admitted = Admitted::default();
        for (violation, rejected) in &report.rejected {
            let count = rejected.ordinals.len() as u64;
            tracker.mark(&rejected.ordinals, Verdict::Invalid);
            admitted.rejected += count;
            admitted
                .errors
                .push(PushError::invalid(format!("{}; rejected lines: {count}", violation.message())));
        }
        let is_whole_push = batches.len() == 1 && report.rejected.is_empty();
        for (tenant, batch) in batches {
            let context = Context { tenant: &tenant, limits: self.limits.of(&tenant), ..*context };
            let entries = batch.entry_count() as u64;
            match self.admit(&context, writable, batch, &mut tracker) {
                Ok(part) => {
                    admitted.rejected += entries - part.batch.entry_count() as u64;
                    admitted.errors.extend(partial_push_error(&part.outcome, &part.ignored));
                    admitted.parts.push((tenant, part));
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
                    admitted.rejected += entries;
                    admitted.errors.push(error);
                }
            }
        }
        Ok(Admitted { report, verdicts: tracker.finish(), ..admitted })
    }

    async fn store_part(&self, tenant: String, part: Decoded) -> Result<(), PushError> {
        if !part.batch.is_empty() {
            self.forward(&tenant, part.batch).await?;
            if let Some(known) = self.late.get() {
                known.note(&tenant, part.late);
            }
        }
        self.count(&tenant, &part.outcome);
        Ok(())
    }

    fn count_report(&self, tenant: &str, report: &Report) {
        for (dropped, lines) in &report.dropped {
            let label = PipelineDrop { reason: to_name_part(&dropped.reason), tenant: tenant.to_owned() };
            self.metrics.pipeline_dropped_lines.get_or_create(&label).inc_by(*lines);
        }
        for (violation, rejected) in &report.rejected {
            self.discard(tenant, violation.reason(), rejected.ordinals.len() as u64, rejected.bytes);
        }
        for (loss, lines) in &report.losses {
            let label = LossLabel { effect: loss.effect.name(), reason: loss.reason };
            self.metrics.input_losses.get_or_create(&label).inc_by(*lines);
            self.warnings.warn(loss, &format!("the ingest pipeline, for tenant {tenant}"), *lines, &"");
        }
    }
}
