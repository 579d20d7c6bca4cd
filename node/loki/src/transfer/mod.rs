//! Sends the entries of a source to a node day by day, newest first, and verifies each day with a query.

mod day;
pub(crate) mod journal;
mod limits;
mod merge;
mod progress;
mod push;
mod sender;
mod stream;
pub(crate) mod target;
mod verify;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Result, bail};
use grapevine_storage::index::Day;

use self::day::{Groups, TenantDay};
use self::journal::{Counts, Journal};
use self::limits::Limits;
use self::merge::Merger;
use self::progress::Meter;
use self::sender::Sender;
use self::target::{Target, Transport};
use crate::config::retention::Retention;
use crate::report::{Failure, Reporter};
use crate::source::catalog::{Chunk, Listing};
use crate::source::index::IndexReader;
use crate::source::{Inventory, Source};

/// The options of an import.
#[derive(Debug)]
pub struct ImportOptions {
    /// The tenant on the node, if it differs from the tenant in Loki.
    pub destination: Option<String>,
    /// Whether to import the chunks that Loki does not show because no index lists them.
    pub unindexed: bool,
    /// The file that records the finished days for this node.
    pub journal: Option<PathBuf>,
    /// The current time, in nanoseconds.
    pub now: i64,
    /// How the node normalizes the names of structured metadata.
    pub normalize: fn(&str) -> Cow<'_, str>,
}

/// An import that is ready to start.
#[derive(Debug)]
pub struct Import<'a> {
    source: &'a Source,
    options: ImportOptions,
    reporter: &'a Reporter,
    tenants: Vec<Tenant>,
}

#[derive(Debug)]
struct Tenant {
    inventory: Inventory,
    target: Target,
    limits: Limits,
    retention: Retention,
}

/// The state that lasts from day to day.
struct State {
    journal: Journal,
    groups: Groups,
    meter: Meter,
}

impl<'a> Import<'a> {
    /// Reads the node's limits, and reports what they would drop. It changes nothing on the node.
    ///
    /// # Errors
    /// The node is unreachable, denies access, or would mix the logs of several tenants.
    pub async fn prepare(
        source: &'a Source,
        transport: Arc<dyn Transport>,
        options: ImportOptions,
        reporter: &'a Reporter,
    ) -> Result<Self> {
        let mut tenants = Vec::new();
        for inventory in source.inventory() {
            let tenant = options.destination.as_ref().unwrap_or(&inventory.tenant).clone();
            let target = Target { transport: transport.clone(), tenant, reporter: reporter.clone() };
            let retention = if options.unindexed {
                Retention::default()
            } else {
                Retention::of(&source.config, &inventory.tenant)
            };
            tenants.push(Tenant { limits: target.limits().await?, inventory, target, retention });
        }
        let mixed = |cause: &str, advice: &str| {
            Failure::Usage(format!(
                "{cause} would mix the logs of {} tenants; {advice}, or select one with --tenant",
                tenants.len()
            ))
        };
        if tenants.len() > 1 && options.destination.is_some() {
            bail!(mixed("--org-id", "omit it"));
        } else if tenants.len() > 1 && tenants[0].target.is_single_tenant().await? {
            bail!(mixed("a single-tenant node", "start it with `--tenancy header`"));
        }
        tenants.iter().for_each(|tenant| tenant.report_limits(options.now, reporter));
        Ok(Import { source, options, reporter, tenants })
    }

    /// Each selected tenant of Loki, with its tenant on the node.
    pub fn targets(&self) -> impl Iterator<Item = (&str, &Target)> {
        self.tenants.iter().map(|tenant| (tenant.inventory.tenant.as_str(), &tenant.target))
    }

    /// Imports the entries, and returns the counts of each tenant. Damaged and rejected data goes to the reporter.
    ///
    /// # Errors
    /// The node or the store stays unavailable, or the node denies access.
    pub async fn run(&self) -> Result<BTreeMap<String, Counts>> {
        let Import { source, reporter, options, .. } = self;
        let journal = Journal::open(options.journal.clone().filter(|path| !source.contains(path)));
        let mut state = State { journal, groups: Groups::new(), meter: Meter::new(source) };
        let mut index = IndexReader::default();
        let start = |tenant: &Tenant| {
            (Sweep::new(source.catalog.of_tenant(&tenant.inventory.tenant)), Counts::default())
        };
        let mut sweeps: Vec<_> = self.tenants.iter().map(start).collect();
        for day in self.days().rev() {
            let has_index = index.read_day(day, &source.catalog, &source.selection, reporter).await?;
            for (tenant, (sweep, counts)) in self.tenants.iter().zip(&mut sweeps) {
                let inputs = TenantDay {
                    source,
                    reporter,
                    tenant: &tenant.inventory.tenant,
                    retention: &tenant.retention,
                    day,
                    chunks: sweep.go_back_to(day),
                    runs: source.spool.of_day(&tenant.inventory.tenant, day),
                    trusts_index: has_index && source.is_index_complete && !options.unindexed,
                    now: options.now,
                };
                *counts += self.import_day(tenant, &inputs, &mut state).await?;
                inputs.chunks.iter().for_each(|chunk| chunk.listing.set(Listing::None));
            }
        }
        let totals = self
            .tenants
            .iter()
            .zip(sweeps)
            .map(|(tenant, (_, counts))| (tenant.inventory.tenant.clone(), counts));
        Ok(totals.inspect(|(tenant, counts)| report_unindexed(tenant, counts, reporter)).collect())
    }

    /// The selected days from the first to the last that has entries or an index.
    fn days(&self) -> impl DoubleEndedIterator<Item = Day> {
        let with_entries =
            self.tenants.iter().filter_map(|tenant| tenant.inventory.days).flat_map(<[Day; 2]>::from);
        let days = with_entries.chain(self.source.catalog.index.keys().copied());
        let (first, last) =
            days.fold((i32::MAX, i32::MIN), |(first, last), day| (first.min(day.0), last.max(day.0)));
        (first..=last).map(Day).filter(|day| !self.source.selection.clip(day.timestamps()).is_empty())
    }

    async fn import_day(&self, tenant: &Tenant, inputs: &TenantDay<'_>, state: &mut State) -> Result<Counts> {
        let work = inputs.work();
        if work == 0 || tenant.limits.first_day(self.options.now).is_some_and(|(first, _)| inputs.day < first)
        {
            state.meter.skipped += work;
            return Ok(Counts::default());
        }
        let digest = inputs.digest(&tenant.target.tenant) ^ u64::from(self.options.unindexed);
        if let Some(record) = state.journal.get(digest)
            && verify::still_holds(&tenant.target, record).await.unwrap_or(false)
        {
            state.meter.skipped += work;
            return Ok(Counts { resumed: record.counts.entries, ..record.counts });
        }
        let errors_before = self.reporter.errors();
        let mut merger = Merger::new(Sender::new(&tenant.target, &tenant.limits), self.options.normalize);
        inputs.send(&mut merger, &mut state.groups, &mut state.meter).await?;
        let Sender { mut record, rejection, sent, .. } = merger.sender;
        let verified = verify::verify(&tenant.target, &tenant.limits, &mut record, &sent).await;
        if let Some(problem) = describe_problem(verified.map(|()| record.counts), rejection) {
            self.reporter.error(format!("tenant `{}`, {}: {problem}", inputs.tenant, inputs.day));
        }
        if self.reporter.errors() == errors_before
            && !inputs.chunks.iter().any(|chunk| chunk.is_damaged.get())
        {
            state.journal.add(digest, &record, self.reporter);
        }
        Ok(record.counts)
    }
}

impl Tenant {
    fn report_limits(&self, now: i64, reporter: &Reporter) {
        let Inventory { tenant, days: Some((first, last)), chunk_bytes, .. } = &self.inventory else {
            return;
        };
        if let Some((kept, setting)) = self.limits.first_day(now).filter(|(kept, _)| kept > first) {
            reporter.error(format!(
                "tenant `{tenant}`: the node's `limits.{setting}` would drop the days from {first} to {}, so they are skipped; \
                 change that setting to import them, or leave them out with --from {kept}T00:00:00Z",
                Day(kept.0 - 1).min(*last)
            ));
        }
        for warning in self.limits.warnings(*first, *chunk_bytes, now) {
            reporter.warn(format!("tenant `{tenant}`: {warning}"));
        }
    }
}

/// Says why a day is incomplete, given its verified counts and the node's first rejection.
fn describe_problem(counts: Result<Counts>, rejection: Option<String>) -> Option<String> {
    const ADVICE: &str =
        "check its ingest pipeline, delete requests, disk space and `limits.max_query_lookback`";
    match counts {
        Ok(Counts { entries, verified, .. }) if verified < entries => Some(format!(
            "the node has {verified} of {entries} entries; {}",
            rejection.as_deref().unwrap_or(ADVICE)
        )),
        Ok(_) => rejection,
        Err(reason) => rejection.or(Some(format!("cannot verify the entries: {reason}"))),
    }
}

fn report_unindexed(tenant: &str, counts: &Counts, reporter: &Reporter) {
    for (count, outcome) in [
        (counts.unindexed_imported, "imported, because the index may be incomplete"),
        (counts.unindexed_skipped, "skipped, because Loki does not show them (--unindexed imports them)"),
        (counts.expired, "skipped, because they are past Loki's retention (--unindexed imports them)"),
    ] {
        if count > 0 {
            reporter.warn(format!(
                "tenant `{tenant}`: Loki's index does not list {count} of the chunks; they were {outcome}"
            ));
        }
    }
}

/// Yields the chunks of each day while going back in time.
struct Sweep<'a> {
    /// The chunks that end before the current day, sorted by their end.
    earlier: Vec<&'a Chunk>,
    current: Vec<&'a Chunk>,
}

impl<'a> Sweep<'a> {
    fn new(chunks: &'a [Chunk]) -> Self {
        let mut earlier = Vec::from_iter(chunks);
        earlier.sort_unstable_by_key(|chunk| chunk.key.last());
        Sweep { earlier, current: Vec::new() }
    }

    /// The chunks that overlap `day`, sorted by key.
    fn go_back_to(&mut self, day: Day) -> &[&'a Chunk] {
        let reached = self.earlier.partition_point(|chunk| Day::of(chunk.key.last()) < day);
        self.current.extend(self.earlier.drain(reached..));
        self.earlier.shrink_to_fit();
        self.current.retain(|chunk| Day::of(chunk.key.first()) <= day);
        self.current.sort_unstable_by_key(|chunk| chunk.key);
        &self.current
    }
}
