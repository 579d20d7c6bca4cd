//! Runs a plan: stores the old days, takes the steps while clients push and query, and checks the settled site.

mod agents;
mod backups;
mod clients;
mod deletions;
mod disk_space;
mod doctor;
mod faults;
mod hosts;
mod operator;
mod queries;
mod reimports;
mod settling;
mod steady_state;
mod storage;
mod test_copies;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use anyhow::Result;

use self::agents::Agents;
use self::backups::LastBackup;
use self::clients::Clients;
use self::faults::Fault;
use self::hosts::{HOSTS, Host};
use self::storage::Storage;
use super::exemptions::Exemption;
use super::model::Model;
use super::plan::{Action, Layout, Plan, Step};
use super::process::Process;
use super::settings::Settings;
use crate::effects::Effects;
use crate::host::Cluster;
use crate::invariant::Invariant::{self, Durability, NoCrashes};
use crate::net::{Network, Weather};
use crate::random::Random;
use crate::report::Outcome;
use crate::rot::Rot;
use crate::scenario::format::StoreKind;
use crate::store::{FaultyStore, StoreFaults};
use crate::timeline::{self, Mark};
use crate::{det, trace};

/// The latency of all links. Nodes run for this long at a time, so a lower value makes a run slower.
const LATENCY: Duration = Duration::from_millis(20);
/// How often faults end, nodes restart and responses are checked.
const TICK: Duration = Duration::from_millis(100);

/// Runs a plan once. A process can run only one.
///
/// # Errors
/// Fails if the simulator itself fails. Violations by the nodes are reported in the outcome.
pub fn run(plan: &Plan, seed: u64, trace: Option<&Path>) -> Result<Outcome> {
    crate::run::isolated(seed, trace, || {
        timeline::begin();
        let mut site = Site::new(plan, seed)?;

        match site.run(&plan.steps) {
            Err(error) if !error.is::<Abandoned>() => Err(error),
            _ => site.into_outcome(),
        }
    })
}

/// Ends a run after a violation from which the site does not recover.
#[derive(Debug, thiserror::Error)]
#[error("the run cannot continue after a violation")]
struct Abandoned;

struct Site {
    layout: Layout,
    seed: u64,
    random: Random,
    cluster: Cluster,
    hosts: Vec<Host>,
    /// The settings of the next new node.
    settings: Settings,
    effects: Effects,
    faults: Vec<Fault>,
    rot: Rot,
    /// When a fault last began or ended, or a node started or stopped.
    changed_at: Duration,
    /// When a node had last been away for longer than `cluster.forget_after`.
    forgotten_at: Option<Duration>,
    /// When the nodes last started after a restore.
    restored_at: Option<Duration>,
    /// Until when a share was not mounted while no node remembered it. Nothing can tell it from a new share then.
    unknown_share_at: Option<Duration>,
    /// The time that was skipped while all nodes were off, in nanoseconds.
    time_switched_off: i64,
    /// The hosts whose clocks have been behind. A young node accepts that time, so its correction is a jump.
    clocks_set_back: BTreeSet<usize>,
    /// Whether no node was left that could vouch for the right time.
    were_clocks_behind: bool,
    /// The host of which the operator has an image.
    imaged: Option<usize>,
    /// Whether the cluster has been restored since that image was taken.
    is_image_unrestored: bool,
    /// The warning that is true after a revert to such an image, which undoes the restore of its node.
    undone_restore: Option<String>,
    last_backup: Option<LastBackup>,
    /// Whether a spare host has restored it with the stores of the site.
    had_drill: bool,
    /// Whether a delete request matches lines that must stay.
    has_new_matching_lines: bool,
    storage: Storage,
    clients: Clients,
    agents: Agents,
    model: Model,
    /// The first violation of each invariant, by its name.
    violations: BTreeMap<String, String>,
}

impl Site {
    fn new(plan: &Plan, seed: u64) -> Result<Self> {
        let backups = FaultyStore::new(seed);
        let agents = Agents::default();
        let receiver =
            |host: usize| (plan.layout.agents > 0 && host < hosts::SPARE).then(|| agents.receiver.clone());
        let hosts: Vec<Host> =
            (0..HOSTS).map(|host| Host::new(Process::new(backups.clone(), receiver(host)))).collect();
        let programs = hosts.iter().map(|host| host.process.clone().program()).collect();

        let link = Weather { latency: LATENCY, ..Weather::default() };
        let network = Network::of_links(seed, vec![vec![link; HOSTS]; HOSTS]);
        for host in (0..HOSTS).filter(|host| plan.layout.second_addresses && host % 3 > 0) {
            network.add_second_address(host);
        }
        // Nodes record absolute paths, which must be the same in every run.
        let cluster = Cluster::new(seed, Path::new("/proc/self/cwd"), network, programs)?;

        for host in 0..HOSTS {
            cluster.disk(host).set(|faults| {
                faults.syncs_lie = injected::is("syncs-lie");
                faults.folder_syncs_lie = injected::is("folder-syncs-lie");
            });
        }

        Ok(Site {
            layout: plan.layout.clone(),
            seed,
            random: Random::of_part(seed, "site"),
            cluster,
            hosts,
            settings: plan.config.clone(),
            effects: Effects::new(vec![backups; HOSTS - 1], StoreFaults::default(), StoreKind::Shared),
            faults: Vec::new(),
            rot: Rot::new(seed),
            changed_at: Duration::ZERO,
            forgotten_at: None,
            restored_at: None,
            unknown_share_at: None,
            time_switched_off: 0,
            clocks_set_back: BTreeSet::new(),
            were_clocks_behind: false,
            imaged: None,
            is_image_unrestored: false,
            undone_restore: None,
            last_backup: None,
            had_drill: false,
            has_new_matching_lines: false,
            storage: Storage::default(),
            clients: Clients::default(),
            agents,
            model: Model::default(),
            violations: BTreeMap::new(),
        })
    }

    fn run(&mut self, steps: &[Step]) -> Result<()> {
        self.install(self.layout.nodes)?;
        self.store_old_days()?;
        self.settle()?;
        self.start_agents()?;
        self.limit_disks()?;

        for step in steps {
            timeline::mark(Mark::Fault, None, || step.to_string());
            self.clients.are_active = true;
            self.take(step)?;
            self.pass(step.wait.0)?;
            self.check_processed_deletions()?;
        }

        if !self.layout.diagnosis.is_empty() {
            return self.check_diagnosis(steps);
        }

        self.settle()?;
        self.check_agents(steps)?;
        self.check_final_state()
    }

    fn take(&mut self, step: &Step) -> Result<()> {
        let hosts = self.hosts_of(step);
        match step.action {
            Action::LateLines => self.push_late_lines(),
            Action::Burst => self.push_burst(),
            Action::Join => self.join(),
            Action::Leave => self.leave(hosts[0]),
            Action::ReplaceDisk => self.replace_disks(&hosts, step.length.0),
            Action::ChangeSetting => self.change_setting(step, &hosts),
            Action::ChangeStore => self.change_store(&step.value),
            Action::DeleteLines if step.value == "cancelled" => self.cancel_deletion(step, hosts),
            Action::DeleteLines if step.value == "alerted" => self.delete_alerted_lines(),
            Action::DeleteLines => self.delete_lines(),
            Action::Backup => self.back_up(),
            Action::Restore => self.restore(),
            Action::Migrate => self.migrate(step.value.parse()?),
            Action::RestoreDrill => self.restore_drill(),
            Action::TakeImage => self.take_image(hosts[0]),
            Action::Revert => self.revert(),
            Action::RotateKey => self.rotate_key(),
            Action::Settle => self.settle(),
            Action::Reimport => self.reimport(),
            Action::JoinWithLogs => self.join_with_logs(),
            Action::TestCopy => self.run_test_copy(),
            Action::SteadyState => self.run_at_limit(),
            _ => self.begin_fault(step, hosts),
        }
    }

    fn now(&self) -> Duration {
        self.cluster.now()
    }

    /// The true time, in nanoseconds since 1970.
    fn wall_time(&self) -> i64 {
        det::wall_nanos(self.now(), self.time_switched_off)
    }

    fn tick(&mut self) -> Result<()> {
        let end = self.now() + TICK;
        while self.now() < end {
            let incidents =
                self.cluster.step().map_err(|panic| self.abandon(NoCrashes, &panic.to_string()))?;
            incidents.into_iter().try_for_each(|(host, incident)| self.on_exit(host, incident))?;
        }

        self.update_faults();
        self.start_due_hosts()?;
        self.watch_storage();
        self.run_clients();
        self.run_agents();

        // Lost lines would fail all further checks.
        if self.is_violated(Durability) { Err(Abandoned.into()) } else { Ok(()) }
    }

    fn pass(&mut self, time: Duration) -> Result<()> {
        self.pass_until(time, &mut |_| false).map(drop)
    }

    /// Runs the site until a condition holds, and returns whether that happened in time.
    fn pass_until(&mut self, limit: Duration, is_done: &mut dyn FnMut(&Self) -> bool) -> Result<bool> {
        let deadline = self.now() + limit;
        while !is_done(self) {
            if self.now() >= deadline {
                return Ok(false);
            }
            self.tick()?;
        }
        Ok(true)
    }

    fn violate(&mut self, invariant: Invariant, description: &str) {
        self.violations.entry(format!("{invariant:?}")).or_insert_with(|| {
            let text = format!("{invariant} {description}");
            timeline::mark(Mark::Objection, None, || text.clone());
            text
        });
    }

    /// Returns `applies`, and records the exemption if it does.
    fn allow(&self, exemption: Exemption, applies: bool) -> bool {
        self.model.exemptions.allow(exemption, applies)
    }

    fn is_violated(&self, invariant: Invariant) -> bool {
        self.violations.contains_key(&format!("{invariant:?}"))
    }

    /// Records a violation, and returns the error that ends the run.
    fn abandon(&mut self, invariant: Invariant, description: &str) -> anyhow::Error {
        self.violate(invariant, description);
        Abandoned.into()
    }

    fn into_outcome(mut self) -> Result<Outcome> {
        self.check_foreign_files();
        (0..HOSTS).for_each(|host| self.cluster.crash(host));

        let mut facts = format!("lines={} queries={}", self.model.lines.len(), self.clients.queries);
        for exemption in self.model.exemptions.used() {
            note(None, &exemption.describe());
            facts += &format!(" exempt={exemption:?}");
        }
        if !self.violations.is_empty() {
            facts += &format!(" violated={}", Vec::from_iter(self.violations.keys().cloned()).join(","));
        }

        Ok(Outcome {
            names: (0..HOSTS).map(hosts::name).collect(),
            timeline: timeline::end(),
            traffic: self.cluster.network().traffic(),
            digest: trace::end()?,
            simulated: self.now(),
            violations: self.violations.into_values().collect(),
            facts,
            report: String::new(),
        })
    }
}

fn note(host: Option<usize>, text: &str) {
    timeline::mark(Mark::State, host, || text.to_owned());
}
