//! Measures the response times and the traffic of a fleet that has recovered, and formats the report.

use std::fmt;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use axum::Router;
use axum::body::Body;
use axum::http::{Request, header};
use futures_util::TryStreamExt;
use tokio::time::sleep;
use tower::ServiceExt;

use super::Fleet;
use super::query::{Kind, Response, SECOND};
use crate::det;

/// The number of log queries that are timed, and their limit.
const TRIALS: usize = 9;
const LIMIT: usize = 100;
/// The pause after a measured query, in which its last packets arrive.
const PAUSE: Duration = Duration::from_secs(2);

/// The measurements of a run.
#[derive(Debug)]
pub(crate) struct Report {
    pub(crate) sites: Vec<SiteReport>,
    /// The time from the end of the faults until the hub had all forwarded lines.
    pub(crate) catch_up: Duration,
    pub(crate) timings: Timings,
}

/// The lines and bytes of one site. Traffic includes headers, acknowledgements and retransmissions.
#[derive(Debug, Default)]
pub(crate) struct SiteReport {
    name: String,
    lines: usize,
    copies: u64,
    pub(crate) pack_bytes: u64,
    /// The traffic to and from the hub, until the hub had all forwarded lines.
    pub(crate) link_bytes: [u64; 2],
    /// The traffic in both directions for a count over a day.
    pub(crate) count_bytes: u64,
    /// The traffic in both directions, extrapolated from `expect.quiet`.
    pub(crate) idle_bytes_per_day: Option<u64>,
}

/// The response times of a log query for all sites, in ascending order.
#[derive(Debug, Default)]
pub(crate) struct Timings {
    first_lines: [Duration; TRIALS],
    whole: [Duration; TRIALS],
}

impl Fleet {
    /// The report of a site, without its bytes.
    pub(crate) fn report_of(&self, site: usize) -> SiteReport {
        let (name, model) = (self.sites[site].plan.name.clone(), self.sites[site].model.borrow());
        SiteReport { name, lines: model.lines.len(), copies: model.copies(), ..SiteReport::default() }
    }

    /// Flushes all nodes.
    pub(crate) async fn flush(&self) -> Result<()> {
        for node in 0..self.scenario.nodes.len() {
            self.eventually("a flush", async || self.post(node, "/flush", &[]).await).await?;
        }
        Ok(())
    }

    /// Counts the lines of the last 24 hours at all sites.
    pub(crate) async fn count_a_day(&self) -> Result<()> {
        let mut query = self.query_of(Kind::Count, None);
        query.time.start = query.time.end - 86_400 * SECOND;
        self.complete_result(&query).await?;
        sleep(PAUSE).await;
        Ok(())
    }

    /// Times log queries as the web UI sends them. This runs on a node of the hub and calls its router, because a
    /// datagram cannot carry a streamed response.
    pub(crate) async fn time_queries(&self, router: Router) -> Result<Timings> {
        let mut timings = Timings::default();
        for (first_lines, whole) in timings.first_lines.iter_mut().zip(&mut timings.whole) {
            let target = self.query_of(Kind::Lines(LIMIT), None).target();
            (*first_lines, *whole) =
                time_query(router.clone(), target).await.context("a streamed query failed")?;
            sleep(PAUSE).await;
        }
        timings.first_lines.sort_unstable();
        timings.whole.sort_unstable();
        Ok(timings)
    }
}

/// The time until the first lines, and until the end of the response.
async fn time_query(router: Router, target: String) -> Result<(Duration, Duration)> {
    let request = Request::get(target).header(header::ACCEPT, "application/x-ndjson").body(Body::empty())?;
    let (began, mut first_lines, mut object) = (det::elapsed(), None, Vec::new());
    let response = router.oneshot(request).await?;
    ensure!(response.status().is_success(), "status {}", response.status());
    let mut body = response.into_body().into_data_stream();
    while let Some(bytes) = body.try_next().await? {
        for part in bytes.split_inclusive(|byte| *byte == b'\n') {
            object.extend_from_slice(part);
            if part.ends_with(b"\n") && !Response::parse(&std::mem::take(&mut object))?.lines.is_empty() {
                first_lines.get_or_insert(det::elapsed() - began);
            }
        }
    }
    let whole = det::elapsed() - began;
    Ok((first_lines.unwrap_or(whole), whole))
}

impl Report {
    /// The figures for the one-line summary. Each is that of the worst query or site.
    pub(crate) fn facts(&self) -> String {
        let most = |figure: fn(&SiteReport) -> Option<u64>| self.sites.iter().filter_map(figure).max();
        let facts = [
            ("first_lines_ms", Some(self.timings.first_lines[TRIALS - 1].as_millis() as u64)),
            ("query_ms", Some(self.timings.whole[TRIALS - 1].as_millis() as u64)),
            ("count_bytes", most(|site| Some(site.count_bytes))),
            ("idle_bytes_per_day", most(|site| site.idle_bytes_per_day)),
            (
                "link_percent_of_packs",
                most(|site| (100 * site.link_bytes.iter().sum::<u64>()).checked_div(site.pack_bytes)),
            ),
        ];
        let facts = facts.into_iter().filter_map(|(name, value)| Some(format!("{name}={}", value?)));
        facts.collect::<Vec<String>>().join(" ")
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let width = self.sites.iter().map(|site| site.name.len()).fold("site".len(), usize::max);
        let row = |name: &str, cells: [String; 7]| {
            format!("{name:width$}{}", cells.map(|cell| format!("{cell:>13}")).concat())
        };
        let titles = ["lines", "forwarded", "packs KB", "sent KB", "received KB", "count KB", "idle KB/day"];
        writeln!(f, "\n{}", row("site", titles.map(String::from)))?;
        let kilobytes = |bytes: u64| format!("{:.1}", bytes as f64 / 1000.0);
        for site in &self.sites {
            let [sent, received] = site.link_bytes.map(kilobytes);
            let (packs, count) = (kilobytes(site.pack_bytes), kilobytes(site.count_bytes));
            let idle = site.idle_bytes_per_day.map_or_else(|| "-".to_owned(), kilobytes);
            let cells = [site.lines.to_string(), site.copies.to_string(), packs, sent, received, count, idle];
            writeln!(f, "{}", row(&site.name, cells))?;
        }
        writeln!(
            f,
            "\nForwarding caught up within {:.0} s after the faults ended.",
            self.catch_up.as_secs_f64().ceil()
        )?;
        writeln!(f, "{TRIALS} queries for the newest {LIMIT} lines of all sites:")?;
        for (name, times) in [("first lines", self.timings.first_lines), ("whole result", self.timings.whole)]
        {
            let (median, slowest) = (times[TRIALS / 2].as_secs_f64(), times[TRIALS - 1].as_secs_f64());
            writeln!(f, "  {name:12}  median {median:.2} s, slowest {slowest:.2} s")?;
        }
        writeln!(f)
    }
}
