//! Translates a Loki configuration to a Grapevine configuration file, with comments on what has no equivalent.

mod ruler;
mod server;

use std::collections::{BTreeMap, BTreeSet};

use grapevine_pipeline::yaml::Content;
use toml::Value;

use super::Config;
use super::yaml::Yaml;
use crate::obstacles::may_obstruct_import;

/// Comments out a setting that could make the import fail. The manual has a command that removes it.
const DEFERRED: &str = "# after the import: ";

/// Settings that only have another name: Loki's path, and Grapevine's table and key. A later row takes precedence.
const RENAMED: [(&str, &str, &str); 10] = [
    ("server.http_path_prefix", "http", "path_prefix"),
    ("server.log_level", "log", "level"),
    ("common.replication_factor", "cluster", "replication_factor"),
    ("ingester.lifecycler.ring.replication_factor", "cluster", "replication_factor"),
    ("ingester.max_chunk_age", "head", "age_max"),
    ("compactor.delete_request_cancel_period", "limits", "delete_request_cancel_period"),
    ("querier.query_timeout", "limits", "query_timeout"),
    ("ruler.evaluation_interval", "rules", "evaluation_interval"),
    ("ruler.external_labels", "rules", "external_labels"),
    ("server.log_format", "log", "format"),
];

/// Settings that are translated by other means, or only describe the store that is imported.
const HANDLED: [&str; 12] = [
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
    /// The settings by table. The top level has an empty name.
    tables: BTreeMap<String, BTreeMap<String, Value>>,
    /// Settings that exist in Grapevine but are left out on purpose.
    not_adopted: Vec<String>,
    unsupported: Vec<String>,
}

/// Returns the Grapevine configuration that corresponds to `config`, as TOML. It contains no credentials. `check` takes
/// a table, a key and a value, and returns why Grapevine rejects that setting.
/// The list has the differences from Loki that the user has to act on.
pub fn translate(config: &Config, check: Check<'_>) -> (String, Vec<String>) {
    let mut translation = Translation {
        config,
        check,
        tables: BTreeMap::new(),
        not_adopted: Vec::new(),
        unsupported: Vec::new(),
    };
    translation.server();
    translation.ruler();
    translation.uploads();
    for (path, table, key) in RENAMED {
        translation.adopt(path, config.at(path), table, key);
    }
    translation.limits("limits_config", "limits", config.at("limits_config"));
    for (tenant, limits) in config.overrides() {
        // A single-tenant node always calls its tenant `fake`.
        let name = match (is_multi_tenant(config), tenant) {
            (false, _) if tenant == only_tenant(config) => "fake",
            (false, "fake") => continue,
            _ => tenant,
        };
        let table = format!("tenants.{}.limits", Value::from(name));
        translation.limits(&format!("overrides.{tenant}"), &table, limits);
    }
    for (name, value) in Yaml(Some(&config.document)).pairs() {
        translation.list_unsupported(name, value);
    }
    translation.list_deferred();
    (translation.print(), translation.not_adopted)
}

fn is_deferred(key: &str, value: &Value) -> bool {
    serde_json::to_value(value).is_ok_and(|value| may_obstruct_import(key, &value))
}

/// The tenant of a Loki without `auth_enabled`.
fn only_tenant(config: &Config) -> &str {
    config.at("no_auth_tenant").text().unwrap_or("fake")
}

fn is_multi_tenant(config: &Config) -> bool {
    config.at("auth_enabled").flag() != Some(false)
}

impl Translation<'_> {
    fn adopt(&mut self, path: &str, setting: Yaml<'_>, table: &str, key: &str) {
        match setting.text() {
            None if setting.pairs().next().is_none() => {}
            // A node without a cluster stores one copy anyway.
            Some("1") if key == "replication_factor" => {
                self.tables.remove(table);
            }
            Some("logfmt") if key == "format" => self.set(table, key, "text".into()),
            Some(url) if key.ends_with("_url") && url.contains(['@', '?']) => {
                self.not_adopted
                    .push(format!("{path}: it may contain credentials; set {table}.{key} yourself"));
            }
            _ => match self.convert(table, key, setting) {
                Ok(value) => self.set(table, key, value),
                Err(reason) => self.not_adopted.push(format!("{path}: {reason}")),
            },
        }
    }

    /// Adopts the encryption and the storage class of new objects.
    fn uploads(&mut self) {
        let config = self.config;
        for (path, key) in [("sse.type", "sse"), ("storage_class", "storage_class")] {
            self.adopt(&format!("s3.{path}"), config.latest_s3_setting(path), "s3", key);
        }

        match (config.latest_s3_setting("sse.type").text(), config.latest_s3_setting("sse.kms_key_id").text())
        {
            (None, _) if config.latest_s3_setting("sse_encryption").flag() == Some(true) => {
                self.set("s3", "sse", "SSE-S3".into());
            }
            (_, Some(key)) if key.contains("${") => self
                .not_adopted
                .push("s3.sse.kms_key_id: it refers to an environment variable; add --expand-env".to_owned()),
            // The check of a single setting would reject a key without its type.
            (Some("SSE-KMS"), Some(key)) => self.set("s3", "sse_kms_key_id", key.into()),
            _ => {}
        }
        if config.latest_s3_setting("sse.kms_encryption_context").text().is_some() {
            self.not_adopted
                .push("s3.sse.kms_encryption_context: the key's policy must not require one".to_owned());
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

    /// Why adopting a limit would lose data or reverse its meaning.
    fn objection(&self, key: &str, setting: Yaml<'_>) -> Option<&'static str> {
        let config = self.config;
        let expires = match key {
            "ingestion_rate_mb" if setting.text()?.parse::<f64>() == Ok(0.0) => {
                return Some(
                    "0 means no limit in Grapevine; to reject all pushes, set block_ingestion_until",
                );
            }
            "retention_period" => setting.period().is_some(),
            "retention_stream" => setting.items().next().is_some(),
            _ => false,
        };
        let mut sections = config.overrides().into_values().chain([config.at("limits_config")]);
        if !expires {
            None
        } else if config.at("compactor.retention_enabled").flag() != Some(true) {
            Some(
                "it was never in force in Loki, because compactor.retention_enabled is not true; Grapevine \
                 would delete the older logs",
            )
        } else if config.lacks_overrides {
            Some("the per-tenant overrides could not be read, and may keep logs for longer")
        } else if !is_multi_tenant(config) && config.limit(only_tenant(config), key).0 != setting.0 {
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
        if !self.config.options.expand_env && value(setting, false).to_string().contains("${") {
            return Err("it refers to an environment variable; set it and add --expand-env".to_owned());
        }
        let checked = |value: Value| (self.check)(table, key, &value).map(|()| value);
        checked(value(setting, true)).or_else(|reason| checked(value(setting, false)).map_err(|_| reason))
    }

    fn set(&mut self, table: &str, key: &str, value: Value) {
        self.tables.entry(table.to_owned()).or_default().insert(key.to_owned(), value);
    }

    /// Lists the settings at or below `path` that are not translated.
    fn list_unsupported(&mut self, path: &str, setting: Yaml<'_>) {
        let known = || {
            HANDLED
                .into_iter()
                .chain(server::HANDLED)
                .chain(ruler::HANDLED)
                .chain(RENAMED.map(|(path, ..)| path))
        };
        if known().any(|known| known.starts_with(&format!("{path}."))) {
            setting.pairs().for_each(|(key, value)| self.list_unsupported(&format!("{path}.{key}"), value));
        } else if !known().any(|known| known == path) {
            self.unsupported.push(path.to_owned());
        }
    }

    fn list_deferred(&mut self) {
        let deferred = self.tables.values().flatten().filter(|(key, value)| is_deferred(key, value));
        let keys: BTreeSet<&str> = deferred.map(|(key, _)| key.as_str()).collect();
        if !keys.is_empty() {
            self.not_adopted.push(format!(
                "{}: such limits can make the import fail, so they are commented out; enable them after the import",
                Vec::from_iter(keys).join(", ")
            ));
        }
    }

    fn print(&self) -> String {
        let mut text = String::from(
            "# Grapevine settings that correspond to the Loki configuration. The import does not apply them.\n\
             # Give data_dir and chunk_store their own locations, apart from Loki's.\n",
        );
        for (table, settings) in &self.tables {
            if !table.is_empty() {
                text += &format!("\n[{table}]\n");
            }
            for (key, value) in settings {
                let prefix = if is_deferred(key, value) { DEFERRED } else { "" };
                text.extend(format!("{key} = {value}").lines().map(|line| format!("{prefix}{line}\n")));
            }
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
