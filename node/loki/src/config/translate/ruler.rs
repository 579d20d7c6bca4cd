//! Translates the destinations of Loki's ruler. A URL is adopted only if the node would send the same data to it.

use super::Translation;
use crate::config::Config;
use crate::config::yaml::Yaml;

/// The settings that this module translates.
pub(super) const HANDLED: [&str; 8] = [
    "ruler.external_url",
    "ruler.alertmanager_url",
    "ruler.alertmanager_client",
    "ruler.enable_alertmanager_discovery",
    "ruler.remote_write.enabled",
    "ruler.remote_write.add_org_id_header",
    "ruler.remote_write.client",
    "ruler.remote_write.clients",
];

/// The names of a client's settings for the `Authorization` header start with one of these.
const CREDENTIALS: [&str; 5] = ["basic_auth", "bearer_token", "authorization", "credentials", "type"];

impl Translation<'_> {
    pub(super) fn ruler(&mut self) {
        if self.config.at("ruler.external_url").text().is_some() {
            self.not_adopted.push(
                "ruler.external_url: it is the address of Grafana; set rules.external_url to that of the \
                 node's web UI"
                    .to_owned(),
            );
        }
        self.alertmanager();
        self.remote_write();
    }

    fn alertmanager(&mut self) {
        let (config, path) = (self.config, "ruler.alertmanager_url");
        if !is_set(config.at(path)) {
            return;
        }
        let objection = if is_set(config.at("ruler.enable_alertmanager_discovery")) {
            Some("it names a DNS SRV record, but the node needs the URL of each Alertmanager")
        } else if is_set(config.at("ruler.alert_relabel_configs")) {
            Some("the node cannot apply alert_relabel_configs")
        } else if has_limit(config, "ruler_alertmanager_config") {
            Some("tenants have their own Alertmanager settings, but the node would send all alerts here")
        } else {
            None
        };
        self.destination(path, config.at(path), "alertmanager", objection);
        self.list_client_settings(
            "ruler.alertmanager_client",
            config.at("ruler.alertmanager_client"),
            "alertmanager",
        );
    }

    fn remote_write(&mut self) {
        let config = self.config;
        let section = config.at("ruler.remote_write");
        let named = section.key("clients").pairs();
        let mut clients = Vec::from_iter(
            named.map(|(name, client)| (format!("ruler.remote_write.clients.{name}"), client)),
        );
        if clients.is_empty() && is_set(section.at("client.url")) {
            clients.push(("ruler.remote_write.client".to_owned(), section.key("client")));
        }
        for (path, client) in &clients {
            let objection = if section.key("enabled").flag() != Some(true) {
                Some("it was never in force in Loki, because ruler.remote_write.enabled is not true")
            } else if clients.len() > 1 {
                Some("the node can write to only one of the clients")
            } else if is_set(client.key("write_relabel_configs")) {
                Some("the node cannot apply write_relabel_configs")
            } else if is_set(client.key("headers")) || section.key("add_org_id_header").flag() == Some(false)
            {
                Some("the node always sends the tenant in X-Scope-OrgID, and no custom headers")
            } else if has_limit(config, "ruler_remote_write_") {
                Some("tenants have their own remote write settings, but the node would send all series here")
            } else {
                None
            };
            self.destination(&format!("{path}.url"), client.key("url"), "remote_write", objection);
            self.list_client_settings(path, *client, "remote_write");
        }
    }

    fn destination(&mut self, path: &str, url: Yaml<'_>, kind: &str, objection: Option<&str>) {
        match objection {
            Some(reason) => self
                .not_adopted
                .push(format!("{path}: {reason}; nothing is sent until you set rules.{kind}_url")),
            None => self.adopt(path, url, "rules", &format!("{kind}_url")),
        }
    }

    /// Lists the settings of an HTTP client without their values, which may be secret.
    fn list_client_settings(&mut self, path: &str, client: Yaml<'_>, kind: &str) {
        for (key, _) in client.pairs().filter(|(key, value)| *key != "url" && is_set(*value)) {
            if CREDENTIALS.iter().any(|prefix| key.starts_with(prefix)) {
                self.not_adopted.push(format!(
                    "{path}.{key}: credentials are not copied; set rules.{kind}_authorization_file"
                ));
            } else {
                self.unsupported.push(format!("{path}.{key}"));
            }
        }
    }
}

/// Whether a setting is neither missing, empty nor false.
fn is_set(setting: Yaml<'_>) -> bool {
    match setting.text() {
        Some(_) => setting.flag() != Some(false),
        None => setting.pairs().next().is_some() || setting.items().any(|item| item.pairs().next().is_some()),
    }
}

/// Whether any tenant has a limit whose name starts with `prefix`.
fn has_limit(config: &Config, prefix: &str) -> bool {
    let sections = config.overrides().into_values().chain([config.at("limits_config")]);
    sections.flat_map(Yaml::pairs).any(|(key, value)| key.starts_with(prefix) && is_set(value))
}
