//! Sends the agent's health to one destination, whether or not its lines get through.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use grapevine_pipeline::clock::{Clock, SECOND};
use grapevine_pipeline::host_protocol::{PROBLEMS_MAX, REPORT_INTERVAL, Report, TEXT_BYTES_MAX};
use tokio::sync::oneshot;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout};

use super::health::Health;
use super::lag::Backlog;
use crate::files::shares;
use crate::send::{Destination, Lane};

/// How long the last report may delay a shutdown.
const LAST_REPORT_WAIT: Duration = Duration::from_secs(2);
/// The delay between a report and the sample that progress is measured from. It lets readers fill the send queue at startup.
const BASELINE_DELAY: Duration = Duration::from_secs(5);

const NO_OUTBOX: &str = "the agent failed to open the directory for unsent lines next to its positions file, so a crash may \
    repeat or lose lines; make it writable, and restart the agent";

/// Where lines wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Place {
    Reader(u64),
    Queue(usize),
}

/// Reports to one destination.
#[derive(Debug)]
pub(crate) struct Reporter {
    destination: Arc<Destination>,
    lanes: [Arc<Lane>; 2],
    clock: Arc<dyn Clock>,
    health: Health,
    baseline: (Instant, BTreeMap<Place, Backlog>),
    /// Whether the previous report did not arrive.
    has_failed: bool,
    /// The last report that arrived.
    delivered: Report,
}

impl Reporter {
    pub(crate) fn new(
        destination: Arc<Destination>,
        lanes: [Arc<Lane>; 2],
        clock: Arc<dyn Clock>,
        health: Health,
    ) -> Reporter {
        let baseline = (Instant::now(), BTreeMap::new());
        health.with_losses(|losses| losses.handle_client_started(lanes[0].name(), lanes[0].host()));

        Reporter {
            destination,
            lanes,
            clock,
            health,
            baseline,
            has_failed: false,
            delivered: Report::default(),
        }
    }

    /// Reports until `end` completes, and once more then.
    pub(crate) async fn run(mut self, end: oneshot::Receiver<()>) {
        tokio::select! {
            biased;
            _ = end => {}
            () = self.report_regularly() => {}
        }

        let mut report = self.report();
        report.is_stopping = true;
        // Without it, the node still notices the silence.
        let _ = timeout(LAST_REPORT_WAIT, self.deliver(report)).await;
    }

    /// Returns whether the server takes reports.
    async fn deliver(&self, report: Report) -> Result<bool, String> {
        let totals = report.losses.clone();
        let is_accepted = self.destination.report(report).await?;

        if is_accepted {
            self.health.with_losses(|losses| losses.handle_confirmed(self.lanes[0].name(), &totals));
        }
        Ok(is_accepted)
    }

    async fn report_regularly(&mut self) {
        self.destination.make_contact().await;
        let mut ticks = interval(REPORT_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

        loop {
            ticks.tick().await;
            self.send().await;

            sleep(BASELINE_DELAY).await;
            self.baseline = (Instant::now(), self.backlogs());
        }
    }

    async fn send(&mut self) {
        let report = self.report();
        let outcome = self.deliver(report.clone()).await;
        let had_failed = std::mem::replace(&mut self.has_failed, outcome != Ok(true));

        match outcome {
            Ok(false) => {}
            Ok(true) => {
                self.delivered = report;
                if had_failed {
                    self.destination.retry_now();
                }
            }
            Err(_) if had_failed => {}
            Err(reason) => tracing::warn!(
                host = self.lanes[0].host(),
                reason,
                "failed to send a health report; retrying"
            ),
        }
    }

    fn backlogs(&self) -> BTreeMap<Place, Backlog> {
        // Held files are read in rare bursts, so their bytes count as progress when they leave the queue.
        let queued = self.lanes[0].backlog().bytes;
        let mut readers = self.health.backlogs(self.lanes[0].name());
        for (_, files) in readers.iter_mut().filter(|(_, backlog)| backlog.bytes > 0) {
            files.position -= queued as f64;
        }

        let queues = self.lanes.iter().enumerate().map(|(at, lane)| (Place::Queue(at), lane.backlog()));

        readers.into_iter().map(|(number, backlog)| (Place::Reader(number), backlog)).chain(queues).collect()
    }

    fn report(&self) -> Report {
        let backlogs = self.backlogs();
        let (sampled, earlier) = &self.baseline;
        let lags = backlogs
            .iter()
            .filter_map(|(place, backlog)| Some(backlog.lag(earlier.get(place)?, sampled.elapsed())));
        let mut lag_seconds = lags.max().unwrap_or_default().as_secs();
        let mut problems: Vec<String> =
            self.lanes.iter().flat_map(|lane| lane.problems()).map(shorten).collect();

        // After an outage of the server, every host has a backlog and failed pushes. It gets one interval to recover.
        if self.has_failed {
            lag_seconds = lag_seconds.min(self.delivered.lag_seconds);
            problems.retain(|problem| self.delivered.problems.contains(problem));
        }

        if self.lanes.iter().any(|lane| lane.outbox().is_none()) {
            problems.push(NO_OUTBOX.to_owned());
        }
        problems.extend(shares::unresponsive().iter().map(ToString::to_string));
        problems.extend(self.health.problems());
        problems.dedup();

        Report {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            process: self.health.process(),
            time: Some(self.clock.now() / SECOND),
            unread_bytes: backlogs.values().map(|backlog| backlog.bytes).fold(0, u64::saturating_add),
            lag_seconds,
            problems: problems.into_iter().take(PROBLEMS_MAX).map(shorten).collect(),
            alterations: self.health.alterations().into_iter().take(PROBLEMS_MAX).map(shorten).collect(),
            losses: self.health.with_losses(|losses| losses.totals(self.lanes[0].name())),
            ..Report::default()
        }
    }
}

fn shorten(mut text: String) -> String {
    text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
    text
}
