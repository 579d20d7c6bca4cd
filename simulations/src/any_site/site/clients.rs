//! Pushes and queries, and the comparison of their responses with the model.

use std::fmt::Write as _;
use std::ops::Range;
use std::time::Duration;

use anyhow::Result;
use serde_json::{Value, json};

use super::Site;
use super::faults::{ADAPTATION, MOUNT_NOTICED};
use super::hosts::{Call, Response, SPARE, name};
use super::reimports::HELD;
use crate::any_site::census::{LineId, line_id};
use crate::any_site::model::{DAY, Line, Loss, Observation, Situation};
use crate::any_site::plan::Action;
use crate::invariant::Invariant::{
    self, Availability, Completeness, Deletion, NoDuplicates, NoFalseAlarm, NoInventedLines, PushAvailability,
};

/// The streams of all tenants. More streams reach more replica sets, and make a run slower.
pub(super) const STREAMS: usize = 16;
/// The random text in a line of an old day or a burst. It makes the other lines small against a disk's room.
const PADDING_BYTES: usize = 12_000;
/// The time between two rounds of a push and a query.
const INTERVAL: Duration = Duration::from_secs(8);
/// How many more queries users send while an earlier one hangs.
const RELOADS: usize = 4;
const QUERIES_PENDING_MAX: usize = 40;
/// How many warnings of a result are shown.
const WARNINGS_MAX: usize = 4;
/// How long a push may take when it must succeed.
const PUSH_TIMEOUT: Duration = Duration::from_secs(30);
/// The query reads every line, but returns only its number. It uses the columns that were built in the background.
const QUERY: &str = concat!(
    r#"{app="mill"} |= "line=" | __search__="line" | logfmt | n="1" | keep app, unit"#,
    r#" | line_format "{{ __line__ | trunc 12 }}""#
);

#[derive(Debug, Default)]
pub(super) struct Clients {
    pub(super) are_active: bool,
    /// When the site was last found to be healthy.
    pub(super) healthy_at: Duration,
    pub(super) queries: u64,
    next_round: Duration,
    pushes: Vec<(Call, Range<LineId>)>,
    pending: Vec<(Call, Observation)>,
    /// Requests for `/ready` to nodes that have not joined yet.
    readiness: Vec<Call>,
}

impl Clients {
    pub(super) fn are_idle(&self) -> bool {
        self.pushes.is_empty() && self.pending.is_empty()
    }
}

/// Encodes the value of a URL parameter.
pub(super) fn encoded(text: &str) -> String {
    text.bytes().fold(String::new(), |mut encoded, byte| {
        let _ = write!(encoded, "%{byte:02X}");
        encoded
    })
}

impl Site {
    pub(super) fn run_clients(&mut self) {
        let now = self.now();
        for (mut call, lines) in std::mem::take(&mut self.clients.pushes) {
            match call.poll(now) {
                Some(response) => self.on_pushed(&call, lines, &response),
                None => {
                    if now >= call.sent + PUSH_TIMEOUT {
                        self.on_rejected(&call, "it does not respond");
                    }
                    self.clients.pushes.push((call, lines));
                }
            }
        }
        for (mut call, query) in std::mem::take(&mut self.clients.pending) {
            match call.poll(now) {
                Some(response) => self.on_result(call.host, &observe(query, response)),
                None => self.clients.pending.push((call, query)),
            }
        }
        for mut call in std::mem::take(&mut self.clients.readiness) {
            self.hosts[call.host].has_joined |=
                matches!(call.poll(now), Some(Ok(_))) && self.cluster.is_up(call.host);
        }

        if self.clients.are_active && now >= self.clients.next_round {
            self.clients.next_round = now + INTERVAL;
            self.begin_round();
        }
    }

    fn begin_round(&mut self) {
        let stream = self.random.below(STREAMS as u64) as usize;
        self.push(stream..stream + 1, 0, 0);

        let is_hanging = (1..QUERIES_PENDING_MAX).contains(&self.clients.pending.len());
        for _ in 0..if is_hanging { RELOADS } else { 1 } {
            let host = self.any_node();
            let tenant = self.random.below(self.layout.tenants as u64) as usize;
            let is_recent = self.random.permille(300);
            let query = self.query(host, tenant, is_recent);
            self.clients.pending.push(query);
        }

        let joining = self.running().into_iter().filter(|host| !self.hosts[*host].has_joined);
        self.clients.readiness =
            joining.map(|host| self.send(host, "GET /ready", 0, String::new())).collect();
    }

    /// Pushes one line to each of these streams, in one request for each tenant.
    fn push(&mut self, streams: Range<usize>, days_ago: u64, padding: usize) {
        self.push_to(None, streams, days_ago, padding);
    }

    /// Like [`Self::push`]. Without a host, each request goes to a random node.
    pub(super) fn push_to(
        &mut self,
        host: Option<usize>,
        streams: Range<usize>,
        days_ago: u64,
        padding: usize,
    ) {
        let tenants = self.layout.tenants;
        let write_acks = self.copies_of_push();

        for tenant in 0..tenants {
            let first = self.model.lines.len();
            let mut body: Vec<Value> = Vec::new();

            for stream in streams.clone().filter(|stream| stream % tenants == tenant) {
                let id = self.model.lines.len();
                let time = self.wall_time() - days_ago as i64 * DAY + id as i64;
                let mut text = format!("line={id} n=1 ");
                while text.len() < padding {
                    let _ = write!(text, "{:016x}", self.random.next());
                }

                self.model.lines.push(Line { tenant, time, promised_copies: write_acks, ..Line::default() });
                let labels = json!({ "app": "mill", "unit": format!("u{}-{stream}", self.seed) });
                body.push(json!({ "stream": labels, "values": [[time.to_string(), text]] }));
            }

            if !body.is_empty() {
                let host = host.unwrap_or_else(|| self.any_node());
                let call =
                    self.send(host, "POST /loki/api/v1/push", tenant, json!({ "streams": body }).to_string());
                self.clients.pushes.push((call, first..self.model.lines.len()));
            }
        }
    }

    /// On how many disks a push must be. Without a strict quorum, one is enough while nodes may seem to be down.
    fn copies_of_push(&self) -> usize {
        let cluster = &self.config().cluster;

        if self.is_calm() || cluster.strict_quorum { cluster.write_acks.min(self.replicas()) } else { 1 }
    }

    fn on_pushed(&mut self, call: &Call, lines: Range<LineId>, response: &Response) {
        if let Err(error) = response {
            if self.model.lines[lines.start].time >= self.model.expired_before {
                self.on_rejected(call, &format!("{error:#}"));
            }
            return;
        }

        let copies = self.copies_of_push();
        // While its original is down, a clone acts as the node. The operator discards its disk later.
        let may_be_on_clone = self.cluster.is_up(SPARE)
            && self
                .members()
                .into_iter()
                .any(|host| self.has_fault(host, Action::Clone) && !self.cluster.is_up(host));
        let now = self.now();
        for line in &mut self.model.lines[lines] {
            line.acknowledged = Some(now);
            line.accepted_by = call.host;
            line.promised_copies = line.promised_copies.min(copies);
            if may_be_on_clone && line.promised_copies <= 1 {
                line.loss = Loss::Silent;
            }
        }
    }

    fn on_rejected(&mut self, call: &Call, reason: &str) {
        let situation = self.situation(call.host, call.sent);
        let reachable = self.members().len() - situation.unreachable_nodes;

        // After a clean stop, a node in a minority waits for the others.
        let has_peers = reachable > situation.unreachable_nodes || self.cluster.incarnation(call.host) == 1;
        let is_full = self.faults.iter().any(|fault| fault.action == Action::DiskFull)
            || self.storage.was_full_since(call.sent);
        if situation.is_steady && has_peers && reachable >= self.nodes_min() && !is_full {
            self.violate(PushAvailability, &format!("{} does not accept a push: {reason}", name(call.host)));
        }
    }

    pub(super) fn query(&mut self, host: usize, tenant: usize, is_recent: bool) -> (Call, Observation) {
        let now = self.wall_time();
        let oldest = self.model.lines.first().map_or(now, |line| line.time);
        let from =
            if is_recent { self.store_outage_start().unwrap_or(now - DAY / 24) } else { oldest - DAY / 24 };

        let range = format!("start={from}&end={}&limit=1000000", now + DAY / 24);
        let line = format!("GET /loki/api/v1/query_range?query={}&{range}", encoded(QUERY));
        self.clients.queries += 1;
        (
            self.send(host, &line, tenant, String::new()),
            Observation { tenant, from, sent: self.now(), ..Observation::default() },
        )
    }

    pub(super) fn on_result(&mut self, host: usize, seen: &Observation) {
        if self.unknown_share_at.is_some_and(|at| seen.sent < at + MOUNT_NOTICED) {
            return;
        }

        let situation = self.situation(host, seen.sent);
        for (invariant, description) in self.judge(host, seen, &situation) {
            self.violate(invariant, &description);
        }

        if !seen.warnings.is_empty() && self.store_outage_start() == Some(seen.from) {
            self.violate(
                NoFalseAlarm,
                &format!("{} warns about lines that need no store: {:?}", name(host), seen.warnings),
            );
        }

        if situation.is_steady && !seen.warnings.is_empty() && self.is_outage_absorbed(seen.sent) {
            let description =
                format!("{} still warns after the others took over: {:?}", name(host), seen.warnings);
            self.violate(NoFalseAlarm, &description);
        }
    }

    /// Describes each invariant that a result violates.
    pub(super) fn judge(
        &mut self,
        host: usize,
        seen: &Observation,
        situation: &Situation,
    ) -> Vec<(Invariant, String)> {
        let copies = self.take_census().copies();
        let mut violations = self.model.judge(seen, situation, &copies);
        violations.retain(|(invariant, id)| {
            let places = copies.get(id).map_or(&[][..], Vec::as_slice);

            *invariant != Availability
                || !(self.storage.may_be_superseded(*id, &situation.reachable)
                    || self.is_flushed_behind_partition(*id, places, host))
        });
        if self.may_hold_requests() && seen.warnings.iter().any(|warning| warning.contains(HELD)) {
            violations.retain(|(invariant, _)| *invariant != Deletion);
        }
        violations.sort_by_key(|(invariant, _)| *invariant as usize);

        let describe = |same: &[(Invariant, LineId)]| {
            let (invariant, id) = same[0];
            let verb = if matches!(invariant, Deletion | NoDuplicates | NoInventedLines) {
                "wrongly has"
            } else {
                "lacks"
            };
            let places = copies.get(&id).cloned().unwrap_or_default();
            let result = format!("a result of {} with {} lines", name(host), seen.lines.len());
            let example = format!("line {id}, which is stored in {places:?}");
            (
                invariant,
                format!("{result} {verb} {}, such as {example}; warnings: {:?}", same.len(), seen.warnings),
            )
        };
        violations.chunk_by(|a, b| a.0 == b.0).map(describe).collect()
    }

    /// Whether the only fault is that nodes have dropped out of the ring, and every stream had another replica.
    fn is_outage_absorbed(&self, at: Duration) -> bool {
        let (up, down): (Vec<usize>, Vec<usize>) =
            self.members().into_iter().partition(|host| self.cluster.is_up(*host));
        let Some(first) = down.first() else { return false };

        let is_in_zone =
            |host: &usize| self.hosts[*host].config.cluster.zone == self.hosts[*first].config.cluster.zone;
        let is_one_zone = self.replicas() > 1 && down.iter().all(is_in_zone) && !up.iter().all(is_in_zone);
        let is_covered = (down.len() < self.replicas() || is_one_zone) && !self.storage.has_moved;

        let takeover = self.config().cluster.forget_after.0 + ADAPTATION + self.transfer_time();
        is_covered && self.faults.is_empty() && !self.model.may_warn && self.changed_at + takeover <= at
    }

    /// Checks that a comparison of the last hours with the preceding ones has the right count, unless it says otherwise.
    pub(super) fn check_comparison(&mut self, host: usize) -> Result<()> {
        let period = self.wall_time() - DAY / 4..self.wall_time();
        let request =
            format!("GET /changes?query={}&start={}&end={}", encoded(QUERY), period.start, period.end);
        let Ok(text) = self.response(self.send(host, &request, 0, String::new()))? else { return Ok(()) };

        let data = &serde_json::from_str::<Value>(&text)?["data"];
        let count = data["count"].as_u64().unwrap_or(u64::MAX) as usize;
        let is_selected = |line: &&Line| line.tenant == 0 && period.contains(&line.time);
        let pushed = self.model.lines.iter().filter(is_selected).count();
        let intact =
            self.model.lines_with(Loss::None).map(|id| &self.model.lines[id]).filter(is_selected).count();

        let rows = ["changes", "ordinary"].into_iter().filter_map(|list| data[list].as_array()).flatten();
        let highest =
            rows.filter_map(|row| row["count"].as_u64()).fold(count, |most, lines| most.max(lines as usize));

        if highest > pushed {
            self.violate(NoDuplicates, &format!("a comparison counts {highest} of {pushed} lines"));
        } else if count < intact && data["exact"] == true {
            self.violate(Completeness, &format!("an exact comparison counts {count} of {intact} lines"));
        }
        Ok(())
    }

    /// Waits for the pushes, and flushes them. A flush may fail during a fault.
    fn flush(&mut self) -> Result<()> {
        self.pass_until(PUSH_TIMEOUT, &mut |site| site.clients.pushes.is_empty())?;
        let host = self.any_node();
        self.request(host, "POST /flush").map(drop)
    }

    pub(super) fn store_old_days(&mut self) -> Result<()> {
        for days_ago in (1..=self.layout.old_days).rev() {
            self.push(0..STREAMS, days_ago, PADDING_BYTES);
            self.pass_until(PUSH_TIMEOUT, &mut |site| site.clients.pushes.is_empty())?;
        }
        self.push(0..STREAMS, 0, 0);
        self.model.old_lines = self.model.lines.len();

        self.flush()?;
        self.plant_foreign_files()
    }

    /// Pushes as much as an old day has.
    pub(super) fn push_burst(&mut self) -> Result<()> {
        self.push(0..STREAMS, 0, PADDING_BYTES);
        self.flush()
    }

    /// Pushes a line for the oldest day before each of several flushes, as a device with a backlog does.
    pub(super) fn push_late_lines(&mut self) -> Result<()> {
        self.storage.cold_lines.clear();
        for _ in 0..4 {
            self.push(0..1, self.layout.old_days, 0);
            self.flush()?;
            self.request_all("POST /workers/merge/run")?;
            self.pass(INTERVAL)?;
        }
        Ok(())
    }
}

/// Adds the result to a query.
pub(super) fn observe(query: Observation, response: Response) -> Observation {
    let body = match response.and_then(|text| Ok(serde_json::from_str::<Value>(&text)?)) {
        Ok(body) => body,
        Err(error) => return Observation { warnings: vec![format!("the query failed: {error:#}")], ..query },
    };

    let entries = items(&body["data"]["result"]).flat_map(|stream| items(&stream["values"]));
    Observation {
        lines: entries.map(|entry| entry[1].as_str().and_then(line_id).unwrap_or(LineId::MAX)).collect(),
        warnings: items(&body["warnings"])
            .take(WARNINGS_MAX)
            .filter_map(Value::as_str)
            .map(str::to_owned)
            .collect(),
        ..query
    }
}

fn items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}
