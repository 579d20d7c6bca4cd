//! Finds the forwarded lines that a hub must count because their site no longer has them.
//!
//! A site counts all its own lines, so the hub's copies are normally left out. But copies outlive the originals: the site's
//! retention may be shorter, or it was reinstalled or restored from a backup. This is detected for each query, so that it
//! depends on no cursor and no stored state:
//!
//! 1. The hub counts its copies in a few time buckets, and the site counts the lines that match its forwarding rules, up
//!    to the newest copy.
//! 2. For the buckets in which the two differ, the site lists the time ranges in which each stream has lines.
//! 3. The hub counts its copies in the gaps between those ranges.
//!
//! Every line of the site is within its ranges, so none counts twice. The number of ranges is limited, so a copy is left out
//! if the site has lost it from between close neighbors. The query gets a warning if the numbers of lines suggest that.

pub(crate) mod bucket_counts;
pub(crate) mod stream_ranges;
mod survey;

use grapevine_logql::ast::{MatchOp, Matcher};
use grapevine_storage::index::TimeRange;

use self::bucket_counts::{BucketCounts, CountsBySite};
use self::stream_ranges::StreamRanges;
use super::call::{Failure, SiteCall};
use super::target::Target;
use crate::Querier;
use crate::frontend::fan_out::FanOut;
use crate::response::diagnostics::QueryDiagnostics;
use crate::response::error::QueryError;
use crate::subquery::selectors::Bounds;
use crate::view::RangesByStream;
use crate::view::labels::FORWARDED_LABEL;
use crate::view::ranges;

/// The copies that a subquery selects at the hub.
#[derive(Debug)]
pub(super) struct Copies {
    selector: Vec<Matcher>,
    range: TimeRange,
    counts: CountsBySite,
}

/// Where a site lacks lines of which the hub may have copies.
#[derive(Debug, Default)]
pub(super) struct Gaps {
    pub(super) ranges: RangesByStream,
    /// The site seems to have lost this many lines, so the ranges should contain as many copies.
    pub(super) lost_lines: u64,
    pub(super) diagnostics: QueryDiagnostics,
}

fn key(target: &Target) -> (String, String) {
    (target.tenant.to_string(), target.site.to_string())
}

impl Copies {
    /// Counts the copies that a querier sees, for all sites.
    pub(super) async fn count(
        ring: &mut FanOut<'_>,
        querier: &Querier,
        selector: &[Matcher],
        range: TimeRange,
    ) -> Result<Self, QueryError> {
        let is_copy =
            Matcher { name: FORWARDED_LABEL.to_owned(), op: MatchOp::NotEqual, value: String::new() };
        let subquery = BucketCounts { selector: [selector, &[is_copy]].concat(), range, until: range.last };
        Ok(Copies { selector: selector.to_vec(), range, counts: ring.run_through(querier, &subquery).await? })
    }

    /// The number of copies from one site.
    pub(super) fn lines_of(&self, target: &Target) -> u64 {
        self.counts.get(&key(target)).map_or(0, |counts| counts.lines.iter().sum())
    }

    /// Asks a site where it lacks lines.
    pub(super) async fn gaps_at(&self, call: &SiteCall<'_>) -> Result<Gaps, Failure> {
        let key = key(&call.target);
        let Some(at_hub) = self.counts.get(&key) else { return Ok(Gaps::default()) };
        let until = at_hub.last.unwrap_or(self.range.last);
        let originals = BucketCounts { selector: self.selector.clone(), range: self.range, until };
        let at_site = call.ask(&originals).await?.0.remove(&key).unwrap_or_default();
        let differing =
            originals.buckets().enumerate().filter(|(bucket, _)| at_hub.may_exceed(&at_site, *bucket));
        let (mut within, copies): (Vec<Bounds>, Vec<u64>) =
            differing.map(|(bucket, range)| (range, at_hub.lines[bucket])).unzip();
        if within.is_empty() {
            return Ok(Gaps::default());
        }
        ranges::join(&mut within, usize::MAX);
        let subquery = StreamRanges { selector: originals.selector, streams: at_hub.streams.clone(), within };
        let (held, diagnostics) = call.ask(&subquery).await?;
        let gaps = |token: &u64| {
            (*token, ranges::subtract(&subquery.within, held.ranges.get(token).map_or(&[], Vec::as_slice)))
        };
        // Ranges that are not exact can cover a lost line, so lines that match no forwarding rule prove nothing then.
        let lost_lines = match held.is_exact() {
            true => copies.iter().sum::<u64>().saturating_sub(held.lines),
            false => at_hub
                .lines
                .iter()
                .zip(at_site.lines)
                .map(|(copies, originals)| copies.saturating_sub(originals))
                .sum(),
        };
        Ok(Gaps { ranges: at_hub.streams.iter().map(gaps).collect(), lost_lines, diagnostics })
    }
}
