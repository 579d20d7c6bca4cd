//! The output of `explain`: the query plan, the filters that were pushed down to the block scan, and how much
//! data each level skipped. The counts are exact, and are computed only on request.

use grapevine_base::policy::stream_filter::StreamFilter;
use grapevine_base::runtime::exec::Lane;
use grapevine_cluster::token_ranges::TokenRangeSet;
use grapevine_gossip::ring::NodeId;
use grapevine_ingest::ingester::heads::Heads;
use grapevine_logql::ast::{LineFilter, LogExpr, Matcher as AstMatcher, Stage};
use grapevine_storage::index::{Day, Index, IndexError, Matcher, TimeRange};

use crate::Querier;
use crate::response::diagnostics::QueryDiagnostics;
use crate::response::error::QueryError;
use crate::response::result::Stats;
use crate::scan::Span;
use crate::select::{compile_for, matches};
use crate::subquery::SubqueryContext;

/// How much data the index and the heads hold for a selector, in total and within a time range.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Census {
    days: u64,
    days_in_range: u64,
    chunks: u64,
    chunks_in_range: u64,
    blocks: u64,
    blocks_in_range: u64,
    head_blocks: u64,
    head_blocks_in_range: u64,
}

impl Querier {
    /// Adds the `explain` output for one selector and time range, if requested: the shard's data at each level.
    pub(crate) async fn explain(
        &self,
        context: &SubqueryContext,
        selector: &[AstMatcher],
        pushed: &[LineFilter],
        span: Span,
        diagnostics: &mut QueryDiagnostics,
    ) -> Result<(), QueryError> {
        if !context.query.explain {
            return Ok(());
        }
        let mut census = Census::default();
        let (asked, matchers) = compile_for(&context.query.tenants, &self.view.stored_selector(selector))?;
        for tenant in &asked {
            let (ingester, index) = (self.ingester.clone(), self.index.clone());
            let (tenant, matchers) = (tenant.clone(), matchers.clone());
            let range = TimeRange { first: span.first, last: span.last };
            let (share, visible) = (context.share.clone(), self.visible(&tenant));
            let count = move || {
                let mut census = count(&index, &tenant, &matchers, &visible, range, &share)?;
                count_heads(ingester.heads(), &tenant, &matchers, &visible, range, &share, &mut census);
                Ok::<_, IndexError>(census)
            };
            census.add(&self.env.exec.run(Lane::Disk, count).await?);
        }
        diagnostics.explain.push(pushed_text(pushed));
        diagnostics.explain.extend(census.lines());
        Ok(())
    }
}

/// The `explain` lines for one node's shard. Empty if the node sent none.
pub(crate) fn of_reader(node: &NodeId, share: &TokenRangeSet, diagnostics: &QueryDiagnostics) -> Vec<String> {
    if diagnostics.explain.is_empty() {
        return Vec::new();
    }
    let percent = share.fraction() * 100.0;
    let head =
        format!("node `{node}` reads {percent:.1}% of the ring, in {} token ranges:", share.ranges().len());
    let of_reader = diagnostics.explain.iter().cloned().chain(read_lines(&diagnostics.stats));
    [head].into_iter().chain(of_reader.map(|line| format!("  {line}"))).collect()
}

fn pushed_text(pushed: &[LineFilter]) -> String {
    if pushed.is_empty() {
        return "filters pushed down to the block scan: none".to_owned();
    }
    let stages = pushed.iter().cloned().map(Stage::LineFilter).collect();
    let text = LogExpr { selector: Vec::new(), stages }.to_string();
    format!("filters pushed down to the block scan: {}", text.trim_start_matches("{}").trim_start())
}

fn count(
    index: &Index,
    tenant: &str,
    matchers: &[Matcher],
    visible: &StreamFilter,
    range: TimeRange,
    share: &TokenRangeSet,
) -> Result<Census, IndexError> {
    let mut census = Census::default();
    let wanted = Day::of(range.first)..=Day::of(range.last);
    for day in index.days()? {
        if !visible.is_open() && !has_visible_stream(index, day, tenant, visible)? {
            continue;
        }
        census.days += 1;
        let Some(open) = wanted.contains(&day).then(|| index.day(day)).transpose()?.flatten() else {
            continue;
        };
        census.days_in_range += 1;
        let all = TimeRange { first: *day.timestamps().start(), last: *day.timestamps().end() };
        open.read(|snapshot| {
            let mut walk = snapshot.walk(tenant, all, None);
            snapshot.each(tenant, matchers, all, |stream| {
                let is_counted = share.holds(stream.id) && visible.allows_indexed(&stream);
                for chunk in walk.of(stream.id)?.filter(|_| is_counted) {
                    let times = chunk.blocks.iter().map(|block| (block.first_ts, block.last_ts));
                    let within = times.filter(|(first, last)| *first <= range.last && range.first <= *last);
                    let within = within.count() as u64;
                    census.chunks += 1;
                    census.chunks_in_range += u64::from(within > 0);
                    census.blocks += chunk.blocks.len() as u64;
                    census.blocks_in_range += within;
                }
                Ok(())
            })
        })?;
    }
    Ok(census)
}

fn has_visible_stream(
    index: &Index,
    day: Day,
    tenant: &str,
    visible: &StreamFilter,
) -> Result<bool, IndexError> {
    let Some(open) = index.day(day)? else { return Ok(false) };
    let mut found = false;
    open.read(|snapshot| {
        snapshot.each(tenant, &[], TimeRange::ALL, |stream| {
            found = found || visible.allows_indexed(&stream);
            Ok(())
        })
    })?;
    Ok(found)
}

fn count_heads(
    heads: &Heads,
    tenant: &str,
    matchers: &[Matcher],
    visible: &StreamFilter,
    range: TimeRange,
    share: &TokenRangeSet,
    census: &mut Census,
) {
    for head in heads.of_tenant(tenant, Day::of(range.first), Day::of(range.last)) {
        if !share.holds(head.id) || !matches(matchers, &head.labels) || !visible.allows(&head.labels) {
            continue;
        }
        for block in head.extents().iter().flatten() {
            census.head_blocks += 1;
            census.head_blocks_in_range += u64::from(block.first <= range.last && range.first <= block.last);
        }
    }
}

impl Census {
    fn add(&mut self, other: &Census) {
        // All tenants share the same days.
        self.days = self.days.max(other.days);
        self.days_in_range = self.days_in_range.max(other.days_in_range);
        self.chunks += other.chunks;
        self.chunks_in_range += other.chunks_in_range;
        self.blocks += other.blocks;
        self.blocks_in_range += other.blocks_in_range;
        self.head_blocks += other.head_blocks;
        self.head_blocks_in_range += other.head_blocks_in_range;
    }

    fn lines(&self) -> [String; 4] {
        let level = |name: &str, all: u64, within: u64| {
            format!("{name}: {all}, skipped by time {}, remaining {within}", all - within)
        };
        [
            level("days in the index", self.days, self.days_in_range),
            level("chunks of the selected streams on those days", self.chunks, self.chunks_in_range),
            level("blocks in those chunks", self.blocks, self.blocks_in_range),
            level("head blocks on those days", self.head_blocks, self.head_blocks_in_range),
        ]
    }
}

/// The `explain` lines for the scan statistics.
pub(crate) fn read_lines(stats: &Stats) -> Vec<String> {
    vec![
        format!("streams selected: {}", stats.streams),
        format!(
            "chunk sections left by the search indexes: {}, skipped by their Bloom filters {}",
            stats.chunks, stats.chunks_skipped
        ),
        format!(
            "blocks read: {} ({} bytes of text, {} bytes compressed)",
            stats.blocks, stats.text_bytes, stats.compressed_bytes
        ),
        format!(
            "lines scanned: {} ({} in memory), matched {}, dropped as duplicates {}",
            stats.lines, stats.head_lines, stats.lines_passed, stats.duplicates
        ),
    ]
}
