//! Takes a site with eviction through several days at its disk limit, and checks that it is healthy on each.

use anyhow::Result;
use grapevine_base::config::units::Period;
use grapevine_cluster::doctor::Finding;

use super::Site;
use super::hosts::name;
use super::settling::{Problem, TRUE_FINDINGS};
use crate::any_site::model::DAY;
use crate::any_site::plan::{Action, Step};
use crate::invariant::Invariant::{Durability, Maintenance, NoFalseAlarm, PushAvailability};

/// A site has two or three old days, so this many replace its oldest ones more than once.
const DAYS: usize = 3;

impl Site {
    pub(super) fn run_at_limit(&mut self) -> Result<()> {
        let night = Step { length: Period::hours(24), ..Step::new(Action::SwitchedOff) };

        for day in 0..DAYS {
            if day > 0 {
                self.begin_fault(&night, self.members())?;
                self.settle()?;
            }

            let first = self.model.lines.len();
            self.push_burst()?;
            if self.model.lines[first..].iter().any(|line| line.acknowledged.is_none()) {
                self.violate(PushAvailability, "a push is rejected although old days can make room");
            }

            self.settle()?;
            self.await_no_problem(Self::limit_problem)?;
            self.check_recent_days();
        }
        Ok(())
    }

    /// Finds a disk that stays above its limit, or a finding of `doctor`.
    fn limit_problem(&mut self) -> Result<Option<Problem>> {
        let limits = self.storage.limits.clone();
        let census = self.take_census();
        if let Some((host, _)) =
            limits.into_iter().find(|(host, limit)| census.bytes_since(*host, 0) > *limit)
        {
            return Ok(Some((Maintenance, format!("{} is above its limit", name(host)))));
        }

        let host = self.any_node();
        let findings: Vec<Finding> = match self.request(host, "POST /doctor")? {
            Ok(text) => serde_json::from_str(&text)?,
            Err(error) => return Ok(Some((Maintenance, format!("`doctor` fails: {error:#}")))),
        };

        let is_small = self.members().len() < self.config().cluster.replication_factor;
        let is_true = |problem: &str| {
            TRUE_FINDINGS.iter().any(|part| problem.contains(part))
                || (is_small && problem.contains("replication_factor"))
        };

        let unfounded = findings.iter().find(|finding| !is_true(&finding.problem));
        Ok(unfounded
            .map(|finding| (NoFalseAlarm, format!("`doctor` reports at the limit: {}", finding.problem))))
    }

    /// The disks fit as many days as the site began with. One less must be left, because a day goes as a whole.
    fn check_recent_days(&mut self) {
        let first_day = self.wall_time() / DAY + 2 - self.layout.old_days as i64;
        let copies = self.take_census().copies();

        let lost = self.model.lines.iter().enumerate().position(|(id, line)| {
            line.is_settled && line.time / DAY >= first_day && !copies.contains_key(&id)
        });
        if let Some(line) = lost {
            self.violate(Durability, &format!("line {line} was evicted although its day fits"));
        }
    }
}
