//! The true time, and a stream on the oldest day that retention keeps. It is the first data that a wrong clock would delete.

use std::time::Duration;

use grapevine_storage::index::Day;
use tokio::time::sleep;

use super::{Clients, Phase};
use crate::det::{self, EPOCH_NANOS};
use crate::invariant::Invariant::Retention;
use crate::random::Random;
use crate::wire::Client;

/// The number of lines in the stream.
const LINES: i64 = 20;
/// The time between two counts of the stream.
const POLL: Duration = Duration::from_secs(3);

/// The day of the expiring stream.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Expiring {
    pub(crate) day: Day,
    /// The true time from which the day may be deleted, ns since 1970.
    pub(crate) expires_at: i64,
}

impl Clients {
    /// The time that a correct clock shows, ns since 1970.
    pub(crate) fn true_time(&self) -> i64 {
        det::wall_nanos(det::elapsed(), self.time_switched_off())
    }

    /// How long the site was switched off in total, ns.
    pub(crate) fn time_switched_off(&self) -> i64 {
        self.state().switched_off
    }

    pub(crate) fn add_time_switched_off(&self, length: Duration) {
        self.state().switched_off += length.as_nanos() as i64; // The scenario limits the total to 100 years.
    }

    /// None unless the scenario checks expiry.
    pub(crate) fn expiring(&self) -> Option<Expiring> {
        self.scenario.expect.expiry_within?;
        let period = i64::try_from(self.scenario.retention()?.as_nanos()).ok()?;
        // The day must not expire while the nodes are still starting.
        let day = Day::of(EPOCH_NANOS + 30_000_000_000 - period);
        Some(Expiring { day, expires_at: day.timestamps().end().saturating_add(period) })
    }

    pub(super) async fn push_expiring(&self, client: &Client) {
        let Some(Expiring { day, .. }) = self.expiring() else { return };
        let line =
            |number: i64| [(day.timestamps().end() - number).to_string(), format!("expiring={number}")];
        let values: Vec<[String; 2]> = (0..LINES).map(line).collect();
        let body =
            serde_json::json!({"streams": [{"stream": {"job": "expiring"}, "values": values}]}).to_string();
        let mut random = Random::of_part(self.lines.seed, "expiring");
        self.must(client, &mut random, "/loki/api/v1/push", body.as_bytes(), 204).await;
    }

    /// Counts the stream on random nodes for as long as there are faults.
    pub(super) async fn watch_expiring(&self, client: &Client) {
        let mut random = Random::of_part(self.lines.seed, "expiring queries");
        while self.expiring().is_some() && self.phase() == Phase::Faults {
            sleep(POLL).await;
            if let Some(node) = self.any_member(&mut random) {
                self.check_expiring(client, node).await;
            }
        }
    }

    /// A complete count has all lines until they expire, and none at the end of the run.
    pub(super) async fn check_expiring(&self, client: &Client, node: usize) {
        let Some(Expiring { day, expires_at }) = self.expiring() else { return };
        let query = "sum(count_over_time(%7Bjob%3D%22expiring%22%7D%5B1h%5D))";
        let target = format!("/loki/api/v1/query?query={query}&time={}", day.timestamps().end() + 1);
        let Some(count) = self.complete_count(client, node, &target).await else { return };
        if self.true_time() <= expires_at && count != LINES as u64 {
            self.tell(&format!(
                "{Retention} node {node} counts {count} of {LINES} lines of {day}, which is within retention"
            ));
        } else if self.phase() == Phase::LastLook && count != 0 {
            self.tell(&format!(
                "{Retention} node {node} counts {count} lines of {day} after that day was deleted"
            ));
        }
    }
}
