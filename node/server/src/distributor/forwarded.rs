//! Stores the lines that a site forwards, unchanged except for secrets that the site has not redacted.
//!
//! The site has already accepted them, so the ingest pipeline and the limits on their age do not apply. Neither do soft
//! limits, because a changed line would not be recognized as the site's copy. Other size limits and retention reject single
//! lines. All other limits fail the whole batch, which the site sends again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use grapevine_base::config::limits::Limits;
use grapevine_base::config::limits::generic_fields::GenericFields;
use grapevine_base::config::units::Period;
use grapevine_base::policy::stream_filter::StreamFilter;
use grapevine_base::runtime::exec::Lane;
use grapevine_ingest::push::batch::origin::Origin;
use grapevine_ingest::push::checks::admit::drop_labeled;
use grapevine_ingest::push::error::PushError;
use grapevine_ingest::push::formats::lines::{self, StreamLines};
use grapevine_ingest::push::labeling::stream_cache::Naming;
use grapevine_ingest::push::receipt::Tracker;
use grapevine_ingest::push::request::Context;
use grapevine_ingest::tenant::AUDIT_LABEL;
use grapevine_storage::index::Day;

use super::Distributor;
use super::admission::Part;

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
        let part =
            self.env.exec.run(Lane::Decode, move || this.admit_forwarded(&name, &streams, now)).await?;
        let expired = part.outcome.lines - part.batch.entry_count() as u64;
        let invalid =
            part.outcome.discarded.iter().map(|(reason, discarded)| (reason.as_str(), discarded.entries));
        let rejected = invalid.chain((expired > 0).then_some((BEYOND_RETENTION, expired))).collect();
        let _room = self.in_flight.decoded.enter(part.batch.memory()).await;
        self.store_part(tenant.to_owned(), "hub", part).await?;
        Ok(rejected)
    }

    /// Whether retention has passed for all of a tenant's streams on a day.
    pub(crate) fn is_day_expired(&self, tenant: &str, day: Day) -> bool {
        self.retention.is_day_expired(tenant, day, self.env.clock.now())
    }

    fn admit_forwarded(&self, tenant: &str, streams: &[StreamLines], now: i64) -> Result<Part, PushError> {
        let mut batch = lines::batch(streams, Naming { tenant, service_name_sources: &[] }, &self.cache)?;
        self.redact(tenant, &mut batch, &mut Origin::default())?;

        let context =
            Context { tenant, limits: &for_forwarded(self.limits.of(tenant)), cache: &self.cache, now };
        let mut part = self.admit(
            &context,
            &StreamFilter::default(),
            batch,
            &Origin::default(),
            &mut Tracker::off(),
            None,
        )?;
        if let Some(error) = part.errors.iter().find(|error| error.code.is_retryable()) {
            self.refund(tenant, &part);
            return Err(error.clone());
        }
        for reserved in [AUDIT_LABEL, grapevine_ruler::recorded::LABEL] {
            drop_labeled(&mut part.batch, &mut part.outcome, reserved);
        }
        Ok(part)
    }
}

/// A tenant's limits, without those that would alter a forwarded line or that are the site's concern.
fn for_forwarded(limits: &Limits) -> Limits {
    let mut limits = limits.clone();
    limits.reject_old_samples = false;
    limits.creation_grace_period = Period(Duration::MAX);
    limits.max_line_size_truncate = false;
    limits.increment_duplicate_timestamp = false;
    limits.allow_structured_metadata = true;
    limits.discover_generic_fields = GenericFields::default();
    limits.enforced_labels.clear();
    limits.max_label_names_per_series = limits.max_label_names_per_series.saturating_add(ADDED_LABELS);
    limits.max_out_of_order_age = Period(Duration::ZERO);
    limits
}
