//! Parses the `[http]` settings for reverse proxies.

use std::net::IpAddr;

use axum::http::{HeaderName, header};
use ipnet::{IpNet, Ipv4Net};

use super::http::Http;

/// The prefix length of `::ffff:0:0/96`, the range of IPv4-mapped IPv6 addresses.
const MAPPED_PREFIX: u8 = 96;

/// The proxies that may report a client's address, and the headers in which they name its user.
#[derive(Clone, Debug)]
pub struct ProxySettings {
    pub ranges: Vec<IpNet>,
    /// `None` if the proxies do not authenticate users.
    pub user_header: Option<HeaderName>,
    pub groups_header: Option<HeaderName>,
    pub groups_separator: String,
}

impl ProxySettings {
    /// Returns `None` if no proxy is configured.
    pub fn parse(http: &Http) -> Result<Option<Self>, String> {
        let user_header = header_name("user_header", &http.user_header)?;
        let groups_header = header_name("groups_header", &http.groups_header)?;
        if user_header.is_some() && http.trusted_proxies.is_empty() {
            return Err("`http.user_header` needs `http.trusted_proxies`".to_owned());
        }
        if groups_header.is_some() && user_header.is_none() {
            return Err("`http.groups_header` needs `http.user_header`".to_owned());
        }
        if groups_header.is_some() && groups_header == user_header {
            return Err("`http.groups_header` must differ from `http.user_header`".to_owned());
        }
        if http.trusted_proxies.is_empty() {
            return Ok(None);
        }
        let separator = match http.groups_separator.as_str() {
            "" if http.groups_header.eq_ignore_ascii_case("x-authentik-groups") => "|",
            "" => ",",
            separator => separator,
        };
        let ranges = http.trusted_proxies.iter().map(|text| range(text)).collect::<Result<_, _>>()?;
        Ok(Some(ProxySettings { ranges, user_header, groups_header, groups_separator: separator.to_owned() }))
    }
}

fn header_name(key: &str, text: &str) -> Result<Option<HeaderName>, String> {
    if text.is_empty() {
        return Ok(None);
    }
    // The value of the header appears in messages, so it must not be one that holds credentials.
    let secret = [header::AUTHORIZATION, header::PROXY_AUTHORIZATION, header::COOKIE];
    match text.parse::<HeaderName>() {
        Ok(name) if !secret.contains(&name) => Ok(Some(name)),
        _ => Err(format!("invalid `http.{key}` `{text}`; use a header name such as `X-Forwarded-User`")),
    }
}

/// Parses an address or a CIDR range. IPv4-mapped addresses become IPv4, as the addresses of clients do.
fn range(text: &str) -> Result<IpNet, String> {
    let parsed = text.parse::<IpNet>().ok().or_else(|| text.parse::<IpAddr>().ok().map(IpNet::from));
    let mut range = parsed.ok_or_else(|| {
        format!("`http.trusted_proxies`: invalid address `{text}`; use `10.0.0.5` or `10.0.0.0/24`")
    })?;
    if let IpNet::V6(wide) = range
        && let Some(address) = wide.addr().to_ipv4_mapped()
        && let Some(length) = wide.prefix_len().checked_sub(MAPPED_PREFIX)
        && let Ok(narrow) = Ipv4Net::new(address, length)
    {
        range = IpNet::V4(narrow);
    }
    match range.prefix_len() {
        0 => Err(format!(
            "`http.trusted_proxies`: `{text}` would trust every client as a proxy; list only the \
             addresses of the proxies"
        )),
        _ => Ok(range),
    }
}

#[cfg(test)]
mod tests {
    use super::range;
    use crate::config::Config;

    #[test]
    fn addresses_and_ranges_are_parsed() {
        for (text, expected) in [
            ("10.0.0.5", "10.0.0.5/32"),
            ("10.0.0.0/24", "10.0.0.0/24"),
            ("::1", "::1/128"),
            ("::ffff:10.0.0.5", "10.0.0.5/32"),
            ("::ffff:10.0.0.0/104", "10.0.0.0/8"),
        ] {
            assert_eq!(range(text).unwrap().to_string(), expected);
        }
        for text in ["", "proxy", "10.0.0.5:80", "10.0.0.0/33", "0.0.0.0/0", "::/0", "::ffff:0.0.0.0/96"] {
            assert!(range(text).is_err(), "{text}");
        }
    }

    #[test]
    fn incomplete_proxy_settings_are_rejected() {
        let proxies = "trusted_proxies = ['::1']";
        for (settings, expected) in [
            ("user_header = 'X-User'".to_owned(), "needs `http.trusted_proxies`"),
            ("groups_header = 'X-Groups'".to_owned(), "needs `http.user_header`"),
            (format!("{proxies}\nuser_header = 'X User'"), "invalid `http.user_header`"),
            (format!("{proxies}\nuser_header = 'Authorization'"), "invalid `http.user_header`"),
            (format!("{proxies}\nuser_header = 'X-User'\ngroups_header = 'x-user'"), "must differ"),
        ] {
            let error = Config::load(&format!("[http]\n{settings}"), [], []).unwrap_err().to_string();
            assert!(error.contains(expected), "{settings}: {error}");
        }
    }
}
