//! Runs a pipeline on a decoded push. It does no I/O and reads no clock.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use grapevine_pipeline::entry::{Entry, Extracted};
use grapevine_pipeline::labels::{Labels, TENANT};
use grapevine_pipeline::loss::Loss;
use grapevine_pipeline::stages::{Dropped, Run};
use grapevine_storage::entry::EntryRef;
use grapevine_storage::stream::StreamId;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::Pipeline;
use crate::push::batch::origin::{Identity, Origin};
use crate::push::batch::{PushBatch, PushStream};
use crate::push::error::PushError;
use crate::push::labeling::labels::Pair;
use crate::push::labeling::metadata::normal_name;
use crate::push::labeling::service_name::{self, LOKI_OWN, SERVICE_NAME};
use crate::push::labeling::stream_cache::{Duplicate, NamedStream, Naming};
use crate::push::request::{BACKFILL, Context};
use crate::push::rewrite::{Rewriter, StreamSlot, read_entries};
use crate::tenant::AUDIT_LABEL;

/// Why the output of the stages may not be stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Violation {
    Tenant,
    ReservedLabel,
}

impl Violation {
    /// The `reason` in the metrics of rejected lines.
    pub fn reason(self) -> &'static str {
        match self {
            Violation::Tenant => "pipeline_tenant_not_allowed",
            Violation::ReservedLabel => "pipeline_reserved_label",
        }
    }

    /// The message does not name the tenant, which may be unmasked text from a line.
    pub fn message(self) -> &'static str {
        match self {
            Violation::Tenant => "the ingest pipeline chose a tenant that is not in its `allowed_tenants`",
            Violation::ReservedLabel => "the ingest pipeline set a reserved label",
        }
    }
}

/// Entries that were rejected for one reason.
#[derive(Debug, Default)]
pub struct Rejected {
    pub ordinals: Vec<u32>,
    pub bytes: u64,
}

/// For each reason and each stream that was sent, the labels of its first rejected entry after the stages, which may mask them.
pub type RejectedStreams = BTreeMap<Violation, BTreeMap<StreamId, NamedStream>>;

/// What happened to the entries that a pipeline did not pass on as intended.
#[derive(Debug, Default)]
pub struct Report {
    /// The number of lines that each stage dropped.
    pub dropped: BTreeMap<Dropped, u64>,
    pub rejected: BTreeMap<Violation, Rejected>,
    pub losses: BTreeMap<Loss, u64>,
}

impl Pipeline {
    /// Returns a new batch for each tenant that receives lines.
    ///
    /// # Errors
    /// The output exceeds the size limits of a push.
    pub fn apply(
        &self,
        batch: &PushBatch,
        origin: &mut Origin,
        context: &Context<'_>,
    ) -> Result<(Vec<(String, PushBatch)>, Report), PushError> {
        self.apply_with_streams(batch, origin, context, &mut RejectedStreams::new())
    }

    /// Like [`Self::apply`], and collects the streams of rejected entries for the log.
    pub fn apply_with_streams(
        &self,
        batch: &PushBatch,
        origin: &mut Origin,
        context: &Context<'_>,
        rejected_streams: &mut RejectedStreams,
    ) -> Result<(Vec<(String, PushBatch)>, Report), PushError> {
        let mut run = self.start(context);
        let (mut rewriter, mut report) = (Rewriter::default(), Report::default());
        let (reads_values, reads_documents) =
            (self.stages.has_stage(|name| name != "mask"), self.stages.has_stage(|name| name == "json"));
        let stored_names: BTreeMap<&str, &str> =
            origin.paths.iter().map(|(name, path)| (path.as_str(), name.as_str())).collect();
        for stream in batch.streams() {
            // This replaces a label of that name from the sender, who therefore cannot choose the tenant with it.
            let pairs = stream.labels().iter().chain([(TENANT, context.tenant)]);
            let mut labels = Labels::new();
            labels.extend(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())));
            let labels = Arc::new(labels);
            // Consecutive lines usually end up in the same stream.
            let mut previous: Option<(Arc<Labels>, Result<StreamSlot, Violation>)> = None;
            read_entries(batch, stream, context.limits, |ordinal, input| {
                let mut entry = to_entry(&labels, &input, &origin.paths);
                if reads_values {
                    let document = origin
                        .documents
                        .get(ordinal as usize)
                        .filter(|span| reads_documents && !span.is_empty());
                    let document =
                        document.map(|span| String::from_utf8_lossy(batch.text(*span)).into_owned());
                    let values = input
                        .metadata
                        .iter()
                        .map(|(name, value)| (normal_name(name).into(), (*value).to_owned()));
                    entry.extracted = Extracted::of_record(
                        values,
                        document.or_else(|| origin.has_fields.then(String::new)),
                    );
                }
                let mut output = match run.process(entry) {
                    Ok(output) => output,
                    Err(dropped) => {
                        *report.dropped.entry(dropped).or_default() += 1;
                        return Ok(());
                    }
                };
                for (name, _) in &mut output.metadata {
                    if let Some(stored) = stored_names.get(name.as_str()) {
                        (*stored).clone_into(name);
                    }
                }
                let slot = match previous.take().filter(|(known, _)| *known == output.labels) {
                    Some((_, slot)) => slot,
                    None => match self.destination(stream, &output.labels, context) {
                        Ok((tenant, named)) => Ok(rewriter.stream(tenant, named)?),
                        Err(violation) => Err(violation),
                    },
                };
                previous = Some((output.labels.clone(), slot));
                match slot {
                    Ok(slot) => {
                        // Lines that the stages have made equal would be deduplicated.
                        if !matches!(origin.identity, Identity::Unique(_))
                            && (output.labels != labels || is_changed(&input, &output))
                        {
                            let texts = input
                                .metadata
                                .iter()
                                .flat_map(|(name, value)| [name.as_bytes(), value.as_bytes()]);
                            let seed = stream.id().0 as u64 ^ input.timestamp as u64;
                            origin.sent.insert(
                                ordinal,
                                texts
                                    .chain([input.line])
                                    .fold(seed, |hash, text| xxh3_64_with_seed(text, hash)),
                            );
                        }
                        rewriter.entry(slot, ordinal, output.timestamp, &output.line, &output.metadata)
                    }
                    Err(violation) => {
                        let rejected = report.rejected.entry(violation).or_default();
                        rejected.ordinals.push(ordinal);
                        rejected.bytes += input.line.len() as u64;
                        rejected_streams
                            .entry(violation)
                            .or_default()
                            .entry(stream.id())
                            .or_insert_with(|| rejected_stream(&output.labels, context.tenant));
                        Ok(())
                    }
                }
            })?;
        }
        report.losses = run.take_losses();
        Ok((rewriter.finish(), report))
    }

    fn start(&self, context: &Context<'_>) -> Run<'_> {
        let mut run = self.stages.start(context.now);
        if let Some(formats) = self.formats.get() {
            run.set_formats(formats, context.tenant);
        }
        run
    }

    /// The tenant and the stream of a line of `input` that has left the stages with `labels`.
    fn destination<'a>(
        &self,
        input: &PushStream,
        labels: &'a Labels,
        context: &Context<'a>,
    ) -> Result<(&'a str, NamedStream), Violation> {
        let tenant = labels.get(TENANT).map_or(context.tenant, String::as_str);
        if tenant != context.tenant && !self.allowed_tenants.contains(tenant) {
            return Err(Violation::Tenant);
        }
        let is_new = |name: &str| {
            labels.get(name).is_some_and(|value| input.labels().get(name) != Some(value.as_str()))
        };
        if BACKFILL.into_iter().chain(LOKI_OWN).chain([AUDIT_LABEL]).any(is_new) {
            return Err(Violation::ReservedLabel);
        }
        // A derived service name is a copy of another label, which the stages may have changed or removed.
        let service_name_sources = &context.limits.discover_service_name;
        let others: Vec<(&str, &str)> =
            input.labels().iter().filter(|(name, _)| *name != SERVICE_NAME).collect();
        let derived = service_name::discover(&others, service_name_sources);
        let is_derived = derived == input.labels().get(SERVICE_NAME) && !is_new(SERVICE_NAME);
        let is_kept = |name: &str| name != TENANT && !(is_derived && name == SERVICE_NAME);
        let kept = labels.iter().filter(|(name, _)| is_kept(name));
        let pairs: Vec<Pair<'_>> =
            kept.map(|(name, value)| (name.as_str().into(), value.as_str().into())).collect();
        let mut named = Naming { tenant, service_name_sources }.stream(pairs);
        // The error for a duplicate label quotes the labels, which must not be the unmasked ones.
        if let Some(Duplicate { name, .. }) = &input.named().duplicate {
            named.duplicate = Some(Duplicate { name: name.clone(), labels: named.labels.to_string().into() });
        }
        Ok((tenant, named))
    }
}

/// The stream to name in the log. It omits the tenant that the stages chose, which may be unmasked text from a line.
fn rejected_stream(labels: &Labels, tenant: &str) -> NamedStream {
    let kept = labels.iter().filter(|(name, _)| name.as_str() != TENANT);
    let pairs = kept.map(|(name, value)| (name.as_str().into(), value.as_str().into())).collect();

    Naming { tenant, service_name_sources: &[] }.stream(pairs)
}

/// The entry for the stages, in which metadata has the names that the sender wrote.
fn to_entry(labels: &Arc<Labels>, input: &EntryRef<'_>, paths: &BTreeMap<String, String>) -> Entry {
    // A name that collided with another has a number as its suffix.
    let path = |name: &str| {
        paths.get(name).cloned().or_else(|| {
            let (stem, number) = name.rsplit_once('_').filter(|(_, number)| number.parse::<u16>().is_ok())?;
            Some(format!("{}_{number}", paths.get(stem)?))
        })
    };
    Entry {
        labels: labels.clone(),
        timestamp: input.timestamp,
        line: Bytes::copy_from_slice(input.line),
        metadata: input
            .metadata
            .iter()
            .map(|(name, value)| (path(name).unwrap_or_else(|| (*name).to_owned()), (*value).to_owned()))
            .collect(),
        ..Entry::default()
    }
}

fn is_changed(input: &EntryRef<'_>, output: &Entry) -> bool {
    let metadata = output.metadata.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    input.timestamp != output.timestamp
        || *input.line != *output.line
        || !metadata.eq(input.metadata.iter().copied())
}
