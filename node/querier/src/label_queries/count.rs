//! Counts the data that matches a selector, chunk by chunk, in the heads and in the index.

use grapevine_base::policy::stream_filter::StreamFilter;
use grapevine_base::runtime::exec::Lane;
use grapevine_cluster::rpc::methods;
use grapevine_gossip::rpc::{Method, Refusal};
use grapevine_logql::ast::Matcher as AstMatcher;
use grapevine_storage::head::BlockExtent;
use grapevine_storage::index::TimeRange;
use grapevine_storage::stream::{Labels, StreamId};

use super::extents::HiddenStreams;
use super::series::LabelResult;
use super::volume::{Grouping, Tally, Totals, Volumes, clipped};
use crate::Querier;
use crate::request::context::{QueryContext, with_tenant};
use crate::request::memory::reserve_compiled;
use crate::response::diagnostics::QueryDiagnostics;
use crate::response::error::QueryError;
use crate::response::error::STREAMS_MAX;
use crate::select::compile_for;
use crate::subquery::selectors::{Bounds, LabelRequest, invalid, selector_text};
use crate::subquery::site::SiteSubquery;
use crate::subquery::{Subquery, SubqueryContext, Taken};

/// A subquery that counts the data that matches a selector.
#[derive(Clone, Debug)]
pub(crate) struct CountSubquery<T> {
    selector: Vec<AstMatcher>,
    range: TimeRange,
    /// The empty tally to start from.
    tally: T,
}

impl CountSubquery<Totals> {
    /// Creates a subquery for totals.
    pub(crate) fn totals(selector: Vec<AstMatcher>, (first, last): Bounds) -> Self {
        let range = TimeRange { first, last };
        CountSubquery { selector, range, tally: Totals::new(range) }
    }
}

impl CountSubquery<Volumes> {
    /// Creates a subquery for volumes by group.
    ///
    /// # Errors
    /// The intervals are not in ascending order, or there are too many.
    pub(crate) fn volumes(
        selector: Vec<AstMatcher>,
        (first, last): Bounds,
        labels: Option<Vec<String>>,
        by_name: bool,
        parts: Vec<Bounds>,
    ) -> Result<Self, Refusal> {
        if !parts.windows(2).all(|pair| pair[0].1 < pair[1].0) || parts.len() > STREAMS_MAX {
            return Err(invalid(
                &"invalid time intervals: they are not in ascending order, or there are too many",
            ));
        }
        let grouping = Grouping { labels: labels.map(|labels| labels.into_iter().collect()), by_name };
        let parts = parts.into_iter().map(|(first, last)| TimeRange { first, last }).collect();
        let tally = Volumes::new(grouping, parts);
        Ok(CountSubquery { selector, range: TimeRange { first, last }, tally })
    }
}

impl<T: Tally> Subquery for CountSubquery<T> {
    const METHOD: Method = methods::CATALOGUE;
    type Wire = LabelRequest;
    type Found = T;
    type Item = T::Item;

    fn wire(&self) -> LabelRequest {
        self.tally.sought(selector_text(&self.selector), (self.range.first, self.range.last))
    }

    fn range(&self) -> TimeRange {
        self.range
    }

    fn nothing(&self, _: &QueryContext) -> T {
        self.tally.clone()
    }

    async fn read(
        &self,
        querier: &Querier,
        context: &SubqueryContext,
        _: &mut QueryDiagnostics,
    ) -> Result<T, QueryError> {
        let tenants = &context.query.tenants;
        let several = tenants.len() > 1;
        let _compiled = reserve_compiled(&selector_text(&self.selector))?;
        let (asked, of_stream) = compile_for(tenants, &querier.view.stored_selector(&self.selector))?;
        let (ingester, index, view) = (querier.ingester.clone(), querier.index.clone(), querier.view.clone());
        let (mut tally, range, share) = (self.tally.clone(), self.range, context.share.clone());
        let filters: Vec<StreamFilter> = asked.iter().map(|tenant| querier.visible(tenant)).collect();
        let deletes = querier.deletes.clone();
        let work = move || {
            for (tenant, visible) in asked.iter().zip(&filters) {
                let mut each = |id: StreamId, labels: &Labels, blocks: &[BlockExtent]| {
                    if !share.holds(id) || !visible.allows(labels) {
                        return Ok(());
                    }
                    let uncounted: Option<Vec<BlockExtent>> =
                        view.visible_ranges(tenant, labels).map(|ranges| {
                            blocks
                                .iter()
                                .flat_map(|block| ranges.iter().filter_map(|range| clipped(block, *range)))
                                .collect()
                        });
                    match uncounted.as_deref().unwrap_or(blocks) {
                        [] => Ok(()),
                        blocks if several => {
                            tally.chunk(id, &with_tenant(&view.labels(labels), tenant), blocks)
                        }
                        blocks => tally.chunk(id, &view.labels(labels), blocks),
                    }
                };
                let hidden = HiddenStreams::of(&deletes, tenant, range);
                hidden.visit_others((ingester.heads(), &index), tenant, &of_stream, range, &mut each)?;
            }
            Ok(tally)
        };
        querier.env.exec.run(Lane::Disk, work).await
    }

    fn items(found: T) -> impl Iterator<Item = T::Item> + Send {
        found.items()
    }

    fn take(&self, item: T::Item, into: &mut T) -> Result<Taken, QueryError> {
        into.take(item)
    }

    fn merge(&self, part: T, into: &mut T) -> Result<(), QueryError> {
        into.merge(part)
    }
}

impl<T: Tally> SiteSubquery for CountSubquery<T> {
    const IS_ADDITIVE: bool = true;

    fn selectors(&self) -> &[Vec<AstMatcher>] {
        std::slice::from_ref(&self.selector)
    }

    fn is_from(&self, site: &str, found: &T) -> bool {
        found.is_from(site)
    }
}

impl Querier {
    /// Counts the data that matches a selector within a time range.
    ///
    /// # Errors
    /// A limit is exceeded, or the index cannot be read.
    pub async fn count<T: Tally>(
        &self,
        context: &QueryContext,
        selector: &[AstMatcher],
        range: TimeRange,
        tally: T,
    ) -> Result<LabelResult<T>, QueryError> {
        let (querier, context) = &self.route(context, [selector])?;
        querier.look_up(context, range, &CountSubquery { selector: selector.to_vec(), range, tally }).await
    }
}
