//! The rounds of pushes and queries, and the checks of the pushes.

use std::fmt::Write as _;
use std::ops::Range;
use std::time::Duration;

use anyhow::Result;
use serde_json::{Value, json};

use super::Site;
use super::hosts::{Call, Response, SPARE, name};
use crate::any_site::census::LineId;
use crate::any_site::exemptions::Exemption;
use crate::any_site::model::{DAY, Line, Loss};
use crate::any_site::plan::Action;
use crate::any_site::query::Observation;
use crate::invariant::Invariant::PushAvailability;

/// The streams of all tenants. More streams reach more replica sets, and make a run slower.
pub(super) const STREAMS: usize = 16;
/// The random text in a line of an old day or a burst. It makes the other lines small against a disk's room.
const PADDING_BYTES: usize = 12_000;
/// The time between two rounds of a push and a query.
const INTERVAL: Duration = Duration::from_secs(8);
/// How many more queries users send while an earlier one hangs.
const RELOADS: usize = 4;
const QUERIES_PENDING_MAX: usize = 40;
/// How long a push may take when it must succeed.
const PUSH_TIMEOUT: Duration = Duration::from_secs(30);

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
                Some(response) => self.on_result(call.host, &query.with_response(response)),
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
        if self.layout.varied_queries {
            let query = self.varied_query();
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
        let promised_copies = self.copies_of_push();
        let quorum = self.config().cluster.write_acks.min(self.replicas());

        for tenant in 0..tenants {
            let first = self.model.lines.len();
            let mut body: Vec<Value> = Vec::new();

            for stream in streams.clone().filter(|stream| stream % tenants == tenant) {
                let id = self.model.lines.len();
                let time = self.wall_time() - days_ago as i64 * DAY + id as i64;
                let mut text =
                    format!("line={id} n=1 {}", if self.layout.error_lines { "status=500 " } else { "" });
                while text.len() < padding {
                    let _ = write!(text, "{:016x}", self.random.next());
                }

                self.model.lines.push(Line {
                    tenant,
                    stream,
                    time,
                    is_late: days_ago > 0,
                    promised_copies,
                    quorum,
                    ..Line::default()
                });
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
                line.loss = Loss::Silent(Exemption::AcceptedByClone);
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
