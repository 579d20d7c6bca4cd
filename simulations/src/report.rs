//! The outcome of a run: its violations, and how to reproduce them.

use std::time::Duration;

use crate::timeline::Timeline;
use crate::trace::Digest;
use crate::traffic::Traffic;

/// How a run ended.
#[derive(Debug)]
pub struct Outcome {
    /// The names of the hosts: the nodes first, then the clients.
    pub names: Vec<String>,
    /// The events of the run.
    pub timeline: Timeline,
    /// The network traffic between hosts.
    pub traffic: Traffic,
    /// The invariant violations as text. Empty if the run passed.
    pub violations: Vec<String>,
    /// The hash of all events.
    pub digest: Digest,
    /// How much time was simulated.
    pub simulated: Duration,
    /// The statistics as text.
    pub facts: String,
    /// The measurements of a fleet, as lines of text. Empty without sites, or if the run ended early.
    pub report: String,
}

impl Outcome {
    /// The one-line summary of the run.
    pub fn summary(&self) -> String {
        let verdict = if self.violations.is_empty() { "held" } else { "BROKEN" };
        let Digest { hash, events } = self.digest;
        let simulated = self.simulated.as_secs_f64();
        format!("{verdict} hash={hash:016x} events={events} simulated={simulated:.1}s {}", self.facts)
    }
}
