//! The `[http]` settings: TLS and authentication.

use std::net::SocketAddr;
use std::path::PathBuf;

use crate::config::keys::table;

/// What an operator writes who lets everyone in.
pub(crate) const WITHOUT_AUTH: &str = "anyone who reaches it may read and write";

table! {
    /// TLS and authentication for clients of the HTTP API. Traffic between nodes always uses mutual TLS.
    HttpWritten => Http {
        /// PEM file with the server certificate, followed by any intermediate certificates. If it is set, the API accepts
        /// only HTTPS. The file is reloaded when it changes.
        tls_cert: PathBuf = PathBuf::new(),
        /// PEM file with the private key for `tls_cert`.
        tls_key: PathBuf = PathBuf::new(),
        /// Users file in TOML, which gives each user credentials, tenants and permissions; `grapevine user` edits it. If it
        /// is set, every request needs authentication, except for `/ready`, the login routes below `/auth/`, the static
        /// files of the web UI, Splunk's health and `OPTIONS` routes, and `/sites/connect`.
        /// The file is reloaded when it changes.
        users: PathBuf = PathBuf::new(),
        /// Header in which an authenticating proxy names the user, such as `X-Forwarded-User`. It is honored only from
        /// `trusted_proxies`, and needs `users`.
        user_header: String = String::new(),
        /// Header in which the proxy lists the user's groups, such as `X-Forwarded-Groups`. It applies
        /// to users who are not in the users file.
        groups_header: String = String::new(),
        /// IP addresses or CIDR ranges of reverse proxies. `X-Forwarded-For` is honored only from them. If `user_header` is
        /// set, any client at these addresses can act as any user.
        trusted_proxies: Vec<String> = Vec::new(),
        /// Allows a node without `users` to listen on an address other than loopback. To confirm, set it to exactly `anyone
        /// who reaches it may read and write`.
        without_auth: String = String::new(),
        /// Path prefix, such as `/logs`, for a reverse proxy that does not strip it. Requests without the prefix also work.
        path_prefix: String = String::new(),
        /// Host names that browsers may use for a node without TLS that has no `users` or has a `user_header`, such as
        /// `logs.example.com` or `*.example.com`. Other names are rejected to prevent DNS rebinding. IP addresses, names
        /// without a dot, local names and names behind an HTTPS proxy are always allowed.
        names: Vec<String> = Vec::new(),
        /// Maximum number of `systemd-journal-upload` requests that are open at once. Each can hold several MiB of memory.
        max_journal_uploads: usize = 500,
        /// Text between the names in `groups_header`. If empty, it is `|` for `X-authentik-groups`, and otherwise a comma.
        groups_separator: String = String::new(),
    }
}

impl Http {
    /// Checks what types cannot say.
    ///
    /// # Errors
    /// What is wrong, and the way out.
    pub fn validate(&self) -> Result<(), String> {
        if self.tls_cert.as_os_str().is_empty() != self.tls_key.as_os_str().is_empty() {
            return Err("`http.tls_cert` and `http.tls_key` must be set together".into());
        }
        let prefix = &self.path_prefix;
        let is_path = prefix.starts_with('/') && prefix.parse::<axum::http::uri::PathAndQuery>().is_ok();
        if !prefix.is_empty() && (!is_path || prefix.contains(['?', '#'])) {
            return Err(format!("invalid `http.path_prefix` `{prefix}`; use a path such as `/logs`"));
        }
        if let Some(name) = self.names.iter().find(|name| name.is_empty() || name.contains(['/', ':', ' '])) {
            return Err(format!(
                "`http.names`: invalid host name `{name}`; use a name such as `logs.example.com`, without \
                 a port"
            ));
        }
        if !["", WITHOUT_AUTH].contains(&self.without_auth.as_str()) {
            let said = &self.without_auth;
            return Err(format!("invalid `http.without_auth` `{said}`; it must be exactly `{WITHOUT_AUTH}`"));
        }
        Ok(())
    }

    /// Refuses to let others in who need not log in, unless that is what the operator says.
    ///
    /// # Errors
    /// The ways out.
    pub fn check_exposure(&self, address: SocketAddr) -> Result<(), String> {
        self.check_exposure_of("http_listen", address)
    }

    /// The same for the address in any setting.
    pub fn check_exposure_of(&self, key: &str, address: SocketAddr) -> Result<(), String> {
        let is_open = self.users.as_os_str().is_empty() && self.without_auth != WITHOUT_AUTH;
        match is_open && !address.ip().is_loopback() {
            true => Err(format!(
                "`{key}` = `{address}` accepts remote connections without authentication; set \
                 `http.users` to a users file, or set `http.without_auth = \"{WITHOUT_AUTH}\"`"
            )),
            false => Ok(()),
        }
    }

    /// Whether the API speaks HTTPS.
    pub fn has_tls(&self) -> bool {
        !self.tls_cert.as_os_str().is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::{Http, WITHOUT_AUTH};

    #[test]
    fn only_loopback_may_be_served_without_authentication_or_an_explicit_opt_out() {
        let silent = Http::default();
        let said = Http { without_auth: WITHOUT_AUTH.into(), ..Http::default() };
        let users = Http { users: "users.toml".into(), ..Http::default() };
        for (address, is_local) in [
            ("127.0.0.1:1", true),
            ("[::1]:1", true),
            ("0.0.0.0:1", false),
            ("[::]:1", false),
            ("10.0.0.1:1", false),
        ] {
            let address = address.parse().unwrap();
            assert_eq!(silent.check_exposure(address).is_ok(), is_local, "{address}");
            assert!(said.check_exposure(address).is_ok() && users.check_exposure(address).is_ok());
        }
        assert!(Http { without_auth: "yes".into(), ..Http::default() }.validate().is_err());
        assert!(Http { tls_cert: "c.pem".into(), ..Http::default() }.validate().is_err());
        for (name, is_name) in
            [("logs.example.com", true), ("*.example.com", true), ("a:1", false), ("", false)]
        {
            let http = Http { names: vec![name.into()], ..Http::default() };
            assert_eq!(http.validate().is_ok(), is_name, "{name}");
        }
        for (prefix, is_path) in
            [("", true), ("/logs", true), ("/a/b/", true), ("logs", false), ("/a?b", false), ("/a b", false)]
        {
            let http = Http { path_prefix: prefix.into(), ..Http::default() };
            assert_eq!(http.validate().is_ok(), is_path, "{prefix}");
        }
    }
}
