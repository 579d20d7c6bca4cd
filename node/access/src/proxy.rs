//! Logins through an authenticating proxy, and the address of the client behind it.

use std::net::{IpAddr, SocketAddr};

use axum::http::{HeaderMap, HeaderName};
use grapevine_base::config::sections::proxy::ProxySettings;

use super::principal::is_valid_name;

const FORWARDED_FOR: &str = "x-forwarded-for";

/// The user that a trusted proxy has authenticated.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ProxyUser {
    pub(super) name: String,
    pub(super) groups: Vec<String>,
}

/// The trusted proxies.
#[derive(Debug)]
pub(super) struct Proxies(pub(super) ProxySettings);

impl Proxies {
    /// Whether an address belongs to a trusted proxy.
    pub(super) fn trusts(&self, address: IpAddr) -> bool {
        self.0.ranges.iter().any(|range| range.contains(&address.to_canonical()))
    }

    /// Whether a request has the user header, whoever sent it.
    pub(super) fn has_user_header(&self, headers: &HeaderMap) -> bool {
        self.0.user_header.as_ref().is_some_and(|header| headers.contains_key(header))
    }

    /// Reads the user from the headers of a request that a trusted proxy sent. The error is the reason for rejecting it.
    pub(super) fn user(&self, headers: &HeaderMap) -> Result<ProxyUser, String> {
        let header = self.0.user_header.as_ref().ok_or("`http.user_header` is not set")?;
        let name = only_value(headers, header)?;
        if !is_valid_name(name) {
            return Err(format!("the header `{header}` is not a valid user name"));
        }
        let list = self.0.groups_header.as_ref().map_or(Ok(""), |header| only_value(headers, header))?;
        let groups =
            list.split(self.0.groups_separator.as_str()).map(str::trim).filter(|group| !group.is_empty());
        Ok(ProxyUser { name: name.to_owned(), groups: groups.map(str::to_owned).collect() })
    }

    /// The address of the client. Each proxy appends the address of its own peer to `X-Forwarded-For`, so an entry is
    /// reliable only if all hops after it are trusted.
    pub(super) fn client_address(&self, headers: &HeaderMap, peer: IpAddr) -> IpAddr {
        let lines = headers.get_all(FORWARDED_FOR).into_iter().rev();
        let mut hops = lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b','));
        let mut client = peer;
        while self.trusts(client)
            && let Some(hop) = hops.next().and_then(hop_address)
        {
            client = hop;
        }
        client.to_canonical()
    }
}

/// The value of a header, which is empty if it is missing. A repeated header is an error: the proxy then adds to what the
/// client sent, and does not replace it.
fn only_value<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Result<&'a str, String> {
    let mut values = headers.get_all(name).into_iter();
    let Some(value) = values.next() else { return Ok("") };
    if values.next().is_some() {
        return Err(format!("the header `{name}` is repeated"));
    }
    str::from_utf8(value.as_bytes()).map_err(|_| format!("the header `{name}` is not UTF-8"))
}

/// Parses an entry of `X-Forwarded-For`. Some proxies include the port.
fn hop_address(entry: &[u8]) -> Option<IpAddr> {
    let text = str::from_utf8(entry).ok()?.trim();
    let with_port = text.parse::<SocketAddr>().map(|address| address.ip());
    with_port.or_else(|_| text.trim_start_matches('[').trim_end_matches(']').parse()).ok()
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use axum::http::{HeaderMap, HeaderValue};
    use grapevine_base::config::Config;
    use grapevine_base::config::sections::proxy::ProxySettings;
    use grapevine_base::runtime::exec::Exec;
    use grapevine_base::telemetry::metrics::Metrics;
    use proptest::prelude::proptest;

    use super::Proxies;
    use crate::Access;
    use crate::hash::{of_token, token_text};
    use crate::login::{Attempt, Denial};
    use crate::principal::Privilege;

    const SETTINGS: &str = "[http]\nuser_header = 'X-User'\ngroups_header = 'X-Groups'\n\
                            trusted_proxies = ['10.0.0.0/24', 'fd00::1']\n";
    const PROXY: &str = "10.0.0.5";
    const STRANGER: &str = "10.0.1.5";

    type Headers<'a> = &'a [(&'static str, &'a [u8])];

    fn headers(pairs: Headers<'_>) -> HeaderMap {
        let pair =
            |(name, value): &(&str, &[u8])| (name.parse().unwrap(), HeaderValue::from_bytes(value).unwrap());
        pairs.iter().map(pair).collect()
    }

    fn access() -> Access {
        let file = tempfile::NamedTempFile::new().unwrap();
        let token = token_text(&of_token("t"));
        let users = format!(
            "[users.ada]\ntenants = ['a']\npermissions = ['read']\n\
             [users.agent]\ntoken = '{token}'\ntenants = ['a']\npermissions = ['write']\n\
             [groups.ops]\ntenants = ['*']\npermissions = ['admin']\n"
        );
        std::fs::write(file.path(), users).unwrap();
        assert!(Access::open(file.path()).is_err(), "without a proxy, `ada` needs credentials");
        let config = Config::load(&format!("{SETTINGS}users = {:?}", file.path()), [], []).unwrap();
        let access = Access::configured(&config, &Metrics::new()).unwrap().unwrap();
        access.reload().unwrap();
        access
    }

    /// The user's name, the login method, and whether the user is an administrator.
    async fn login(access: &Access, peer: &str, pairs: Headers<'_>) -> Result<String, Denial> {
        let attempt = Attempt { headers: &headers(pairs), peer: peer.parse().ok() };
        let user = access.authenticate(&Exec::inline(), attempt).await?;
        Ok(format!("{} {} {}", user.name, user.method, user.has(Privilege::Admin)))
    }

    #[tokio::test]
    async fn a_trusted_proxy_names_a_local_user_or_a_member_of_groups() {
        let access = access();
        for peer in [PROXY, "::ffff:10.0.0.5", "fd00::1"] {
            assert_eq!(login(&access, peer, &[("x-user", b"ada")]).await.unwrap(), "ada proxy false");
        }
        let cases: [(Headers<'_>, &str); 5] = [
            (&[("x-user", "zoë".as_bytes()), ("x-groups", b"dev, ops")], "zoë proxy true"),
            (&[("x-user", b"ada"), ("x-groups", b"ops")], "ada proxy false"),
            (&[("x-user", b"ada"), ("authorization", b"Bearer t")], "ada proxy false"),
            (&[("x-user", b"ada"), ("authorization", b"Bearer of-the-proxy")], "ada proxy false"),
            (&[("x-groups", b"ops"), ("authorization", b"Bearer t")], "agent token false"),
        ];
        for (sent, expected) in cases {
            assert_eq!(login(&access, PROXY, sent).await.unwrap(), expected);
        }
        let denial = login(&access, PROXY, &[("x-user", b"bob"), ("x-groups", b"dev,,OPS")]).await;
        assert_eq!(
            denial,
            Err(Denial::NoGrants { user: "bob".into(), groups: vec!["dev".into(), "OPS".into()] })
        );
        assert_eq!(login(&access, PROXY, &[]).await, Err(Denial::Missing));
    }

    #[tokio::test]
    async fn the_user_header_of_another_address_is_ignored() {
        let access = access();
        let spoofed: Headers<'_> = &[("x-user", b"ada"), ("x-forwarded-for", PROXY.as_bytes())];
        for peer in [STRANGER, "fd00::2", "::10.0.0.5", "unknown"] {
            let denial = login(&access, peer, spoofed).await.unwrap_err();
            assert!(
                matches!(&denial, Denial::Invalid { reason, .. } if reason.contains("trusted")),
                "{denial:?}"
            );
        }
        let with_token: Headers<'_> = &[("x-user", b"ada"), ("authorization", b"Bearer t")];
        assert_eq!(login(&access, STRANGER, with_token).await.unwrap(), "agent token false");
        let empty_password = login(&access, STRANGER, &[("authorization", b"Basic YWRhOg==")]).await;
        assert!(matches!(empty_password, Err(Denial::Invalid { .. })), "{empty_password:?}");
    }

    #[tokio::test]
    async fn malformed_headers_of_a_trusted_proxy_are_rejected() {
        let access = access();
        let cases: [Headers<'_>; 7] = [
            &[("x-user", b"ada"), ("x-user", b"ada")],
            &[("x-user", b""), ("x-groups", b"ops")],
            &[("x-user", b"a\xffa"), ("x-groups", b"ops")],
            &[("x-user", b"a\ta"), ("x-groups", b"ops")],
            &[("x-user", &[b'a'; 300]), ("x-groups", b"ops")],
            &[("x-user", b"bob"), ("x-groups", b"ops"), ("x-groups", b"dev")],
            &[("x-user", b"bob"), ("x-groups", b"ops,\xff")],
        ];
        for sent in cases {
            let denial = login(&access, PROXY, sent).await;
            assert!(matches!(denial, Err(Denial::Invalid { .. })), "{sent:?}: {denial:?}");
        }
    }

    #[test]
    fn forwarded_addresses_are_followed_only_through_trusted_hops() {
        let access = access();
        let cases: [(&str, &[&[u8]], &str); 9] = [
            (STRANGER, &[b"192.0.2.1"], STRANGER),
            (PROXY, &[], PROXY),
            (PROXY, &[b"192.0.2.9, 192.0.2.1"], "192.0.2.1"),
            (PROXY, &[b"192.0.2.9, 192.0.2.1, 10.0.0.6"], "192.0.2.1"),
            (PROXY, &[b"192.0.2.9", b"192.0.2.1:4711", b"10.0.0.6"], "192.0.2.1"),
            (PROXY, &[b"\xff, ::ffff:192.0.2.1"], "192.0.2.1"),
            (PROXY, &[b"[2001:db8::1]:80, [fd00::1]"], "2001:db8::1"),
            (PROXY, &[b"192.0.2.9, unknown, 10.0.0.6"], "10.0.0.6"),
            (PROXY, &[b"192.0.2.9,"], PROXY),
        ];
        for (peer, lines, expected) in cases {
            let sent: Vec<(&str, &[u8])> = lines.iter().map(|line| ("x-forwarded-for", *line)).collect();
            let attempt = Attempt { headers: &headers(&sent), peer: peer.parse().ok() };
            assert_eq!(access.client_address(attempt), expected.parse().ok(), "{lines:?}");
        }
    }

    #[tokio::test]
    async fn a_proxy_without_a_user_header_reports_addresses_but_no_users() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let open = |users: &str| {
            std::fs::write(file.path(), format!("[{users}]\ntenants = ['a']\npermissions = ['read']"))
                .unwrap();
            let settings = format!("[http]\ntrusted_proxies = ['{PROXY}']\nusers = {:?}", file.path());
            Access::configured(&Config::load(&settings, [], []).unwrap(), &Metrics::new())
        };
        assert!(open("users.ada").is_err(), "`ada` still needs credentials");
        let access = open("groups.'*'").unwrap().unwrap();
        let sent: Headers<'_> = &[("x-forwarded-user", b"ada"), ("x-forwarded-for", STRANGER.as_bytes())];
        assert_eq!(login(&access, PROXY, sent).await, Err(Denial::Missing));
        let attempt = Attempt { headers: &headers(sent), peer: PROXY.parse().ok() };
        assert_eq!(access.client_address(attempt), STRANGER.parse().ok());
    }

    #[test]
    fn groups_are_split_at_one_separator_that_depends_on_the_header() {
        for (header, separator, expected) in [
            ("X-Groups", "", ["a", "b|c;d"]),
            ("X-Authentik-Groups", "", ["a,b", "c;d"]),
            ("X-Authentik-Groups", ";", ["a,b|c", "d"]),
        ] {
            let settings =
                format!("{}groups_separator = '{separator}'", SETTINGS.replace("X-Groups", header));
            let config = Config::load(&settings, [], []).unwrap();
            let proxies = Proxies(ProxySettings::parse(&config.http).unwrap().unwrap());
            let user = proxies.user(&headers(&[("x-user", b"ada"), (header, b"a,b|c;d")])).unwrap();
            assert_eq!(user.groups, expected);
        }
    }

    proptest! {
        #[test]
        fn a_client_cannot_change_the_address_that_the_proxy_appended(forged in "[0-9a-f.:, \\[\\]é]{0,40}") {
            let config = Config::load(SETTINGS, [], []).unwrap();
            let proxies = Proxies(ProxySettings::parse(&config.http).unwrap().unwrap());
            let sent = headers(&[("x-forwarded-for", format!("{forged}, {STRANGER}").as_bytes())]);
            let client = proxies.client_address(&sent, PROXY.parse().unwrap());
            assert_eq!(client, STRANGER.parse::<IpAddr>().unwrap());
        }
    }
}
