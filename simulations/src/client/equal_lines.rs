//! A client that sends equal JSON lines with equal timestamps through random nodes, and retries every request.

use std::time::Duration;

use serde_json::json;
use tokio::time::sleep;

use super::{Clients, Phase};
use crate::det;
use crate::invariant::Invariant::{Completeness, Coverage, NoDuplicates};
use crate::random::Random;
use crate::wire::Client;

const SECOND: i64 = 1_000_000_000;
/// The number of different requests with the same timestamp.
const REQUESTS: usize = 3;
/// The number of equal lines in a request. A smaller request would not be recognized as a retry.
const LINES: usize = 8;
/// For this long after a fault, the stream's ledger may be unreachable, so that a retry is stored again.
const SETTLING_TIME: Duration = Duration::from_secs(15);
const QUERY: &str = "sum(count_over_time(%7Bjob%3D%22jsonl%22%7D%7C%3D%22denied%22%5B1s%5D))";

impl Clients {
    /// Sends and counts the lines of one timestamp after another, for as long as there are faults.
    pub(super) async fn push_equal_lines(&self, client: &Client) {
        if !self.scenario.expect.equal_lines {
            return;
        }
        let mut random = Random::of_part(self.lines.seed, "equal lines");
        let (sent, mut has_checked_retries) = ((REQUESTS * LINES) as u64, false);
        while self.phase() == Phase::Faults {
            sleep(Duration::from_secs(2)).await;
            let (began, time) = (det::elapsed(), self.true_time() / SECOND);
            let line = |message: &str| format!("{}\n", json!({"time": time, "message": message}));
            for request in (0..REQUESTS).chain(0..REQUESTS) {
                let body = format!("{}{}", line("denied").repeat(LINES), line(&format!("request {request}")));
                self.must(client, &mut random, "/ingest/jsonl", body.as_bytes(), 204).await;
            }
            let target = format!("/loki/api/v1/query?query={QUERY}&time={}", time * SECOND + SECOND / 2);
            let Some(node) = self.any_member(&mut random) else { continue };
            let Some(count) = self.complete_count(client, node, &target).await else { continue };
            let is_settled = self.last_trouble(&self.members()).is_none_or(|at| at + SETTLING_TIME < began);
            has_checked_retries |= is_settled;
            if count < sent || is_settled && count > sent {
                let invariant = if count < sent { Completeness } else { NoDuplicates };
                self.tell(&format!("{invariant} node {node} counts {count} of {sent} equal lines at {time}"));
            }
        }
        if !has_checked_retries {
            self.tell(&format!("{Coverage} equal lines were never counted at a time without faults"));
        }
    }
}
