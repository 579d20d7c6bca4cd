//! The setting `cluster.peers`.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use serde::{Deserialize, Serialize, Serializer};

/// The maximum number of entries. Each name can occupy a thread while it is resolved.
const ENTRIES_MAX: usize = 256;
/// The longest DNS name, with its final dot.
const HOST_BYTES_MAX: usize = 254;

/// Host names and addresses, each with an optional port.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(from = "TextOrList")]
pub struct PeerList {
    text: String,
}

impl Serialize for PeerList {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_newtype_struct("PeerList", &self.text)
    }
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "expected host names, as a list or separated by commas")]
enum TextOrList {
    Text(String),
    List(Vec<String>),
}

impl From<TextOrList> for PeerList {
    fn from(written: TextOrList) -> Self {
        let text = match written {
            TextOrList::Text(text) => text,
            TextOrList::List(list) => list.join(","),
        };
        PeerList { text }
    }
}

impl PeerList {
    pub fn is_empty(&self) -> bool {
        self.entries().next().is_none()
    }

    /// The entries as `host:port`, with `port` for those that have none.
    pub fn with_port(&self, port: u16) -> Result<BTreeSet<String>, String> {
        if self.entries().count() > ENTRIES_MAX {
            return Err(format!("more than {ENTRIES_MAX} entries; use one name with several addresses"));
        }
        let invalid = |entry: &str| format!("invalid address `{entry}`; use `host` or `host:port`");
        self.entries().map(|entry| complete(entry, port).ok_or_else(|| invalid(entry))).collect()
    }

    fn entries(&self) -> impl Iterator<Item = &str> {
        self.text.split(',').flat_map(str::split_whitespace)
    }
}

fn complete(entry: &str, default_port: u16) -> Option<String> {
    let bare = entry.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(entry);
    let literal =
        bare.parse::<IpAddr>().map(|ip| SocketAddr::new(ip, default_port)).or_else(|_| entry.parse());
    if let Ok(address) = literal {
        return (address.port() != 0 && !address.ip().is_unspecified()).then(|| address.to_string());
    }
    let (host, port) = match entry.split_once(':') {
        Some((host, port)) => (host, port.parse().ok()?),
        None => (entry, default_port),
    };
    let is_name = host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte));
    (is_name && (1..=HOST_BYTES_MAX).contains(&host.len()) && port != 0).then(|| format!("{host}:{port}"))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{prop_assert_eq, proptest};

    use super::complete;
    use crate::config::Config;

    fn peers(value: &str) -> Result<String, String> {
        let flags = [("cluster.peers".to_owned(), value.to_owned())];
        let config = Config::load("", [], flags).map_err(|error| error.to_string())?;
        Ok(Vec::from_iter(config.cluster.peers.with_port(7).unwrap()).join(" "))
    }

    #[test]
    fn names_and_addresses_get_the_default_port() {
        assert_eq!(peers("a.svc., b:9,b:9,").unwrap(), "a.svc.:7 b:9");
        assert_eq!(peers(r#"["a", "10.0.0.1"]"#).unwrap(), "10.0.0.1:7 a:7");
        assert_eq!(peers("fd00::1,[fd00::2],[fd00::3]:9").unwrap(), "[fd00::1]:7 [fd00::2]:7 [fd00::3]:9");
    }

    #[test]
    fn an_invalid_entry_is_named() {
        for entry in ["http://a", "dns+a:1", "a:0", "a:70000", ":1", "0.0.0.0"] {
            let error = peers(entry).unwrap_err();
            assert!(error.contains(&format!("`cluster.peers`: invalid address `{entry}`")), "{error}");
        }
    }

    proptest! {
        #[test]
        fn a_completed_entry_is_valid_and_keeps_its_port(entry in r"[a1:.\[\]é]{0,8}") {
            let completed = complete(&entry, 7);
            prop_assert_eq!(completed.as_deref().and_then(|entry| complete(entry, 8)), completed);
        }
    }
}
