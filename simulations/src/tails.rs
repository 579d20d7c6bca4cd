//! Checks that a live tail on each node sends every acknowledged line once, while other nodes stop and start.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use grapevine_logql::ast::Expr;
use grapevine_logql::pipeline::Options;
use grapevine_querier::Querier;
use grapevine_querier::tail::position::Start;
use grapevine_server::node::Node;
use tokio::time::{sleep, timeout};

use crate::det;
use crate::invariant::Invariant::{TailCompleteness, TailNoDuplicates};
use crate::workload::Workload;

/// Matches all streams of the workload.
const QUERY: &str = r#"{job="simulation"}"#;
/// The tenant of all lines when multi-tenancy is off.
const TENANT: &str = "fake";
/// How often the warnings of an idle tail are taken, as the HTTP API does.
const WARNING_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long after the start of its node a client with a position reconnects.
const RECONNECT_DELAY: Duration = Duration::from_secs(6);

/// The output of one tail.
#[derive(Debug, Default)]
struct Told {
    began: Duration,
    /// How many times each line was sent, by stream and sequence number.
    lines: BTreeMap<(u64, u64), u32>,
    /// The last warning, and its time.
    warning: Option<(Duration, String)>,
    /// Where its next connection starts, if it resumes.
    start: Option<Start>,
}

/// The output of each node's tail. It survives node crashes.
#[derive(Clone, Debug, Default)]
pub struct Tails {
    told: Arc<Mutex<BTreeMap<usize, Told>>>,
    /// Whether the tails resume after a restart of their node, as those of the web UI and the command line do.
    resumes: bool,
}

impl Tails {
    pub(crate) fn new(resumes: bool) -> Self {
        Tails { told: Arc::default(), resumes }
    }

    fn state(&self) -> MutexGuard<'_, BTreeMap<usize, Told>> {
        self.told.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Tails all lines on a node until the tail ends. Unless it resumes, lines from the node's previous run are forgotten.
    pub async fn follow(self, node: Arc<Node>, number: usize) {
        let earlier = self.state().get(&number).and_then(|told| told.start.clone());
        match earlier {
            Some(_) => sleep(RECONNECT_DELAY).await,
            None => drop(self.state().insert(number, Told { began: det::elapsed(), ..Told::default() })),
        }
        // A client drops the lines that a new connection repeats.
        let mut repeatable =
            BTreeSet::from_iter(self.state().entry(number).or_default().lines.keys().copied());

        let Ok(Expr::Log(log)) = Querier::parse(QUERY) else { return };
        let (now, start) = (node.env.clock.now(), earlier.or(self.resumes.then_some(Start::Now)));
        let options = Options { levels: None, now };
        let following = node.querier.follow(&TENANT.into(), &log, options, usize::MAX, start.as_ref()).await;
        drop(node);
        let Ok(Ok(mut following)) = following else { return };

        loop {
            let lines = match timeout(WARNING_POLL_INTERVAL, following.next()).await {
                Ok(Some(event)) => event.lines,
                Ok(None) => return,
                Err(_) => Vec::new(),
            };

            let mut state = self.state();
            let told = state.entry(number).or_default();
            told.start = following.position(now).map(Start::At);
            if let Some(warning) = following.take_warnings().pop() {
                told.warning = Some((det::elapsed(), warning.to_string()));
            }
            let places =
                lines.iter().filter_map(|line| Workload::place_of(&String::from_utf8_lossy(&line.line)));
            for place in places.filter(|place| !repeatable.remove(place)) {
                *told.lines.entry(place).or_default() += 1;
            }
        }
    }

    /// The nodes whose tails began no later than this.
    pub(crate) fn begun_by(&self, time: Duration) -> Vec<usize> {
        self.state().iter().filter(|(_, told)| told.began <= time).map(|(node, _)| *node).collect()
    }

    /// Whether a node's tail has warned that lines may be missing.
    pub fn has_warned(&self, node: usize) -> bool {
        self.warning_since(node, Duration::ZERO).is_some()
    }

    /// The last warning of a node's tail, unless it came before this time.
    pub(crate) fn warning_since(&self, node: usize, time: Duration) -> Option<String> {
        let (warned_at, warning) = self.state().get(&node)?.warning.clone()?;

        (warned_at >= time).then_some(warning)
    }

    /// Checks a node's tail against the acknowledged lines of a stream, and returns the violations.
    pub fn verify(&self, node: usize, stream: u64, acknowledged: &BTreeSet<u64>) -> Vec<String> {
        let state = self.state();
        let nothing = Told::default();
        let told = &state.get(&node).unwrap_or(&nothing).lines;
        let lost: Vec<&u64> =
            acknowledged.iter().filter(|sequence| !told.contains_key(&(stream, **sequence))).collect();
        let of_stream = told.range((stream, 0)..=(stream, u64::MAX));
        let twice: Vec<u64> =
            of_stream.filter(|(_, times)| **times > 1).map(|((_, sequence), _)| *sequence).collect();
        let mut wrong = Vec::new();
        if let Some(first) = lost.first() {
            let count = lost.len();
            wrong.push(format!(
                "{TailCompleteness} the tail on node {node} lost {count} lines of stream {stream}, the first is {first}"
            ));
        }
        if let Some(first) = twice.first() {
            let count = twice.len();
            wrong.push(format!(
                "{TailNoDuplicates} the tail on node {node} sent {count} lines of stream {stream} more than once, the first is \
                 {first}"
            ));
        }
        wrong
    }
}

#[cfg(test)]
mod tests {
    use super::Tails;

    #[test]
    fn a_tail_that_loses_or_doubles_is_caught() {
        let tails = Tails::default();
        tails.state().entry(0).or_default().lines = [((1, 0), 1), ((1, 1), 2), ((2, 5), 2)].into();
        assert_eq!(tails.verify(0, 1, &[0].into()).len(), 1, "line 1 was returned twice");
        assert_eq!(tails.verify(0, 1, &[0, 1, 2].into()).len(), 2, "and line 2 is lost");
        assert_eq!(tails.verify(0, 3, &[].into()), [""; 0]);
        assert_eq!(tails.verify(1, 1, &[0].into()).len(), 1, "it told nothing");
    }
}
