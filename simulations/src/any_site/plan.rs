//! A site and the steps that happen to it. A plan is also the format of a site file.

use std::collections::BTreeMap;
use std::fmt::{self, Write as _};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use clap::ValueEnum;
use grapevine_base::config::units::Period;
use serde::{Deserialize, Serialize};

use crate::scenario::format::Target;

/// The number of hosts for nodes, including those that join.
pub(super) const NODES_MAX: usize = 12;
/// Limits that keep the time and the memory of a run bounded.
const STEPS_MAX: usize = 100;
const OLD_DAYS_MAX: u64 = 400;
const AGENTS_MAX: usize = 500;
const TENANTS_MAX: usize = 10;
const LENGTH_MAX: Period = Period::days(400);

/// Everything that a run needs besides its seed.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Plan {
    #[serde(default)]
    pub(super) steps: Vec<Step>,
    pub(super) layout: Layout,
    /// The settings of all nodes, as for `grapevine serve --set`.
    #[serde(default)]
    pub(super) config: BTreeMap<String, String>,
}

/// The site before the first step.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Layout {
    /// One node runs standalone.
    pub(super) nodes: usize,
    pub(super) zones: usize,
    /// The nodes take these in turn.
    pub(super) weights: Vec<u64>,
    /// Two of three hosts open their connections from another address than the one that they advertise.
    pub(super) second_addresses: bool,
    /// The settings of all nodes name only the first one, as a join token does.
    pub(super) one_seed: bool,
    pub(super) shared_store: bool,
    pub(super) cold_store: bool,
    /// Every share has a folder that only root can read.
    pub(super) lost_and_found: bool,
    /// Every store also has the files of other programs.
    pub(super) foreign_files: bool,
    pub(super) disk_limit: DiskLimit,
    /// How much room each disk has below that limit once the old days are stored.
    pub(super) room_percent: u64,
    pub(super) tenants: usize,
    pub(super) old_days: u64,
    /// The number of hosts that join and report their health.
    pub(super) agents: usize,
    /// Clients also send metric queries and queries of single days. Every request changes what a seed does, so a site file
    /// has to ask for them.
    pub(super) varied_queries: bool,
    /// All lines are failed requests, and `/errors` must count them at the end.
    pub(super) error_lines: bool,
    /// While the site has no fault, the step `delete-lines` deletes by a search, as the command does.
    pub(super) search_deletions: bool,
    /// What `doctor` must say after the steps: a kind of finding, `nothing`, or `heals`. It is not checked if empty.
    pub(super) diagnosis: String,
}

impl Default for Layout {
    fn default() -> Self {
        Layout {
            nodes: 1,
            zones: 1,
            weights: Vec::new(),
            second_addresses: false,
            one_seed: false,
            shared_store: false,
            cold_store: false,
            lost_and_found: false,
            foreign_files: false,
            disk_limit: DiskLimit::None,
            room_percent: 15,
            tenants: 1,
            old_days: 1,
            agents: 0,
            varied_queries: false,
            error_lines: false,
            search_deletions: false,
            diagnosis: String::new(),
        }
    }
}

/// The setting whose limit the disks are near.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum DiskLimit {
    None,
    SizeMax,
    RetentionPercent,
    RefusePercent,
}

/// A fault, or an action of the operator.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Step {
    pub(super) action: Action,
    /// Positions among the current nodes. They wrap around, so that a step stays valid in a smaller site.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) nodes: Vec<usize>,
    /// How long a fault lasts. It overlaps the following steps.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(super) length: Period,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(super) value: String,
    /// The time until the next step.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(super) wait: Period,
}

fn is_zero(period: &Period) -> bool {
    period.is_zero()
}

/// What a step does. `ANY-SITE.md` describes each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Action {
    Crash,
    Outage,
    Stop,
    Pause,
    PowerCut,
    Shutdown,
    SwitchedOff,
    Partition,
    BadNetwork,
    DiskFull,
    DiskError,
    ReadError,
    SlowDisk,
    Rot,
    WrongClock,
    Clone,
    StoreOut,
    StoreSlow,
    StoreHangs,
    StoreUnmounted,
    LateLines,
    Burst,
    Join,
    Leave,
    ReplaceDisk,
    ChangeSetting,
    ChangeStore,
    DeleteLines,
    Backup,
    Restore,
    Migrate,
    RestoreDrill,
    TakeImage,
    Revert,
    RotateKey,
    Settle,
    LargeFile,
    Reimport,
    JoinWithLogs,
    TestCopy,
    SteadyState,
    BlockedPair,
    HungDisk,
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_possible_value().expect("no action is hidden").get_name())
    }
}

impl Action {
    /// The valid values of the action, if it has a fixed list.
    pub(super) fn values(self) -> &'static [&'static str] {
        match self {
            Action::Rot => &["pack", "sidecar", "index", "wal", "state"],
            Action::WrongClock => &["ahead", "behind"],
            Action::SwitchedOff => &["", "settled"],
            Action::DeleteLines => &["", "cancelled", "alerted"],
            Action::Partition => &["", "one-way"],
            Action::PowerCut | Action::Outage => &["", "never"],
            Action::ChangeStore => &["own", "shared", "cold", "no-cold"],
            Action::Migrate => &["2", "3", "4", "5", "6", "7", "8", "9"],
            _ if self.is_store_fault() => &["chunk", "cold"],
            _ => &[""],
        }
    }

    pub(super) fn is_store_fault(self) -> bool {
        matches!(self, Action::StoreOut | Action::StoreSlow | Action::StoreHangs | Action::StoreUnmounted)
    }
}

impl Step {
    pub(super) fn new(action: Action) -> Self {
        Step { action, nodes: Vec::new(), length: Period::ZERO, value: String::new(), wait: Period::ZERO }
    }

    /// How long the nodes of an outage stay down, or `None` if they never return.
    pub(super) fn downtime(&self) -> Option<Duration> {
        (self.value != "never").then_some(self.length.0)
    }

    pub(super) fn rot_target(&self) -> Result<Target> {
        Ok(toml::Value::from(self.value.as_str()).try_into()?)
    }

    pub(super) fn setting(&self) -> Result<(&str, &str)> {
        self.value.split_once('=').with_context(|| format!("invalid value `{}`; use KEY=VALUE", self.value))
    }

    fn check(&self) -> Result<()> {
        ensure!(self.length.max(self.wait) <= LENGTH_MAX, "a duration exceeds {LENGTH_MAX}");
        if self.action == Action::ChangeSetting {
            return self.setting().map(drop);
        }

        let valid = self.action.values();
        ensure!(valid.contains(&self.value.as_str()), "invalid value `{}`; use one of {valid:?}", self.value);
        Ok(())
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", toml::Value::try_from(self).map_err(|_| fmt::Error)?)
    }
}

impl Plan {
    /// Reads a site file.
    pub(super) fn parse(text: &str) -> Result<Self> {
        let plan: Plan = toml::from_str(text)?;
        let layout = &plan.layout;

        ensure!((1..=NODES_MAX).contains(&layout.nodes), "`nodes` must be 1 to {NODES_MAX}");
        ensure!((1..=NODES_MAX).contains(&layout.zones), "`zones` must be 1 to {NODES_MAX}");
        ensure!((1..=TENANTS_MAX).contains(&layout.tenants), "`tenants` must be 1 to {TENANTS_MAX}");
        ensure!((1..=OLD_DAYS_MAX).contains(&layout.old_days), "`old_days` must be 1 to {OLD_DAYS_MAX}");
        ensure!((1..=1000).contains(&layout.room_percent), "`room_percent` must be 1 to 1000");
        ensure!(layout.agents <= AGENTS_MAX, "`agents` must be at most {AGENTS_MAX}");
        ensure!(plan.steps.len() <= STEPS_MAX, "a site can have at most {STEPS_MAX} steps");
        for step in &plan.steps {
            step.check().with_context(|| format!("invalid step {step}"))?;
        }
        Ok(plan)
    }
}

impl fmt::Display for Plan {
    /// Writes a site file, without the values that are defaults.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("steps = [\n")?;
        self.steps.iter().try_for_each(|step| writeln!(f, "  {step},"))?;
        f.write_str("]\n")?;

        let table = |layout: &Layout| toml::Table::try_from(layout).map_err(|_| fmt::Error);
        let defaults = table(&Layout::default())?;
        let mut layout = table(&self.layout)?;
        layout.retain(|key, value| key == "nodes" || defaults.get(key) != Some(&*value));
        write!(f, "\n[layout]\n{layout}")?;

        if !self.config.is_empty() {
            f.write_char('\n')?;
            write!(f, "[config]\n{}", toml::to_string(&self.config).map_err(|_| fmt::Error)?)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::Plan;

    #[test]
    fn a_mistake_in_a_site_file_is_named() {
        for (text, expected) in [
            ("[layout]\nnodes = 0", "`nodes` must be"),
            ("[layout]\nzones = 0", "`zones` must be"),
            ("[layout]\nnode = 3", "unknown field `node`"),
            ("steps = [{ action = 'melt' }]\n[layout]", "unknown variant `melt`"),
            ("steps = [{ action = 'rot', value = 'all' }]\n[layout]", "invalid value `all`"),
            ("steps = [{ action = 'change-setting' }]\n[layout]", "use KEY=VALUE"),
            ("steps = [{ action = 'crash', length = '100w' }]\n[layout]", "a duration exceeds"),
        ] {
            let error = format!("{:#}", Plan::parse(text).unwrap_err());
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
