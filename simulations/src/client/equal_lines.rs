//! A sender of JSON lines with coarse timestamps, which uses random nodes, loses responses and regroups its queue.

use std::time::Duration;

use serde_json::json;
use tokio::time::sleep;

use super::{Clients, Phase};
use crate::invariant::Invariant::{Completeness, Coverage, NoDuplicates};
use crate::random::Random;
use crate::wire::{Client, KEY_MARK};

const PATH: &str = "/ingest/jsonl";
const SECOND: i64 = 1_000_000_000;
/// Lines that are so far in the future get their arrival time.
const AHEAD_MS: i64 = 86_400_000;
/// Each second has this many lines of each kind.
const LINES: u64 = 12;
/// The number of tries to get a count without a warning, one second apart.
const TRIES_MAX: usize = 60;

impl Clients {
    /// Sends the lines of one second after another for as long as there are faults, and then counts them.
    pub(super) async fn push_equal_lines(&self, client: &Client) {
        if !self.scenario.expect.equal_lines {
            return;
        }

        let mut random = Random::of_part(self.lines.seed, "equal lines");
        let mut sent = 0;
        while self.phase() == Phase::Faults {
            let second = self.true_time() / SECOND * 1000;
            let line = |time: i64, message: &str| format!("{}\n", json!({"time": time, "message": message}));
            let time = second + random.pick(&[0, 7]);
            let flood = line(time, "flood").repeat(3);
            let probe = ["gateway", "dns", "nas"].map(|host| line(second, &format!("probe {host}"))).concat();
            for _ in 0..LINES / 3 {
                self.must(client, &mut random, PATH, flood.as_bytes(), 204).await;
                self.must(client, &mut random, PATH, probe.as_bytes(), 204).await;
            }

            for (time, text) in [(second + 7, "session"), (second + 7 + AHEAD_MS, "ahead")] {
                let queue = Vec::from_iter((sent..sent + LINES).map(|n| line(time, &format!("{text} {n}"))));
                self.send_queue(client, &mut random, &queue).await;
            }
            self.send_with_key(client, &mut random, &line(second, "denied").repeat(LINES as usize)).await;
            sent += LINES;
        }

        // Without a key, a retry of equal lines or of a whole second is stored again.
        for (text, most) in
            [("flood", u64::MAX), ("probe", u64::MAX), ("denied", sent), ("session", sent), ("ahead", sent)]
        {
            match self.count_json_lines(client, &mut random, text).await {
                Some(count) if (sent..=most).contains(&count) => {}
                Some(count) => {
                    let invariant = if count < sent { Completeness } else { NoDuplicates };
                    self.tell(&format!("{invariant} {count} lines have `{text}`, but {sent} were sent"));
                }
                None => self.tell(&format!("{Coverage} the lines with `{text}` were never counted")),
            }
        }
    }

    /// Sends a queue in batches of random sizes. The first response and half of the others are lost.
    async fn send_queue(&self, client: &Client, random: &mut Random, mut queue: &[String]) {
        let mut is_lost = true;
        while !queue.is_empty() {
            // A request with a single line is never taken for a retry.
            let size = random.within(2..=6) as usize;
            let (batch, rest) = queue.split_at(if size + 2 > queue.len() { queue.len() } else { size });
            self.must(client, random, PATH, batch.concat().as_bytes(), 204).await;
            if is_lost {
                sleep(Duration::from_secs(1)).await;
            } else {
                queue = rest;
            }
            is_lost = random.permille(500);
        }
    }

    /// Sends a request with a key, whose response is lost twice.
    async fn send_with_key(&self, client: &Client, random: &mut Random, body: &str) {
        let target = format!("{PATH}{KEY_MARK}{}", random.next());

        for _ in 0..3 {
            self.must(client, random, &target, body.as_bytes(), 204).await;
        }
    }

    async fn count_json_lines(&self, client: &Client, random: &mut Random, text: &str) -> Option<u64> {
        let query = format!("sum(count_over_time(%7Bjob%3D%22jsonl%22%7D%7C%3D%22{text}%22%5B1h%5D))");
        let target = format!("/loki/api/v1/query?query={query}&time={}", self.true_time() + SECOND);
        for _ in 0..TRIES_MAX {
            if let Some(node) = self.any_member(random)
                && let Some(count) = self.complete_count(client, node, &target).await
            {
                return Some(count);
            }
            sleep(Duration::from_secs(1)).await;
        }
        None
    }
}
