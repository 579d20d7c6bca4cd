//! The `[syslog]` and `[agent]` settings.

use std::path::PathBuf;

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::server::check_address;
use crate::config::keys::table;
use crate::config::units::{ByteSize, Period};

table! {
    /// The syslog receiver (RFC 5424 and RFC 3164). Anyone who can reach its address can write, unless `tls_client_ca` is
    /// set and UDP is off.
    SyslogWritten => Syslog {
        /// Address and port to listen on, such as `0.0.0.0:514` or `127.0.0.1:5514`. If empty, the receiver is off.
        listen_address: String = String::new(),
        /// Transport protocol: `both`, `udp` or `tcp`. UDP messages are lost while the node is down, whereas TCP senders
        /// can wait and reconnect.
        listen_protocol: Protocol = Protocol::Both,
        /// Tenant for syslog messages. Required if `tenancy` is `header`.
        tenant: String = String::new(),
        /// Whether lines get the timestamp in their header instead of their arrival time: `true`, `false`, or `"auto"` for those
        /// that are plausible. A line with an impossible timestamp gets its arrival time, and the original is kept as metadata.
        use_incoming_timestamp: AutoBool = AutoBool(None),
        /// Encoding of messages that have no byte order mark, such as `windows-1252` or `shift_jis`. Invalid bytes are replaced
        /// with U+FFFD, with a warning.
        encoding: String = "utf-8".to_owned(),
        /// Maximum length of a message. A longer one is split into several lines of the same stream, with a warning.
        max_message_length: ByteSize = ByteSize::kib(8),
        /// How long a connection is silent before TCP keepalive probes start. It stays open as long as the sender responds.
        idle_timeout: Period = Period::seconds(120),
        /// Maximum number of open connections. Further connections are not read until another one closes, with a warning.
        max_connections: usize = 4000,
        /// Maximum number of `host` label values from one sender address. Raise it for a relay that serves more hosts. A value
        /// above the default also raises the limits for GELF, JSON lines, Elasticsearch and Splunk HEC.
        max_hosts_per_sender: usize = 1000,
        /// Maximum number of `app` label values for one host. Further names are stored as metadata.
        max_apps_per_host: usize = 250,
        /// A PEM file with the certificate chain. If it is set, TCP connections must use TLS. It is read for each connection.
        tls_cert: PathBuf = PathBuf::new(),
        /// A PEM file with the private key for `tls_cert`.
        tls_key: PathBuf = PathBuf::new(),
        /// A PEM file with CA certificates. If it is set, TLS senders must present a certificate that one of them signed.
        /// Datagrams are not authenticated; set `listen_protocol = "tcp"` to turn them off.
        tls_client_ca: PathBuf = PathBuf::new(),
    }
}

table! {
    /// The embedded agent, which collects the logs of the node's own host.
    AgentWritten => Agent {
        /// Runs the embedded agent, as `grapevine serve --agent` does.
        enabled: bool = false,
        /// Agent configuration in Promtail's format, without `clients`. If empty, the agent reads the journal and the text
        /// files in `/var/log`.
        config_file: PathBuf = PathBuf::new(),
        /// Tenant for the lines that the agent collects. Required if `tenancy` is `header`.
        tenant: String = String::new(),
    }
}

/// A boolean, or `"auto"` for `None`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AutoBool(pub Option<bool>);

impl Serialize for AutoBool {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            Some(value) => serializer.serialize_bool(value),
            None => serializer.serialize_str("auto"),
        }
    }
}

impl<'de> Deserialize<'de> for AutoBool {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        match toml::Value::deserialize(deserializer)? {
            toml::Value::Boolean(value) => Ok(AutoBool(Some(value))),
            toml::Value::String(text) if text == "auto" => Ok(AutoBool(None)),
            other => {
                Err(D::Error::custom(format!("invalid value {other}; expected true, false or \"auto\"")))
            }
        }
    }
}

/// How messages travel.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Protocol {
    /// In either way.
    Both,
    /// As datagrams.
    Udp,
    /// In streams.
    Tcp,
}

impl Syslog {
    /// Checks what types cannot say.
    ///
    /// # Errors
    /// What is wrong, and the way out.
    pub fn validate(&self) -> Result<(), String> {
        check_address("syslog.listen_address", &self.listen_address, 514)?;
        grapevine_tls::encoding::for_syslog(&self.encoding)?;
        let most = self.max_message_length;
        if !(ByteSize(480)..=ByteSize::mib(1)).contains(&most) {
            return Err(format!("`syslog.max_message_length` = `{most}` must be from `480B` to `1MB`"));
        }
        if self.max_connections == 0 {
            return Err("`syslog.max_connections` must be at least 1".into());
        }
        let [cert, key, ca] =
            [&self.tls_cert, &self.tls_key, &self.tls_client_ca].map(|path| !path.as_os_str().is_empty());
        if cert != key || ca && !cert {
            return Err("TLS for syslog needs both `syslog.tls_cert` and `syslog.tls_key`".into());
        }
        if cert && self.listen_protocol == Protocol::Udp {
            return Err("`syslog.tls_cert` needs `syslog.listen_protocol` = `tcp` or `both`".into());
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::Syslog;
    use crate::config::units::ByteSize;

    #[test]
    fn invalid_addresses_and_out_of_range_lengths_are_rejected() {
        let syslog = |address: &str, length| Syslog {
            listen_address: address.into(),
            max_message_length: ByteSize(length),
            ..Syslog::default()
        };
        for address in ["", "514", "0.0.0.0:514", ":514"] {
            syslog(address, 8192).validate().unwrap();
        }
        assert!(syslog("localhost", 8192).validate().unwrap_err().contains("0.0.0.0:514"));
        for length in [0, 100, 2 << 20] {
            syslog("", length).validate().unwrap_err();
        }
    }

    #[test]
    fn an_unknown_encoding_is_rejected() {
        let error = Syslog { encoding: "klingon".into(), ..Syslog::default() }.validate().unwrap_err();
        assert!(error.contains("`syslog.encoding`: unknown encoding `klingon`"), "{error}");
    }

    #[test]
    fn incomplete_tls_settings_are_rejected() {
        Syslog { tls_cert: "c".into(), tls_key: "k".into(), ..Syslog::default() }.validate().unwrap();
        Syslog { tls_cert: "c".into(), ..Syslog::default() }.validate().unwrap_err();
        Syslog { tls_client_ca: "a".into(), ..Syslog::default() }.validate().unwrap_err();
    }
}
