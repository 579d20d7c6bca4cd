//! Moves all packs to a new store, old days to a cold store, and those back. Moves are interrupted at each of their steps.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Result, ensure};
use grapevine_base::config::Config;
use grapevine_base::runtime::exec::lock;

use super::{RESTART, Run, SWEEP_KEEP_PERMILLE, state};
use crate::invariant::Invariant::{DurableCopies, Recovery};
use crate::member;
use crate::scenario::Scenario;
use crate::scenario::format::StoreKind;
use crate::store::FaultyStore;
use crate::tiers::{Stage, Tiers};

/// How long the nodes fill their first disks.
const FILLING: Duration = Duration::from_secs(15);
/// How long a store is away. It is longer than the retries of a request.
const OUTAGE: Duration = Duration::from_secs(8);

/// What happens to a move after its upload has begun.
#[derive(Clone, Copy, Debug)]
enum Interruption {
    /// The power fails after this many requests: the put, the two reads that verify the copy, and the deletion.
    Power(u32),
    /// The target acknowledges the put and stores nothing.
    LostPut,
    SourceAway,
    TargetAway,
}

/// The stores of each node, or none if the scenario has no moves.
pub(super) fn tiers(scenario: &Scenario, stores: &[FaultyStore], seed: u64) -> Result<Vec<Tiers>> {
    let shared = FaultyStore::new(seed);
    let of_node = |(node, main): (usize, &FaultyStore)| {
        let (first, cold) = (FaultyStore::new(seed), shared.another_way(seed, &format!("cold store {node}")));
        for store in [&first, &cold] {
            store.set(|faults| faults.latency = scenario.store.latency.0);
        }
        let next = (Stage::FirstDisk, configuration(scenario, node, seed, Stage::FirstDisk)?);
        Ok(Tiers { first, main: main.clone(), cold, next: Arc::new(Mutex::new(next)) })
    };
    stores.iter().enumerate().filter(|_| scenario.expect.moves_within.is_some()).map(of_node).collect()
}

fn configuration(scenario: &Scenario, node: usize, seed: u64, stage: Stage) -> Result<Config> {
    let mut scenario = scenario.clone();
    scenario.nodes[node].config.extend(stage.settings());
    if stage == Stage::FirstDisk {
        scenario.store.kind = StoreKind::Private;
    }
    member::configuration(&scenario, node, seed)
}

impl Run {
    /// Takes the nodes through all stages, while the clients and the scenario's faults continue.
    pub(super) fn move_packs(&mut self) -> Result<()> {
        let Some(bound) = self.scenario.expect.moves_within else { return Ok(()) };
        self.pass_with_faults(FILLING)?;
        for stage in [Stage::NewStore, Stage::Cold, Stage::Returning] {
            state(None, &format!("the stores change: {stage:?}"));
            self.run_stage(stage, self.cluster.now() + bound.0)?;
            if stage != Stage::Cold {
                // The final checks notice any line that was only there.
                for node in 0..self.tiers.len() {
                    self.tiers[node].route(stage).0.replace_all(BTreeMap::new());
                    self.configure(node, Stage::Done)?;
                }
            }
        }
        Ok(())
    }

    fn configure(&self, node: usize, stage: Stage) -> Result<()> {
        *lock(&self.tiers[node].next) = (stage, configuration(&self.scenario, node, self.seed, stage)?);
        Ok(())
    }

    /// Restarts one node after the other. The cold stage lasts until every interruption has happened, because old lines
    /// keep arriving. The others end when no node needs its previous store.
    fn run_stage(&mut self, stage: Stage, deadline: Duration) -> Result<()> {
        let mut left: Vec<Interruption> = vec![Interruption::SourceAway, Interruption::TargetAway];
        left.extend((0..=4).rev().map(Interruption::Power).chain([Interruption::LostPut]));
        let (mut restarted, mut restart_at) = (0, Duration::ZERO);
        loop {
            ensure!(
                self.cluster.now() < deadline,
                "{Recovery} the stage {stage:?} did not end; {left:?} remain"
            );
            if restarted < self.tiers.len() && self.cluster.now() >= restart_at {
                self.configure(restarted, stage)?;
                self.cut_power(restarted)?;
                (restarted, restart_at) = (restarted + 1, self.cluster.now() + 3 * RESTART);
            }
            self.begin_faults()?;
            self.step()?;
            if let Some((node, key)) =
                (0..restarted).find_map(|node| Some((node, self.begun_move(node, stage)?)))
                && let Some(interruption) = left.pop()
            {
                self.interrupt(node, stage, &key, interruption)?;
            }
            let has_moved =
                |node: usize| self.nodes.get(node).is_some_and(|node| node.store.tiers().is_empty());
            let is_done = if stage == Stage::Cold {
                left.is_empty()
            } else {
                self.belonging().into_iter().all(has_moved)
            };
            if is_done && restarted == self.tiers.len() {
                return Ok(());
            }
        }
    }

    /// The pack that a node has just begun to upload from the source to the target.
    fn begun_move(&self, node: usize, stage: Stage) -> Option<String> {
        let (source, target) = self.tiers[node].route(stage);
        target.take_last_put().filter(|key| key.ends_with(".gz") && source.objects().contains_key(key))
    }

    fn interrupt(&mut self, node: usize, stage: Stage, key: &str, interruption: Interruption) -> Result<()> {
        state(Some(node), &format!("the move of {key} is interrupted: {interruption:?}"));
        let (tiers, latency) = (self.tiers[node].clone(), self.scenario.store.latency.0);
        let (source, target) = tiers.route(stage);
        match interruption {
            Interruption::Power(requests) => {
                self.pass(latency * requests + latency / 2)?;
                self.cut_power(node)?;
            }
            Interruption::LostPut => {
                target.lose_puts_of(Some(key));
                self.pass(latency * 5)?;
                target.lose_puts_of(None);
            }
            Interruption::SourceAway => self.take_away(node, source)?,
            Interruption::TargetAway => self.take_away(node, target)?,
        }
        let is_stored = [source, target].iter().any(|store| store.objects().contains_key(key));
        ensure!(is_stored, "{DurableCopies} node {node} moved `{key}`, and neither store has it");
        // The uploads that began meanwhile are at an unknown step.
        self.tiers.iter().for_each(|tiers| drop(tiers.route(stage).1.take_last_put()));
        Ok(())
    }

    fn cut_power(&mut self, node: usize) -> Result<()> {
        if self.cluster.is_up(node) {
            self.lose_power(node, SWEEP_KEEP_PERMILLE, Some(RESTART))
        } else {
            Ok(())
        }
    }

    fn take_away(&mut self, node: usize, store: &FaultyStore) -> Result<()> {
        self.clients.note_trouble(node);
        store.set(|faults| faults.out = true);
        self.pass_with_faults(OUTAGE)?;
        store.set(|faults| faults.out = false);
        Ok(())
    }

    fn pass_with_faults(&mut self, time: Duration) -> Result<()> {
        let until = self.cluster.now() + time;
        while self.cluster.now() < until {
            self.begin_faults()?;
            self.step()?;
        }
        Ok(())
    }
}
