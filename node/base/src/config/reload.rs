//! Determines which changed settings apply to a running node, and which need a restart.

use std::collections::BTreeMap;

use toml::{Table, Value};

use super::Config;
use super::sections::rules::Rules;

/// The result of applying a new configuration to a running node.
#[derive(Clone, Debug, PartialEq)]
pub struct Change {
    /// What holds from now on.
    pub config: Config,
    /// The keys that are new in it.
    pub taken: Vec<String>,
    /// The keys that differ and stay as they are until the node is restarted.
    pub restart: Vec<String>,
}

impl Config {
    /// What becomes of this configuration in a running node to which another is given.
    pub fn changed_to(&self, new: &Config) -> Change {
        let mut config = self.clone();
        // The default limits depend on the tenancy mode, so limits are not reloaded if the mode changes.
        if new.server.tenancy == self.server.tenancy {
            config.limits = new.limits.clone();
            config.tenants = new.tenants.clone();
        }
        config.log.level.clone_from(&new.log.level);
        config.audit = new.audit.clone();
        config.site = new.site.clone();
        config.disk = new.disk.clone();
        if !self.s3.access_key_id.is_empty()
            && !new.s3.access_key_id.is_empty()
            && self.s3.endpoint == new.s3.endpoint
        {
            config.s3.access_key_id.clone_from(&new.s3.access_key_id);
            config.s3.secret_access_key = new.s3.secret_access_key.clone();
            config.s3.session_token = new.s3.session_token.clone();
        }
        config.housekeeping = new.housekeeping.clone();
        config.cluster.rebalance_rate_max = new.cluster.rebalance_rate_max;
        config.cold.after = new.cold.after;
        config.hosts = new.hosts.clone();
        config.cold_s3.reload(&new.cold_s3);
        config.previous_s3.reload(&new.previous_s3);
        config.backup_s3 = new.backup_s3.clone();

        let rules = new.rules.clone();
        config.rules = Rules {
            evaluation_interval: rules.evaluation_interval,
            lines: rules.lines,
            alertmanager_url: rules.alertmanager_url,
            alertmanager_authorization_file: rules.alertmanager_authorization_file,
            remote_write_authorization_file: rules.remote_write_authorization_file,
            receivers: rules.receivers,
            external_url: rules.external_url,
            external_labels: rules.external_labels,
            time_zone: rules.time_zone,
            new_errors: rules.new_errors,
            summary_time: rules.summary_time,
            doctor_alerts: rules.doctor_alerts,
            ..config.rules
        };
        Change { taken: differing(self, &config), restart: differing(&config, new), config }
    }
}

/// The keys in which two configurations differ, in order.
fn differing(one: &Config, other: &Config) -> Vec<String> {
    let (one_keys, other_keys) = (keys(one), keys(other));
    let mut names: Vec<String> = one_keys.keys().chain(other_keys.keys()).cloned().collect();
    names.retain(|name| value(&one_keys, name) != value(&other_keys, name));
    // Secrets are redacted in the rendered values, so they are compared directly.
    for (name, differs) in [
        ("cluster.join", one.cluster.join != other.cluster.join),
        ("cluster.key", one.cluster.key != other.cluster.key),
        ("ldap.bind_password", one.ldap.bind_password != other.ldap.bind_password),
        ("s3.secret_access_key", one.s3.secret_access_key != other.s3.secret_access_key),
        ("oidc.client_secret", one.oidc.client_secret != other.oidc.client_secret),
        ("s3.session_token", one.s3.session_token != other.s3.session_token),
        ("site.join", one.site.join != other.site.join),
        ("site.proxy", one.site.proxy != other.site.proxy),
    ] {
        names.extend(differs.then(|| name.to_owned()));
    }
    for ((section, one), (_, other)) in one.buckets().into_iter().zip(other.buckets()) {
        if one.secret_access_key != other.secret_access_key {
            names.push(format!("{section}.secret_access_key"));
        }
        if one.session_token != other.session_token {
            names.push(format!("{section}.session_token"));
        }
    }
    names.extend(differing_soft_limits(one, other));

    names.sort();
    names.dedup();
    names
}

/// The limits that reject entries in only one of two configurations, which their values do not show.
fn differing_soft_limits(one: &Config, other: &Config) -> Vec<String> {
    if one.server.tenancy != other.server.tenancy {
        return Vec::new();
    }

    let mut names = Vec::new();
    for tenant in one.tenants.keys().chain(other.tenants.keys()).map(Some).chain([None]) {
        let table = tenant.map_or_else(|| "limits".to_owned(), |tenant| format!("tenants.{tenant}.limits"));
        let [one, other] = [one, other].map(|config| {
            tenant.and_then(|tenant| config.tenants.get(tenant)).map_or(&config.limits, |own| &own.limits)
        });
        names.extend(
            one.soft.symmetric_difference(&other.soft).map(|limit| format!("{table}.{}", limit.key())),
        );
    }
    names
}

/// What holds for a key: a tenant without limits of its own has those of everyone.
fn value<'a>(keys: &'a BTreeMap<String, Value>, name: &str) -> Option<&'a Value> {
    let everyones = || keys.get(&format!("limits.{}", name.rsplit_once(".limits.")?.1));
    keys.get(name).or_else(everyones)
}

/// All keys by their path.
fn keys(config: &Config) -> BTreeMap<String, Value> {
    let mut keys = BTreeMap::new();
    let table = Table::try_from(config).expect("every key is a TOML value");
    for (name, value) in table {
        // `[tenants.NAME.limits]` is nested deeper than the other tables.
        let depth = if name == "tenants" { 3 } else { 1 };
        add(&mut keys, name, value, depth);
    }
    keys
}

fn add(keys: &mut BTreeMap<String, Value>, path: String, value: Value, depth: usize) {
    match value {
        Value::Table(table) if depth > 0 => {
            for (name, value) in table {
                add(keys, format!("{path}.{name}"), value, depth - 1);
            }
        }
        value => drop(keys.insert(path, value)),
    }
}

#[cfg(test)]
mod tests {
    use crate::config::Config;

    fn check(old: &str, new: &str, taken: &[&str], restart: &[&str]) {
        let [old, new] = [old, new].map(|text| Config::load(text, [], []).unwrap());
        let change = old.changed_to(&new);
        assert_eq!((change.taken, change.restart), (strings(taken), strings(restart)));
        let again = change.config.changed_to(&new);
        assert_eq!(
            (again.taken, again.restart),
            (Vec::new(), strings(restart)),
            "a restart is named until it is done"
        );
    }

    fn strings(names: &[&str]) -> Vec<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    #[test]
    fn reloadable_settings_are_applied_and_the_others_are_reported() {
        check("", "", &[], &[]);
        check(
            "[limits]\nretention_period = '3d'\n[tenants.a.limits]\nmax_query_series = 2",
            "http_listen = '127.0.0.1:1'\n[limits]\nretention_period = '4d'\n[log]\nlevel = 'warn'\n\
             [rules]\nlines = 1\nevaluate = false",
            &[
                "limits.retention_period",
                "log.level",
                "rules.lines",
                "tenants.a.limits.max_query_series",
                "tenants.a.limits.retention_period",
            ],
            &["http_listen", "rules.evaluate"],
        );
        check(
            "[s3]\nsecret_access_key = 'a'",
            "[s3]\nsecret_access_key = 'b'\n[disk]\nrefuse_percent = 90",
            &["disk.refuse_percent"],
            &["s3.secret_access_key"],
        );
        check(
            "",
            "cluster = { peers = 'a', rebalance_rate_max = '1MB' }\ncold = { store = '/cold', after = '1d' }\n\
             hosts.alerts = false\nrules = { new_errors = true, doctor_alerts = false, ca_cert = 'ca.pem' }",
            &[
                "cluster.rebalance_rate_max",
                "cold.after",
                "hosts.alerts",
                "rules.doctor_alerts",
                "rules.new_errors",
            ],
            &["cluster.peers", "cold.store", "rules.ca_cert"],
        );
    }

    #[test]
    fn limits_need_a_restart_when_the_tenancy_mode_changes_too() {
        let new = Config::load("tenancy = 'header'\n[limits]\nmax_query_series = 2", [], []).unwrap();
        let change = Config::unsaid().changed_to(&new);
        assert!(change.taken.is_empty() && change.restart.contains(&"limits.max_query_series".to_owned()));
    }
}
