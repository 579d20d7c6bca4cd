//! Configuration from a TOML file, `GRAPEVINE_*` environment variables and flags, in rising precedence.
//!
//! The sources are merged before validation, so all three accept the same values. An unknown setting is an error that suggests
//! the closest name. The rest of the node receives a [`Config`], in which every setting has a value.

pub mod check;
pub(crate) mod keys;
pub mod latest;
pub mod limits;
pub mod reference;
pub mod reload;
pub mod scope;
pub mod sections;
mod sources;
pub mod suggest;
pub mod units;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use toml::{Table, Value};

use self::keys::Table as KeyTable;
use self::sections::audit::{AUDIT_TENANT, Audit, AuditWritten};
use self::sections::bucket::{Bucket, BucketWritten, validate_uploads};
use self::sections::cluster::{Cluster, ClusterWritten};
use self::sections::cold::{Cold, ColdWritten};
use self::sections::collecting::{Agent, AgentWritten, Syslog, SyslogWritten};
use self::sections::hosts::{Hosts, HostsWritten};
use self::sections::http::{Http, HttpWritten};
use self::sections::hub::{Hub, HubWritten};
use self::sections::ingest::{Ingest, IngestWritten};
use self::sections::intake::{Gelf, GelfWritten, Grpc, GrpcWritten};
use self::sections::ldap::{Ldap, LdapWritten};
use self::sections::oidc::{Oidc, OidcWritten};
use self::sections::proxy::ProxySettings;
use self::sections::rules::{Rules, RulesWritten};
use self::sections::server::{
    ChunkStore, Disk, DiskWritten, Head, HeadWritten, Housekeeping, HousekeepingWritten, Log, LogWritten,
    Memory, MemoryWritten, S3, S3Written, Server, ServerWritten, Wal, WalWritten,
};
use self::sections::site::{Site, SiteWritten};
use self::sections::ui::{Ui, UiWritten};
use crate::config::limits::{Limits, LimitsWritten, TenantLimits};

pub use self::keys::Key;
use self::sections::server;
pub use self::sources::{paths, variable_of};

/// Bytes of a configuration file.
pub const FILE_BYTES_MAX: u64 = 4 << 20;

/// Tenants with limits of their own.
const TENANTS_MAX: usize = 10_000;

/// Declares [`Config`] with a field for each section, and the code that parses and documents the sections.
macro_rules! sections {
    ($($name:ident: $written:ident => $section:ident,)+) => {
        /// The configuration, in which every setting has a value.
        #[derive(Clone, Debug, Default, PartialEq, Serialize)]
        pub struct Config {
            /// The settings at the top of the file.
            #[serde(flatten)]
            pub server: Server,
            $(#[doc = concat!("The settings of `[", stringify!($name), "]`.")] pub $name: $section,)+
            /// Tenants with limits of their own.
            #[serde(skip_serializing_if = "BTreeMap::is_empty")]
            pub tenants: BTreeMap<String, Tenant>,
        }

        #[derive(Default, Deserialize)]
        #[serde(default)]
        struct RawConfig {
            #[serde(flatten)]
            server: ServerWritten,
            $($name: $written,)+
            tenants: BTreeMap<String, RawTenant>,
        }

        impl RawConfig {
            /// Fills in the defaults. A tenant inherits the limits that it does not set.
            fn resolve(self) -> Config {
                let server = self.server.over(&Server::default());
                let limits = Limits::default_for(server.tenancy).hardened_by(&self.limits);
                let defaults = Config { limits, ..Config::default() };
                let mut config = Config { server, $($name: self.$name.over(&defaults.$name),)+ tenants: BTreeMap::new() };

                for (name, tenant) in self.tenants {
                    let inherited = config.limits.hardened_by(&tenant.limits);
                    config.tenants.insert(name, Tenant { limits: tenant.limits.over(&inherited) });
                }
                config
            }
        }

        /// Every table of keys, in the order of the reference page.
        pub fn tables() -> Vec<KeyTable> {
            vec![Server::table(""), $($section::table(stringify!($name))),+]
        }
    };
}

sections! {
    cluster: ClusterWritten => Cluster,
    http: HttpWritten => Http,
    ldap: LdapWritten => Ldap,
    oidc: OidcWritten => Oidc,
    s3: S3Written => S3,
    wal: WalWritten => Wal,
    head: HeadWritten => Head,
    memory: MemoryWritten => Memory,
    disk: DiskWritten => Disk,
    housekeeping: HousekeepingWritten => Housekeeping,
    rules: RulesWritten => Rules,
    ingest: IngestWritten => Ingest,
    syslog: SyslogWritten => Syslog,
    gelf: GelfWritten => Gelf,
    grpc: GrpcWritten => Grpc,
    agent: AgentWritten => Agent,
    site: SiteWritten => Site,
    hub: HubWritten => Hub,
    ui: UiWritten => Ui,
    log: LogWritten => Log,
    limits: LimitsWritten => Limits,
    // It comes after `[limits]`, so that a misplaced `retention_period` is taken to mean the logs.
    audit: AuditWritten => Audit,
    cold: ColdWritten => Cold,
    cold_s3: BucketWritten => Bucket,
    previous_s3: BucketWritten => Bucket,
    backup_s3: BucketWritten => Bucket,
    hosts: HostsWritten => Hosts,
}

/// What is configured for one tenant.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Tenant {
    /// Its limits, those of everyone where it has none of its own.
    pub limits: Limits,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct RawTenant {
    limits: LimitsWritten,
}

/// A configuration that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// The file is not TOML, or a value is not of its key's kind.
    #[error("{0}")]
    Syntax(String),
    /// A key that does not exist.
    #[error("unknown setting `{key}`{}", hint(.nearest))]
    UnknownKey {
        /// The key with its tables.
        key: String,
        /// The nearest one that exists.
        nearest: Option<String>,
    },
    /// The former name of a setting or of its variable.
    #[error("`{former}` was renamed; use `{present}`")]
    Renamed {
        /// The name that was given.
        former: String,
        /// The name to use.
        present: String,
    },
    /// A limit that Loki has and that has no meaning here.
    #[error("`{key}` is not supported: {reason}")]
    Elsewhere {
        /// The key with its tables.
        key: String,
        /// Why, and what to do.
        reason: &'static str,
    },
    /// A variable that belongs to no key.
    #[error("unknown environment variable `{variable}`{}", hint(.nearest))]
    UnknownVariable {
        /// Its name.
        variable: String,
        /// The nearest one that exists.
        nearest: Option<String>,
    },
    /// A value that makes no sense.
    #[error("{0}")]
    Value(String),
}

fn hint(nearest: &Option<String>) -> String {
    nearest.as_ref().map(|name| format!("; did you mean `{name}`?")).unwrap_or_default()
}

impl Config {
    /// Puts the configuration together.
    ///
    /// `file` is the text of the TOML file, `variables` the environment (others than `GRAPEVINE_*` are passed
    /// over), `flags` keys with their tables and values, such as `("limits.query_timeout", "5m")`.
    ///
    /// # Errors
    /// The first thing that is wrong.
    pub fn load(
        file: &str,
        variables: impl IntoIterator<Item = (String, String)>,
        flags: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Self, ConfigError> {
        let table = file.parse::<Table>();
        // The full error would quote the line, which may contain a secret.
        let syntax = |error: toml::de::Error| {
            let before = error.span().and_then(|span| file.get(..span.start)).unwrap_or_default();
            let line = before.matches('\n').count() + 1;
            let column = before.chars().rev().take_while(|c| *c != '\n').count() + 1;
            ConfigError::Syntax(format!(
                "TOML parse error at line {line}, column {column}: {}",
                error.message()
            ))
        };
        Self::of(table.map_err(syntax)?, variables, flags)
    }

    /// The same from a file that was parsed.
    fn of(
        file: Table,
        variables: impl IntoIterator<Item = (String, String)>,
        flags: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Self, ConfigError> {
        let table = sources::merged(file, variables, flags)?;
        let invalid = |error: toml::de::Error| ConfigError::Value(error.to_string().trim_end().to_owned());
        let written: RawConfig = Value::Table(table).try_into().map_err(invalid)?;
        if written.tenants.len() > TENANTS_MAX {
            let text = format!(
                "too many tenants with their own limits: {}, limit {TENANTS_MAX}",
                written.tenants.len()
            );
            return Err(ConfigError::Value(text));
        }

        let config = written.resolve();
        config.validate()?;
        Ok(config)
    }

    /// Checks what types cannot say.
    fn validate(&self) -> Result<(), ConfigError> {
        let value = |text: String| Err(ConfigError::Value(text));
        self.chunk_store()?;
        self.validate_buckets().map_err(ConfigError::Value)?;
        self.cluster.meant()?;
        let listen = &self.server.http_listen;
        if server::listen_address(listen).is_none() {
            return value(format!(
                "`http_listen` = `{listen}` is not an address and port such as `127.0.0.1:3100`"
            ));
        }
        self.http.validate().map_err(ConfigError::Value)?;
        ProxySettings::parse(&self.http).map_err(ConfigError::Value)?;
        self.ldap.validate().map_err(ConfigError::Value)?;
        self.rules.validate().map_err(ConfigError::Value)?;
        self.oidc.validate(&self.http).map_err(ConfigError::Value)?;
        self.syslog.validate().map_err(ConfigError::Value)?;
        self.gelf.validate().map_err(ConfigError::Value)?;
        self.grpc.validate().map_err(ConfigError::Value)?;
        self.check_input_tenants().map_err(ConfigError::Value)?;
        self.ui.validate().map_err(ConfigError::Value)?;
        self.hub.validate().map_err(ConfigError::Value)?;
        self.audit.validate().map_err(ConfigError::Value)?;
        if self.tenants.contains_key(AUDIT_TENANT) {
            return value(format!(
                "`tenants.{AUDIT_TENANT}` is reserved; configure the audit trail in `[audit]`"
            ));
        }
        let disk = &self.disk;
        let watermarks = [disk.retention_percent, disk.refuse_percent, disk.read_only_percent, 100];
        if !watermarks.is_sorted() {
            return value(format!(
                "`disk` percentages `{}`, `{}`, `{}` must satisfy retention_percent <= refuse_percent <= \
                 read_only_percent <= 100",
                watermarks[0], watermarks[1], watermarks[2]
            ));
        }
        for (key, size) in [
            ("wal.segment_size", self.wal.segment_size),
            ("wal.size_max", self.wal.size_max),
            ("head.open_size_max", self.head.open_size_max),
            ("head.sealed_size_max", self.head.sealed_size_max),
            ("head.inflight_size_max", self.head.inflight_size_max),
        ] {
            if size < units::ByteSize::mib(1) {
                return value(format!("`{key}` = `{size}` is too small; the minimum is `1MB`"));
            }
        }
        let (budget, least) = (self.memory.budget, units::ByteSize::mib(16));
        if budget.0 != 0 && budget < least {
            return value(format!("`memory.budget` = `{budget}` is too small; the minimum is `{least}`"));
        }
        self.limits.validate().map_err(|error| ConfigError::Value(format!("limits: {error}")))?;
        self.tenants.iter().try_for_each(|(name, tenant)| {
            let error = tenant.limits.validate();
            error.map_err(|error| ConfigError::Value(format!("tenants.{name}.limits: {error}")))
        })
    }

    fn validate_buckets(&self) -> Result<(), String> {
        validate_uploads("s3", &self.s3.sse, &self.s3.sse_kms_key_id, &self.s3.storage_class)?;
        self.buckets().into_iter().try_for_each(|(name, bucket)| bucket.validate(name))
    }

    /// What comes in without a header that names its tenant must have one named here.
    fn check_input_tenants(&self) -> Result<(), String> {
        let sources = [
            ("syslog", !self.syslog.listen_address.is_empty(), &self.syslog.tenant),
            ("gelf", !self.gelf.listen_address.is_empty(), &self.gelf.tenant),
            ("agent", self.agent.enabled, &self.agent.tenant),
        ];
        for (table, is_on, tenant) in sources {
            if is_on && tenant.is_empty() && self.server.tenancy == server::Tenancy::Header {
                return Err(format!("`{table}.tenant` must be set when `tenancy` is `header`"));
            }
        }
        Ok(())
    }

    /// Where packs go.
    ///
    /// # Errors
    /// None, once the configuration has been loaded.
    pub fn chunk_store(&self) -> Result<ChunkStore, ConfigError> {
        self.server.chunk_store().map_err(|error| ConfigError::Value(error.to_string()))
    }

    /// The sections of single buckets, with their names.
    pub fn buckets(&self) -> [(&'static str, &Bucket); 3] {
        [("cold_s3", &self.cold_s3), ("previous_s3", &self.previous_s3), ("backup_s3", &self.backup_s3)]
    }

    /// Everyone's limits.
    pub fn tenant_limits(&self) -> TenantLimits {
        let own = self.tenants.iter().map(|(name, tenant)| (name.clone(), tenant.limits.clone()));
        // A node without users needs this too: it may hold records of other nodes, or of an earlier time.
        let audit = (AUDIT_TENANT.to_owned(), self.audit.limits(&self.limits));
        TenantLimits::new(self.limits.clone(), own.chain([audit]))
    }

    /// What holds where nothing is said.
    pub fn unsaid() -> Self {
        Self::load("", [], []).expect("nothing is wrong with saying nothing")
    }

    /// The configuration in effect as a TOML file, secrets hidden. Soft limits are comments, because a file that set them would
    /// make them reject entries.
    pub fn to_toml(&self) -> String {
        let mut tables = [&self.limits].into_iter().chain(self.tenants.values().map(|tenant| &tenant.limits));
        let mut limits: Option<&Limits> = None;
        let mut text = String::new();

        for line in toml::to_string(self).expect("every key is a TOML value").lines() {
            if line == "[limits]" || line.starts_with("[tenants.") && line.ends_with(".limits]") {
                limits = tables.next();
            }
            let key = line.split_once(" = ").map(|(key, _)| key);
            let is_soft =
                limits.is_some_and(|limits| limits.soft.iter().any(|limit| Some(limit.key()) == key));
            text.extend([if is_soft { "# " } else { "" }, line, "\n"]);
        }
        text
    }

    /// The same, of the keys alone that differ from what they are where nothing is said.
    pub fn differences_to_toml(&self) -> String {
        let table = |config: &Config| Table::try_from(config).expect("every key is a TOML value");
        let mut own = table(self);
        remove_equal_values(&mut own, &table(&Config::unsaid()));
        toml::to_string(&own).expect("it was a table")
    }
}

/// Leaves out of a table what another has as well.
fn remove_equal_values(table: &mut Table, other: &Table) {
    table.retain(|key, value| match (value, other.get(key)) {
        (Value::Table(inner), Some(Value::Table(other))) => {
            remove_equal_values(inner, other);
            !inner.is_empty()
        }
        (value, other) => other != Some(value),
    });
}

#[cfg(test)]
mod tests {
    use super::sections::server::{LogFormat, Tenancy};
    use super::units::{ByteSize, Period};
    use super::{Config, ConfigError, paths, variable_of};
    use crate::config::limits::Limits;

    fn pairs(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
        pairs.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect()
    }

    fn load(file: &str, variables: &[(&str, &str)], flags: &[(&str, &str)]) -> Result<Config, ConfigError> {
        Config::load(file, pairs(variables), pairs(flags))
    }

    #[test]
    fn an_empty_configuration_yields_the_defaults() {
        let config = load("", &[("HOME", "/root"), ("GRAPEVINE_CONFIG", "x")], &[]).unwrap();
        let limits = Limits::default_for(Tenancy::Single);
        assert_eq!(config, Config { limits, ..Config::default() });
        let shared = load("tenancy = 'header'", &[], &[]).unwrap();
        assert_eq!(shared.limits, Limits::default());
        assert_eq!(config.server.http_listen, "127.0.0.1:3100");
    }

    #[test]
    fn a_numeric_secret_is_read_as_a_string() {
        let config = load("", &[("GRAPEVINE_S3_SECRET_ACCESS_KEY", "12345678")], &[]).unwrap();
        assert_eq!(config.s3.secret_access_key.reveal(), "12345678");
    }

    #[test]
    fn flags_override_environment_variables_which_override_the_file() {
        let file = "tenancy = 'header'\nhttp_listen = '[::1]:1'\n[limits]\nmax_line_size = '1KB'\n\
            [tenants.a.limits]\nquery_timeout = '1s'";
        let variables = [
            ("GRAPEVINE_LIMITS_MAX_LINE_SIZE", "2KB"),
            ("GRAPEVINE_LOG_FORMAT", "json"),
            ("GRAPEVINE_DATA_DIR", "/a"),
        ];
        let flags =
            [("data_dir", "/b"), ("limits.discover_service_name", "[]"), ("limits.max_query_series", "7")];
        let config = load(file, &variables, &flags).unwrap();
        assert_eq!((config.server.tenancy, config.server.http_listen.as_str()), (Tenancy::Header, "[::1]:1"));
        assert_eq!((config.limits.max_line_size, config.log.format), (ByteSize::kib(2), LogFormat::Json));
        assert_eq!(config.server.data_dir, std::path::Path::new("/b"));
        let own = config.tenant_limits().of("a").clone();
        assert_eq!((own.query_timeout, own.max_line_size), (Period::seconds(1), ByteSize::kib(2)));
        assert!(own.discover_service_name.is_empty() && own.max_query_series == 7);
    }

    #[test]
    fn a_name_or_path_in_a_flag_or_variable_may_look_like_a_number() {
        for text in ["1", "1.10", "1e3", "true"] {
            let config = load("", &[("GRAPEVINE_CLUSTER_ZONE", text)], &[("data_dir", text)]).unwrap();
            assert_eq!((config.cluster.zone.as_str(), config.server.data_dir.to_str()), (text, Some(text)));
        }
    }

    #[test]
    fn a_former_name_is_rejected_with_the_present_one_in_every_source() {
        let error = "`disk.sliced_filters_percent` was renamed; use `disk.search_index_percent`";
        check_error("[disk]\nsliced_filters_percent = 2", &[], &[], error);
        check_error("", &[], &[("disk.sliced_filters_percent", "2")], error);

        let variable = ("GRAPEVINE_DISK_SLICED_FILTERS_PERCENT", "2");
        check_error("", &[variable], &[], "was renamed; use `GRAPEVINE_DISK_SEARCH_INDEX_PERCENT`");
    }

    fn check_error(file: &str, variables: &[(&str, &str)], flags: &[(&str, &str)], part: &str) {
        let error = load(file, variables, flags).unwrap_err().to_string();
        assert!(error.contains(part), "{file}: {error}");
    }

    #[test]
    fn invalid_settings_are_reported_with_a_fix() {
        check_error("datadir = 'x'", &[], &[], "unknown setting `datadir`; did you mean `data_dir`?");
        check_error("[wall]", &[], &[], "unknown setting `wall`; did you mean `wal`?");
        check_error(
            "[limits]\nmax_lines_size = 1",
            &[],
            &[],
            "unknown setting `limits.max_lines_size`; did you mean `max_line_size`?",
        );
        check_error("[tenants.a.limits]\nx = 1", &[], &[], "unknown setting `tenants.a.limits.x`");
        let elsewhere = "limits.split_queries_by_interval` is not supported: queries are not split by time";
        check_error("[limits]\nsplit_queries_by_interval = '1h'", &[], &[], elsewhere);
        check_error("[tenants.a.limits]\nsplit_queries_by_interval = '1h'", &[], &[], elsewhere);
        check_error("", &[], &[("limits.split_queries_by_interval", "1h")], elsewhere);
        check_error("[tenants.a]\nlimit = {}", &[], &[], "did you mean `limits`?");
        check_error("wal = 5", &[], &[], "write `[wal]`");
        check_error("[tenants]\na = 5", &[], &[], "`tenants.a` must be a table");
        check_error("data_dir = ", &[], &[], "line 1, column");
        let error = Config::load("[oidc]\nclient_secret = hush", [], []).unwrap_err().to_string();
        assert!(error.contains("line 2, column 17") && !error.contains("hush"), "{error}");
        check_error("[wal]\nsegment_size = 'big'", &[], &[], "invalid size `big`");
        check_error("[wal]\nsegment_size = '1KB'", &[], &[], "`wal.segment_size` = `1KB` is too small");
        check_error("chunk_store = 'ftp://x'", &[], &[], "use `/DIR`, `file:///DIR` or `s3://BUCKET/PREFIX`");
        check_error("http_listen = 'localhost'", &[], &[], "is not an address and port");
        check_error("[disk]\nrefuse_percent = 98", &[], &[], "must satisfy");
        check_error("tenancy = 'header'\n[agent]\nenabled = true", &[], &[], "`agent.tenant` must be set");
        check_error("[disk]\nread_only_percent = 101", &[], &[], "must satisfy");
        check_error(
            "[tenants.a.limits]\nretention_period = '1s'",
            &[],
            &[],
            "tenants.a.limits: `retention_period`",
        );
        check_error("tenancy = 'many'", &[], &[], "unknown variant `many`");
        check_error("", &[("GRAPEVINE_DATADIR", "x")], &[], "did you mean `GRAPEVINE_DATA_DIR`?");
        check_error("", &[], &[("datadir", "x")], "did you mean `data_dir`?");
    }

    #[test]
    fn the_configuration_in_effect_can_be_loaded_again_and_hides_secrets() {
        let file = "[s3]\nsecret_access_key = 'hush'\n[tenants.a.limits]\nretention_stream = [{selector = \
            '{a=\"b\"}', period = '2d'}]";
        let config = load(file, &[], &[]).unwrap();
        let text = config.to_toml();
        assert!(text.contains("<secret>") && !text.contains("hush"), "{text}");
        let mut again = load(&text, &[], &[]).unwrap();
        again.s3.secret_access_key = config.s3.secret_access_key.clone();
        assert_eq!(again, config);
    }

    #[test]
    fn the_differences_omit_settings_that_have_their_defaults() {
        let config = load("[cluster]\nweight = 100\nrebalance_rate_max = '1MB'", &[], &[]).unwrap();
        assert_eq!(config.differences_to_toml(), "[cluster]\nrebalance_rate_max = \"1MB\"\n");
    }

    #[test]
    fn no_two_keys_share_a_variable() {
        let names: std::collections::BTreeSet<_> = paths().iter().map(|path| variable_of(path)).collect();
        assert_eq!(names.len(), paths().len());
    }
}
