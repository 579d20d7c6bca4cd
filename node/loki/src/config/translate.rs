//! Translates a Loki configuration to a Grapevine configuration file, with comments on what has no equivalent.

use std::collections::BTreeMap;

use grapevine_agent::yaml::Content;
use toml::Value;

use super::Config;
use super::yaml::Yaml;

/// Settings that only have another name: Loki's path, and Grapevine's table and key.
const RENAMED: [(&str, &str, &str); 15] = [
    ("server.http_tls_config.cert_file", "http", "tls_cert"),
    ("server.http_tls_config.key_file", "http", "tls_key"),
    ("server.http_path_prefix", "http", "path_prefix"),
    ("server.log_level", "log", "level"),
    ("common.replication_factor", "cluster", "replication_factor"),
    ("ingester.lifecycler.ring.replication_factor", "cluster", "replication_factor"),
    ("ingester.max_chunk_age", "head", "age_max"),
    ("compactor.delete_request_cancel_period", "limits", "delete_request_cancel_period"),
    ("querier.query_timeout", "limits", "query_timeout"),
    ("ruler.alertmanager_url", "rules", "alertmanager_url"),
    ("ruler.evaluation_interval", "rules", "evaluation_interval"),
    ("ruler.external_url", "rules", "external_url"),
    ("ruler.external_labels", "rules", "external_labels"),
    ("ruler.remote_write.client.url", "rules", "remote_write_url"),
    ("server.log_format", "log", "format"),
];

/// Settings that are translated by other means, or only describe the store that is imported.
const HANDLED: [&str; 15] = [
    "auth_enabled",
    "server.http_listen_address",
    "server.http_listen_port",
    "limits_config",
    "runtime_config",
    "schema_config",
    "storage_config",
    "common.storage",
    "common.path_prefix",
    "ingester.wal.dir",
    "compactor.retention_enabled",
    "compactor.working_directory",
    "compactor.delete_request_store",
    "ruler.storage",
    "ruler_storage",
];

/// Takes a table, a key and a value, and returns why Grapevine rejects that setting.
type Check<'a> = &'a dyn Fn(&str, &str, &Value) -> Result<(), String>;

struct Translation<'a> {
    config: &'a Config,
    check: Check<'a>,
    tables: BTreeMap<String, BTreeMap<String, Value>>,
    /// Settings that exist in Grapevine but are left out on purpose.
    not_adopted: Vec<String>,
    unsupported: Vec<String>,
}

/// Returns the Grapevine configuration that corresponds to `config`, as TOML. It contains no credentials. `check` takes
/// a table, a key and a value, and returns why Grapevine rejects that setting.
pub fn translate(config: &Config, check: Check<'_>) -> String {
    let mut translation = Translation {
        config,
        check,
        tables: BTreeMap::new(),
        not_adopted: Vec::new(),
        unsupported: Vec::new(),
    };
    for (path, table, key) in RENAMED {
        translation.rename(path, table, key);
    }
    translation.limits("limits_config", "limits", config.at("limits_config"));
    for (tenant, limits) in config.overrides() {
        // A single-tenant node always calls its tenant `fake`.
        let is_only = !is_multi_tenant(config) && config.at("no_auth_tenant").text() == Some(tenant);
        let table = format!("tenants.{}.limits", Value::from(if is_only { "fake" } else { tenant }));
        translation.limits(&format!("overrides.{tenant}"), &table, limits);
    }
    for (name, value) in Yaml(Some(&config.document)).pairs() {
        translation.list_unsupported(name, value);
    }
    translation.print()
}

fn is_multi_tenant(config: &Config) -> bool {
    config.at("auth_enabled").flag() != Some(false)
}

impl Translation<'_> {
    fn rename(&mut self, path: &str, table: &str, key: &str) {
        let setting = self.config.at(path);
        match setting.text() {
            None if setting.pairs().next().is_none() => {}
            // A node without a cluster stores one copy anyway.
            Some("1") if key == "replication_factor" => {}
            Some(url) if key.ends_with("_url") && url.contains(['@', '?']) => {
                self.not_adopted
                    .push(format!("{path}: it may contain credentials; set {table}.{key} yourself"));
            }
            _ => match self.convert(table, key, setting) {
                Ok(value) => self.set(table, key, value),
                Err(reason) => self.unsupported.push(format!("{path}: {reason}")),
            },
        }
    }

    fn limits(&mut self, path: &str, table: &str, limits: Yaml<'_>) {
        for (key, setting) in limits.pairs() {
            match (self.convert("limits", key, setting), self.objection(key, setting)) {
                (_, Some(reason)) => {
                    self.not_adopted.push(format!("{path}.{key} = {}: {reason}", value(setting, true)))
                }
                (Ok(value), None) => self.set(table, key, value),
                (Err(reason), None) => self.unsupported.push(format!("{path}.{key}: {reason}")),
            }
        }
    }

    /// Why adopting a limit would lose data.
    fn objection(&self, key: &str, setting: Yaml<'_>) -> Option<&'static str> {
        let config = self.config;
        let expires = match key {
            "reject_old_samples" => {
                return setting
                    .flag()?
                    .then_some("it would reject the imported entries; set it after the import");
            }
            "retention_period" => setting.period().is_some(),
            "retention_stream" => setting.items().next().is_some(),
            _ => false,
        };
        let only_tenant = config.at("no_auth_tenant").text().unwrap_or("fake");
        let mut sections = config.overrides().into_values().chain([config.at("limits_config")]);
        if !expires {
            None
        } else if config.at("compactor.retention_enabled").flag() != Some(true) {
            Some(
                "it was never in force in Loki, because compactor.retention_enabled is not true; Grapevine would delete the older logs",
            )
        } else if config.lacks_overrides {
            Some("the per-tenant overrides could not be read, and may keep logs for longer")
        } else if !is_multi_tenant(config) && config.limit(only_tenant, key).0 != setting.0 {
            Some("it was never in force in Loki, because the only tenant has another value")
        } else if sections.any(|limits| self.has_invalid_retention(limits)) {
            Some("a retention setting cannot be translated, and the others alone could delete logs too early")
        } else {
            None
        }
    }

    fn has_invalid_retention(&self, limits: Yaml<'_>) -> bool {
        limits.pairs().any(|(key, setting)| {
            key.starts_with("retention_") && self.convert("limits", key, setting).is_err()
        })
    }

    /// YAML scalars have no fixed type, so this returns the first reading that Grapevine accepts.
    fn convert(&self, table: &str, key: &str, setting: Yaml<'_>) -> Result<Value, String> {
        let checked = |value: Value| (self.check)(table, key, &value).map(|()| value);
        checked(value(setting, true)).or_else(|reason| checked(value(setting, false)).map_err(|_| reason))
    }

    fn set(&mut self, table: &str, key: &str, value: Value) {
        self.tables.entry(table.to_owned()).or_default().insert(key.to_owned(), value);
    }

    /// Lists the settings at or below `path` that are not translated.
    fn list_unsupported(&mut self, path: &str, setting: Yaml<'_>) {
        let known = || HANDLED.into_iter().chain(RENAMED.map(|(path, ..)| path));
        if known().any(|known| known.starts_with(&format!("{path}."))) {
            setting.pairs().for_each(|(key, value)| self.list_unsupported(&format!("{path}.{key}"), value));
        } else if !known().any(|known| known == path) {
            self.unsupported.push(path.to_owned());
        }
    }

    fn print(&self) -> String {
        let tenancy = if is_multi_tenant(self.config) { "header" } else { "single" };
        let host = self.config.at("server.http_listen_address").text().unwrap_or("0.0.0.0");
        let port = self.config.at("server.http_listen_port").text().unwrap_or("3100");
        let listen = Value::from(if host.contains(':') {
            format!("[{host}]:{port}")
        } else {
            format!("{host}:{port}")
        });
        let mut text = format!(
            "# Grapevine settings that correspond to the Loki configuration. The import does not apply them.\n\
             # Give data_dir and chunk_store their own locations, apart from Loki's.\n\
             tenancy = \"{tenancy}\"\nhttp_listen = {listen}\n"
        );
        for (table, settings) in &self.tables {
            text += &format!("\n[{table}]\n");
            text.extend(settings.iter().map(|(key, value)| format!("{key} = {value}\n")));
        }
        for (title, lines) in [("Not adopted", &self.not_adopted), ("No equivalent", &self.unsupported)] {
            if !lines.is_empty() {
                text += &format!("\n# {title}:\n");
                text.extend(
                    lines.iter().map(|line| format!("#   {}\n", line.replace(char::is_control, " "))),
                );
            }
        }
        text
    }
}

/// Converts YAML to TOML. With `typed`, scalars that look like numbers or booleans get those types.
fn value(setting: Yaml<'_>, typed: bool) -> Value {
    match setting.0.map(|node| &node.content) {
        Some(Content::Map(_)) => {
            Value::Table(setting.pairs().map(|(key, item)| (key.to_owned(), value(item, typed))).collect())
        }
        Some(Content::List(_)) => {
            // Among retention rules of equal priority, Loki takes the shortest period and Grapevine the first rule.
            let mut items: Vec<Yaml<'_>> = setting.items().collect();
            items.sort_by_key(|item| item.key("period").period());
            Value::Array(items.into_iter().map(|item| value(item, typed)).collect())
        }
        _ => {
            let text = setting.text().unwrap_or_default();
            let number = text.parse().map(Value::Integer).or_else(|_| text.parse().map(Value::Float)).ok();
            number.or(setting.flag().map(Value::Boolean)).filter(|_| typed).unwrap_or_else(|| text.into())
        }
    }
}
