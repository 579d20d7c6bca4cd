//! Bit rot and lost disks during a run, and the check that the damage is repaired.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};

use super::{Run, state};
use crate::invariant::Invariant::Repair;
use crate::rot::indexed_packs;
use crate::scenario::format::{StoreKind, Target};

/// Parts of the error messages that a node may log about damaged data.
const DAMAGE_ERRORS: [&str; 5] =
    ["damage", "corrupt", "checksum", "cannot be indexed", "write-ahead log are lost"];
/// How often the damaged packs are compared with their originals.
const REPAIR_POLL: Duration = Duration::from_secs(2);

impl Run {
    pub(super) fn rot(
        &mut self,
        node: usize,
        target: Target,
        bits: u32,
        down: Option<Duration>,
    ) -> Result<()> {
        let running = self.nodes.get(node).filter(|_| target == Target::Pack);
        let indexed = running.map(|node| indexed_packs(&node)).unwrap_or_default();
        if down.is_some() {
            self.kill(node, down);
        }
        // Without a copy on another node, only the footer of a pack can be repaired.
        let needs_copy =
            self.scenario.expect.repair_within.is_some() && self.scenario.store.kind == StoreKind::Private;
        let copies = |key: &str| self.stores.iter().filter(|store| store.objects().contains_key(key)).count();
        let done = match target {
            Target::Pack => self
                .rot
                .damage_pack(node, &self.stores[node], &indexed, bits, |key| needs_copy && copies(key) == 1),
            _ => self
                .rot
                .damage_file(node, self.cluster.disk(node), target, bits)
                .context("failed to flip bits")?,
        };
        let Some(done) = done else {
            state(Some(node), "has no such file to damage");
            return Ok(());
        };
        state(Some(node), &done);
        self.expect_damage_errors();
        self.damaged.insert(node);
        if matches!(target, Target::Pack | Target::Spool | Target::Wal) {
            if self.scenario.store.kind == StoreKind::Shared {
                self.damaged.extend(0..self.members.len());
            }
            if self.scenario.expect.repair_within.is_none() {
                self.clients.accept_partial_results();
            }
        }
        Ok(())
    }

    /// Restarts nodes with empty disks. If there are several, results may stay partial, with a warning.
    pub(super) fn wipe_nodes(&mut self, nodes: Vec<usize>, down: Duration) -> Result<()> {
        if nodes.len() > 1 {
            self.clients.accept_partial_results();
            self.damaged.extend(0..self.members.len());
        }
        for node in self.of_those_that_belong(nodes) {
            self.lose_power(node, 0, Some(down))?;
            self.cluster.disk(node).wipe().context("failed to wipe a disk")?;
            if self.scenario.store.kind == StoreKind::Private {
                self.stores[node].replace_all(BTreeMap::new());
            }
        }
        Ok(())
    }

    pub(super) fn expect_damage_errors(&mut self) {
        self.expected_errors.extend(DAMAGE_ERRORS);
    }

    /// A node may refuse to start with a damaged state file, if its error names the file. The operator then restores it.
    pub(super) fn restore_state_files(&mut self, node: usize, error: &str) -> Result<()> {
        for file in self
            .rot
            .restore_named(node, self.cluster.disk(node), error)
            .context("failed to restore a state file")?
        {
            state(Some(node), &format!("the operator restores `{}`", file.display()));
        }
        Ok(())
    }

    /// Runs until every damaged pack is repaired. Clients are idle meanwhile, so the nodes must find the damage themselves.
    pub(super) fn await_repair(&mut self) -> Result<()> {
        if let Some(bound) = self.scenario.expect.repair_within {
            while let Some(problem) = self.unrepaired() {
                ensure!(self.cluster.now() < self.healed + bound.0, "{Repair} not within {bound}: {problem}");
                self.pass(REPAIR_POLL)?;
            }
        }
        if !self.clients.accepts_partial_results() {
            self.damaged.clear();
        }
        Ok(())
    }

    fn unrepaired(&self) -> Option<String> {
        self.belonging().into_iter().find_map(|number| {
            let name = &self.scenario.nodes[number].name;
            let Some(node) = self.nodes.get(number) else { return Some(format!("`{name}` is not up")) };
            let key = self.rot.unrepaired(number, &node, &self.stores[number])?;
            Some(format!("`{name}` has not repaired the pack `{key}`"))
        })
    }
}
