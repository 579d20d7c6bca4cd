//! Checks that `doctor` reports a fault as one finding, and that its advice ends the finding without costing a line.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Result;
use grapevine_base::telemetry::problem_kinds::Risk;
use grapevine_cluster::doctor::Finding;
use grapevine_cluster::doctor::causes::Observation;

use super::hosts::name;
use super::{Site, note};
use crate::any_site::plan::{Action, Step};
use crate::any_site::process::Command;
use crate::invariant::Invariant::{Durability, Maintenance};

/// These are true of the simulator's host, or of a site with so few streams.
const IGNORED: [&str; 3] = ["unsuitable_disk", "few_open_files", "large_stream"];
const POLL_INTERVAL: Duration = Duration::from_secs(10);
const POLLS_MAX: usize = 18;

impl Site {
    pub(super) fn check_diagnosis(&mut self, steps: &[Step]) -> Result<()> {
        let expected = self.layout.diagnosis.clone();
        self.provoke_consequences(steps)?;
        let stored = BTreeSet::from_iter(self.take_census().copies().into_keys());

        match (expected.as_str(), &self.causes()?[..]) {
            ("heals", _) | ("nothing", []) => self.await_end_of_faults()?,
            (kind, [cause]) if kind == cause.kind => self.follow(&cause.finding)?,
            (_, causes) => {
                return Err(
                    self.abandon(Maintenance, &format!("`doctor` reports {causes:?}, not {expected}"))
                );
            }
        }
        self.await_no_finding()?;
        self.settle()?;

        let copies = self.take_census().copies();
        if let Some(line) = stored.iter().find(|line| !copies.contains_key(line)) {
            self.violate(Durability, &format!("line {line} is gone after the advice of `doctor`"));
        }
        Ok(())
    }

    /// Starts the work that a fault would disturb within hours. It may hang, so nothing waits for it.
    fn provoke_consequences(&mut self, steps: &[Step]) -> Result<()> {
        let scrub = steps.iter().any(|step| step.action == Action::Rot).then_some("workers/scrub/run");
        let paths = ["flush", "workers/merge/run", "workers/retention/run", "workers/reconcile/run"];

        for host in self.running() {
            for path in paths.into_iter().chain(scrub) {
                self.send(host, &format!("POST /{path}"), 0, String::new());
            }
        }
        self.pass(POLL_INTERVAL)
    }

    fn causes(&mut self) -> Result<Vec<Observation>> {
        let response = self.request(0, "POST /doctor?information=true")?;
        let text =
            response.map_err(|error| self.abandon(Maintenance, &format!("`doctor` fails: {error:#}")))?;
        let mut found: Vec<Observation> = serde_json::from_str(&text)?;
        found.retain(|one| !IGNORED.contains(&one.kind.as_str()));

        for Observation { finding, kind, cause, .. } in &found {
            let role = if cause.is_some() { "consequence" } else { "cause" };
            note(
                None,
                &format!("`doctor` reports the {role} {kind} on {}: {}", finding.node, finding.problem),
            );
        }
        found.retain(|one| one.cause.is_none() && one.risk != Risk::Intended);
        Ok(found)
    }

    fn await_no_finding(&mut self) -> Result<()> {
        let mut causes: Vec<Observation> = Vec::new();

        for _ in 0..POLLS_MAX {
            self.pass(POLL_INTERVAL)?;
            causes = self.causes()?;
            if causes.is_empty() {
                return Ok(());
            }
        }
        Err(self.abandon(Maintenance, &format!("`doctor` still reports {causes:?}")))
    }

    /// Does what the printed advice says. The operator knows neither the kind of the finding nor the step.
    fn follow(&mut self, finding: &Finding) -> Result<()> {
        note(None, &format!("the operator runs: {}", finding.mend));
        let (command, comment) = finding.mend.split_once(" # ").unwrap_or((&finding.mend, ""));
        let is_named = |host: &usize| match comment.strip_prefix("on ") {
            Some(rest) => rest.starts_with(&name(*host)),
            None => finding.node == name(*host),
        };
        let host = self.members().into_iter().find(is_named).unwrap_or(0);

        match command {
            "sudo systemctl restart grapevine" if self.hosts[host].is_dead && comment.contains("replace") => {
                self.replace_dead_hosts()?;
                self.await_ready(host)?;
            }
            "sudo systemctl restart grapevine" if !self.hosts[host].is_dead => {
                self.repair(host, &[Action::Pause])?;
                self.stop(&[host], None)?;
                self.start(host, Command::Serve)?;
            }
            "sudo timedatectl set-ntp true" => self.repair(host, &[Action::WrongClock])?,
            "date; sudo timedatectl set-ntp true" if comment.ends_with("grapevine clock confirm") => {
                self.request_all("POST /clock/confirm")?;
            }
            "sudo mount -a" => self.repair(host, &[Action::StoreUnmounted])?,
            "sudo grapevine restore BACKUP" | "sudo grapevine restore --whole-cluster BACKUP" => {
                self.restore()?
            }
            "grapevine cluster invite" => self.join()?,
            // These only show something, and the comment says what to do then.
            "grapevine ring"
            | "grapevine capacity"
            | "grapevine config check"
            | "df -h"
            | "sudo dmesg | tail" => {}
            _ => return Err(self.abandon(Maintenance, &format!("`{command}` is not known to be safe"))),
        }

        for (advice, faults) in [
            ("check the network", &[Action::Partition, Action::BlockedPair][..]),
            ("repair the disk", &[Action::HungDisk]),
            ("enlarge the disk", &[Action::DiskFull, Action::LargeFile]),
            ("make the store reachable", &[Action::StoreOut, Action::StoreHangs, Action::StoreUnmounted]),
        ] {
            if comment.contains(advice) {
                self.repair(host, faults)?;
            }
        }
        if comment.contains("afterwards: grapevine damage acknowledge") {
            self.members().into_iter().try_for_each(|host| self.await_ready(host))?;
            self.request_all("POST /damage/acknowledge")?;
        }

        if !self.faults.is_empty() || self.running() != self.members() {
            return Err(self.abandon(Maintenance, &format!("`{}` does not end the fault", finding.mend)));
        }
        Ok(())
    }

    /// Repairs these faults of a host, which takes the rest of their length.
    fn repair(&mut self, host: usize, actions: &[Action]) -> Result<()> {
        while actions.iter().any(|action| self.has_fault(host, *action)) {
            self.tick()?;
        }
        Ok(())
    }
}
