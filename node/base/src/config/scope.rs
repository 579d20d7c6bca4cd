//! Declares which settings are per-node and which are cluster-wide, and hashes the latter so that nodes can compare them.

use std::collections::BTreeMap;

use toml::Value;
use xxhash_rust::xxh3::xxh3_64;

use super::Config;
use super::keys::values;

/// Whether the nodes of a cluster must agree on a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    Node,
    Cluster,
    /// The value names a local resource or may hold a secret, so nodes compare only whether it is set.
    Presence,
    /// Cluster-wide if the nodes share a chunk store.
    SharedStore,
}

/// Sections and single settings. The entry of a setting overrides that of its section.
const SCOPES: [(Scope, &str); 4] = [
    (
        Scope::Node,
        "data_dir http_listen cluster http s3 wal head memory disk housekeeping syslog gelf grpc agent log ldap.ca_cert \
         ldap.bind_dn ldap.bind_password oidc.ca_cert oidc.external_url rules.directory rules.evaluate rules.external_url \
         oidc.discovery_url rules.ca_cert cold_s3 previous_s3 backup_s3 \
         rules.alertmanager_authorization_file rules.remote_write_authorization_file site.join site.proxy site.ca_file hub.urls \
         hub.public_ca_names",
    ),
    (
        Scope::Cluster,
        "tenancy strict cluster.replication_factor cluster.write_acks cluster.strict_quorum cluster.forget_after \
         housekeeping.delete_after housekeeping.clock_jump_delay ldap oidc rules site hub hosts ui limits audit cold.after",
    ),
    (
        Scope::Presence,
        "chunk_store cold.store http.users ldap.urls oidc.client_secret rules.receivers \
         rules.alertmanager_url rules.remote_write_url \
         ingest.pipeline_file",
    ),
    (Scope::SharedStore, "disk.retention_percent disk.size_max"),
];

impl Scope {
    pub(super) fn of(setting: &str) -> Option<Self> {
        let find =
            |name: &str| SCOPES.iter().find(|(_, names)| names.split(' ').any(|listed| listed == name));
        find(setting).or_else(|| find(setting.split_once('.')?.0)).map(|(scope, _)| *scope)
    }

    /// The description in the settings reference.
    pub(super) fn description(self) -> &'static str {
        match self {
            Scope::Node => "node",
            Scope::Cluster => "cluster",
            Scope::Presence => "set on all nodes or on none",
            Scope::SharedStore => "cluster if `chunk_store` is set, otherwise node",
        }
    }
}

/// A hash of each cluster-wide setting that differs from its default. All of `[tenants]` has one hash.
pub fn cluster_wide_hashes(config: &Config) -> BTreeMap<String, u64> {
    let (defaults, is_store_shared) = (settings(&Config::default()), !config.server.chunk_store.is_empty());
    let mut hashes: BTreeMap<String, u64> = BTreeMap::new();
    for (name, value) in
        settings(config).into_iter().filter(|(name, value)| defaults.get(name) != Some(value))
    {
        match Scope::of(&name) {
            None | Some(Scope::Node) => continue,
            Some(Scope::SharedStore) if !is_store_shared => continue,
            Some(Scope::Presence) => hashes.insert(name, 1),
            Some(Scope::Cluster | Scope::SharedStore) => {
                hashes.insert(name, xxh3_64(value.to_string().as_bytes()))
            }
        };
    }
    // Inherited limits are left out, so that a difference in `[limits]` is reported once.
    let inherited = values(&config.limits);
    for (name, tenant) in &config.tenants {
        for (limit, value) in
            values(&tenant.limits).iter().filter(|(limit, value)| inherited.get(*limit) != Some(value))
        {
            *hashes.entry("tenants".to_owned()).or_default() ^=
                xxh3_64(format!("{name}.{limit}={value}").as_bytes());
        }
    }
    hashes
}

fn settings(config: &Config) -> BTreeMap<String, Value> {
    let mut all: BTreeMap<String, Value> = BTreeMap::new();
    for (name, value) in values(config) {
        match value {
            Value::Table(section) => {
                all.extend(section.into_iter().map(|(key, value)| (format!("{name}.{key}"), value)))
            }
            value => drop(all.insert(name, value)),
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::{Config, SCOPES, Scope, cluster_wide_hashes};
    use crate::config::tables;

    #[test]
    fn every_setting_has_a_scope_and_no_secret_is_hashed() {
        let mut names = Vec::new();
        for table in tables() {
            names.push(table.path.to_owned());
            for key in table.keys {
                let name = format!("{}.{}", table.path, key.name).trim_start_matches('.').to_owned();
                let scope = Scope::of(&name).expect(&name);
                assert!(key.kind != "Secret" || matches!(scope, Scope::Node | Scope::Presence), "{name}");
                names.push(name);
            }
        }
        for listed in SCOPES.iter().flat_map(|(_, names)| names.split(' ')) {
            assert!(names.iter().any(|name| name == listed), "{listed}");
        }
    }

    /// The expected values are from `nodes.json` of a node of 0.7.0 with these settings.
    #[test]
    fn the_hashes_equal_those_of_the_previous_release() {
        let file = "
            chunk_store = '/packs'
            cluster = { forget_after = '1h', rebalance_rate_max = '1MB', expected_nodes = 3, push_id_window = '1h' }
            http.groups_separator = ';'
            hub = { alert_after = '2h', public_ca_names = ['logs.test'] }
            rules = { new_errors = true, doctor_alerts = false, external_labels = { b = '2', a = '1' } }
            cold = { store = '/cold', after = '3d' }
            s3.storage_class = 'STANDARD_IA'
            cold_s3.region = 'north'
            disk = { size_max = '1GB', search_index_percent = 1, read_cache_percent = 1, background_columns = false }
            limits.retention_period = '30d'
            tenants.a.limits.max_query_series = 7
            [hosts]
            alerts = false
            agent_silent_after = '5m'
            sender_silent_after = '2d'
            steady_sender_silent_after = '2h'
            lag_after = '10m'
            budget = '1MB'
        ";
        let expected = [
            ("chunk_store", 1),
            ("cluster.forget_after", 0x73e3_ebf3_57d2_c54d),
            ("cold.after", 0x3e7d_9611_5cb3_08f9),
            ("cold.store", 1),
            ("disk.size_max", 0xdd53_7c71_86b0_b61b),
            ("hosts.agent_silent_after", 0x0d3a_781a_22d6_955c),
            ("hosts.alerts", 0x43e7_1bbe_0316_e682),
            ("hosts.budget", 0x1b3a_5b8f_785b_8a1c),
            ("hosts.lag_after", 0x8b17_c78a_c66b_4496),
            ("hosts.sender_silent_after", 0x41d8_5040_ceb3_4d77),
            ("hosts.steady_sender_silent_after", 0x2cfb_0ca6_80c6_198f),
            ("hub.alert_after", 0x2cfb_0ca6_80c6_198f),
            ("limits.ingestion_rate_mb", 0xa3c3_6f7c_33fe_7a7e),
            ("limits.max_global_streams_per_user", 0x1982_e3a7_bb24_1055),
            ("limits.per_stream_rate_limit", 0x6c8c_1559_4a8d_750a),
            ("limits.retention_period", 0xbeaa_11ea_9d2e_7811),
            ("rules.doctor_alerts", 0x43e7_1bbe_0316_e682),
            ("rules.external_labels", 0xf1ef_865a_b320_b7c5),
            ("rules.new_errors", 0x40bb_d512_750b_7629),
            ("tenants", 0x25ab_8aaf_c151_9a54),
        ];

        let hashes = cluster_wide_hashes(&Config::load(file, [], []).unwrap());
        assert_eq!(Vec::from_iter(hashes), expected.map(|(name, hash)| (name.to_owned(), hash)));
    }

    #[test]
    fn only_differences_in_cluster_wide_settings_change_the_hashes() {
        let hashes = |file: &str| cluster_wide_hashes(&Config::load(file, [], []).unwrap());
        for (one, other, are_equal) in [
            ("", "cluster.weight = 50\ndisk.size_max = '1GB'", true),
            ("limits.retention_period = '7d'", "limits.retention_period = '168h'", true),
            ("rules.receivers = '/a'", "rules.receivers = '/b'", true),
            ("rules.receivers = '/a'", "", false),
            ("limits.retention_period = '7d'", "limits.retention_period = '8d'", false),
            ("tenants.fake.limits.retention_period = '7d'", "", false),
            ("chunk_store = '/a'", "chunk_store = '/a'\ndisk.size_max = '1GB'", false),
        ] {
            assert_eq!(hashes(one) == hashes(other), are_equal, "{one} | {other}");
        }
    }
}
