//! The home of new settings.
//!
//! `Config` and its sections are released with only public fields, so another field would break code that constructs them.
//! Declare a new setting here, under the name of a new or an existing section, and read it with [`Extension::of`]. These types
//! are not exported by the `grapevine` crate. Top-level and per-tenant settings are not supported.
//!
//! The module `carriers` stores the values in their `Config`.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use toml::{Table, Value};

use super::keys::{self, table};
use super::sections::bucket::{Bucket, RawBucket, validate_uploads};
use super::units::{ByteSize, Period};

table! {
    /// More settings of `[cluster]`.
    "cluster": RawCluster => Cluster {
        /// Maximum number of bytes per second at which the node splits and releases packs after the ring has changed,
        /// and moves packs between stores. 0 means no limit.
        /// A lower value leaves more disk bandwidth to pushes and queries, but frees disk space later.
        rebalance_rate_max: ByteSize = ByteSize::mib(64),
        /// Number of nodes that must have found each other through `cluster.peers` before they create a new ring. Set it to
        /// the size of the cluster, so that new nodes which cannot reach the others never form a second ring. 0 relies on
        /// DNS alone. It does not affect joining or restarting.
        expected_nodes: usize = 0,
        /// How long the node remembers the IDs of flushed pushes, limited to between 1m and 6h. A lower value saves memory.
        /// A replica that was down for longer may resend lines, which take disk space twice until they are compacted.
        push_id_window: Period = Period::seconds(6 * 60 * 60),
    }
}

table! {
    /// More settings of `[http]`.
    "http": RawHttp => Http {
        /// Text between the names in `groups_header`. If empty, it is `|` for `X-authentik-groups`, and otherwise a comma.
        groups_separator: String = String::new(),
    }
}

table! {
    /// More settings of `[hub]`.
    "hub": RawHub => Hub {
        /// Names for which joined hosts accept certificates from public CAs, such as that of a reverse proxy in `hub.urls`.
        /// `grapevine setup` adds those that it finds. The names in this node's own public certificate need not be listed.
        public_ca_names: Vec<String> = Vec::new(),
    }
}

table! {
    /// More settings of `[oidc]`.
    "oidc": RawOidc => Oidc {
        /// URL at which this node reaches the provider if it cannot use `issuer`, such as `http://keycloak:8080/realms/main`.
        /// It may end with `/.well-known/openid-configuration`. Requests for keys, tokens and userinfo also go there.
        discovery_url: String = String::new(),
    }
}

table! {
    /// More settings of `[rules]`.
    "rules": RawRules => Rules {
        /// PEM file with CA or server certificates for receivers, Alertmanager and remote write. They are trusted in addition
        /// to the CAs of the system.
        ca_cert: PathBuf = PathBuf::new(),
        /// Whether receivers are [notified of new errors](errors.md#get-notified). `grapevine setup` sets it on a new server.
        new_errors: bool = false,
        /// Whether receivers are [notified of the findings of `doctor`](alerts.md#built-in-alerts) that put lines at risk.
        doctor_alerts: bool = true,
    }
}

table! {
    /// The cold tier, to which old days move.
    "cold": RawCold => Cold {
        /// A directory or `s3://BUCKET/PREFIX` for old days, which all nodes share. If it is removed, the days move back.
        store: String = String::new(),
        /// How long after its end a day moves to `cold.store`. A filling disk moves days earlier.
        after: Period = Period::seconds(7 * 24 * 60 * 60),
    }
}

table! {
    /// More settings of `[s3]`.
    "s3": RawS3 => S3 {
        /// PEM file with the server's CA certificates or its own certificate, trusted in addition to the system's CAs.
        ca_cert: PathBuf = PathBuf::new(),
        /// The profile in the AWS credentials file for a bucket that packs are moving out of, if it needs another key.
        /// Unlike `previous_s3.profile`, it applies to any endpoint.
        previous_profile: String = String::new(),
        /// Server-side encryption of new objects: `SSE-S3` or `SSE-KMS`. If empty or `none`, the bucket's default applies.
        sse: String = String::new(),
        /// ID or ARN of the key for `SSE-KMS`. If empty, the provider's default key is used.
        sse_kms_key_id: String = String::new(),
        /// Storage class of new objects, such as `STANDARD_IA`. Archive classes are rejected, because they cannot be read.
        storage_class: String = String::new(),
    }
}

table! {
    /// More settings of `[disk]`.
    "disk": RawDisk => Disk {
        /// Maximum percentage of the disk for data that queries have read from a bucket or the cold store. 0 disables
        /// this cache. It is evicted before the disk reaches any other limit.
        read_cache_percent: u8 = 5,
        /// Whether the levels and fields of new lines are extracted into columns in the background. Without that, ingestion
        /// takes less CPU time and disk space, and the first query on each field reads the lines.
        background_columns: bool = true,
    }
}

table! {
    /// The [list of hosts](hosts.md). `grapevine host set` overrides the thresholds and the budget for one host.
    "hosts": RawHosts => Hosts {
        /// Whether the problems of hosts and sites raise alerts, and whether `grapevine doctor` reports those of hosts.
        alerts: bool = true,
        /// How long an agent may send neither lines nor reports. It reports every 30 seconds.
        agent_silent_after: Period = Period::seconds(90),
        /// How long a sender without Grapevine's agent may send no lines.
        sender_silent_after: Period = Period::seconds(25 * 60 * 60),
        /// The same for a sender whose lines have arrived around the clock, in nearly every quarter of an hour.
        steady_sender_silent_after: Period = Period::seconds(60 * 60),
        /// How long the oldest line that an agent has not delivered may wait.
        lag_after: Period = Period::seconds(5 * 60),
        /// Maximum number of bytes of lines per second from each host that has joined. Further lines are delayed. 0 means no
        /// limit.
        budget: ByteSize = ByteSize(0),
    }
}

/// Declares [`Extension`] with a field for each section.
macro_rules! sections {
    ($($name:ident: $raw:ident => $section:ident,)+) => {
        /// The settings that are not fields of `Config`.
        #[derive(Clone, Debug, Default, PartialEq, Serialize)]
        pub struct Extension {
            $(#[doc = concat!("Settings of `[", stringify!($name), "]`.")] pub $name: $section,)+
        }

        impl Extension {
            fn tables() -> Vec<keys::Table> {
                vec![$(keys::Table { path: stringify!($name), ..$section::table() }),+]
            }

            fn parse(table: Table) -> Result<Self, toml::de::Error> {
                #[derive(Default, Deserialize)]
                #[serde(default, deny_unknown_fields)]
                struct Raw {
                    $($name: $raw,)+
                }
                let raw: Raw = Value::Table(table).try_into()?;
                Ok(Extension { $($name: raw.$name.over(&$section::default()),)+ })
            }
        }
    };
}

sections! {
    cluster: RawCluster => Cluster,
    cold: RawCold => Cold,
    s3: RawS3 => S3,
    cold_s3: RawBucket => Bucket,
    previous_s3: RawBucket => Bucket,
    backup_s3: RawBucket => Bucket,
    disk: RawDisk => Disk,
    hosts: RawHosts => Hosts,
    http: RawHttp => Http,
    hub: RawHub => Hub,
    oidc: RawOidc => Oidc,
    rules: RawRules => Rules,
}

impl Extension {
    /// The sections of single buckets, with their names.
    pub fn buckets(&self) -> [(&'static str, &Bucket); 3] {
        [("cold_s3", &self.cold_s3), ("previous_s3", &self.previous_s3), ("backup_s3", &self.backup_s3)]
    }

    pub(super) fn validate_buckets(&self) -> Result<(), String> {
        validate_uploads("s3", &self.s3.sse, &self.s3.sse_kms_key_id, &self.s3.storage_class)?;
        self.buckets().into_iter().try_for_each(|(name, bucket)| bucket.validate(name))
    }

    /// Copies the settings that can change without a restart.
    pub(super) fn reload(&mut self, new: &Self) {
        self.cluster.rebalance_rate_max = new.cluster.rebalance_rate_max;
        self.cold.after = new.cold.after;
        self.disk = new.disk.clone();
        self.hosts = new.hosts.clone();
        self.rules.new_errors = new.rules.new_errors;
        self.rules.doctor_alerts = new.rules.doctor_alerts;
        self.cold_s3.reload(&new.cold_s3);
        self.previous_s3.reload(&new.previous_s3);
        self.backup_s3 = new.backup_s3.clone();
    }

    /// Removes these settings from the merged sources and parses them.
    pub(super) fn extract(sources: &mut Table) -> Result<Self, toml::de::Error> {
        let mut own = Table::new();
        for table in Self::tables() {
            let Some(Value::Table(section)) = sources.get_mut(table.path) else { continue };
            let values =
                table.keys.iter().filter_map(|key| Some((key.name.to_owned(), section.remove(key.name)?)));
            own.insert(table.path.to_owned(), Value::Table(values.collect()));
            if section.is_empty() {
                sources.remove(table.path);
            }
        }
        Self::parse(own)
    }

    /// Adds the declarations of these settings to the others.
    pub(super) fn add_to(mut tables: Vec<keys::Table>) -> Vec<keys::Table> {
        for table in Self::tables() {
            match tables.iter_mut().find(|existing| existing.path == table.path) {
                Some(existing) => existing.keys.extend(table.keys),
                None => tables.push(table),
            }
        }
        tables
    }
}

#[cfg(test)]
mod tests {
    use super::{ByteSize, Extension};
    use crate::config::{Config, check, reference};

    const NAME: &str = "cluster.rebalance_rate_max";
    const FILE: &str = "[cluster]\npeers = 'a'\nrebalance_rate_max = '1MB'";

    #[test]
    fn a_new_setting_is_read_from_every_source() {
        let variable = || [("GRAPEVINE_CLUSTER_REBALANCE_RATE_MAX".to_owned(), "2MB".to_owned())];
        let configs = [
            Config::load("", [], []),
            Config::load(FILE, [], []),
            Config::load(FILE, variable(), []),
            Config::load(FILE, variable(), [(NAME.to_owned(), "0".to_owned())]),
        ];
        let rates = configs.map(|config| Extension::of(&config.unwrap()).cluster.rebalance_rate_max);
        assert_eq!(rates, [64, 1, 2, 0].map(ByteSize::mib));
    }

    #[test]
    fn a_new_setting_is_shown_and_reloaded() {
        let config = Config::load(FILE, [], []).unwrap();
        assert_eq!(Config::load(&config.to_toml(), [], []).unwrap(), config);
        let change = Config::unsaid().changed_to(&config);
        assert_eq!(change.taken, [NAME]);
        assert_eq!(change.restart, ["cluster.peers"]);
        assert_eq!(change.config.differences_to_toml(), "[cluster]\nrebalance_rate_max = \"1MB\"\n");
        assert!(reference::markdown().contains(&format!("### `{NAME}`")));
    }

    #[test]
    fn mistakes_in_a_new_setting_are_reported() {
        let error = |file: &str| Config::load(file, [], []).unwrap_err().to_string();
        assert!(error("cluster.rebalance_rate_mx = 1").contains("did you mean `rebalance_rate_max`?"));
        let invalid = FILE.replace("1MB", "fast");
        assert!(error(&invalid).contains("invalid size `fast`"));
        assert_eq!(check::faults(&invalid, &[], &[]).len(), 1);
    }
}
