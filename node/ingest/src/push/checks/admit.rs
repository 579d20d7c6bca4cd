//! Admission checks for a valid push: the tenant and stream rate limits, the out-of-order limit and retention. Rejected entries
//! are reported to the client.

use std::collections::BTreeSet;
use std::sync::Arc;

use grapevine_base::config::limits::Limits;
use grapevine_base::policy::stream_filter::StreamFilter;
use grapevine_storage::stream::StreamId;

use super::rate_limit::{Rate, RateLimiter};
use super::rejection::{self, COMPLAINTS_MAX, Ignored, LateFault, Reason};
use super::validate::Outcome;
use crate::push::batch::{PushBatch, PushStream};
use crate::push::error::{ErrorCode, PushError};
use crate::push::labeling::stream_cache::NamedStream;

/// Charges a validated push to the tenant's rate limit, either completely or not at all. The rate is divided among
/// `members` nodes, as it is among Loki's distributors.
///
/// # Errors
/// 429 if the rate limit is exceeded.
pub fn admit(
    outcome: &Outcome,
    limiter: &mut RateLimiter<String>,
    tenant: &str,
    limits: &Limits,
    members: usize,
    now: i64,
) -> Result<(), PushError> {
    const MIB: f64 = 1_048_576.0;
    if limits.ingestion_rate_mb == 0.0 {
        return Ok(());
    }
    let per_second = limits.ingestion_rate_mb * MIB / members.max(1) as f64;
    let rate = Rate { per_second, burst: limits.ingestion_burst_size_mb * MIB };
    if limiter.allow(now, &tenant.to_owned(), rate, outcome.line_bytes) {
        return Ok(());
    }
    Err(rejection::rate_limited(tenant, per_second as u64, outcome.lines, outcome.line_bytes))
}

/// Removes whole streams that exceed their rate limit from the batch, and returns a rejection for each.
pub fn admit_streams(
    batch: &mut PushBatch,
    limiter: &mut RateLimiter<StreamId>,
    tenant: &str,
    limits: &Limits,
    now: i64,
) -> Vec<Ignored> {
    let rate = Rate {
        per_second: limits.per_stream_rate_limit.0 as f64,
        burst: limits.per_stream_rate_limit_burst.0 as f64,
    };
    let mut ignored = Vec::new();
    if limits.per_stream_rate_limit.0 == 0 {
        return ignored;
    }
    let streams = std::mem::take(&mut batch.streams);
    batch.streams = streams
        .into_iter()
        .filter(|stream| {
            let entries = &batch.entries[stream.entries.clone()];
            let bytes = entries.iter().map(|entry| entry.line.len() as u64).sum();
            let allowed = limiter.allow(now, &stream.id(), rate, bytes);
            if !allowed {
                let fault = LateFault::StreamRate { limit: limits.per_stream_rate_limit.0, bytes };
                let entries = entries.iter().map(|entry| (entry.timestamp, fault.clone()));
                ignored.push(ignored_of(tenant, &stream.named, entries, stream.len()));
            }
            allowed
        })
        .collect();
    batch.replayable = batch.replayable.take().filter(|_| ignored.is_empty());
    ignored
}

/// Returns what an admitted batch was charged, because it is not stored.
pub fn refund(
    batch: &PushBatch,
    outcome: &Outcome,
    tenant: &str,
    tenants: &mut RateLimiter<String>,
    streams: &mut RateLimiter<StreamId>,
) {
    tenants.refund(&tenant.to_owned(), outcome.line_bytes);
    batch.streams.iter().for_each(|stream| streams.refund(&stream.id(), line_bytes(batch, stream)));
}

pub(crate) fn line_bytes(batch: &PushBatch, stream: &PushStream) -> u64 {
    batch.entries[stream.entries.clone()].iter().map(|entry| entry.line.len() as u64).sum()
}

/// The number of entries in a batch, and the size of their lines.
pub fn size(batch: &PushBatch) -> (u64, u64) {
    (batch.entry_count() as u64, batch.streams.iter().map(|stream| line_bytes(batch, stream)).sum())
}

/// Removes the streams that would exceed the tenant's stream limit, and returns the error for the first.
pub fn drop_excess(
    batch: &mut PushBatch,
    outcome: &mut Outcome,
    tenant: &str,
    mut active: BTreeSet<StreamId>,
    limit: usize,
) -> Option<PushError> {
    let is_excess = |stream: &PushStream| {
        !(active.contains(&stream.id()) || active.len() < limit && active.insert(stream.id()))
    };
    drop_streams(batch, outcome, Reason::StreamLimit, is_excess)
        .first()
        .map(|stream| rejection::stream_limit(tenant, stream.named()))
}

/// Removes the streams that have a reserved label from the batch, and reports them as invalid.
pub fn drop_labeled(batch: &mut PushBatch, outcome: &mut Outcome, label: &'static str) {
    if !drop_streams(batch, outcome, Reason::InvalidLabels, |stream| stream.labels().get(label).is_some())
        .is_empty()
    {
        outcome.complaints.add_streams(format!("streams must not contain the reserved label {label}"));
    }
}

/// Removes the streams that the sender may not write from the batch, and reports them as invalid.
///
/// # Errors
/// The sender may write none of the streams.
pub fn drop_forbidden(
    batch: &mut PushBatch,
    outcome: &mut Outcome,
    writable: &StreamFilter,
) -> Result<(), PushError> {
    let forbidden = drop_streams(batch, outcome, Reason::InvalidLabels, |stream| {
        !writable.allows_writing(stream.labels())
    });
    let Some(first) = forbidden.first() else { return Ok(()) };
    let text = format!(
        "you may write only streams that match {writable}; rejected streams: {}, such as {}",
        forbidden.len(),
        first.labels()
    );
    if batch.is_empty() {
        return Err(PushError::new(ErrorCode::Blocked(403), text));
    }
    outcome.complaints.add_streams(text);
    Ok(())
}

/// Removes streams from the batch, counts their entries as discarded, and returns the streams.
fn drop_streams(
    batch: &mut PushBatch,
    outcome: &mut Outcome,
    reason: Reason,
    mut is_dropped: impl FnMut(&PushStream) -> bool,
) -> Vec<PushStream> {
    let dropped: Vec<PushStream> = batch.streams.extract_if(.., |stream| is_dropped(stream)).collect();
    if dropped.is_empty() {
        return dropped;
    }

    for stream in &dropped {
        outcome.complaints.note_stream(reason, &stream.named);
    }

    let discarded = outcome.discarded.entry(reason).or_default();
    for entry in dropped.iter().flat_map(|stream| &batch.entries[stream.entries.clone()]) {
        let bytes = entry.line.len() as u64;
        (discarded.entries, discarded.bytes) = (discarded.entries + 1, discarded.bytes + bytes);
        (outcome.lines, outcome.line_bytes) = (outcome.lines - 1, outcome.line_bytes - bytes);
    }
    batch.replayable = None;
    // This closes the gaps that the streams left among the entries.
    remove_entries(batch, "", |_| |_: i64| None);
    dropped
}

/// Removes entries that are too far behind the newest entry of their stream (`max_out_of_order_age`). `newest` returns
/// the newest stored timestamp. As in Loki, earlier entries of the same push also count.
pub fn drop_late(
    batch: &mut PushBatch,
    tenant: &str,
    limits: &Limits,
    newest: impl Fn(StreamId) -> Option<i64>,
) -> Vec<Ignored> {
    if limits.max_out_of_order_age.is_zero() {
        return Vec::new();
    }
    let age = limits.max_out_of_order_age.nanos();
    remove_entries(batch, tenant, |stream| {
        let mut highest = newest(stream.id());
        move |timestamp| {
            let oldest = highest.map_or(i64::MIN, |time| time.saturating_sub(age));
            let late = timestamp < oldest;
            if !late {
                highest = highest.max(Some(timestamp));
            }
            late.then_some(oldest)
        }
    })
}

/// Removes entries that are older than `oldest` returns for their stream, because retention would delete them
/// immediately. Returns one rejection per stream.
pub fn drop_expired(
    batch: &mut PushBatch,
    tenant: &str,
    oldest: impl Fn(&PushStream) -> Option<i64>,
) -> Vec<Ignored> {
    remove_entries(batch, tenant, |stream| {
        let oldest = oldest(stream).unwrap_or(i64::MIN);
        move |timestamp| (timestamp < oldest).then_some(oldest)
    })
}

/// Applies each stream's rule to its entries in order. An entry is removed if the rule returns a time, which is the
/// oldest allowed timestamp.
fn remove_entries<R: FnMut(i64) -> Option<i64>>(
    batch: &mut PushBatch,
    tenant: &str,
    rule_of: impl Fn(&PushStream) -> R,
) -> Vec<Ignored> {
    let mut ignored = Vec::new();
    let mut kept = 0;
    for stream in &mut batch.streams {
        let (start, total) = (kept, stream.len());
        let mut rule = rule_of(stream);
        let mut late = Vec::new();
        for at in stream.entries.clone() {
            let entry = batch.entries[at];
            let timestamp = entry.timestamp;
            if let Some(oldest) = rule(timestamp) {
                late.push((timestamp, LateFault::TooFarBehind { timestamp, oldest }));
            } else {
                batch.entries[kept] = entry;
                kept += 1;
            }
        }
        stream.entries = start..kept;
        if !late.is_empty() {
            ignored.push(ignored_of(tenant, &stream.named, late.into_iter(), total));
        }
    }
    batch.entries.truncate(kept);
    batch.streams.retain(|stream| !stream.is_empty());
    batch.replayable = batch.replayable.take().filter(|_| ignored.is_empty());
    ignored
}

fn ignored_of(
    tenant: &str,
    stream: &Arc<NamedStream>,
    entries: impl ExactSizeIterator<Item = (i64, LateFault)>,
    total: usize,
) -> Ignored {
    let ignored = entries.len() as u64;
    let entries = entries.take(COMPLAINTS_MAX).collect();
    Ignored { tenant: tenant.into(), stream: stream.clone(), entries, ignored, total: total as u64 }
}

#[cfg(test)]
mod tests {
    use grapevine_base::config::limits::Limits;
    use grapevine_base::config::units::{ByteSize, Period};

    use super::{admit, admit_streams, drop_late};
    use crate::push::checks::rate_limit::RateLimiter;
    use crate::push::checks::validate::Outcome;
    use crate::push::testing::{NOW, SECOND, batch, entries, left};

    #[test]
    fn the_tenant_rate_limit_applies_to_whole_pushes_and_is_shared_by_nodes() {
        let limits = Limits { ingestion_rate_mb: 2.0, ingestion_burst_size_mb: 1.0, ..Limits::default() };
        let outcome = Outcome { lines: 3, line_bytes: 1 << 20, ..Outcome::default() };
        let mut limiter = RateLimiter::default();
        admit(&outcome, &mut limiter, "t", &limits, 4, NOW).unwrap();
        let error = admit(&outcome, &mut limiter, "t", &limits, 4, NOW + SECOND).unwrap_err();
        assert_eq!(error.code.status(), 429);
        assert_eq!(
            error.message,
            "ingestion rate limit exceeded for user t (limit: 524288 bytes/sec) while attempting to ingest \
             '3' lines totaling '1048576' bytes, reduce log volume or contact your Loki administrator to \
             see if the limit can be increased"
        );
        admit(&outcome, &mut limiter, "t", &limits, 4, NOW + 2 * SECOND).unwrap();
    }

    #[test]
    fn a_rate_of_zero_is_unlimited() {
        let limits =
            Limits { ingestion_rate_mb: 0.0, per_stream_rate_limit: ByteSize(0), ..Limits::default() };
        let outcome = Outcome { line_bytes: 1 << 40, ..Outcome::default() };
        admit(&outcome, &mut RateLimiter::default(), "t", &limits, 1, NOW).unwrap();
        let limits = Limits { per_stream_rate_limit_burst: ByteSize(0), ..limits };
        assert!(
            admit_streams(&mut entries(&[(0, "a")]), &mut RateLimiter::default(), "t", &limits, NOW)
                .is_empty()
        );
    }

    #[test]
    fn a_stream_above_its_rate_limit_is_dropped_entirely() {
        let mut batch = batch(&format!(
            r#"{{"stream":{{"a":"1"}},"values":[["{NOW}","12345"],["{NOW}","6"]]}},{{"stream":{{"a":"2"}},"values":[["{NOW}","x"]]}}"#
        ));
        let limits = Limits { per_stream_rate_limit_burst: ByteSize(5), ..Limits::default() };
        let mut limiter = RateLimiter::default();
        assert!(admit_streams(&mut batch, &mut limiter, "t", &limits, NOW).is_empty());
        let ignored = admit_streams(&mut batch, &mut limiter, "t", &limits, NOW);
        assert_eq!(left(&batch), [(0, "x".to_owned())]);
        assert_eq!((ignored.len(), ignored[0].ignored, ignored[0].total), (1, 2, 2));
        assert_eq!(ignored[0].error().code.status(), 429);
    }

    #[test]
    fn entries_too_far_behind_are_dropped_only_if_configured() {
        let all = [
            (0, "a"),
            (-3600 * SECOND, "b"),
            (-3601 * SECOND, "c"),
            (10 * SECOND, "d"),
            (-3591 * SECOND, "e"),
        ];
        let mut batch = entries(&all);
        assert!(drop_late(&mut batch, "t", &Limits::default(), |_| Some(NOW)).is_empty());
        let limits = Limits { max_out_of_order_age: Period::hours(1), ..Limits::default() };
        let ignored = drop_late(&mut batch, "t", &limits, |_| None);
        let lines: Vec<_> = left(&batch).into_iter().map(|(_, line)| line).collect();
        assert_eq!(lines, ["a", "b", "d"]);
        assert_eq!((ignored[0].ignored, ignored[0].total), (2, 5));
        let ignored = drop_late(&mut batch, "t", &limits, |_| Some(i64::MAX));
        assert_eq!((ignored[0].ignored, batch.is_empty()), (3, true));
    }
}
