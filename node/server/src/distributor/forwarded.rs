//! Stores the lines that a site forwards, unchanged.
//!
//! The site has already accepted them, so the ingest pipeline and the limits on their age do not apply. Size limits and
//! retention reject single lines. All other limits fail the whole batch, which the site sends again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use grapevine_base::config::limits::Limits;
use grapevine_base::config::limits::generic_fields::GenericFields;
use grapevine_base::config::units::Period;
use grapevine_base::runtime::exec::{Lane, lock};
use grapevine_ingest::push::batch::{PushBatch, PushStream};
use grapevine_ingest::push::checks::admit::{admit, admit_streams, drop_expired, drop_labeled};
use grapevine_ingest::push::checks::validate::{Outcome, validate};
use grapevine_ingest::push::error::PushError;
use grapevine_ingest::push::formats::lines::{self, StreamLines};
use grapevine_ingest::push::labeling::stream_cache::Naming;
use grapevine_ingest::tenant::AUDIT_LABEL;
use grapevine_storage::index::Day;

use super::Distributor;

/// The reason for lines that retention would delete at once.
pub(crate) const BEYOND_RETENTION: &str = "beyond_retention";

/// The labels that a hub adds to a stream: the site's name and the mark of a copy.
const ADDED_LABELS: usize = 2;

impl Distributor {
    /// Makes forwarded lines durable. Returns the number of lines that were rejected permanently, by reason.
    ///
    /// # Errors
    /// The lines may not have been stored, and must be sent again.
    pub(crate) async fn store_forwarded(
        self: &Arc<Self>,
        tenant: &str,
        streams: Vec<StreamLines>,
    ) -> Result<BTreeMap<&'static str, u64>, PushError> {
        self.check_writable()?;
        let (this, name, now) = (self.clone(), tenant.to_owned(), self.env.clock.now());
        let (batch, outcome) =
            self.env.exec.run(Lane::Decode, move || this.admit_forwarded(&name, &streams, now)).await?;
        let expired = outcome.lines - batch.entry_count() as u64;
        if !batch.is_empty() {
            let late = self.late.get().map(|late| (late, late.find(tenant, &batch, now)));
            let _room = self.in_flight.enter(&self.in_flight.decoded, batch.memory()).await;
            self.forward(tenant, batch).await?;
            if let Some((late, spans)) = late {
                late.note(tenant, spans);
            }
        }
        self.count(tenant, &outcome);
        let invalid =
            outcome.discarded.iter().map(|(reason, discarded)| (reason.as_str(), discarded.entries));
        Ok(invalid.chain((expired > 0).then_some((BEYOND_RETENTION, expired))).collect())
    }

    /// Whether retention has passed for all of a tenant's streams on a day.
    pub(crate) fn is_day_expired(&self, tenant: &str, day: Day) -> bool {
        self.retention.is_day_expired(tenant, day, self.env.clock.now())
    }

    fn admit_forwarded(
        &self,
        tenant: &str,
        streams: &[StreamLines],
        now: i64,
    ) -> Result<(PushBatch, Outcome), PushError> {
        let mut batch = lines::batch(streams, Naming { tenant, service_name_sources: &[] }, &self.cache)?;
        let limits = for_forwarded(self.limits.of(tenant), batch.text_len() as u64);
        let mut outcome = validate(&mut batch, tenant, &limits, now)?;
        for reserved in [AUDIT_LABEL, grapevine_ruler::recorded::LABEL] {
            drop_labeled(&mut batch, &mut outcome, reserved);
        }
        drop_expired(&mut batch, tenant, |stream: &PushStream| {
            self.retention.oldest_kept(tenant, stream.labels(), now)
        });
        if limits.max_global_streams_per_user > 0 {
            self.ingester.heads().admit_streams(&batch, tenant, limits.max_global_streams_per_user)?;
        }
        let mut rates = lock(&self.rates);
        admit(&outcome, &mut rates.tenants, tenant, &limits, self.nodes_sharing_rate(&limits), now)?;
        match admit_streams(&mut batch, &mut rates.streams, tenant, &limits, now).first() {
            Some(limited) => Err(limited.error()),
            None => Ok((batch, outcome)),
        }
    }
}

/// A tenant's limits, without those that would alter a forwarded line or that are the site's concern. The burst sizes
/// are raised to the size of the batch, which could otherwise never pass.
fn for_forwarded(limits: &Limits, batch_bytes: u64) -> Limits {
    let mut limits = limits.clone();
    limits.reject_old_samples = false;
    limits.creation_grace_period = Period(Duration::MAX);
    limits.max_line_size_truncate = false;
    limits.increment_duplicate_timestamp = false;
    limits.allow_structured_metadata = true;
    limits.discover_generic_fields = GenericFields::default();
    limits.enforced_labels.clear();
    limits.max_label_names_per_series = limits.max_label_names_per_series.saturating_add(ADDED_LABELS);
    limits.ingestion_burst_size_mb =
        limits.ingestion_burst_size_mb.max(batch_bytes as f64 / f64::from(1 << 20));
    limits.per_stream_rate_limit_burst.0 = limits.per_stream_rate_limit_burst.0.max(batch_bytes);
    limits
}
