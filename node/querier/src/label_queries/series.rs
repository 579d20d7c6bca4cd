//! Label queries: label names, label values and series.

use std::collections::BTreeSet;
use std::sync::Arc;

use grapevine_base::policy::stream_filter::StreamFilter;
use grapevine_base::runtime::budget;
use grapevine_base::runtime::exec::Lane;
use grapevine_cluster::rpc::methods;
use grapevine_cluster::token_ranges::TokenRangeSet;
use grapevine_gossip::rpc::Method;
use grapevine_ingest::ingester::heads::Heads;
use grapevine_logql::ast::Matcher as AstMatcher;
use grapevine_macros::compile_once;
use grapevine_storage::index::{Day, DayIndex, Index, IndexError, Matcher, Snapshot, TimeRange};
use grapevine_storage::stream::Labels;
use tokio::time::timeout;

use super::extents::HiddenStreams;
use crate::Querier;
use crate::request::context::{QueryContext, TENANT_LABEL, with_tenant};
use crate::request::memory::{labels_bytes, reserve_compiled, string_bytes, within_budget};
use crate::response::diagnostics::QueryDiagnostics;
use crate::response::error::QueryError;
use crate::response::error::STREAMS_MAX;
use crate::response::result::Pairs;
use crate::response::warnings::Warning;
use crate::select::{compile_for, matches};
use crate::sites::fan_out::SiteFanOut;
use crate::subquery::selectors::{Bounds, LabelRequest, selector_text};
use crate::subquery::site::SiteSubquery;
use crate::subquery::{Subquery, SubqueryContext, Taken, pairs_weight, runs};
use crate::view::labels::{FORWARDED_LABEL, SITE_LABEL, name_at_hub, name_at_site};

/// The maximum number of names or values in one result.
const NAMES_MAX: usize = 200_000;

/// Internal labels, which are hidden from results.
const HIDDEN: [&str; 4] = ["__stream_shard__", "__aggregated_metric__", "__pattern__", FORWARDED_LABEL];

/// The result of a label query.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LabelResult<T> {
    /// The data that was found.
    pub found: T,
    /// Warnings about missing data. Empty if the result is complete.
    pub warnings: Vec<Warning>,
}

impl Querier {
    /// Returns the label names of the matching streams that have entries in the range.
    ///
    /// # Errors
    /// There are too many results, or the index cannot be read.
    #[compile_once]
    pub async fn label_names(
        &self,
        context: &QueryContext,
        selector: &[AstMatcher],
        range: TimeRange,
    ) -> Result<LabelResult<BTreeSet<String>>, QueryError> {
        let subquery = NamesSubquery::new(None, selector.to_vec(), (range.first, range.last));
        let (querier, context) = &self.route(context, [selector])?;
        querier.look_up(context, range, &subquery).await
    }

    /// Returns the values of a label in the matching streams that have entries in the range.
    ///
    /// # Errors
    /// As [`Self::label_names`].
    #[compile_once]
    pub async fn label_values(
        &self,
        context: &QueryContext,
        name: &str,
        selector: &[AstMatcher],
        range: TimeRange,
    ) -> Result<LabelResult<BTreeSet<String>>, QueryError> {
        if name == TENANT_LABEL && context.tenants.len() > 1 {
            let found = context.tenants.iter().map(|tenant| tenant.to_string()).collect();
            return Ok(LabelResult { found, warnings: Vec::new() });
        }
        let bounds = (range.first, range.last);
        let (querier, context) = &self.route(context, [selector])?;
        querier
            .look_up(context, range, &NamesSubquery::new(Some(name.to_owned()), selector.to_vec(), bounds))
            .await
    }

    /// Returns the streams that match any of the selectors and have entries in the range.
    ///
    /// # Errors
    /// As [`Self::label_names`].
    #[compile_once]
    pub async fn series(
        &self,
        context: &QueryContext,
        groups: &[Vec<AstMatcher>],
        range: TimeRange,
    ) -> Result<LabelResult<BTreeSet<Labels>>, QueryError> {
        let subquery = SeriesSubquery::new(groups.to_vec(), (range.first, range.last));
        let (querier, context) = &self.route(context, groups.iter().map(Vec::as_slice))?;
        querier.look_up(context, range, &subquery).await
    }

    /// Runs one subquery on all shards and sites, within the query timeout.
    pub(crate) async fn look_up<Q: SiteSubquery>(
        &self,
        context: &QueryContext,
        range: TimeRange,
        subquery: &Q,
    ) -> Result<LabelResult<Q::Found>, QueryError> {
        let (found, diagnostics) = self.gather(context, range, subquery).await?;
        Ok(LabelResult { found, warnings: self.warnings(diagnostics).0 })
    }

    /// Like [`Self::look_up`], but returns the statistics too.
    pub(crate) async fn gather<Q: SiteSubquery>(
        &self,
        context: &QueryContext,
        range: TimeRange,
        subquery: &Q,
    ) -> Result<(Q::Found, QueryDiagnostics), QueryError> {
        let run = || async {
            let mut scatter = SiteFanOut::begin(self, context, range).await;
            let found = scatter.ask(subquery).await?;
            Ok::<_, QueryError>((found, scatter.finish()))
        };
        let attempt = || async { timeout(context.timeout, run()).await.map_err(|_| QueryError::TimedOut)? };
        within_budget(&self.env, context.timeout, attempt).await
    }

    /// Runs a lookup on each tenant's heads and index, on the disk pool, and merges the results.
    async fn each<T, F>(
        &self,
        tenants: &[Arc<str>],
        selector: &[AstMatcher],
        ask: F,
    ) -> Result<BTreeSet<T>, QueryError>
    where
        T: Ord + Send + 'static,
        F: Fn(&Heads, &Index, &str, &[Matcher], &StreamFilter) -> Result<BTreeSet<T>, QueryError>
            + Send
            + 'static,
    {
        let _compiled = reserve_compiled(&selector_text(selector))?;
        let (asked, of_stream) = compile_for(tenants, &self.view.stored_selector(selector))?;
        let (ingester, index) = (self.ingester.clone(), self.index.clone());
        let filters: Vec<StreamFilter> = asked.iter().map(|tenant| self.visible(tenant)).collect();
        let work = move || {
            let mut all = BTreeSet::new();
            for (tenant, visible) in asked.iter().zip(&filters) {
                all.extend(ask(ingester.heads(), &index, tenant, &of_stream, visible)?);
            }
            Ok::<_, QueryError>(all)
        };
        self.env.exec.run(Lane::Disk, work).await
    }
}

/// A subquery for label names, or for the values of one label.
///
/// Each node reports on all its data rather than on its shard, because the index's postings have no tokens. Merging
/// the results removes the duplicates.
#[derive(Clone, Debug)]
pub(crate) struct NamesSubquery {
    value_of: Option<String>,
    selector: Vec<AstMatcher>,
    range: TimeRange,
}

impl NamesSubquery {
    /// Creates a subquery for the values of the label `value_of`, or for label names if it is `None`.
    pub(crate) fn new(value_of: Option<String>, selector: Vec<AstMatcher>, (first, last): Bounds) -> Self {
        NamesSubquery { value_of, selector, range: TimeRange { first, last } }
    }

    /// The stored values of the label `value_of`, or else the stored label names.
    async fn stored(
        &self,
        querier: &Querier,
        tenants: &[Arc<str>],
        value_of: Option<&str>,
    ) -> Result<BTreeSet<String>, QueryError> {
        let (range, name, deletes) = (self.range, value_of.map(str::to_owned), querier.deletes.clone());
        let ask = move |heads: &Heads,
                        index: &Index,
                        tenant: &str,
                        matchers: &[Matcher],
                        visible: &StreamFilter| {
            let mut texts = BTreeSet::new();
            let mut add = |labels: &Labels| match &name {
                Some(name) => insert_all(&mut texts, labels.get(name).map(str::to_owned)),
                None => insert_all(&mut texts, labels.iter().map(|(name, _)| name.to_owned())),
            };

            let hidden = HiddenStreams::of(&deletes, tenant, range);
            if !hidden.is_empty() {
                hidden.visit_others((heads, index), tenant, matchers, range, &mut |_, labels, _| {
                    if visible.allows(labels) { add(labels) } else { Ok(()) }
                })?;
                return within(texts.len(), NAMES_MAX).map(|_| texts);
            }

            streams_in_heads(heads, tenant, matchers, visible, range, &TokenRangeSet::all())
                .iter()
                .try_for_each(add)?;
            let read = |day: &Snapshot<'_>| match name.as_deref() {
                name if !visible.is_open() => visible_texts(day, tenant, matchers, visible, range, name),
                Some(name) => day.label_values(tenant, name, matchers, range, NAMES_MAX),
                None => day.label_names(tenant, matchers, range, NAMES_MAX),
            };
            for day in days(index, range)? {
                insert_all(&mut texts, day.read(read)?)?;
            }
            Ok(texts)
        };
        let mut texts = querier.each(tenants, &self.selector, ask).await?;
        if value_of.is_none() {
            texts.retain(|name| !HIDDEN.contains(&name.as_str()));
            texts.extend((tenants.len() > 1).then(|| TENANT_LABEL.to_owned()));
        }
        Ok(texts)
    }
}

impl Subquery for NamesSubquery {
    const METHOD: Method = methods::CATALOGUE;
    const MAY_OVERLAP: bool = true;
    type Wire = LabelRequest;
    type Found = BTreeSet<String>;
    type Item = Vec<String>;

    fn wire(&self) -> LabelRequest {
        let (selector, range) = (selector_text(&self.selector), (self.range.first, self.range.last));
        match self.value_of.clone() {
            Some(name) => LabelRequest::Values { name, selector, range },
            None => LabelRequest::Names { selector, range },
        }
    }

    fn range(&self) -> TimeRange {
        self.range
    }

    fn nothing(&self, _: &QueryContext) -> BTreeSet<String> {
        BTreeSet::new()
    }

    async fn read(
        &self,
        querier: &Querier,
        context: &SubqueryContext,
        _: &mut QueryDiagnostics,
    ) -> Result<BTreeSet<String>, QueryError> {
        let (tenants, value_of) = (&context.query.tenants, self.value_of.as_deref());
        let Some(view) = querier.view.for_hub() else { return self.stored(querier, tenants, value_of).await };
        let stored = self.stored(querier, tenants, value_of.and_then(name_at_site)).await?;
        Ok(match value_of {
            _ if stored.is_empty() => stored,
            None => stored
                .iter()
                .map(|name| name_at_hub(name).into_owned())
                .chain([SITE_LABEL.to_owned()])
                .collect(),
            Some(SITE_LABEL) => [view.site.clone()].into(),
            Some(_) => stored,
        })
    }

    fn items(found: BTreeSet<String>) -> impl Iterator<Item = Vec<String>> + Send {
        runs(found, String::len)
    }

    fn take(&self, item: Vec<String>, into: &mut BTreeSet<String>) -> Result<Taken, QueryError> {
        insert_all(into, item)?;
        within(into.len(), NAMES_MAX)
    }

    fn merge(&self, part: BTreeSet<String>, into: &mut BTreeSet<String>) -> Result<(), QueryError> {
        into.extend(part);
        within(into.len(), NAMES_MAX).map(drop)
    }
}

impl SiteSubquery for NamesSubquery {
    const IS_ADDITIVE: bool = false;

    fn selectors(&self) -> &[Vec<AstMatcher>] {
        std::slice::from_ref(&self.selector)
    }

    fn is_from(&self, site: &str, found: &BTreeSet<String>) -> bool {
        self.value_of.as_deref() != Some(SITE_LABEL) || found.iter().all(|value| value == site)
    }
}

/// A subquery for series.
#[derive(Clone, Debug)]
pub(crate) struct SeriesSubquery {
    groups: Vec<Vec<AstMatcher>>,
    range: TimeRange,
}

impl SeriesSubquery {
    /// Creates a subquery for the streams that match any of `groups`.
    pub(crate) fn new(groups: Vec<Vec<AstMatcher>>, (first, last): Bounds) -> Self {
        SeriesSubquery { groups, range: TimeRange { first, last } }
    }
}

impl Subquery for SeriesSubquery {
    const METHOD: Method = methods::CATALOGUE;
    const MAY_OVERLAP: bool = true;
    type Wire = LabelRequest;
    type Found = BTreeSet<Labels>;
    type Item = Vec<Pairs>;

    fn wire(&self) -> LabelRequest {
        let groups = self.groups.iter().map(|group| selector_text(group)).collect();
        LabelRequest::Series { groups, range: (self.range.first, self.range.last) }
    }

    fn range(&self) -> TimeRange {
        self.range
    }

    fn nothing(&self, _: &QueryContext) -> BTreeSet<Labels> {
        BTreeSet::new()
    }

    async fn read(
        &self,
        querier: &Querier,
        context: &SubqueryContext,
        _: &mut QueryDiagnostics,
    ) -> Result<BTreeSet<Labels>, QueryError> {
        let (tenants, range) = (&context.query.tenants, self.range);
        let several = tenants.len() > 1;
        let mut all = BTreeSet::new();
        for group in &self.groups {
            let (share, view, deletes) =
                (context.share.clone(), querier.view.clone(), querier.deletes.clone());
            let found = querier.each(tenants, group, move |heads, index, tenant, matchers, visible| {
                let mut found = BTreeSet::new();
                let mut add = |labels: Labels| {
                    let labels = view.labels(&labels);
                    insert_stream(&mut found, if several { with_tenant(&labels, tenant) } else { labels })
                };

                let hidden = HiddenStreams::of(&deletes, tenant, range);
                if !hidden.is_empty() {
                    hidden.visit_others((heads, index), tenant, matchers, range, &mut |id, labels, _| {
                        if share.holds(id) && visible.allows(labels) { add(labels.clone()) } else { Ok(()) }
                    })?;
                    return within(found.len(), STREAMS_MAX).map(|_| found);
                }

                streams_in_heads(heads, tenant, matchers, visible, range, &share)
                    .into_iter()
                    .try_for_each(&mut add)?;
                for day in days(index, range)? {
                    let (mut streams, mut added) = (0, Ok(()));
                    let read = day.read(|day| {
                        day.each(tenant, matchers, range, |stream| {
                            if !visible.allows_indexed(&stream) {
                                return Ok(());
                            }
                            streams += 1;
                            if share.holds(stream.id) {
                                added = add(stream.into_record().labels);
                            }
                            match streams <= STREAMS_MAX && added.is_ok() {
                                true => Ok(()),
                                false => Err(IndexError::TooMany { what: "streams", limit: STREAMS_MAX }),
                            }
                        })
                    });
                    added?;
                    read?;
                }
                Ok(found)
            });
            all.extend(found.await?);
        }
        Ok(all)
    }

    fn items(found: BTreeSet<Labels>) -> impl Iterator<Item = Vec<Pairs>> + Send {
        let owned = |(name, value): (&str, &str)| (name.to_owned(), value.to_owned());
        let pairs = move |labels: Labels| labels.iter().map(owned).collect::<Pairs>();
        runs(found.into_iter().map(pairs), |pairs| pairs_weight(pairs))
    }

    fn take(&self, item: Vec<Pairs>, into: &mut BTreeSet<Labels>) -> Result<Taken, QueryError> {
        item.into_iter().try_for_each(|pairs| insert_stream(into, Labels::new(pairs)))?;
        within(into.len(), STREAMS_MAX)
    }

    fn merge(&self, part: BTreeSet<Labels>, into: &mut BTreeSet<Labels>) -> Result<(), QueryError> {
        into.extend(part);
        within(into.len(), STREAMS_MAX).map(drop)
    }
}

impl SiteSubquery for SeriesSubquery {
    const IS_ADDITIVE: bool = false;

    fn selectors(&self) -> &[Vec<AstMatcher>] {
        &self.groups
    }

    fn is_from(&self, site: &str, found: &BTreeSet<Labels>) -> bool {
        found.iter().all(|labels| labels.get(SITE_LABEL) == Some(site))
    }
}

/// Adds names or values to a result, and charges the query for the new ones.
fn insert_all(
    into: &mut BTreeSet<String>,
    texts: impl IntoIterator<Item = String>,
) -> Result<(), QueryError> {
    for text in texts {
        let bytes = string_bytes(&text);
        if into.insert(text) {
            budget::hold(bytes)?;
        }
    }
    Ok(())
}

/// Adds a stream to a result, and charges the query if it is new.
fn insert_stream(into: &mut BTreeSet<Labels>, labels: Labels) -> Result<(), QueryError> {
    let bytes = labels_bytes(labels.iter());
    Ok(if into.insert(labels) { budget::hold(bytes) } else { Ok(()) }?)
}

fn within(count: usize, most: usize) -> Result<Taken, QueryError> {
    match count <= most {
        true => Ok(Taken::More),
        false => Err(QueryError::Bad(format!(
            "the result has more than {most} items; add matchers, or shorten the time range"
        ))),
    }
}

/// The values of the label `value_of`, or else the label names, in a day's visible streams. Postings cannot provide them,
/// because they cover all streams.
fn visible_texts(
    day: &Snapshot<'_>,
    tenant: &str,
    matchers: &[Matcher],
    visible: &StreamFilter,
    range: TimeRange,
    value_of: Option<&str>,
) -> Result<BTreeSet<String>, IndexError> {
    let mut texts: BTreeSet<String> = BTreeSet::new();
    // Like the postings, which an unrestricted query without matchers reads, this covers the whole day.
    let range = if matchers.is_empty() { TimeRange::ALL } else { range };
    day.each(tenant, matchers, range, |stream| {
        let labels = if visible.allows_indexed(&stream) { stream.labels() } else { &[] };
        for (name, value) in labels.iter().filter(|(name, _)| value_of.is_none_or(|wanted| wanted == *name)) {
            let text: &str = if value_of.is_some() { value } else { name };
            if !texts.contains(text) {
                texts.insert(text.to_owned());
            }
        }
        match texts.len() <= NAMES_MAX {
            true => Ok(()),
            false => Err(IndexError::TooMany { what: "label names or values", limit: NAMES_MAX }),
        }
    })?;
    Ok(texts)
}

fn streams_in_heads(
    heads: &Heads,
    tenant: &str,
    matchers: &[Matcher],
    visible: &StreamFilter,
    range: TimeRange,
    share: &TokenRangeSet,
) -> Vec<Labels> {
    let heads = heads.of_tenant(tenant, Day::of(range.first), Day::of(range.last));
    let chosen = heads.iter().filter(|head| {
        share.holds(head.id)
            && matches(matchers, &head.labels)
            && visible.allows(&head.labels)
            && head.time_range().is_some_and(|(first, last)| first <= range.last && range.first <= last)
    });
    chosen.map(|head| head.labels.clone()).collect()
}

fn days(index: &Index, range: TimeRange) -> Result<Vec<Arc<DayIndex>>, IndexError> {
    let wanted = Day::of(range.first)..=Day::of(range.last);
    let days = index.days()?.into_iter().filter(|day| wanted.contains(day));
    days.filter_map(|day| index.day(day).transpose()).collect()
}
