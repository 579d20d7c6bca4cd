//! The workload of the sites. Each has one client, which queues lines and repeats a push until it is acknowledged.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use anyhow::Result;
use futures_util::future::try_join_all;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::query::SECOND;
use super::{Fleet, RETRY_DELAY, Site};
use crate::client::Phase;
use crate::det;
use crate::workload::Entry;

/// Maximum number of lines in a push.
const BATCH_LINES_MAX: usize = 2000;
/// How often a client looks for queued lines.
const BATCH_WAIT: Duration = Duration::from_millis(200);

impl Fleet {
    /// Queues lines whose timestamps are spread over the past.
    pub(crate) fn backfill(&self, site: usize, lines: u64, over: Duration) {
        let now = self.clients.true_time();
        let mut timestamps: Vec<i64> =
            (0..lines).map(|_| now - self.below(over.as_nanos() as u64) as i64).collect();
        timestamps.sort_unstable();
        self.sites[site].queue.borrow_mut().extend(timestamps);
    }

    /// Pushes to all sites until the faults have ended and every line is acknowledged.
    pub(crate) async fn push_all(&self) -> Result<()> {
        let ((), pushed) =
            tokio::join!(self.produce(), try_join_all(self.sites.iter().map(|site| self.drain(site))));
        pushed.map(drop)
    }

    /// Queues the lines of each second.
    async fn produce(&self) {
        while self.clients.phase() == Phase::Faults {
            for site in &self.sites {
                let workload = &site.plan.workload;
                let fraction = || self.below(1_000_000) as f64 / 1e6;
                for _ in 0..(workload.lines_per_second + fraction()) as u64 {
                    let age_max = if fraction() < workload.late { workload.late_by.nanos() } else { SECOND };
                    site.queue
                        .borrow_mut()
                        .push_back(self.clients.true_time() - self.below(age_max as u64) as i64);
                }
            }
            sleep(Duration::from_secs(1)).await;
        }
    }

    async fn drain(&self, site: &Site) -> Result<()> {
        loop {
            match self.next_batch(site) {
                lines if !lines.is_empty() => self.push(site, lines).await?,
                _ if self.clients.phase() == Phase::Faults => sleep(BATCH_WAIT).await,
                _ => return Ok(()),
            }
        }
    }

    /// Moves lines from the queue to the model, and returns their indexes.
    fn next_batch(&self, site: &Site) -> Range<usize> {
        let (mut queue, mut model) = (site.queue.borrow_mut(), site.model.borrow_mut());
        let batch = model.lines.len()..model.lines.len() + queue.len().min(BATCH_LINES_MAX);
        for (index, timestamp) in batch.clone().zip(queue.drain(..batch.len())) {
            let (app, line) = (self.any_of(&site.plan.workload.apps), self.text(index));
            let matches_rule =
                site.rules.matches(&[("app", &app), ("job", "fleet"), ("service_name", &app)], &line);
            // An odd timestamp is never on the boundary of a metric query.
            model.add(app, Entry { timestamp: timestamp | 1, line }, matches_rule);
        }
        batch
    }

    fn text(&self, index: usize) -> String {
        let level = self.any_of(&["info", "info", "info", "warn", "error"]);
        let method = self.any_of(&["GET", "GET", "POST"]);
        let path = self.any_of(&["orders", "payments", "stock", "customers"]);
        let (id, millis, trace) = (self.below(10_000), self.below(500), self.below(u64::MAX));
        format!(
            "level={level} method={method} path=/api/{path}/{id} duration={millis}ms trace={trace:016x} sequence={index}"
        )
    }

    async fn push(&self, site: &Site, lines: Range<usize>) -> Result<()> {
        let body = body(site, lines.clone());
        let attempt =
            async || self.post(self.any_of(&site.plan.nodes), "/loki/api/v1/push", body.as_bytes()).await;
        while attempt().await.is_err() {
            if self.clients.phase() != Phase::Faults {
                self.eventually("a push", &attempt).await?;
                break;
            }
            sleep(RETRY_DELAY).await;
        }
        site.model.borrow_mut().acknowledge(lines, det::elapsed());
        Ok(())
    }
}

fn body(site: &Site, lines: Range<usize>) -> String {
    let model = site.model.borrow();
    let mut streams: BTreeMap<&str, Vec<Value>> = BTreeMap::new();
    for line in &model.lines[lines] {
        streams
            .entry(&line.app)
            .or_default()
            .push(json!([line.entry.timestamp.to_string(), line.entry.line]));
    }
    let streams = streams
        .iter()
        .map(|(app, values)| json!({ "stream": { "job": "fleet", "app": app }, "values": values }));
    json!({ "streams": streams.collect::<Vec<Value>>() }).to_string()
}
