//! The subquery that counts forwarded lines by site and time bucket: the copies at a hub, or the originals at a site.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use bincode::{Decode, Encode};
use grapevine_base::runtime::budget;
use grapevine_cluster::rpc::methods;
use grapevine_gossip::rpc::{Method, Refusal};
use grapevine_logql::ast::Matcher;
use grapevine_storage::index::TimeRange;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::survey::Survey;
use crate::Querier;
use crate::request::context::QueryContext;
use crate::response::diagnostics::QueryDiagnostics;
use crate::response::error::QueryError;
use crate::scan::packs::Packs;
use crate::scan::scan_task::{Fetched, ScanTask, Unreadable};
use crate::scan::{Edges, Scanner, Span};
use crate::sites::rules::ForwardRules;
use crate::subquery::selectors::{Bounds, selector_of, selector_text};
use crate::subquery::site::SiteSubquery;
use crate::subquery::{Subquery, SubqueryContext, Taken, runs};
use crate::view::labels::{SITE_LABEL, at_site};

/// The number of buckets. Each costs a few bytes on the link, and narrows the search for gaps.
const BUCKETS: usize = 32;
/// The number of intervals in a bucket that its checksum tells apart. With more, more timestamps must be read.
const INTERVALS: usize = 32;
/// The memory of a stream's token in a set.
const TOKEN_BYTES: usize = 24;

/// The subquery.
#[derive(Clone, Debug)]
pub(crate) struct BucketCounts {
    pub(super) selector: Vec<Matcher>,
    pub(super) range: TimeRange,
    /// The last timestamp that counts. It does not move the buckets.
    pub(super) until: i64,
}

/// The forwarded lines of one tenant of a site.
#[derive(Clone, Debug, Default, Encode, Decode)]
pub(crate) struct Counts {
    pub(super) lines: [u64; BUCKETS],
    /// They depend on the stream and the interval of each line, so that lost and new lines do not cancel out.
    checksums: [u32; BUCKETS],
    /// No line is later than this. A site leaves it out.
    pub(super) last: Option<i64>,
    /// The tokens of their streams. A site leaves them out.
    pub(super) streams: BTreeSet<u64>,
}

impl Counts {
    fn add(&mut self, token: u64, interval: usize, lines: u64) {
        let (bucket, hash) = (interval / INTERVALS, xxh3_64_with_seed(&token.to_le_bytes(), interval as u64));
        self.lines[bucket] += lines;
        self.checksums[bucket] = self.checksums[bucket].wrapping_add(hash.wrapping_mul(lines) as u32);
    }

    /// Whether a bucket may have lines that `other` lacks.
    pub(super) fn may_exceed(&self, other: &Counts, bucket: usize) -> bool {
        self.lines[bucket] > 0
            && (self.lines[bucket], self.checksums[bucket]) != (other.lines[bucket], other.checksums[bucket])
    }
}

/// Counts by the hub's tenant and by site.
pub(crate) type CountsBySite = BTreeMap<(String, String), Counts>;

impl BucketCounts {
    /// Converts from the wire format.
    pub(crate) fn of_wire(
        (selector, (first, last), until): <Self as Subquery>::Wire,
    ) -> Result<Self, Refusal> {
        Ok(BucketCounts { selector: selector_of(&selector)?, range: TimeRange { first, last }, until })
    }

    /// The time range of each bucket.
    pub(super) fn buckets(&self) -> impl Iterator<Item = Bounds> + use<> {
        let edges = self.edges();
        let end = edges.len() - 1;
        (0..end)
            .step_by(INTERVALS)
            .map(move |first| (edges[first], edges[end.min(first + INTERVALS)].saturating_sub(1)))
    }

    /// The start of each interval, and the end of the last one. Empty intervals are left out.
    fn edges(&self) -> Vec<i64> {
        let (start, end) = (i128::from(self.range.first), i128::from(self.range.last.saturating_add(1)));
        let count = (BUCKETS * INTERVALS) as i128;
        let mut edges: Vec<i64> = (0..=count).map(|n| (start + (end - start) * n / count) as i64).collect();
        edges.iter_mut().for_each(|edge| *edge = self.until.saturating_add(1).min(*edge));
        edges.dedup();
        edges
    }
}

/// Counts the lines of scan tasks.
struct Counter {
    rules: ForwardRules,
    /// At a site, the name of the tenant at the hub.
    hub_tenant: Option<String>,
    edges: Vec<i64>,
    span: Span,
}

impl Counter {
    fn count(
        &self,
        (packs, task, fetched): (&Packs, &ScanTask, &Fetched),
        scanner: &mut Scanner,
        into: &mut CountsBySite,
    ) -> Result<(), Unreadable> {
        let (stream, edges) = (&task.stream, Edges(&self.edges));
        let Some(mut rules) = self.rules.stream(&at_site(&stream.labels)) else { return Ok(()) };
        let tenant = self.hub_tenant.as_deref().unwrap_or(&stream.tenant);
        let counts = into
            .entry((tenant.to_owned(), stream.labels.get(SITE_LABEL).unwrap_or_default().to_owned()))
            .or_default();
        if self.hub_tenant.is_none() {
            counts.streams.insert(stream.id.token());
            counts.last = counts.last.max(Some(task.last));
        }
        if rules.match_all() && !task.needs_each_line() {
            return task.count_entries(packs, fetched, scanner, &edges, &mut |interval, lines| {
                counts.add(stream.id.token(), interval, lines)
            });
        }
        let read = task.lines::<()>(packs, fetched, scanner, rules.filter, self.span, &mut |line| {
            if let Some(interval) = edges.only(line.timestamp, line.timestamp) {
                counts.add(stream.id.token(), interval, rules.matches(&line).into());
            }
            ControlFlow::Continue(())
        });
        read.map(drop)
    }
}

impl Subquery for BucketCounts {
    const METHOD: Method = methods::BUCKET_COUNTS;
    type Wire = (String, Bounds, i64);
    type Found = CountsBySite;
    type Item = Vec<((String, String), Counts)>;

    fn wire(&self) -> Self::Wire {
        (selector_text(&self.selector), (self.range.first, self.range.last), self.until)
    }

    fn range(&self) -> TimeRange {
        self.range
    }

    fn nothing(&self, _: &QueryContext) -> CountsBySite {
        CountsBySite::new()
    }

    async fn read(
        &self,
        querier: &Querier,
        context: &SubqueryContext,
        diagnostics: &mut QueryDiagnostics,
    ) -> Result<CountsBySite, QueryError> {
        let (site, all_lines) = (querier.view.for_hub(), ["{}".to_owned()]);
        let span = Span { first: self.range.first, last: self.range.last.min(self.until), forward: true };
        let counter = Counter {
            rules: ForwardRules::compile(site.map_or(&all_lines[..], |site| &site.forward_rules))?,
            hub_tenant: site.map(|site| site.tenant.clone()),
            edges: self.edges(),
            span,
        };
        let survey = Survey::new(
            counter.rules.reads_text(),
            Box::new(move |task, scanner, into| counter.count(task, scanner, into)),
        )?;
        let mut found = CountsBySite::new();
        for part in survey.run((querier, context), (&self.selector, span), |_| true, diagnostics).await? {
            self.merge(part, &mut found)?;
        }
        Ok(found)
    }

    fn items(found: CountsBySite) -> impl Iterator<Item = Self::Item> + Send {
        runs(found, |(_, counts)| counts.streams.len() * TOKEN_BYTES)
    }

    fn take(&self, item: Self::Item, into: &mut CountsBySite) -> Result<Taken, QueryError> {
        self.merge(item.into_iter().collect(), into).map(|()| Taken::More)
    }

    fn merge(&self, part: CountsBySite, into: &mut CountsBySite) -> Result<(), QueryError> {
        for (key, Counts { lines, checksums, last, streams }) in part {
            budget::hold(size_of::<Counts>() + streams.len() * TOKEN_BYTES)?;
            let sum = into.entry(key).or_default();
            sum.lines.iter_mut().zip(lines).for_each(|(sum, lines)| *sum = sum.saturating_add(lines));
            sum.checksums
                .iter_mut()
                .zip(checksums)
                .for_each(|(sum, checksum)| *sum = sum.wrapping_add(checksum));
            sum.streams.extend(streams);
            sum.last = sum.last.max(last);
        }
        Ok(())
    }
}

impl SiteSubquery for BucketCounts {
    const IS_ADDITIVE: bool = true;

    fn selectors(&self) -> &[Vec<Matcher>] {
        std::slice::from_ref(&self.selector)
    }

    fn is_from(&self, site: &str, found: &CountsBySite) -> bool {
        found.keys().all(|(_, named)| named == site)
    }
}
