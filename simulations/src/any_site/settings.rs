//! The settings of simulated nodes, and the part of a user's configuration file that applies to them.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use grapevine_base::config::Config;

use super::plan::Plan;
use crate::scenario::format::flattened;

pub(super) type Settings = BTreeMap<String, String>;

pub(super) const TRANSFER_RATE: &str = "cluster.transfer_rate_max";

/// These apply unless a plan sets them. Short periods let maintenance finish within a short run.
const DEFAULTS: [(&str, &str); 9] = [
    ("cold.after", "1d"),
    ("disk.background_columns", "false"),
    ("disk.read_cache_percent", "0"),
    ("housekeeping.delete_after", "20s"),
    // The model has each line at its own time, so a node whose clock is behind must reject it.
    ("limits.creation_grace_period", "10m"),
    ("limits.delete_request_cancel_period", "5s"),
    ("limits.max_entries_limit_per_query", "1000000"),
    ("limits.max_query_length", "0s"),
    ("tenancy", "header"),
];

/// The beginnings of the settings that a plan can have. Others name hosts and files, or are not in the model.
const SIMULATED: [&str; 20] = [
    "cluster.forget_after",
    "cluster.leave_timeout",
    "cluster.push_id_window",
    "cluster.rebalance_rate_max",
    "cluster.replication_factor",
    "cluster.stop_promise",
    "cluster.strict_quorum",
    "cluster.transfer_rate_max",
    "cluster.weight",
    "cluster.write_acks",
    "cluster.zone",
    "cold.after",
    "disk.",
    "head.",
    "housekeeping.",
    "limits.query_timeout",
    "limits.retention_period",
    "memory.",
    "wal.segment_size",
    "wal.size_max",
];

fn is_simulated(key: &str) -> bool {
    SIMULATED.iter().any(|start| key.starts_with(start))
}

/// Loads settings on top of the defaults of a simulation.
pub(super) fn load(settings: &Settings) -> Result<Config> {
    let mut all = Settings::from(DEFAULTS.map(|(key, value)| (key.to_owned(), value.to_owned())));
    all.extend(settings.clone());
    Ok(Config::load("", [], all)?)
}

/// Fails if a plan has an invalid setting, or one that could make a node use the real host.
pub(super) fn check(plan: &Plan) -> Result<()> {
    let mut settings = plan.config.clone();
    load(&settings)?;

    for (key, value) in plan.steps.iter().filter_map(|step| step.setting().ok()) {
        settings.insert(key.to_owned(), value.to_owned());
        load(&settings)?;
    }
    for key in settings.keys() {
        ensure!(is_simulated(key), "the setting `{key}` cannot be simulated");
    }
    Ok(())
}

/// A user's configuration file.
#[derive(Clone, Debug)]
pub(super) struct OwnConfig {
    pub(super) config: Config,
    pub(super) simulated: Settings,
    pub(super) ignored: Vec<String>,
}

impl OwnConfig {
    pub(super) fn parse(text: &str) -> Result<Self> {
        let config = Config::load(text, [], [])?;
        let (simulated, others): (Settings, Settings) =
            flattened(&text.parse()?).into_iter().partition(|(key, _)| is_simulated(key));

        let is_in_layout = |key: &String| ["chunk_store", "cold.store", "tenancy"].contains(&key.as_str());
        Ok(OwnConfig {
            config,
            simulated,
            ignored: others.into_keys().filter(|key| !is_in_layout(key)).collect(),
        })
    }

    pub(super) fn has_cold_store(&self) -> bool {
        !self.config.cold.store.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::{Plan, check};

    #[test]
    fn a_site_file_cannot_name_real_files() {
        for text in [
            "[layout]\n[config]\n'rules.directory' = 'rules'",
            "steps = [{ action = 'change-setting', value = 'chunk_store=/srv/logs' }]\n[layout]",
        ] {
            let error = check(&Plan::parse(text).unwrap()).unwrap_err();
            assert!(error.to_string().contains("cannot be simulated"), "{error}");
        }
    }
}
