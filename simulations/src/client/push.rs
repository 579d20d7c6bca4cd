//! The pushing clients. Each has its own streams, pushes to any node, and retries on another node if it gets
//! no response.

use std::ops::Range;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::sleep;

use super::{AGAIN, Clients, Phase, server, told};
use crate::det;
use crate::invariant::Invariant::{PushLatency, Quorum};
use crate::random::Random;
use crate::timeline::{self, Mark};
use crate::trace;
use crate::wire::Client;

const PUSH: &str = "/loki/api/v1/push";
/// Maximum number of attempts before a client abandons a push.
const ATTEMPTS_MAX: u32 = 4;
/// Maximum number of streams in one push.
const STREAMS_MAX: u64 = 3;
/// Maximum number of lines in one stream. A Loki query returns at most 5,000.
const STREAM_LINES_MAX: u64 = 4500;

/// The maximum interval between two checks of which nodes are running.
const STEP_MAX: Duration = Duration::from_secs(1);

/// Streams, each with the lines to push.
type Parts = Vec<(u64, Range<u64>)>;

impl Clients {
    /// The number of pushers. Each has one or two streams, so that only pushes to different streams overlap.
    pub(super) fn pushers(&self) -> u64 {
        self.scenario.workload.streams.div_ceil(2)
    }

    /// Pushes some streams, for as long as there are faults.
    pub(super) async fn push_all(&self, client: &Client, pusher: u64) {
        let mut random = Random::of_part(self.lines.seed, &format!("pushes of {pusher}"));
        let pushers = self.pushers() as usize;
        let mut streams: Vec<u64> = (pusher..self.scenario.workload.streams).step_by(pushers).collect();
        while self.phase() == Phase::Faults {
            sleep(self.pause(&mut random, streams.len())).await;
            if self.is_quiet() {
                sleep(Duration::from_secs(1)).await;
                continue;
            }
            let parts = self.offer(&mut random, &mut streams);
            for attempt in 0..ATTEMPTS_MAX {
                let Some(node) = self.any_member(&mut random) else { break };
                let status = self.push(client, node, &parts).await;
                if status == Some(204) && self.scenario.workload.read_back {
                    join_all(self.members().into_iter().map(|node| self.count(client, node, parts[0].0)))
                        .await;
                }
                // A 400 is not retried: the timestamp is too far ahead of a clock that jumped.
                if status == Some(204) || status == Some(400) {
                    break;
                }
                sleep(Duration::from_millis(200 << attempt)).await;
            }
        }
    }

    /// The delay before the next push: the mean interval that gives the scenario's line rate, plus or minus 90%.
    fn pause(&self, random: &mut Random, streams: usize) -> Duration {
        let workload = &self.scenario.workload;
        let streams = (streams as u64).min(STREAMS_MAX) as f64;
        let lines = (1.0 + streams) / 2.0 * (1 + workload.batch) as f64 / 2.0;
        let mean = lines * self.pushers() as f64 / workload.lines_per_second;
        let least = (mean * 100.0) as u64;
        Duration::from_millis(random.within(least..=least * 19))
    }

    fn is_quiet(&self) -> bool {
        let workload = &self.scenario.workload;
        let (busy, quiet) = (workload.busy.0.as_millis(), workload.quiet.0.as_millis());
        quiet > 0 && det::elapsed().as_millis() % (busy + quiet) >= busy
    }

    /// Picks the next lines of one to three of a pusher's streams. A full stream is replaced by a new one.
    fn offer(&self, random: &mut Random, streams: &mut [u64]) -> Parts {
        let count = random.within(1..=STREAMS_MAX.min(streams.len() as u64)) as usize;
        let first = random.below(streams.len() as u64) as usize;
        streams.rotate_left(first);
        let ledger = &mut self.state().ledger;
        let next = |stream: &mut u64| {
            if ledger.offered(*stream) + self.scenario.workload.batch > STREAM_LINES_MAX {
                *stream += self.scenario.workload.streams;
            }
            (*stream, ledger.offer(*stream, random.within(1..=self.scenario.workload.batch)))
        };
        streams[..count].iter_mut().map(next).collect()
    }

    async fn push(&self, client: &Client, node: usize, parts: &Parts) -> Option<u16> {
        let body = self.lines.push_body(parts);
        for (stream, sequences) in parts {
            self.state().ledger.send(*stream, sequences.start, node);
        }
        let sent = det::elapsed();
        let answer = client.call(server(node), "POST", PUSH, &body, self.patience()).await;
        let status = answer.as_ref().map(|(status, _)| *status);
        let mut state = self.state();
        state.counts.pushes += 1;
        if let Some(most) = self.scenario.expect.pushes_within.filter(|most| det::elapsed() - sent > most.0) {
            state.tell(&format!("{PushLatency} a push to node {node} took longer than {:?}", most.0));
        }
        if status == Some(204) {
            let running = state.ran_at.iter().filter(|at| at.is_some_and(|at| at + STEP_MAX >= sent)).count();
            let config = &self.scenario.nodes[node].config;
            let is_strict = config.get("cluster.strict_quorum").is_some_and(|value| value == "true");
            if is_strict && running < self.scenario.write_acks {
                state.tell(&format!(
                    "{Quorum} node {node} acknowledged a push without a quorum: {running} nodes were running"
                ));
            }
            parts.iter().for_each(|(stream, sequences)| state.ledger.acknowledge(*stream, sequences.start));
            state.waits_for = format!("the last response was for a push to node {node}");
            timeline::mark(Mark::Answered, Some(node), || format!("accepted {parts:?}"));
        } else {
            state.counts.refused += 1;
            state.waits_for = format!("a push to node {node}: {}", told(answer.as_ref()));
        }
        trace::event("pushed", usize::MAX, &status.unwrap_or(0).to_le_bytes());
        status
    }

    /// Pushes one line, and retries until it is accepted.
    pub(super) async fn must_push(&self, client: &Client, node: usize, stream: u64) {
        let sequences = self.state().ledger.offer(stream, 1);
        let parts = vec![(stream, sequences)];
        while self.push(client, node, &parts).await != Some(204) {
            sleep(AGAIN).await;
        }
    }
}
