//! The subquery that finds the days that have changed. It uses only counts that are kept in memory.

use std::collections::BTreeMap;

use grapevine_base::runtime::exec::Lane;
use grapevine_cluster::rpc::methods;
use grapevine_cluster::token_ranges::TokenRangeSet;
use grapevine_gossip::rpc::Method;
use grapevine_storage::index::{Day, IndexError, TimeRange};

use super::fingerprint;
use super::request::ExportRequest;
use crate::Querier;
use crate::request::context::QueryContext;
use crate::response::diagnostics::QueryDiagnostics;
use crate::response::error::QueryError;
use crate::subquery::{Subquery, SubqueryContext, Taken, runs};

/// A day and a tenant.
pub type TenantDay = (i32, String);

/// For each stored day of each tenant, a number that changes whenever its lines do. It also changes with flushes,
/// compaction and the ring, but not with a restart.
pub(crate) type Revisions = BTreeMap<TenantDay, u64>;

/// The subquery. It covers all tenants, whichever its context names.
#[derive(Clone, Copy, Debug)]
pub struct RevisionSubquery;

fn add(revisions: &mut Revisions, day: TenantDay, part: u64) {
    let revision = revisions.entry(day).or_default();
    *revision = revision.wrapping_add(part);
}

fn local_revisions(querier: &Querier, share: &TokenRangeSet) -> Result<Revisions, IndexError> {
    let mut revisions = Revisions::new();
    // Heads come first, so that lines which are being flushed are not missed.
    for (key, head) in querier.ingester.heads().all().into_iter().filter(|(key, _)| share.holds(key.id)) {
        let blocks: Vec<_> = head
            .extents()
            .iter()
            .flatten()
            .map(|block| (block.first, block.last, block.entries, block.text_bytes))
            .collect();
        add(&mut revisions, (key.day.0, key.tenant.to_string()), fingerprint((key.id.0, blocks)));
    }
    for day in querier.index.days()? {
        // An unreadable day must not hide the others. It appears as changed once it is readable again.
        let Ok(Some(index)) = querier.index.day(day) else { continue };
        let Ok(overview) = index.overview() else { continue };
        let counts = fingerprint((overview.packs, overview.pack_bytes, overview.entries, overview.streams));
        overview.tenants.iter().for_each(|tenant| add(&mut revisions, (day.0, tenant.to_string()), counts));
    }
    let share = fingerprint(share.arcs());
    for ((day, tenant), revision) in &mut revisions {
        let (first, last) = Day(*day).timestamps().into_inner();
        let deletions = querier.deletes.overlapping(tenant, TimeRange { first, last });
        *revision = fingerprint((
            *revision,
            share,
            Vec::from_iter(deletions.iter().map(|deletion| deletion.identity())),
        ));
    }
    Ok(revisions)
}

impl Subquery for RevisionSubquery {
    const METHOD: Method = methods::EXPORT;
    type Wire = ExportRequest;
    type Found = Revisions;
    type Item = Vec<(TenantDay, u64)>;

    fn wire(&self) -> ExportRequest {
        ExportRequest::Revisions
    }

    /// The range is empty, because no read repair is needed: a repaired push changes the revision when it arrives.
    fn range(&self) -> TimeRange {
        TimeRange { first: 1, last: 0 }
    }

    fn nothing(&self, _: &QueryContext) -> Revisions {
        Revisions::new()
    }

    async fn read(
        &self,
        querier: &Querier,
        context: &SubqueryContext,
        _: &mut QueryDiagnostics,
    ) -> Result<Revisions, QueryError> {
        let (local, share) = (querier.clone(), context.share.clone());
        Ok(querier.env.exec.run(Lane::Disk, move || local_revisions(&local, &share)).await?)
    }

    fn items(found: Revisions) -> impl Iterator<Item = Self::Item> + Send {
        runs(found, |((_, tenant), _)| tenant.len())
    }

    fn take(&self, item: Self::Item, into: &mut Revisions) -> Result<Taken, QueryError> {
        into.extend(item);
        Ok(Taken::More)
    }

    fn merge(&self, part: Revisions, into: &mut Revisions) -> Result<(), QueryError> {
        part.into_iter().for_each(|(day, revision)| add(into, day, revision));
        Ok(())
    }
}
