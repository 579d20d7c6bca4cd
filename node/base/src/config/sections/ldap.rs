//! The `[ldap]` settings: logins with the passwords of an LDAP directory or Active Directory.

use std::path::PathBuf;

use url::{Host, Url};

use super::server::Secret;
use crate::config::keys::table;
use crate::config::units::Period;

/// Stands for the user name in a template.
pub const USER: &str = "{user}";
/// Stands for the user's distinguished name in `ldap.group_filter`.
pub const DN: &str = "{dn}";
/// Maximum number of servers. A login waits for each one that does not respond.
const SERVERS_MAX: usize = 8;

table! {
    /// Logins with the passwords of an LDAP directory or Active Directory. The `[groups.NAME]` tables of the file in
    /// `http.users` say what these users may do.
    LdapWritten => Ldap {
        /// Servers, such as `ldaps://dc1.corp.example`, in the order in which they are tried. `ldap://` always uses StartTLS.
        /// If the list is empty, LDAP is off.
        urls: Vec<String> = Vec::new(),
        /// PEM file with the servers' CA certificates or their own certificates, trusted instead of the system's CAs.
        ca_cert: PathBuf = PathBuf::new(),
        /// The service account that searches for users and groups. If neither this nor `user_bind` is set, the search for
        /// the user is anonymous.
        bind_dn: String = String::new(),
        /// Password of `bind_dn`.
        bind_password: Secret = Secret::default(),
        /// Binds directly as the user, without a service account. It is a template such as `{user}@corp.example` or
        /// `uid={user},ou=people,dc=corp,dc=example`.
        user_bind: String = String::new(),
        /// The DN below which users are searched. It is not needed if `user_bind` is a DN.
        user_base: String = String::new(),
        /// The filter that finds the user's entry. `{user}` stands for the name that the client sent. A login is rejected
        /// unless exactly one entry matches.
        user_filter: String = "(uid={user})".to_owned(),
        /// The attribute that holds the user's name for messages, the audit trail and `group_filter`. If the entry does not
        /// have it, the name that the client sent is used, in lower case.
        name_attribute: String = "uid".to_owned(),
        /// The attribute of the user's entry that lists the DNs of the user's groups. It is ignored if `group_filter` is set.
        group_attribute: String = "memberOf".to_owned(),
        /// The DN below which `group_filter` searches. The users file can name the groups directly below it by their CN, and
        /// must name all others by their full DN.
        group_base: String = String::new(),
        /// The filter that finds the user's groups, such as `(member={dn})` or `(memberUid={user})`.
        group_filter: String = String::new(),
        /// Time limit for one login on one server. When it expires, the next server is tried.
        timeout: Period = Period::seconds(5),
        /// How long a successful login is cached. A changed password, a disabled account or a change of groups takes effect
        /// after this time. A lower value causes more binds.
        cache_duration: Period = Period::seconds(60),
    }
}

/// A directory server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// The URL as it is configured.
    pub url: String,
    pub host: String,
    pub port: u16,
    /// Whether TLS begins with the StartTLS operation, and not with the first byte.
    pub start_tls: bool,
}

impl Endpoint {
    fn parse(text: &str) -> Result<Self, String> {
        // The URL is not quoted, because it may contain a password.
        if text.contains('@') {
            return Err("`ldap.urls`: a URL must not contain credentials; use `ldap.bind_dn`".to_owned());
        }
        let invalid = || {
            format!("`ldap.urls`: invalid URL `{text}`; use `ldaps://HOST[:PORT]` or `ldap://HOST[:PORT]`")
        };
        let url = Url::parse(text).map_err(|_| invalid())?;
        let (start_tls, port) = match url.scheme() {
            "ldap" => (true, 389),
            "ldaps" => (false, 636),
            _ => return Err(invalid()),
        };
        if matches!(url.host(), Some(Host::Ipv6(_))) {
            return Err(format!("`ldap.urls`: `{text}` has an IPv6 address; use the server's host name"));
        }
        let is_bare = ["", "/"].contains(&url.path()) && url.query().is_none() && url.fragment().is_none();
        let host = url.host_str().filter(|host| is_bare && !host.is_empty()).ok_or_else(invalid)?;
        Ok(Endpoint {
            url: text.to_owned(),
            host: host.to_owned(),
            port: url.port().unwrap_or(port),
            start_tls,
        })
    }
}

impl Ldap {
    /// Whether a directory is configured.
    pub fn is_enabled(&self) -> bool {
        !self.urls.is_empty()
    }

    /// The servers, in the configured order.
    pub fn endpoints(&self) -> Result<Vec<Endpoint>, String> {
        self.urls.iter().map(|url| Endpoint::parse(url)).collect()
    }

    /// Whether `user_bind` is the template of a DN, and not of a name such as `ada@corp.example`.
    pub fn binds_by_dn(&self) -> bool {
        self.user_bind.contains('=')
    }

    /// Checks the values and how they are combined.
    pub(crate) fn validate(&self) -> Result<(), String> {
        let require = |holds: bool, error: &str| if holds { Ok(()) } else { Err(error.to_owned()) };
        if !self.is_enabled() {
            let is_unused = self.user_base.is_empty() && self.user_bind.is_empty();
            return require(is_unused, "`ldap.user_base` and `ldap.user_bind` need `ldap.urls`");
        }
        if self.endpoints()?.len() > SERVERS_MAX {
            return Err(format!("`ldap.urls` has {} servers, limit {SERVERS_MAX}", self.urls.len()));
        }
        require(
            self.user_bind.is_empty() || self.user_bind.contains(USER),
            "`ldap.user_bind` must contain `{user}`",
        )?;
        require(
            self.user_bind.is_empty() || self.bind_dn.is_empty(),
            "`ldap.user_bind` and `ldap.bind_dn` are alternatives; remove one of them",
        )?;
        require(
            self.binds_by_dn() || !self.user_base.is_empty(),
            "`ldap.urls` needs `ldap.user_base`, the DN below which users are searched",
        )?;
        check_filter("user_filter", &self.user_filter, &[USER])?;
        if !self.group_filter.is_empty() {
            check_filter("group_filter", &self.group_filter, &[DN, USER])?;
            require(!self.group_base.is_empty(), "`ldap.group_filter` needs `ldap.group_base`")?;
        }
        require(!self.timeout.is_zero(), "`ldap.timeout` must be greater than 0")
    }
}

/// Removes the white space between the parts of a filter, which OpenLDAP's tools accept and many guides use. A value cannot
/// contain an unescaped parenthesis, so its spaces stay.
pub fn compact_filter(filter: &str) -> String {
    let parts: Vec<&str> = filter.trim().split('(').map(str::trim_end).collect();
    let joined = parts.join("(");
    joined.split(')').map(str::trim_start).collect::<Vec<&str>>().join(")")
}

/// Checks the syntax of a filter, and that it depends on the user.
fn check_filter(key: &str, filter: &str, placeholders: &[&str]) -> Result<(), String> {
    let example = placeholders.iter().fold(filter.to_owned(), |text, name| text.replace(name, "x"));
    if example == filter || example.contains(['{', '}']) {
        let names = placeholders.join("` or `");
        return Err(format!("`ldap.{key}` = `{filter}` must contain `{names}`, and no other placeholder"));
    }
    match ldap3::parse_filter(compact_filter(&example)) {
        Ok(_) => Ok(()),
        Err(()) => Err(format!("`ldap.{key}` = `{filter}` is not a valid LDAP filter")),
    }
}

#[cfg(test)]
mod tests {
    use super::Endpoint;
    use crate::config::{Config, ConfigError};

    const VALID: &str = "[ldap]\nurls = ['ldaps://dc.test']\nuser_base = 'dc=test'\n";

    fn load(key: &str, value: &str) -> Result<Config, ConfigError> {
        Config::load(VALID, [], [(format!("ldap.{key}"), value.to_owned())])
    }

    #[test]
    fn every_url_uses_tls() {
        for (url, port, start_tls) in [
            ("ldaps://dc.test", 636, false),
            ("ldap://dc.test/", 389, true),
            ("LDAPS://dc.test:3269", 3269, false),
        ] {
            let expected = Endpoint { url: url.to_owned(), host: "dc.test".to_owned(), port, start_tls };
            assert_eq!(Endpoint::parse(url), Ok(expected));
        }
        for url in
            ["dc.test", "ldapi:///", "ldap:///", "ldap:", "ldap://dc.test/dc=a", "ldap://a:hush@dc.test"]
        {
            let error = Endpoint::parse(url).unwrap_err();
            assert!(error.contains("`ldap.urls`") && !error.contains("hush"), "{error}");
        }
    }

    #[test]
    fn an_invalid_setting_is_named() {
        for (key, value, expected) in [
            ("urls", "[]", "need `ldap.urls`"),
            ("user_base", "", "needs `ldap.user_base`"),
            ("user_bind", "cn=admin", "must contain `{user}`"),
            ("user_filter", "(uid=ada)", "must contain `{user}`"),
            ("user_filter", "(|(uid={user})(cn={dn}))", "no other placeholder"),
            ("user_filter", "(uid={user}", "not a valid LDAP filter"),
            ("group_filter", "(objectClass=group)", "must contain `{dn}` or `{user}`"),
            ("group_filter", "(member:1.2.840.113556.1.4.1941:={dn})", "needs `ldap.group_base`"),
            ("timeout", "0s", "greater than 0"),
        ] {
            let error = load(key, value).unwrap_err().to_string();
            assert!(error.contains(expected), "{key} = {value}: {error}");
        }
    }

    #[test]
    fn the_bind_password_is_never_shown_and_its_change_needs_a_restart() {
        let config = load("bind_password", "8675309").unwrap();
        assert_eq!(config.ldap.bind_password.reveal(), "8675309");
        assert!(!format!("{config:?}{}", config.to_toml()).contains("8675309"));
        let changed = config.changed_to(&load("bind_password", "other").unwrap());
        assert_eq!(changed.restart, ["ldap.bind_password"]);
    }
}
