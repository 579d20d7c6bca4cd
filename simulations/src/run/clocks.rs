//! Wrong clocks, long outages, and the check that expired data is deleted.

use std::time::Duration;

use anyhow::{Result, ensure};

use super::{Due, RESTART, Run, state};
use crate::invariant::Invariant::Retention;
use crate::timeline::{self, Stretch};

/// How often the chunk stores are searched for expired packs.
const EXPIRY_POLL: Duration = Duration::from_secs(5);

impl Run {
    /// Sets how far a node's wall clock is from the true time.
    pub(super) fn set_clock(&mut self, node: usize, skew: i64) {
        if skew != 0 {
            self.expected_errors.insert("clock");
        }
        self.due.retain(|(_, due)| !matches!(due, Due::CorrectClock(of) if *of == node));
        timeline::close(Stretch::WrongClock, node);
        self.members[node].skew = skew;
        self.cluster.set_skew(node, skew.saturating_add(self.clients.time_switched_off()));
    }

    pub(super) fn correct_clock(&mut self, node: usize) {
        self.set_clock(node, 0);
    }

    pub(super) fn wrong_clock(
        &mut self,
        nodes: Vec<usize>,
        skew: i64,
        length: Duration,
        down: Option<Duration>,
    ) -> Result<()> {
        for node in self.of_those_that_belong(nodes) {
            if down.is_some() {
                self.lose_power(node, 0, down)?;
            }
            self.set_clock(node, skew);
            timeline::open(Stretch::WrongClock, node, &format!("off by {} s", skew / 1_000_000_000));
            self.due.push((self.cluster.now() + down.unwrap_or_default() + length, Due::CorrectClock(node)));
        }
        Ok(())
    }

    /// The outage is not simulated step by step: the true time jumps while all nodes are down.
    pub(super) fn switch_off(&mut self, length: Duration) -> Result<()> {
        for node in self.belonging() {
            self.lose_power(node, 0, Some(RESTART))?;
        }
        self.clients.add_time_switched_off(length);
        for (node, member) in self.members.iter().enumerate() {
            self.cluster.set_skew(node, member.skew.saturating_add(self.clients.time_switched_off()));
        }
        Ok(())
    }

    /// Runs until the expiring lines have expired by the true time, and are gone from every index and chunk store.
    pub(super) fn await_expiry(&mut self) -> Result<()> {
        let (Some(bound), Some(expiring)) = (self.scenario.expect.expiry_within, self.clients.expiring())
        else {
            return Ok(());
        };
        let left = expiring.expires_at.saturating_sub(self.clients.true_time());
        let expired = match u64::try_from(left) {
            Ok(left) => self.cluster.now() + Duration::from_nanos(left),
            Err(_) => self.cluster.now().saturating_sub(Duration::from_nanos(left.unsigned_abs())),
        };
        let (deadline, folder) = (expired.max(self.healed) + bound.0, format!("/{}/", expiring.day));
        let has_packs =
            |run: &Self, node: usize| run.stores[node].objects().keys().any(|key| key.contains(&folder));
        let has_day = |run: &Self, node: &usize| {
            let days = run.nodes.get(*node).and_then(|node| node.index.days().ok());
            days.is_none_or(|days| days.contains(&expiring.day)) || has_packs(run, *node)
        };
        while let Some(node) = self.belonging().into_iter().find(|node| has_day(self, node)) {
            let (name, day) = (&self.scenario.nodes[node].name, expiring.day);
            ensure!(
                self.cluster.now() < deadline,
                "{Retention} not within {bound}: `{name}` still stores the expired day {day}"
            );
            ensure!(
                self.cluster.now() >= expired
                    || self.belonging().into_iter().any(|node| has_packs(self, node)),
                "{Retention} the packs of {day} were deleted before it expired"
            );
            self.pass(EXPIRY_POLL)?;
        }
        ensure!(
            self.cluster.now() >= expired,
            "{Retention} the day {} was deleted before it expired",
            expiring.day
        );
        state(None, "the expired day is deleted everywhere");
        Ok(())
    }
}
