//! The `[rules]` settings: rule files, evaluation and notifications.

use std::collections::BTreeMap;
use std::path::PathBuf;

use grapevine_ruler::late::BACK_MAX;
use jiff::civil::Time;
use jiff::tz::TimeZone;

use crate::config::keys::table;
use crate::config::units::Period;

table! {
    /// The ruler: rule files, rule evaluation and alert notifications.
    RulesWritten => Rules {
        /// Directory of rule files, with one subdirectory per tenant. A single-tenant node also reads the files at the top
        /// level. The groups are stored like those created through the API, with the file name as the namespace. Changes
        /// are loaded within 10 seconds.
        directory: PathBuf = PathBuf::new(),
        /// Whether this node evaluates rules. In a cluster, the rule groups are divided among the nodes that do.
        evaluate: bool = true,
        /// Evaluation interval of rule groups that do not set their own.
        evaluation_interval: Period = Period::seconds(60),
        /// Maximum number of log lines attached to an alert. 0 attaches none.
        lines: usize = 5,
        /// How late a line may arrive and still trigger an alert, which is then marked as late. The maximum is `7d`. 0
        /// turns late alerts off.
        late_lines: Period = Period::hours(24),
        /// Comma-separated URLs of Alertmanagers, such as `http://alertmanager:9093`. Every alert is sent to each of them.
        alertmanager_url: String = String::new(),
        /// File with the value of the `Authorization` header for Alertmanager, such as `Bearer TOKEN`.
        alertmanager_authorization_file: PathBuf = PathBuf::new(),
        /// Receivers file in TOML, which defines email recipients, webhooks and a dead man's switch. The file is reloaded
        /// when it changes.
        receivers: PathBuf = PathBuf::new(),
        /// URL at which users reach this node, for links in notifications. If empty, notifications have no links.
        external_url: String = String::new(),
        /// Labels that are added to every alert in notifications and for Alertmanager, such as `{ site = "north" }`. An
        /// alert's own labels take precedence. Templates can read them as `$externalLabels`.
        external_labels: BTreeMap<String, String> = BTreeMap::new(),
        /// The time zone of timestamps in mail and chat messages, such as `Europe/Berlin`.
        time_zone: String = "UTC".to_owned(),
        /// Prometheus remote write URL for the series of recording rules, such as `http://prometheus:9090/api/v1/write`.
        /// The series are also stored locally, whether or not this is set.
        remote_write_url: String = String::new(),
        /// File with the value of the `Authorization` header for remote write.
        remote_write_authorization_file: PathBuf = PathBuf::new(),
        /// PEM file with CA or server certificates for receivers, Alertmanager and remote write. They are trusted in addition
        /// to the CAs of the system.
        ca_cert: PathBuf = PathBuf::new(),
        /// Whether receivers are [notified of problems](errors.md#get-notified). `grapevine setup` sets it on a new server.
        new_errors: bool = false,
        /// When the [daily summary](errors.md#the-daily-summary) is sent if `new_errors` is set: a time in `time_zone`, or `off`.
        summary_time: String = "07:00".to_owned(),
        /// Whether receivers are [notified of the findings of `doctor`](alerts.md#built-in-alerts) that put lines at risk.
        doctor_alerts: bool = true,
    }
}

impl Rules {
    /// The Alertmanagers.
    ///
    /// # Errors
    /// One of the URLs is invalid.
    pub fn alertmanagers(&self) -> Result<Vec<url::Url>, String> {
        let urls = self.alertmanager_url.split(',').map(str::trim).filter(|url| !url.is_empty());
        urls.map(|url| http_url("rules.alertmanager_url", url)).collect()
    }

    /// Where recorded series go, if anywhere.
    ///
    /// # Errors
    /// The URL is invalid.
    pub fn remote_write(&self) -> Result<Option<url::Url>, String> {
        let url = self.remote_write_url.trim();
        (!url.is_empty()).then(|| http_url("rules.remote_write_url", url)).transpose()
    }

    /// The time zone of messages.
    pub fn zone(&self) -> TimeZone {
        TimeZone::get(&self.time_zone).unwrap_or(TimeZone::UTC)
    }

    /// The local time of the daily summary, unless it is off.
    pub fn summary_time(&self) -> Option<Time> {
        Time::strptime("%H:%M", self.summary_time.trim()).ok()
    }

    /// Checks what types cannot say.
    ///
    /// # Errors
    /// What is wrong, and the way out.
    pub fn validate(&self) -> Result<(), String> {
        self.alertmanagers()?;
        self.remote_write()?;
        if TimeZone::get(&self.time_zone).is_err() {
            return Err(format!(
                "`rules.time_zone`: unknown time zone `{}`; use a name such as `Europe/Berlin`",
                self.time_zone
            ));
        }
        if self.summary_time().is_none() && self.summary_time != "off" {
            return Err(format!(
                "`rules.summary_time`: invalid time `{}`; use a value such as `07:00`, or `off`",
                self.summary_time
            ));
        }
        let is_name = |name: &str| {
            name.starts_with(|first: char| !first.is_ascii_digit())
                && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
        };
        if let Some((name, _)) =
            self.external_labels.iter().find(|(name, value)| !is_name(name) || value.is_empty())
        {
            return Err(format!(
                "`rules.external_labels`: `{name}` is not a valid label name, or its value is empty"
            ));
        }
        if !self.external_url.is_empty() {
            http_url("rules.external_url", &self.external_url)?;
        }
        if self.evaluation_interval < Period::seconds(1) {
            return Err("`rules.evaluation_interval` is too short; the minimum is `1s`".into());
        }
        if self.late_lines.nanos() > BACK_MAX {
            return Err("`rules.late_lines` is too long; the maximum is `7d`".into());
        }
        Ok(())
    }
}

/// An address of HTTP; what was written may hold a password, and is not repeated.
fn http_url(key: &str, text: &str) -> Result<url::Url, String> {
    let url =
        url::Url::parse(text).ok().filter(|url| ["http", "https"].contains(&url.scheme()) && url.has_host());
    let url = url.ok_or_else(|| {
        format!("`{key}` is not a valid HTTP URL; include the scheme, as in `http://127.0.0.1:9093`")
    })?;
    // `/config` would expose a password in the URL.
    match url.password() {
        Some(_) => Err(format!(
            "`{key}` must not contain a password; put the credentials in a file and set \
             `…_authorization_file`"
        )),
        None => Ok(url),
    }
}

#[cfg(test)]
mod tests {
    use super::Rules;

    #[test]
    fn urls_are_validated_without_being_revealed() {
        let rules = |url: &str| Rules { alertmanager_url: url.into(), ..Rules::default() };
        assert_eq!(rules("http://a:1, http://b:2/x").alertmanagers().unwrap().len(), 2);
        assert!(rules("").alertmanagers().unwrap().is_empty());
        for url in ["ops:hush@a:1", "http://ops:hush@a:1"] {
            let error = rules(url).validate().unwrap_err();
            assert!(error.contains("alertmanager_url") && !error.contains("hush"), "{error}");
        }
    }
}
