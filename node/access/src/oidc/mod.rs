//! OpenID Connect: turns logins, bearer tokens and session cookies into the identities of users.

mod address;
mod claims;
mod discovery;
pub mod error;
pub mod flow;
mod http;
mod token;

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};

use axum::http::{HeaderMap, header};
use grapevine_base::config::Config;
use grapevine_base::config::sections::oidc::Oidc as Settings;
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::Lane;
use grapevine_macros::compile_once;
use openidconnect::Nonce;
use serde_json::Value;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;
use url::Url;

use self::address::Addresses;
use self::discovery::{Discovery, Provider};
use self::error::OidcError;
use self::flow::{Flow, derive};
use self::http::{ProviderClient, REQUEST_TIMEOUT, is_loopback};
use self::token::{LEEWAY_SECONDS, Token, TokenError};
use super::cookies;
use super::sessions::{Identity, Session, Sessions};

/// Maximum number of token and userinfo requests that are sent to the provider at once.
const PROVIDER_REQUESTS_MAX: usize = 32;
/// How long a verified bearer token is cached, in seconds. A higher value saves signature checks and userinfo requests, and
/// delays the effect of a withdrawn key.
const CACHE_SECONDS: i64 = 60;
/// The approximate size at which the cache of bearer tokens is emptied.
const CACHE_BYTES_MAX: usize = 4 << 20;

/// Verified bearer tokens by their hash, each with the seconds during which the entry may be used.
#[derive(Default)]
struct TokenCache {
    entries: BTreeMap<String, (Range<i64>, Arc<Identity>)>,
    bytes: usize,
}

/// The client of one provider.
pub struct Oidc {
    env: Env,
    pub settings: Arc<Settings>,
    pub sessions: Arc<Sessions>,
    discovery: Arc<Discovery>,
    provider_requests: Semaphore,
    cache: Mutex<TokenCache>,
}

impl fmt::Debug for Oidc {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Oidc").field("settings", &self.settings).finish_non_exhaustive()
    }
}

impl Oidc {
    /// Checks the files that the settings name, without contacting the provider.
    pub fn check(settings: &Settings) -> anyhow::Result<()> {
        if !settings.is_enabled() {
            return Ok(());
        }
        anyhow::ensure!(
            !settings.client_secret.reveal().is_empty(),
            "`oidc.issuer` needs `oidc.client_secret`"
        );
        ProviderClient::new(&Url::parse(&settings.issuer)?, &settings.ca_cert).map(drop)
    }

    /// Loads the sessions, and starts fetching the provider's keys in the background. Returns `None` if OpenID Connect is off.
    pub async fn open(env: &Env, config: &Config) -> anyhow::Result<Option<Self>> {
        let (settings, discovery_url) = (&config.oidc, &config.oidc.discovery_url);
        if !settings.is_enabled() {
            return Ok(None);
        }
        for (key, url) in [("issuer", &settings.issuer), ("discovery_url", discovery_url)] {
            if Url::parse(url).is_ok_and(|url| url.scheme() == "http" && !is_loopback(&url)) {
                tracing::warn!(
                    "`oidc.{key}` does not use HTTPS; anyone on the network path to it can forge logins"
                );
            }
        }
        let addresses = Addresses::new(&settings.issuer, discovery_url);
        let (address, ca_cert) = (Url::parse(&addresses.internal)?, settings.ca_cert.clone());
        let http = env.exec.run(Lane::Disk, move || ProviderClient::new(&address, &ca_cert)).await?;
        Ok(Some(Oidc {
            env: env.clone(),
            sessions: Arc::new(Sessions::open(env.clone()).await),
            discovery: Discovery::start(env.clone(), addresses, http),
            settings: Arc::new(settings.clone()),
            provider_requests: Semaphore::new(PROVIDER_REQUESTS_MAX),
            cache: Mutex::default(),
        }))
    }

    /// The URL of the provider's login page.
    #[compile_once]
    pub async fn start_login(&self, flow: &Flow<'_>) -> Result<Url, OidcError> {
        Ok(flow.authorization_url(&self.settings, &self.discovery.provider().await?.metadata))
    }

    /// The secret of another login with fewer scopes, after the provider has rejected those of `flow`.
    #[compile_once]
    pub async fn retry_secret(&self, flow: &Flow<'_>) -> Result<String, OidcError> {
        flow.retry_secret(&self.settings, &self.discovery.provider().await?.metadata)
    }

    /// Redeems the authorization code of a callback. The caller has checked the state.
    #[compile_once]
    pub async fn finish_login(&self, flow: &Flow<'_>, code: &str) -> Result<Identity, OidcError> {
        let provider = self.discovery.provider().await?;
        let permit = self.request_permit().await?;
        let tokens =
            Box::pin(flow.redeem(&self.settings, &provider.metadata, &self.discovery.http, code)).await?;
        drop(permit);
        let claims = self.verify(&tokens.id_token, Some(flow.nonce())).await?;
        let user_info = match claims::has_groups(&self.settings, &claims) {
            false => self.user_info(&tokens.access_token).await?,
            true if claims::has_name(&self.settings, &claims) => Value::Null,
            // The name grants nothing, so the login can do without it.
            true => self.user_info(&tokens.access_token).await.unwrap_or_default(),
        };
        claims::identity(&self.settings, &claims, &user_info)
    }

    /// Verifies a bearer token. `access_token` is sent to the userinfo endpoint if the token has no groups.
    pub(super) async fn bearer(&self, token: &str, access_token: &str) -> Result<Arc<Identity>, OidcError> {
        let (key, now) = (derive("bearer", token), self.now_seconds());
        let cached = self.cache.lock().unwrap_or_else(PoisonError::into_inner).entries.get(&key).cloned();
        if let Some((_, identity)) = cached.filter(|(period, _)| period.contains(&now)) {
            return Ok(identity);
        }
        let claims = self.verify(token, None).await?;
        let user_info = match claims::has_groups(&self.settings, &claims) {
            true => Value::Null,
            false => self.user_info(access_token).await?,
        };
        let identity = Arc::new(claims::identity(&self.settings, &claims, &user_info)?);
        let expires = (claims["exp"].as_f64().unwrap_or_default() as i64).saturating_add(LEEWAY_SECONDS);
        let mut cache = self.cache.lock().unwrap_or_else(PoisonError::into_inner);
        if cache.bytes > CACHE_BYTES_MAX {
            *cache = TokenCache::default();
        }
        cache.bytes += 200 + identity.bytes() + size_of_val(identity.groups.as_slice());
        cache.entries.insert(key, (now..expires.min(now + CACHE_SECONDS), identity.clone()));
        Ok(identity)
    }

    /// The key under which a session is stored. Sessions of another provider or client have other keys.
    pub fn session_key(&self, id: &str) -> String {
        derive(
            &format!("session {} {}", self.settings.issuer.trim_end_matches('/'), self.settings.client_id),
            id,
        )
    }

    /// The active session that a request's cookie names, with its key.
    pub fn session(&self, headers: &HeaderMap) -> Option<(String, Session)> {
        let mut keys = cookies::values(headers, cookies::SESSION).map(|id| self.session_key(id));
        keys.find_map(|key| self.sessions.active(&key).map(|session| (key, session)))
    }

    fn now_seconds(&self) -> i64 {
        self.env.clock.now() / 1_000_000_000
    }

    /// Returns the claims of a valid token.
    async fn verify(&self, text: &str, nonce: Option<Nonce>) -> Result<Value, OidcError> {
        let token = Box::new(Token::parse(text)?);
        self.with_keys(move |provider, settings, now| token.verify(provider, settings, nonce.as_ref(), now))
            .await
    }

    /// Runs a verification, which gets the time in seconds. If no key matches, it is repeated with newly fetched keys.
    async fn with_keys<F>(&self, verify: F) -> Result<Value, OidcError>
    where
        F: FnOnce(&Provider, &Settings, i64) -> Result<Value, TokenError> + Clone + Send + Sync + 'static,
    {
        let verify_with = |provider: Arc<Provider>| {
            let (verify, settings, now) = (verify.clone(), self.settings.clone(), self.now_seconds());
            self.env.exec.run(Lane::Decode, move || verify(&provider, &settings, now))
        };
        let mut result = verify_with(self.discovery.provider().await?).await;
        if matches!(result, Err(TokenError::UnknownKey)) {
            result = verify_with(self.discovery.refetch().await?).await;
        }
        result.map_err(|error| match error {
            TokenError::UnknownKey => {
                OidcError::rejected("invalid signature: it matches no key of the provider")
            }
            TokenError::Invalid(error) => error,
        })
    }

    /// The claims of the userinfo endpoint, or null if it has none for this token, as for a service account.
    async fn user_info(&self, access_token: &str) -> Result<Value, OidcError> {
        let provider = self.discovery.provider().await?;
        let Some(url) = &provider.metadata.userinfo_endpoint else { return Ok(Value::Null) };
        let _permit = self.request_permit().await?;
        let response = self.discovery.http.get(url, Some(access_token)).await?;
        if !response.status().is_success() {
            return Ok(Value::Null);
        }
        let content_type = response.headers().get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
        if content_type.is_some_and(|value| value.to_ascii_lowercase().starts_with("application/jwt")) {
            let explain = |error: OidcError| match error {
                OidcError::Rejected(reason) => {
                    OidcError::rejected(format!("invalid userinfo response: {reason}"))
                }
                error => error,
            };
            let text = String::from_utf8_lossy(response.body());
            let token = Box::new(Token::parse_user_info(text.trim()).map_err(explain)?);
            let verifying =
                self.with_keys(move |provider, settings, _| token.verify_user_info(provider, settings));
            return verifying.await.map_err(explain);
        }
        Ok(serde_json::from_slice(response.body()).unwrap_or_else(|error| {
            tracing::warn!(%error, "the userinfo response is not JSON; using only the claims of the token");
            Value::Null
        }))
    }

    async fn request_permit(&self) -> Result<SemaphorePermit<'_>, OidcError> {
        let permit =
            timeout(REQUEST_TIMEOUT, self.provider_requests.acquire()).await.ok().and_then(Result::ok);
        permit.ok_or_else(|| OidcError::unavailable("too many requests are waiting for the provider"))
    }
}

#[cfg(test)]
mod tests {
    use grapevine_base::config::Config;

    use super::Oidc;

    #[test]
    fn a_missing_secret_is_an_error_only_for_a_node() {
        let file = "http.users = 'users.toml'\n[oidc]\nissuer = 'https://sso.test/a'\nclient_id = 'logs'\n";
        let config = Config::load(file, [], []).unwrap();
        let error = Oidc::check(&config.oidc).unwrap_err();
        assert!(error.to_string().contains("needs `oidc.client_secret`"), "{error}");
    }
}
