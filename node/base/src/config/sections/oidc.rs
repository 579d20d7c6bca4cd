//! The `[oidc]` settings: login with an OpenID Connect provider.

use std::path::PathBuf;

use url::Url;

use super::http::Http;
use super::server::Secret;
use crate::config::keys::table;
use crate::config::units::Period;

table! {
    /// Login with an OpenID Connect provider, for the web UI and for bearer tokens. It needs `issuer`, `client_id` and
    /// `client_secret`, and a users file that grants permissions to groups. Use the same settings on all nodes.
    OidcWritten => Oidc {
        /// URL of the provider, such as `https://sso.example.com/realms/main`. If empty, OpenID Connect is off.
        issuer: String = String::new(),
        /// ID of the client that is registered for Grapevine at the provider.
        client_id: String = String::new(),
        /// Secret of that client. Prefer the environment variable to storing it in the file.
        client_secret: Secret = Secret::default(),
        /// Claim whose values are looked up as `[groups.NAME]` in the users file. It holds a string, a list of strings, or
        /// Zitadel's object of roles. Dots select a nested claim, as in `realm_access.roles`.
        groups_claim: String = "groups".to_owned(),
        /// Claim that holds the user's name. If it is empty or missing from a token, the first of `preferred_username`,
        /// `email` and `sub` is used.
        user_claim: String = String::new(),
        /// Scopes to request besides `openid`. If empty, those of `profile`, `email` and `groups` that the provider
        /// supports and allows for the client are requested.
        scopes: Vec<String> = Vec::new(),
        /// Audiences that bearer tokens may have besides `client_id`, such as the client ID of Grafana.
        audiences: Vec<String> = Vec::new(),
        /// PEM file with the provider's CA certificates or its own certificate. If empty, the CAs of the system are used.
        ca_cert: PathBuf = PathBuf::new(),
        /// URL of the web UI as browsers see it, such as `https://logs.example.com/`. The redirect URI is this URL followed
        /// by `auth/callback`. If empty, it is derived from the request and its `X-Forwarded-*` headers.
        external_url: String = String::new(),
        /// How long a login to the web UI lasts. Changes at the provider, such as a disabled account, apply at the next
        /// login.
        session_lifetime: Period = Period::hours(12),
        /// URL at which this node reaches the provider if it cannot use `issuer`, such as `http://keycloak:8080/realms/main`.
        /// It may end with `/.well-known/openid-configuration`. Requests for keys, tokens and userinfo also go there.
        discovery_url: String = String::new(),
    }
}

impl Oidc {
    /// Whether OpenID Connect is configured.
    pub fn is_enabled(&self) -> bool {
        !self.issuer.is_empty()
    }

    /// Checks the values, and that the settings which depend on each other are all set.
    pub(crate) fn validate(&self, http: &Http) -> Result<(), String> {
        let missing = [self.issuer.as_str(), &self.client_id, self.client_secret.reveal()].map(str::is_empty);
        if missing == [true; 3] {
            return Ok(());
        }
        // The secret may be a systemd credential, which only the service sees. A node checks it at startup.
        if missing[..2].contains(&true) {
            return Err(
                "`oidc.issuer`, `oidc.client_id` and `oidc.client_secret` must be set together".into()
            );
        }
        if http.users.as_os_str().is_empty() {
            return Err(
                "`oidc.issuer` needs a users file that grants permissions to the provider's groups; set \
                 `http.users` to a file with `[groups.NAME]` tables"
                    .into(),
            );
        }
        for (key, url) in [
            ("issuer", self.issuer.as_str()),
            ("discovery_url", self.discovery_url.as_str()),
            ("external_url", self.external_url.as_str()),
        ] {
            // The value is not quoted, because it may contain a password.
            if !url.is_empty() && plain_url(url).is_none() {
                return Err(format!(
                    "invalid `oidc.{key}`; use a URL such as `https://example.com/path`, without credentials, \
                     a query or a fragment"
                ));
            }
        }
        if self.groups_claim.is_empty() {
            return Err("`oidc.groups_claim` is empty; name a claim such as `groups`".into());
        }
        if self.session_lifetime.0.as_secs() == 0 {
            let lifetime = self.session_lifetime;
            return Err(format!("`oidc.session_lifetime` = `{lifetime}` is too short; the minimum is `1s`"));
        }
        Ok(())
    }
}

/// Parses an HTTP or HTTPS URL that consists of an origin and a path which can be the path of a cookie.
pub fn plain_url(text: &str) -> Option<Url> {
    let url = Url::parse(text).ok()?;
    let has_credentials = !url.username().is_empty() || url.password().is_some();
    let has_more = url.query().is_some() || url.fragment().is_some() || url.path().contains(';');
    (matches!(url.scheme(), "http" | "https") && !has_credentials && !has_more).then_some(url)
}

#[cfg(test)]
mod tests {
    use crate::config::Config;

    const COMPLETE: &str = "http.users = 'users.toml'\n\
        [oidc]\nissuer = 'https://sso.test/a'\nclient_id = 'logs'\nclient_secret = 'hush'\n";

    #[test]
    fn incomplete_or_invalid_settings_are_named_without_the_secret() {
        for (old, new, expected) in [
            ("http.users = 'users.toml'", "", "needs a users file"),
            ("client_id = 'logs'", "", "must be set together"),
            ("issuer = 'https://sso.test/a'", "", "must be set together"),
            ("https://sso.test/a", "sso.test", "invalid `oidc.issuer`"),
            ("https://sso.test/a", "https://logs:hush@sso.test", "invalid `oidc.issuer`"),
            ("[oidc]", "[oidc]\nexternal_url = 'https://logs.test/?a'", "invalid `oidc.external_url`"),
            ("[oidc]", "[oidc]\ndiscovery_url = 'sso:8080'", "invalid `oidc.discovery_url`"),
            ("[oidc]", "[oidc]\nsession_lifetime = '0s'", "too short"),
        ] {
            let error = Config::load(&COMPLETE.replace(old, new), [], []).unwrap_err().to_string();
            assert!(error.contains(expected) && !error.contains("hush"), "{error}");
        }
    }

    #[test]
    fn the_secret_is_never_shown_and_a_new_one_needs_a_restart() {
        let config = Config::load(COMPLETE, [], []).unwrap();
        assert!(!format!("{config:?} {}", config.to_toml()).contains("hush"));
        let digits = ["GRAPEVINE_OIDC_CLIENT_ID", "GRAPEVINE_OIDC_CLIENT_SECRET"];
        let changed = Config::load(COMPLETE, digits.map(|name| (name.into(), "123".into())), []).unwrap();
        assert_eq!(config.changed_to(&changed).restart, ["oidc.client_id", "oidc.client_secret"]);
    }
}
