//! Pushes alarms, the lines that trigger an alert, at random intervals. Each is retried until it is acknowledged.

use std::time::Duration;

use grapevine_ruler::SECOND;
use tokio::time::sleep;

use super::{AGAIN, Clients, Phase, server, told};
use crate::alerts::{Alerts, CONSTANT, MORE_RULES, RULES, SUMMARY, has_failed_unit};
use crate::det;
use crate::random::Random;
use crate::wire::Client;

/// The minimum time between two alarms, ms. The maximum is twice as long.
const PAUSE_MS: u64 = 4000;
/// The longest delay of a short alarm's line, ms. Nodes note lines as late from 15 seconds on.
const DELAY_MS_MAX: u64 = 25_000;
/// The number of services that can log a new error.
const SERVICES: u64 = 20;
/// The error that is in the history of all of them.
const USUAL_ERROR: &str = "ERROR a coupon has expired";

impl Clients {
    /// Creates the rule groups, then pushes lines that trigger them for as long as there are faults.
    pub(super) async fn alarm_all(&self, client: &Client) {
        let Some(alerts) = self.alerts() else { return };
        let mut random = Random::of_part(self.lines.seed, "alarms");
        if !self.scenario.expect.findings.is_empty() {
            return;
        }
        if self.scenario.expect.new_errors {
            return self.push_new_errors(client, &alerts, &mut random).await;
        }

        for rules in [RULES, MORE_RULES] {
            self.must(client, &mut random, "/loki/api/v1/rules/simulation", rules.as_bytes(), 202).await;
        }
        alerts.owe(CONSTANT);
        let created = det::elapsed();
        let mut is_receiver_down = false;
        for alarm in 0.. {
            sleep(Duration::from_millis(random.within(PAUSE_MS..=2 * PAUSE_MS))).await;
            if self.phase() > Phase::Faults {
                break;
            }
            let changes = random.permille(if is_receiver_down { 250 } else { 80 });
            is_receiver_down ^= changes && self.scenario.expect.alerts_within.is_none();
            alerts.set_receiver_down(is_receiver_down);
            let delay = Duration::from_millis(random.below(DELAY_MS_MAX)).min(det::elapsed() - created);
            let lines = [("alarms", alarm, Duration::ZERO), ("short", CONSTANT + 1 + alarm, delay)];
            let streams = lines.map(|(job, alarm, delay)| {
                let at = det::wall_nanos(det::elapsed() - delay, 0).to_string();
                serde_json::json!({"stream": {"job": job}, "values": [[at, format!("alarm={alarm}")]]})
            });
            let body = serde_json::json!({"streams": streams}).to_string();
            self.must(client, &mut random, "/loki/api/v1/push", body.as_bytes(), 204).await;
            lines.into_iter().for_each(|(_, alarm, _)| alerts.owe(alarm));
        }
        alerts.set_receiver_down(false);
    }

    /// Gives services a history, then lets each log a new error on two hosts. Every third error arrives two hours late.
    /// Every fourth service is a unit in the journal, which has no history but that of its host. Some of the others
    /// have a surge of their usual error instead, or a unit that fails and later succeeds.
    async fn push_new_errors(&self, client: &Client, alerts: &Alerts, random: &mut Random) {
        let is_unit = |service: u64| service % 4 == 2 && service != CONSTANT;
        let stream = |service: u64, host: &str, seconds_ago: i64, line: &str| {
            let at: i64 = det::wall_nanos(det::elapsed(), 0) - seconds_ago * SECOND;
            let labels = match is_unit(service) {
                true => {
                    serde_json::json!({"job": "journal", "unit": format!("{service}@{host}.service"), "host": host})
                }
                false => serde_json::json!({"service_name": service.to_string(), "host": host}),
            };

            serde_json::json!({"stream": labels, "values": [[at.to_string(), line]]})
        };
        let systemd = |service: u64, seconds_ago: i64, text: &str| {
            let mut stream = stream(service, "a", seconds_ago, &format!("{service}.service: {text}"));
            stream["stream"] = serde_json::json!({"job": "journal", "unit": "systemd", "host": "a"});
            stream
        };
        let body =
            |streams: &[serde_json::Value]| serde_json::json!({"streams": streams}).to_string().into_bytes();

        let history = (0..SERVICES)
            .filter(|service| !is_unit(*service))
            .chain([CONSTANT])
            .map(|service| stream(service, "a", 9 * 24 * 3600, USUAL_ERROR));
        // The units have hosts of their own. Reading the history of another error would otherwise reveal the age of its host.
        // So would a service whose name contains that of a unit.
        let mut oldest = stream(CONSTANT, "c", 9 * 24 * 3600, "started");
        oldest["stream"]["service_name"] = "boot".into();

        let history = history.chain([oldest]);
        self.must(client, random, "/loki/api/v1/push", &body(&Vec::from_iter(history)), 204).await;

        alerts.owe(SUMMARY);

        let mut successes: Vec<serde_json::Value> = Vec::new();
        for service in 0..SERVICES {
            sleep(Duration::from_millis(random.within(PAUSE_MS..=2 * PAUSE_MS))).await;
            if self.phase() > Phase::Faults {
                break;
            }
            alerts.set_receiver_down(random.permille(200));

            let delay: i64 = if service % 3 == 1 { 2 * 3600 } else { 0 };
            let mut streams = match service % 4 == 3 && delay == 0 {
                true => Vec::from_iter((0..30).map(|nth| stream(service, "a", nth * 11, USUAL_ERROR))),
                false if has_failed_unit(service) => {
                    successes.push(systemd(service, -1, "Deactivated successfully."));
                    vec![systemd(service, delay, "Failed with result 'exit-code'.")]
                }
                false => if is_unit(service) { ["c", "d"] } else { ["a", "b"] }
                    .map(|host| stream(service, host, delay, "ERROR the disk is read-only"))
                    .to_vec(),
            };
            streams.push(stream(CONSTANT, "b", 0, USUAL_ERROR));
            self.must(client, random, "/loki/api/v1/push", &body(&streams), 204).await;
            alerts.owe(service);

            // One unit stays failed for a while.
            if successes.len() > 1 {
                self.must(client, random, "/loki/api/v1/push", &body(&[successes.remove(0)]), 204).await;
            }
        }
        if !successes.is_empty() {
            self.must(client, random, "/loki/api/v1/push", &body(&successes), 204).await;
        }
        alerts.set_receiver_down(false);
    }

    /// Sends a POST request to random nodes until one responds with `status`.
    pub(super) async fn must(
        &self,
        client: &Client,
        random: &mut Random,
        target: &str,
        body: &[u8],
        status: u16,
    ) {
        loop {
            if let Some(node) = self.any_member(random) {
                let answer = client.call(server(node), "POST", target, body, self.patience()).await;
                if answer.as_ref().is_some_and(|(answered, _)| *answered == status) {
                    return;
                }
                self.state().waits_for = format!("`{target}` of node {node}: {}", told(answer.as_ref()));
            }
            sleep(AGAIN).await;
        }
    }

    /// The record of alarms, if the scenario has any.
    fn alerts(&self) -> Option<Alerts> {
        self.scenario.expect.alerts.then(|| self.alerts.clone())
    }
}
