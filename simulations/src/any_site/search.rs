//! The seed search for sites: runs plans in their own processes, sums up their violations, and shrinks a failure.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::Path;
use std::sync::Mutex;

use anyhow::{Context as _, Result, ensure};
use grapevine_base::runtime::exec::lock;

use super::NAME;
use super::coverage::Pairs;
use super::draw::{Given, draw};
use super::plan::{NODES_MAX, Plan};
use super::settings::{self, OwnConfig};
use super::shrink::shrink;
use crate::hunt::{Hunt, Verdict};
use crate::invariant::Invariant;
use crate::rates::Rates;
use crate::scenario::text_of;

/// A pair counts as possible if one of this many plans has it.
const PLANS_FOR_ALL_PAIRS: u64 = 20_000;

/// Where the plan of a seed comes from.
#[derive(Debug)]
pub struct Source {
    /// The plan of all seeds, if it is not drawn.
    file: Option<Plan>,
    given: Given,
}

impl Source {
    /// Returns `None` if the scenario is neither `any-site` nor a site file.
    ///
    /// # Errors
    /// A file cannot be read or is invalid, or an option does not apply to the scenario.
    pub fn open(scenario: &str, nodes: Option<usize>, config: Option<&Path>) -> Result<Option<Self>> {
        if scenario == NAME {
            ensure!(
                nodes.is_none_or(|nodes| (1..=NODES_MAX).contains(&nodes)),
                "--nodes must be 1 to {NODES_MAX}"
            );
            let config = config.map(read_config).transpose()?;
            return Ok(Some(Source { file: None, given: Given { nodes, config } }));
        }

        ensure!(config.is_none(), "--config applies only to the scenario `{NAME}`");
        let text = text_of(scenario)?;
        if !text.parse::<toml::Table>().is_ok_and(|table| table.contains_key("layout")) {
            return Ok(None);
        }

        ensure!(nodes.is_none(), "--nodes does not apply to a site file; change `nodes` in its layout");
        let plan = Plan::parse(&text).and_then(|plan| settings::check(&plan).map(|()| plan));
        let plan = plan.with_context(|| format!("invalid site file `{scenario}`"))?;
        Ok(Some(Source { file: Some(plan), given: Given::default() }))
    }

    /// The plan of a seed.
    pub fn plan(&self, seed: u64) -> Plan {
        self.file.clone().unwrap_or_else(|| draw(seed, &self.given))
    }

    /// The settings of the user's configuration that are not simulated.
    pub fn ignored_settings(&self) -> &[String] {
        self.given.config.as_ref().map_or(&[], |own| &own.ignored)
    }
}

fn read_config(path: &Path) -> Result<OwnConfig> {
    let read = || OwnConfig::parse(&std::fs::read_to_string(path)?);
    read().with_context(|| format!("failed to read the configuration `{}`", path.display()))
}

/// A search over the plans of a source.
#[derive(Debug)]
pub struct Search {
    /// The plans.
    pub source: Source,
    /// How a plan is run. Its arguments do not include the scenario.
    pub hunt: Hunt,
    /// The names of invariants whose violations do not fail a seed.
    pub expected: BTreeSet<String>,
}

impl Search {
    /// Runs seeds until one fails, or all of them, and prints the results. Returns the rates and the first failure.
    ///
    /// # Errors
    /// Fails if a process cannot be started.
    pub fn run(&self, seeds: Range<u64>, all: bool) -> Result<(Rates, Option<(u64, Verdict)>)> {
        let rates = Mutex::new(Rates::expecting(self.expected.clone()));
        let done: Mutex<Vec<u64>> = Mutex::default();
        let judge = |seed: u64| -> Result<Verdict> {
            let verdict = self.judge(&self.source.plan(seed), seed)?;
            let names = violated(&verdict);
            let is_expected = !names.is_empty() && names.is_subset(&self.expected);
            let summary = format!("violated only {names:?}, as expected");

            lock(&rates).add(seed, &verdict);
            lock(&done).push(seed);
            Ok(if is_expected { Verdict::Held(summary) } else { verdict })
        };
        let failures =
            self.hunt.each(seeds, all, &judge, &|seed, verdict| println!("seed {seed}: {verdict}"))?;

        if self.source.file.is_none() {
            let possible = Pairs::of((0..PLANS_FOR_ALL_PAIRS).map(|seed| self.source.plan(seed)));
            print!("{}", Pairs::of(lock(&done).iter().map(|seed| self.source.plan(*seed))).report(&possible));
        }

        let rates = std::mem::take(&mut *lock(&rates));
        Ok((rates, failures.into_iter().next()))
    }

    /// Returns a short site file that violates the same invariant as a failing seed, or `None` if that seed failed
    /// for another reason.
    ///
    /// # Errors
    /// Fails if a process cannot be started.
    pub fn shrink(&self, seed: u64, verdict: &Verdict) -> Result<Option<String>> {
        let Some(name) = violated(verdict).difference(&self.expected).next().cloned() else {
            return Ok(None);
        };
        println!("shrinking seed {seed}: removing the steps and features that {name} does not need");

        let plan = shrink(self.source.plan(seed), &mut |plan| {
            Ok(violated(&self.judge(plan, seed)?).contains(&name))
        })?;
        Ok(Some(format!("# This site violates {name} with --seed {seed}.\n{plan}")))
    }

    fn judge(&self, plan: &Plan, seed: u64) -> Result<Verdict> {
        let file = tempfile::NamedTempFile::new()?;
        std::fs::write(&file, plan.to_string())?;

        let mut hunt = self.hunt.clone();
        hunt.arguments.insert(0, file.path().into());
        Ok(match hunt.judge(seed, &[])? {
            // The first line names the temporary file.
            Verdict::Broken(output) => {
                Verdict::Broken(output.split_once('\n').unwrap_or_default().1.to_owned())
            }
            verdict => verdict,
        })
    }
}

/// The names of the violated invariants.
fn violated(verdict: &Verdict) -> BTreeSet<String> {
    let Verdict::Broken(output) = verdict else { return BTreeSet::new() };

    Invariant::named_in(output).map(|invariant| format!("{invariant:?}")).collect()
}
