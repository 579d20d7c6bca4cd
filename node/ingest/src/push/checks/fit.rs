//! Changes entries and streams to fit the tenant's limits, where that keeps their text. It runs after the pipeline.

use std::collections::BTreeSet;

use grapevine_base::config::limits::Limits;
use grapevine_pipeline::loss::{Effect, Loss};
use grapevine_pipeline::syslog::frame::boundary;
use grapevine_pipeline::syslog::names::TOO_MANY_NAMES;
use grapevine_storage::stream::StreamId;

use crate::push::batch::origin::{Fitting, Identity, Origin};
use crate::push::batch::{PushBatch, PushEntry, Span};
use crate::push::error::PushError;
use crate::push::labeling::labels::quoted;
use crate::push::labeling::metadata::normal_name;
use crate::push::request::Context;

const SPLIT: Loss = Loss {
    effect: Effect::Altered,
    reason: "line_too_long",
    message: "a line is longer than limits.max_line_size; splitting it into several lines",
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
/// A lower stream limit leaves no room for a reserve.
const STREAM_LIMIT_MIN: usize = 20;

/// Appends excess metadata to its line, and splits long lines.
///
/// # Errors
/// The result exceeds the size limits of a push.
pub fn fit_entries(batch: &mut PushBatch, origin: &mut Origin, limits: &Limits) -> Result<(), PushError> {
    if origin.fitting == Fitting::Nothing {
        return Ok(());
    }
    let line_max = if origin.fitting == Fitting::Metadata {
        usize::MAX
    } else {
        or_unlimited(limits.max_line_size.bytes())
    };
    let entries = std::mem::take(&mut batch.entries);
    batch.entries.reserve(entries.len());
    for stream in 0..batch.streams.len() {
        let start = batch.entries.len();
        for mut entry in entries[batch.streams[stream].entries.clone()].iter().copied() {
            if fit_metadata(batch, &mut entry, limits)? {
                origin.count(METADATA, 1);
            }
            if entry.line.len() > line_max {
                origin.count(if limits.max_line_size_truncate { TRUNCATED } else { SPLIT }, 1);
            }
            while entry.line.len() > line_max && !limits.max_line_size_truncate {
                let piece = entry.line.first(boundary(batch.text(entry.line), line_max));
                batch.entries.push(PushEntry { line: piece, ..entry });
                entry.line = Span::new(piece.range().end, entry.line.range().end);
                entry.timestamp =
                    entry.timestamp.saturating_add((origin.identity == Identity::Entries).into());
            }
            batch.entries.push(entry);
        }
        batch.streams[stream].entries = start..batch.entries.len();
    }
    Ok(())
}

fn or_unlimited(limit: usize) -> usize {
    if limit == 0 { usize::MAX } else { limit }
}

/// Moves the largest pairs into the line until the others fit. Returns whether any were moved.
fn fit_metadata(batch: &mut PushBatch, entry: &mut PushEntry, limits: &Limits) -> Result<bool, PushError> {
    let count_max = if limits.allow_structured_metadata {
        or_unlimited(limits.max_structured_metadata_entries_count)
    } else {
        0
    };
    let bytes_max = or_unlimited(limits.max_structured_metadata_size.bytes());
    let (pairs, size) =
        (&mut batch.metadata[entry.metadata()], |(name, value): &(Span, Span)| name.len() + value.len());
    if pairs.len() <= count_max && pairs.iter().map(size).sum::<usize>() <= bytes_max {
        return Ok(false);
    }
    if count_max > 0 {
        pairs.sort_by_key(size);
    }
    let sums = pairs.iter().take(count_max).scan(0, |sum, pair| {
        *sum += size(pair);
        Some(*sum)
    });
    let kept = sums.take_while(|sum| *sum <= bytes_max).count();
    let mut line = batch.text(entry.line).to_vec();
    for (name, value) in &batch.metadata[entry.metadata()][kept..] {
        line.extend(format!(" {}={}", normal_name(batch.str(*name)), quoted(batch.str(*value))).bytes());
    }
    (entry.line, entry.metadata_len) = (batch.add_text(&line)?, kept as u32);
    Ok(true)
}

/// The number of active streams from which new ones lose a label that Grapevine chose.
pub fn chosen_streams_max(origin: &Origin, limits: &Limits) -> usize {
    match limits.max_global_streams_per_user {
        limit @ STREAM_LIMIT_MIN.. if !origin.chosen_labels.is_empty() => limit / 5 * 4,
        _ => usize::MAX,
    }
}

/// Turns the labels that Grapevine chose into metadata as the tenant nears its stream limit: the first at four fifths
/// of it, and all at nine tenths. The remaining streams are kept for labels that senders chose.
///
/// # Errors
/// The result exceeds the size limits of a push.
pub fn fit_streams(
    batch: &mut PushBatch,
    origin: &mut Origin,
    context: &Context<'_>,
    mut active: BTreeSet<StreamId>,
) -> Result<(), PushError> {
    let most = chosen_streams_max(origin, context.limits);
    for at in 0..batch.streams.len() {
        let (before, entries) = (batch.streams[at].id(), batch.streams[at].entries.clone());
        for (step, label) in origin.chosen_labels.iter().enumerate() {
            let named = batch.streams[at].named.clone();
            if active.contains(&named.id) || active.len() < most.saturating_add(step.min(1) * (most / 8)) {
                break;
            }
            let Some(value) = named.labels.get(label) else { continue };
            entries.clone().try_for_each(|entry| batch.add_metadata(entry, label, value))?;
            let others = named.labels.iter().filter(|(name, _)| name != label);
            batch.streams[at].named = context
                .naming()
                .stream(others.map(|(name, value)| (name.into(), value.into())).collect())
                .into();
        }
        active.insert(batch.streams[at].id());
        if batch.streams[at].id() != before {
            origin.count(TOO_MANY_NAMES, entries.len());
        }
    }
    Ok(())
}
