//! Hosts that join and then report throughout a run. The first ones have a fault each, and the others are healthy but quiet.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use futures_util::FutureExt;
use grapevine_base::runtime::exec::lock;
use grapevine_pipeline::host_protocol::{
    JOIN_PATH, JoinRequest, JoinResponse, REPORT_INTERVAL, REPORT_PATH, Report,
};
use grapevine_ruler::SECOND;
use grapevine_server::hosts::json::{HostList, HostStatus};
use grapevine_server::sites::hub::json::InviteResponse;
use grapevine_server::sites::token::Token;

use super::Site;
use super::hosts::{Call, Host, name};
use crate::any_site::plan::{Action, Step};
use crate::any_site::process::Command;
use crate::any_site::receiver::{Notified, Receiver};
use crate::invariant::Invariant::{
    AlertDelivery, AlertNoDuplicates, HostMonitoring, Maintenance, NoFalseAlarm,
};

/// The name of each faulty host after `agent-`, its problem, and its alert if it has one.
const FAULTY: [(&str, &str, &str); 13] = [
    ("killed", "silent", "HostSilent"),
    ("revoked", "rejected_credential", ""),
    ("lagging", "lagging", "HostLagging"),
    ("ahead", "wrong_clock", "HostClockWrong"),
    ("behind", "wrong_clock", "HostClockWrong"),
    ("unreadable", "failing", "HostFailing"),
    ("old", "outdated", ""),
    ("wrong-secret", "silent", "HostSilent"),
    ("cloned", "cloned", "HostCloned"),
    ("losing", "losing_lines", "HostLosingLines"),
    // It reports one loss at its start, which the list forgets if the host is retired by mistake.
    ("temporary", "losing_lines", "HostLosingLines"),
    ("gone", UNLISTED, ""),
    // It reports one loss at its start. The operator acknowledges that, and renames the host.
    ("tended", "losing_lines", "HostLosingLines"),
];
/// The role of that host afterwards. Its agent keeps reporting the same loss.
const RENAMED: &str = "renamed";
const UNLISTED: &str = "no entry";
/// For how long the nodes blame no host for a partition.
const PARTITION_PATIENCE: Duration = Duration::from_secs(9 * 60);
/// How soon every node must know a problem.
const DETECTION: Duration = Duration::from_secs(120);
/// How long an agent waits for one node.
const REPORT_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Agents {
    all: Vec<Agent>,
    pub(super) receiver: Arc<Receiver>,
    /// Whether at some time no node had its earlier state.
    has_lost_all_nodes: bool,
}

struct Agent {
    role: String,
    credential: String,
    /// The position of its node. It moves on after a failure.
    node: usize,
    due: Duration,
    reports: u32,
    failures: usize,
    problems: Vec<String>,
    call: Option<Call>,
}

impl Agent {
    fn report(&self, time: i64) -> Report {
        let mut report =
            Report { version: env!("CARGO_PKG_VERSION").into(), time: Some(time), ..Report::default() };

        match self.role.as_str() {
            "lagging" => report.lag_seconds = 3 * 3600,
            "ahead" => report.time = Some(time + 3600),
            "behind" => report.time = Some(time - 3600),
            "unreadable" => report.problems.clone_from(&self.problems),
            "old" => report.version = "0.4.0".into(),
            "cloned" => report.process = self.reports % 2,
            "losing" => report.losses = [("rotated".into(), u64::from(self.reports) + 1)].into(),
            "temporary" if self.reports == 0 => report.losses = [("rotated".into(), 1)].into(),
            "tended" | RENAMED => report.losses = [("rotated".into(), 1)].into(),
            "gone" => report.is_stopping = true,
            _ => {}
        }
        report
    }
}

impl Site {
    /// Lets all hosts join at once through all nodes, and checks that each fault is found and notified once.
    pub(super) fn start_agents(&mut self) -> Result<()> {
        if self.layout.agents == 0 {
            return Ok(());
        }

        let mut agents = self.join_agents()?;
        // The latest joins are only in a journal until the next change, and a single node has no other copy.
        if let [host] = self.members()[..] {
            self.cut_power(host, None)?;
            self.start(host, Command::Serve)?;
            self.await_ready(host)?;
        }

        for (role, route, body) in [
            ("revoked", "revoke", ""),
            ("temporary", "profile", r#"{"retire_after_seconds": 100}"#),
            ("gone", "profile", r#"{"retire_after_seconds": 40}"#),
        ] {
            if agents.iter().any(|agent| agent.role == role) {
                let line = format!("POST /hosts/agent-{role}/{route}");
                self.expect_success(self.send(self.members()[0], &line, 0, body.to_owned()))?;
            }
        }
        for (number, agent) in agents.iter_mut().enumerate() {
            agent.due = self.now() + REPORT_INTERVAL * number as u32 / self.layout.agents as u32;
        }
        self.agents.all = agents;
        self.pass(DETECTION)?;
        self.check_lists(false)?;

        // A node takes a few seconds to become the sender of notifications.
        self.pass(REPORT_INTERVAL)?;
        let is_unlabeled =
            |alert: &Notified| alert.labels.contains_key("host") && !alert.labels.contains_key("role");
        if lock(&self.agents.receiver.0).iter().any(is_unlabeled) {
            self.violate(AlertDelivery, "an alert lacks the label of its host");
        }
        let notified = self.notified("firing");
        for (role, _, alert) in
            FAULTY.into_iter().take(self.layout.agents).filter(|(.., alert)| !alert.is_empty())
        {
            match notified.get(&(format!("agent-{role}"), alert.to_owned())) {
                None => self.violate(AlertDelivery, &format!("{alert} is not notified for agent-{role}")),
                Some(1) => {}
                Some(count) => self.violate(AlertNoDuplicates, &format!("{alert} is notified {count} times")),
            }
        }
        self.tend_agents()
    }

    /// Gives one host a second problem, and acknowledges and renames another, each through another node.
    fn tend_agents(&mut self) -> Result<()> {
        let position = |role: &str| self.agents.all.iter().position(|agent| agent.role == role);
        let (Some(unreadable), Some(tended)) = (position("unreadable"), position("tended")) else {
            return Ok(());
        };
        let members = self.members();

        self.agents.all[unreadable].problems.push("failed to open `/var/log/maillog`".into());
        for (node, line, body) in [
            (members[0], "POST /host/acknowledgements", r#"{"names": ["agent-tended"]}"#),
            (members[members.len() - 1], "POST /hosts/agent-tended/rename", r#"{"name": "agent-renamed"}"#),
        ] {
            self.expect_success(self.send(node, line, 0, body.to_owned()))?;
        }
        self.agents.all[tended].role = RENAMED.to_owned();
        self.pass(2 * REPORT_INTERVAL)?;
        self.check_lists(false)?;

        let is_second = |alert: &&Notified| {
            alert.labels.get("problem").is_some_and(|problem| problem.contains("maillog"))
        };
        let count = lock(&self.agents.receiver.0).iter().filter(is_second).count();
        if count != 1 {
            let invariant = if count == 0 { AlertDelivery } else { AlertNoDuplicates };
            self.violate(invariant, &format!("the second problem of a host is notified {count} times"));
        }
        Ok(())
    }

    fn join_agents(&mut self) -> Result<Vec<Agent>> {
        let members = self.members();
        let invitation =
            r#"{"urls": ["https://logs.invalid"], "is_reusable": true, "labels": {"role": "web"}}"#
                .to_owned();
        let response = self.expect_success(self.send(members[0], "POST /host/invitations", 0, invitation))?;
        let token = Token::parse_host(&serde_json::from_str::<InviteResponse>(&response)?.token)?;

        let mut calls: Vec<(String, Call)> = Vec::new();
        for number in 0..self.layout.agents {
            let role = FAULTY.get(number).map_or(format!("quiet-{number}"), |(role, ..)| (*role).to_owned());
            let request = serde_json::to_string(&JoinRequest {
                invitation: token.name.clone(),
                invitation_secret: token.secret().to_owned(),
                name: None,
                default_name: format!("agent-{role}"),
                secret: format!("{number:032}"),
                proof: None,
            })?;
            calls.push((
                role,
                self.send(members[number % members.len()], &format!("POST {JOIN_PATH}"), 0, request),
            ));
        }

        let mut agents: Vec<Agent> = Vec::new();
        for (node, (role, call)) in calls.into_iter().enumerate() {
            let JoinResponse { credential, .. } = serde_json::from_str(&self.expect_success(call)?)?;
            agents.push(Agent {
                role,
                credential,
                node,
                due: Duration::ZERO,
                reports: 0,
                failures: 0,
                problems: vec!["failed to open `/var/log/secure`".into()],
                call: None,
            });
        }
        Ok(agents)
    }

    fn expect_success(&mut self, call: Call) -> Result<String> {
        self.response(call)?
            .map_err(|error| self.abandon(Maintenance, &format!("a request about hosts fails: {error:#}")))
    }

    pub(super) fn run_agents(&mut self) {
        let mut agents = std::mem::take(&mut self.agents.all);
        let is_intact =
            |host: &Host| host.is_member && host.has_joined && !host.has_lost_state && !host.is_dead;
        self.agents.has_lost_all_nodes |= !agents.is_empty() && !self.hosts.iter().any(is_intact);

        agents.iter_mut().for_each(|agent| self.run_agent(agent));
        self.agents.all = agents;
    }

    fn run_agent(&mut self, agent: &mut Agent) {
        let now = self.now();

        if let Some(call) = &mut agent.call {
            let is_accepted = match call.poll(now) {
                None if now < call.sent + REPORT_TIMEOUT => return,
                response => response.is_some_and(|response| response.is_ok()),
            };
            if is_accepted && matches!(agent.role.as_str(), "revoked" | "wrong-secret") {
                self.violate(HostMonitoring, &format!("{} accepts agent-{}", name(call.host), agent.role));
            }

            agent.call = None;
            agent.reports += u32::from(is_accepted);
            agent.node += usize::from(!is_accepted);
            agent.failures += 1;
            if is_accepted || agent.failures >= self.members().len() {
                agent.failures = 0;
                agent.due = now + REPORT_INTERVAL;
            }
        }
        if now < agent.due || matches!(agent.role.as_str(), "killed" | "gone") && agent.reports > 0 {
            return;
        }

        let members = self.members();
        let Some(&host) = members.get(agent.node % members.len().max(1)) else { return };
        let body = serde_json::json!(agent.report(self.wall_time() / SECOND)).to_string();
        let credential = agent.credential.clone() + if agent.role == "wrong-secret" { "x" } else { "" };
        let request = self.hosts[host].process.clone().request_as(
            Some(credential),
            format!("POST {REPORT_PATH}"),
            0,
            body,
        );
        agent.call = Some(self.call(host, request.boxed_local()));
    }

    /// Checks that the steps have neither hidden a faulty host nor raised an alert for a healthy one.
    pub(super) fn check_agents(&mut self, steps: &[Step]) -> Result<()> {
        let has = |action: Action| steps.iter().any(|step| step.action == action);
        let has_lost_disks = has(Action::ReplaceDisk) || steps.iter().any(|step| step.downtime().is_none());
        let may_be_lost =
            has_lost_disks && self.agents.has_lost_all_nodes || has(Action::Migrate) && self.model.may_warn();
        if self.layout.agents == 0 || may_be_lost {
            return Ok(());
        }

        // Nodes that seem reachable can lose sightings, and a dead node must not hide silent hosts forever.
        let is_brief = |step: &Step| step.value.is_empty() && step.length.0 < PARTITION_PATIENCE;
        let is_one_partition = matches!(steps, [step] if step.action == Action::Partition && is_brief(step));
        let may_seem_silent = has(Action::BadNetwork)
            || has(Action::BlockedPair) && steps.len() > 1
            || has(Action::Partition) && !is_one_partition;

        self.pass(DETECTION)?;
        self.check_lists(may_seem_silent)?;
        if self.notified("resolved").contains_key(&("agent-killed".to_owned(), "HostSilent".to_owned())) {
            self.violate(AlertDelivery, "the alert for a dead host was resolved");
        }

        let is_explained = |alert: &str| match alert {
            "HostClockWrong" => has(Action::WrongClock),
            _ => may_seem_silent,
        };
        for (host, alert) in self.notified("firing").into_keys() {
            if (host.is_empty() || host.contains("quiet")) && !is_explained(&alert) {
                self.violate(NoFalseAlarm, &format!("{alert} is notified for the healthy host `{host}`"));
            }
        }
        Ok(())
    }

    fn check_lists(&mut self, may_seem_silent: bool) -> Result<()> {
        // These agents present no receipts, so a restore leaves a note.
        let kinds = |host: &HostStatus| {
            let kinds = host.problems.iter().map(|one| one.kind.as_str()).filter(|kind| *kind != "restored");
            let is_labeled = host.labels.get("role").is_some_and(|role| role == "web");

            Vec::from_iter(kinds.chain((!is_labeled).then_some("no label"))).join(",")
        };

        for node in self.members() {
            let list: HostList = serde_json::from_str(&self.expect_success(self.send(
                node,
                "GET /hosts",
                0,
                String::new(),
            ))?)?;
            let listed: BTreeMap<&str, String> =
                list.hosts.iter().map(|host| (host.name.as_str(), kinds(host))).collect();

            for number in 0..self.agents.all.len() {
                let host = format!("agent-{}", self.agents.all[number].role);
                let role = self.agents.all[number].role.as_str();
                let expected =
                    FAULTY.iter().find(|(faulty, ..)| *faulty == role).map_or("", |(_, kind, _)| kind);
                if role == RENAMED && listed.contains_key("agent-tended") {
                    self.violate(
                        HostMonitoring,
                        &format!("{} lists a host under its former name", name(node)),
                    );
                }

                let found = listed.get(host.as_str()).map_or(UNLISTED, String::as_str);
                let has_returned = may_seem_silent && host == "agent-temporary" && found.is_empty();
                if found != expected && !has_returned {
                    self.violate(
                        HostMonitoring,
                        &format!("{} lists {host} with `{found}`, not `{expected}`", name(node)),
                    );
                }
            }
        }
        Ok(())
    }

    /// How often each host and alert was notified with a status, without the alerts for further problems and for nodes.
    fn notified(&self, status: &str) -> BTreeMap<(String, String), usize> {
        let mut counts: BTreeMap<(String, String), usize> = BTreeMap::new();

        for alert in lock(&self.agents.receiver.0).iter().filter(|alert| alert.status == status) {
            if alert.labels.contains_key("problem") || alert.labels.contains_key("finding") {
                continue;
            }

            let label = |name: &str| alert.labels.get(name).cloned().unwrap_or_default();
            *counts.entry((label("host"), label("alertname"))).or_default() += 1;
        }
        counts
    }
}
