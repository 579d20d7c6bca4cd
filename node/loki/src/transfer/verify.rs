//! Checks with queries that the node has the entries of a day.
//!
//! One total is enough if it is exact. If it is higher, the tenant has other entries that could hide a loss, and each
//! stream is counted by itself.

use std::collections::BTreeMap;

use anyhow::Result;
use grapevine_logql::quote::quote;
use grapevine_logql::service;
use grapevine_storage::stream::Labels;

use super::journal::DayRecord;
use super::limits::Limits;
use super::target::Target;

/// The node may add this label to any stream, or change it.
pub(super) const SERVICE_NAME: &str = "service_name";
/// The number of a day's streams that can be counted one by one. Each takes memory and a query.
pub(super) const STREAMS_MAX: usize = 50_000;
/// The number of a day's streams that the journal records.
const SAMPLES: usize = 3;

/// Completes the record with the node's counts. `streams` has the number of entries that were sent for each stream.
pub(super) async fn verify(
    target: &Target,
    limits: &Limits,
    record: &mut DayRecord,
    streams: &BTreeMap<Labels, u64>,
) -> Result<()> {
    let Some(times) = record.times else { return Ok(()) };
    record.on_node = total(target, &record.labels, times).await?;
    let (sent, names) = (record.counts.entries, target.label_names(times).await?);
    let selectors = streams.iter().map(|(labels, count)| (selector(labels, &names, limits), *count));
    record.samples = selectors.clone().take(SAMPLES).collect();
    if record.on_node <= sent {
        record.counts.verified = record.on_node;
        return Ok(());
    }
    if streams.len() == STREAMS_MAX {
        target.reporter.warn(format!(
            "tenant `{}` has entries from other sources, and only {STREAMS_MAX} streams of a day are verified one by one",
            target.tenant
        ));
    }
    record.counts.verified = sent - missing(target, selectors, times).await?;
    Ok(())
}

/// Whether the node still has what an earlier run has verified.
pub(super) async fn still_holds(target: &Target, record: &DayRecord) -> Result<bool> {
    let Some(times) = record.times else { return Ok(true) };
    Ok(total(target, &record.labels, times).await? == record.on_node
        && missing(target, record.samples.iter().cloned(), times).await? == 0)
}

/// Counts the entries in the streams that have any of these labels.
async fn total(target: &Target, labels: &[String], times: (i64, i64)) -> Result<u64> {
    let (mut total, mut without) = (0, String::new());
    for label in labels {
        total += target.count(&format!("{{{without}{label}=~\".+\"}}"), times).await?;
        without += &format!("{label}=\"\",");
    }
    Ok(total)
}

async fn missing(
    target: &Target,
    streams: impl Iterator<Item = (String, u64)>,
    times: (i64, i64),
) -> Result<u64> {
    let mut missing = 0;
    for (selector, sent) in streams {
        missing += sent.saturating_sub(target.count(&selector, times).await?);
    }
    Ok(missing)
}

/// Selects a stream, but not the streams that have any more of the tenant's label `names`. If the node may have turned some of
/// its labels into metadata, they are compared by filters, which match both.
fn selector(labels: &Labels, names: &[String], limits: &Limits) -> String {
    let is_selectable = |name: &str| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    let matcher = |(name, value): (&str, &str)| format!("{name}={}", quote(value));

    let mut own = Vec::from_iter(
        labels.iter().filter(|(name, value)| is_selectable(name) && limits.allows_label(name, value)),
    );
    if service::is_derived(&|name| labels.get(name)) {
        own.retain(|(name, _)| *name != SERVICE_NAME);
    }

    let mut filters = Vec::new();
    if !limits.allows_label_count(labels.iter().filter(|(name, _)| *name != SERVICE_NAME).count()) {
        // The node keeps the shortest names.
        own.sort_by_key(|(name, _)| name.len());
        filters = own.split_off(own.len().min(1));
    }

    let any = own.is_empty().then(|| format!("{SERVICE_NAME}=~\".+\""));
    let absent = names
        .iter()
        .filter(|name| *name != SERVICE_NAME && labels.get(name).is_none() && is_selectable(name));
    let matchers = own.into_iter().chain(absent.map(|name| (name.as_str(), ""))).map(matcher).chain(any);
    let filters: String = filters.into_iter().flat_map(|pair| [" | ".to_owned(), matcher(pair)]).collect();
    format!("{{{}}}{filters}", Vec::from_iter(matchers).join(","))
}
