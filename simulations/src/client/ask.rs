//! Queries the lines and counts of a stream on any node, and checks that each result is complete or has a
//! correct warning.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use serde::Deserialize;
use tokio::time::sleep;

use super::measure::MEASURES;
use super::{AGAIN, Clients, Phase, State, server, told};
use crate::agent::ledger::Wrong;
use crate::det;
use crate::invariant::Invariant::{
    AgentCompleteness, AgentNoDuplicates, Backups, JustifiedWarnings, MetricResults, NoInventedLines,
    QueryLatency,
};
use crate::random::Random;
use crate::timeline::{self, Mark};
use crate::trace;
use crate::wire::Client;
use crate::workload::{Entry, Workload};

const QUERY_LIMIT: usize = 5000;
/// Out of this many queries, two are counts and one reads a whole stream, which costs as much as all the others.
const KINDS: u64 = 8;
/// How long after a fault a node may still respond slowly.
const UNWELL: Duration = Duration::from_secs(5);
/// Range queries are centered on one of this many most recent lines.
const YOUNG_LINES: u64 = 1000;
/// Range queries extend this far on either side of that line.
const AROUND_NANOS: i64 = 3_000_000_000;

/// A parsed query response for one stream.
pub(super) struct Answer<T> {
    pub(super) result: T,
    pub(super) warnings: Vec<String>,
}

impl Clients {
    /// Queries random streams on random nodes for as long as there are faults.
    pub(super) async fn ask_all(&self, client: &Client) {
        let mut random = Random::of_part(self.lines.seed, "questions");
        let rate = self.scenario.workload.queries_per_second;
        if rate <= 0.0 {
            return;
        }
        let least = (100.0 / rate) as u64;
        while self.phase() == Phase::Faults {
            sleep(Duration::from_millis(random.within(least..=least * 19))).await;
            let streams = self.state().ledger.streams();
            let (Some(node), false) = (self.any_member(&mut random), streams.is_empty()) else { continue };
            let stream = streams[random.below(streams.len() as u64) as usize];
            if self.scenario.workload.abandoned_queries {
                let target = Workload::query_target(stream, &Workload::ALL, QUERY_LIMIT);
                client.call(server(node), crate::wire::GET_ABANDONED, &target, &[], Duration::ZERO).await;
            }
            match random.below(KINDS) {
                kind if self.scenario.workload.needles && kind % 2 == 1 => {
                    self.seek(client, node, stream, &mut random).await;
                }
                kind if self.scenario.workload.exports && kind % 2 == 1 => {
                    self.check_export(client, stream, &mut random).await;
                }
                0 | 1 => drop(self.count(client, node, stream).await),
                2 => drop(self.look_at(client, node, stream).await),
                _ => self.look_at_some(client, node, stream, &mut random).await,
            }
        }
    }

    /// Queries all lines of one stream and checks the result against the ledger. Returns the lines if the result is
    /// complete.
    pub(super) async fn look_at(&self, client: &Client, node: usize, stream: u64) -> Option<Vec<Entry>> {
        let owed = self.state().ledger.owed(stream);
        let target = Workload::query_target(stream, &Workload::ALL, QUERY_LIMIT);
        self.ask_for(client, node, stream, (target, Workload::ALL), owed).await
    }

    /// Like `look_at`, but only for the time around a recent line. Reading whole streams repeatedly would dominate the
    /// cost of a run.
    async fn look_at_some(&self, client: &Client, node: usize, stream: u64, random: &mut Random) {
        let (time, owed) = {
            let ledger = &self.state().ledger;
            let offered = ledger.offered(stream);
            let around = offered.saturating_sub(random.below(offered.min(YOUNG_LINES) + 1));
            let at = self.lines.timestamp(stream, around);
            let time = at - AROUND_NANOS..at + AROUND_NANOS;
            (time.clone(), ledger.owed_within(stream, &time))
        };
        let target = Workload::query_target(stream, &time, QUERY_LIMIT);
        self.ask_for(client, node, stream, (target, time), owed).await;
    }

    /// Like `look_at`, but searches for one line by its text.
    async fn seek(&self, client: &Client, node: usize, stream: u64, random: &mut Random) {
        let mut owed = self.state().ledger.owed(stream);
        let sequence = random.below(owed.last().map_or(1, |last| last + 1));
        owed.retain(|owed| *owed == sequence);
        let target = self.lines.needle_target(stream, sequence, random.below(2) == 0);
        self.ask_for(client, node, stream, (target, Workload::ALL), owed).await;
    }

    async fn ask_for(
        &self,
        client: &Client,
        node: usize,
        stream: u64,
        (target, time): (String, Range<i64>),
        owed: BTreeSet<u64>,
    ) -> Option<Vec<Entry>> {
        let asked = det::elapsed();
        let response = client.call(server(node), "GET", &target, &[], self.patience()).await;
        let answer = read(response.as_ref(), entries);
        let mut state = self.state();
        let what = format!("lines of stream {stream} from node {node}");
        state.hold_to_time(node, asked, &what, self);
        let answer = state.judge(answer, node, asked, &what, response.as_ref(), self)?;
        let complete = answer.warnings.is_empty();
        let owed = if complete { owed } else { BTreeSet::new() };
        for violation in state.ledger.verify(stream, &owed, &answer.result) {
            state.tell(&format!("{} {violation} (query to node {node})", violation.invariant()));
        }
        if let Some(entry) = answer.result.iter().find(|entry| !time.contains(&entry.timestamp)) {
            state.tell(&format!(
                "{NoInventedLines} {what}: timestamp `{}` is outside the requested range {time:?}",
                entry.timestamp
            ));
        }
        complete.then_some(answer.result)
    }

    /// The lines that are acknowledged now, by stream.
    pub(crate) fn acknowledged(&self) -> BTreeMap<u64, BTreeSet<u64>> {
        let ledger = &self.state().ledger;
        ledger.streams().into_iter().map(|stream| (stream, ledger.owed(stream))).collect()
    }

    /// The target of a query for all lines of a stream.
    pub(crate) fn whole_stream_target(stream: u64) -> String {
        Workload::query_target(stream, &Workload::ALL, QUERY_LIMIT)
    }

    /// Checks that a restored node's response holds these lines. Returns false if it is an error or a partial result.
    pub(crate) fn check_restored(
        &self,
        stream: u64,
        lines: &BTreeSet<u64>,
        response: &(u16, Bytes),
        what: &str,
    ) -> bool {
        let mut state = self.state();
        let answer = read(Some(response), entries);
        let Some(Answer { result, .. }) = answer.as_ref().filter(|answer| answer.warnings.is_empty()) else {
            let problem = answer.map_or_else(|| told(Some(response)), |answer| answer.warnings.join("; "));
            state.waits_for = format!("{what}: {problem}");
            return false;
        };
        for violation in state.ledger.verify(stream, lines, result) {
            state.tell(&format!("{Backups} {violation} ({what})"));
        }
        true
    }

    /// Queries the lines that the agent has sent. Returns true if there are no more lines to wait for.
    pub(super) async fn has_collected(&self, client: &Client) -> bool {
        let Range { start, end } = Workload::ALL;
        let target = format!(
            "/loki/api/v1/query_range?query=%7Bjob%3D%22agent%22%7D&start={start}&end={end}&limit={QUERY_LIMIT}"
        );
        let response = client.call(server(self.members()[0]), "GET", &target, &[], self.patience()).await;
        let Some(answer) = read(response.as_ref(), entries) else { return false };
        match self.collected.verify(answer.result.iter().map(|entry| entry.line.as_str())) {
            None => {}
            Some(Wrong::Surplus(line)) => self
                .tell(&format!("{AgentNoDuplicates} the agent sent `{line}` more often than it was written")),
            Some(Wrong::Missing(line)) => {
                self.state().waits_for = format!("{AgentCompleteness} `{line}` from the agent");
                return false;
            }
        }
        true
    }

    /// Counts the lines of one stream and checks the result against the ledger. Returns true if no retry is needed.
    pub(super) async fn count(&self, client: &Client, node: usize, stream: u64) -> bool {
        let owed = self.state().ledger.owed(stream).len() as u64;
        let asked = det::elapsed();
        let target = match self.scenario.workload.fields {
            true => Workload::field_count_target(stream, owed),
            false => Workload::count_target(stream),
        };
        let response = client.call(server(node), "GET", &target, &[], self.patience()).await;
        let answer = read(response.as_ref(), number);
        let mut state = self.state();
        let what = format!("a count of stream {stream} from node {node}");
        state.hold_to_time(node, asked, &what, self);
        let Some(answer) = state.judge(answer, node, asked, &what, response.as_ref(), self) else {
            return false;
        };
        let complete = answer.warnings.is_empty();
        let least = if complete { owed } else { 0 };
        if let Some(violation) = state.ledger.verify_count(stream, least, answer.result) {
            state.tell(&format!("{} {violation} (query to node {node})", violation.invariant()));
        }
        complete || state.accepts_partial
    }

    /// The value of an instant query, if the node returns a complete result.
    pub(super) async fn complete_count(&self, client: &Client, node: usize, target: &str) -> Option<u64> {
        let response = client.call(server(node), "GET", target, &[], self.patience()).await;
        read(response.as_ref(), number)
            .filter(|answer| answer.warnings.is_empty())
            .map(|answer| answer.result)
    }

    /// Queries a stream's lines on one node and a metric on another, until the metric equals what the reference
    /// computes from the lines. They can differ at first, because an unacknowledged push may arrive between the
    /// queries.
    pub(super) async fn must_measure(&self, client: &Client, of_lines: usize, node: usize, stream: u64) {
        let measure = &MEASURES[(stream / 2) as usize % MEASURES.len()];
        let what = format!("the {} of stream {stream} from node {node}", measure.name);
        let target = measure.target(stream);
        loop {
            let lines = self.look_at(client, of_lines, stream).await;
            let asked = det::elapsed();
            let response = client.call(server(node), "GET", &target, &[], self.patience()).await;
            let answer = read(response.as_ref(), values);
            {
                let mut state = self.state();
                let answer = state.judge(answer, node, asked, &what, response.as_ref(), self);
                let is_partial = |answer: &Answer<_>| lines.is_none() || !answer.warnings.is_empty();
                if state.accepts_partial && answer.as_ref().is_some_and(is_partial) {
                    return;
                }
                if let Some((lines, answer)) = lines.zip(answer.filter(|answer| answer.warnings.is_empty())) {
                    let expected = measure.of(stream, &lines);
                    if answer.result == expected {
                        return;
                    }
                    let Answer { result, .. } = answer;
                    state.waits_for = format!(
                        "{MetricResults} {what}: got {result:?}, but the reference computed {expected:?}"
                    );
                }
            }
            sleep(AGAIN).await;
        }
    }

    /// Returns true if a fault shortly before the query justifies the warning. If the warning names nodes, the fault
    /// must have affected one of them.
    fn is_true(&self, state: &State, warning: &str, asked: Duration) -> bool {
        let nodes = &self.scenario.nodes;
        let named = |node: &usize| warning.contains(&format!("`{}`", nodes[*node].name));
        let named: Vec<usize> = (0..nodes.len()).filter(named).collect();
        let recent = |trouble: &Option<Duration>| {
            trouble.is_some_and(|at| at + self.scenario.expect.recovery.0 >= asked)
        };
        match &named[..] {
            [] => state.trouble.iter().any(recent),
            named => named.iter().any(|node| recent(&state.trouble[*node])),
        }
    }
}

impl State {
    fn was_well(&self, node: usize, asked: Duration) -> bool {
        self.trouble[node].is_none_or(|at| at + UNWELL < asked)
    }

    /// A late or missing response is a violation if the scenario sets a time limit and the queried node was
    /// healthy.
    fn hold_to_time(&mut self, node: usize, asked: Duration, what: &str, clients: &Clients) {
        let Some(within) = clients.scenario.expect.answers_within else { return };
        let took = det::elapsed().saturating_sub(asked);
        if self.was_well(node, asked) && took > within.0 {
            self.tell(&format!("{QueryLatency} {what} took {took:.1?}; the limit is {:.1?}", within.0));
        }
    }

    /// Counts a response and checks its warnings. Returns `None` if the query failed.
    fn judge<T>(
        &mut self,
        answer: Option<Answer<T>>,
        node: usize,
        asked: Duration,
        what: &str,
        response: Option<&(u16, Bytes)>,
        clients: &Clients,
    ) -> Option<Answer<T>> {
        trace::event("answered", usize::MAX, response.map_or(&[][..], |(_, body)| body));
        if clients.scenario.expect.no_warnings && self.phase < Phase::LastLook {
            // A node that is down does not respond at all.
            let complaint = match &answer {
                Some(answer) => answer.warnings.first().cloned(),
                None => response.map(|_| told(response)),
            };
            if let Some(complaint) = complaint {
                self.tell(&format!("{JustifiedWarnings} planned work has affected {what}: {complaint}"));
            }
        }

        let Some(answer) = answer else {
            self.counts.unanswered += 1;
            self.waits_for = format!("{what}: {}", told(response));
            return None;
        };
        self.counts.answers += 1;
        timeline::mark(Mark::Answered, None, || {
            format!("{what}, requested at {asked:?}: {:?}", answer.warnings)
        });
        match answer.warnings.first() {
            Some(warning) => {
                self.counts.incomplete += 1;
                self.waits_for = format!("complete {what}: {warning}");
            }
            None => self.waits_for = format!("the last response was for {what}"),
        }
        for warning in &answer.warnings {
            // A node that has just started has not reached its peers yet, so its warnings are not checked.
            if self.was_well(node, asked) && !clients.is_true(self, warning, asked) {
                self.tell(&format!("{JustifiedWarnings} {what} had a false warning: {warning}"));
            }
        }
        Some(answer)
    }
}

/// Parses a Loki query response. Returns `None` for any other response.
fn read<'a, R: Deserialize<'a>, T>(
    response: Option<&'a (u16, Bytes)>,
    result: fn(R) -> Option<T>,
) -> Option<Answer<T>> {
    #[derive(Deserialize)]
    struct Body<R> {
        data: Data<R>,
        #[serde(default)]
        warnings: Vec<String>,
    }
    #[derive(Deserialize)]
    struct Data<R> {
        result: R,
    }
    let (200, body) = response? else { return None };
    let Body { data, warnings } = serde_json::from_slice::<Body<R>>(body).ok()?;
    Some(Answer { result: result(data.result)?, warnings })
}

/// The lines of one stream in a response.
#[derive(Deserialize)]
struct Lines {
    values: Vec<(String, String)>,
}

fn entries(streams: Vec<Lines>) -> Option<Vec<Entry>> {
    let values = streams.into_iter().flat_map(|stream| stream.values);
    values.map(|(timestamp, line)| Some(Entry { timestamp: timestamp.parse().ok()?, line })).collect()
}

/// One sample of an instant vector.
#[derive(Deserialize)]
struct Sample {
    value: (f64, String),
}

/// The single value of a vector, or 0 if the vector is empty.
fn number(vector: Vec<Sample>) -> Option<u64> {
    match &vector[..] {
        [] => Some(0),
        [sample] => sample.value.1.parse().ok(),
        _ => None,
    }
}

/// The samples of one series of a matrix.
#[derive(Deserialize)]
struct Series {
    values: Vec<(f64, String)>,
}

/// The values of the single series of a matrix, keyed by Unix time in seconds. An empty matrix has no values.
fn values(matrix: Vec<Series>) -> Option<BTreeMap<i64, u64>> {
    match &matrix[..] {
        [] => Some(BTreeMap::new()),
        [series] => series.values.iter().map(|(at, value)| Some((*at as i64, value.parse().ok()?))).collect(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::{entries, number, read, values};

    fn body(result: &str, more: &str) -> Option<(u16, bytes::Bytes)> {
        Some((200, format!(r#"{{"status":"success","data":{{"result":{result}}}{more}}}"#).into()))
    }

    #[test]
    fn warnings_make_an_answer_incomplete_and_other_texts_are_none() {
        let lines = r#"[{"stream":{},"values":[["5","a"]]}]"#;
        let whole = read(body(lines, "").as_ref(), entries).unwrap();
        assert!(whole.warnings.is_empty() && whole.result[0].timestamp == 5 && whole.result[0].line == "a");
        let partial = read(body(lines, r#","warnings":["x"]"#).as_ref(), entries).unwrap();
        assert_eq!(partial.warnings, ["x"]);
        assert!(read(Some(&(200, "too many requests".into())), entries).is_none());
        assert!(read(Some(&(500, body(lines, "").unwrap().1)), entries).is_none());
    }

    #[test]
    fn a_count_is_the_one_sample_or_nothing_at_all() {
        let count = |result| read(body(result, "").as_ref(), number).map(|answer| answer.result);
        assert_eq!(count(r#"[{"metric":{},"value":[1,"17"]}]"#), Some(17));
        assert_eq!(count("[]"), Some(0));
        assert_eq!(count(r#"[{"value":[1,"1"]},{"value":[1,"1"]}]"#), None);
    }

    #[test]
    fn a_measure_over_time_is_the_one_series_or_nothing_at_all() {
        let measure = |result| read(body(result, "").as_ref(), values).map(|answer| answer.result);
        assert_eq!(measure(r#"[{"metric":{},"values":[[7,"2"],[14,"1"]]}]"#), Some([(7, 2), (14, 1)].into()));
        assert_eq!(measure("[]"), Some([].into()));
        assert_eq!(measure(r#"[{"values":[]},{"values":[]}]"#), None);
    }
}
