//! Fetches and caches the provider's metadata and signing keys.
//!
//! One fetch runs at a time, in a task of its own, and all requests that need it wait for that one. If it fails, the previous
//! keys stay in use.

use std::sync::Arc;
use std::time::Duration;

use grapevine_base::runtime::env::Env;
use openidconnect::core::CoreJsonWebKeySet;
use openidconnect::{AuthUrl, IssuerUrl, JsonWebKeySetUrl, TokenUrl};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};
use url::Url;

use super::address::Addresses;
use super::error::OidcError;
use super::http::{ProviderClient, REQUEST_TIMEOUT};

/// The minimum pause between two fetches. It limits the load that tokens with unknown keys can put on the provider.
const FETCH_PAUSE: Duration = Duration::from_secs(1);
/// The age at which keys are fetched again, in nanoseconds. A key that the provider withdrew is accepted for this long.
const KEYS_AGE_MAX: u64 = 300 * 1_000_000_000;
/// How long a request waits for new keys if the previous ones can still be used.
const OPTIONAL_FETCH_WAIT: Duration = Duration::from_secs(2);

/// The used part of the discovery document. Other fields are ignored, so that an invalid one does no harm.
#[derive(Debug, Deserialize)]
pub(super) struct Metadata {
    pub(super) issuer: IssuerUrl,
    pub(super) authorization_endpoint: AuthUrl,
    pub(super) token_endpoint: TokenUrl,
    pub(super) userinfo_endpoint: Option<String>,
    pub(super) scopes_supported: Option<Vec<String>>,
    pub(super) token_endpoint_auth_methods_supported: Option<Vec<String>>,
    jwks_uri: JsonWebKeySetUrl,
}

/// The provider's metadata and keys.
#[derive(Debug)]
pub(super) struct Provider {
    pub(super) metadata: Metadata,
    pub(super) keys: CoreJsonWebKeySet,
    fetched_at: i64,
}

#[derive(Debug, Default)]
struct FetchState {
    provider: Option<Arc<Provider>>,
    /// Why the last fetch failed, if it did.
    error: Option<OidcError>,
    /// When the last fetch ended.
    ended: Option<Instant>,
    /// The number of fetches that have ended.
    fetches: u64,
    is_fetching: bool,
}

#[derive(Debug)]
pub(super) struct Discovery {
    env: Env,
    addresses: Addresses,
    pub(super) http: ProviderClient,
    state: watch::Sender<FetchState>,
}

impl Discovery {
    /// Starts the first fetch without waiting for it.
    pub(super) fn start(env: Env, addresses: Addresses, http: ProviderClient) -> Arc<Self> {
        let state = watch::Sender::new(FetchState::default());
        let discovery = Arc::new(Discovery { env, addresses, http, state });
        discovery.start_fetch();
        discovery
    }

    /// Returns the cached provider, and fetches it if it is missing or old.
    pub(super) async fn provider(self: &Arc<Self>) -> Result<Arc<Provider>, OidcError> {
        let (cached, is_failing) = {
            let state = self.state.borrow();
            (state.provider.clone(), state.error.is_some())
        };
        let Some(cached) = cached else { return self.refetch().await };
        if self.env.clock.now().abs_diff(cached.fetched_at) < KEYS_AGE_MAX {
            return Ok(cached);
        }
        if is_failing {
            self.start_fetch();
            return Ok(cached);
        }
        Ok(timeout(OPTIONAL_FETCH_WAIT, self.refetch()).await.ok().and_then(Result::ok).unwrap_or(cached))
    }

    /// Waits for the next fetch to end, and returns its result.
    pub(super) async fn refetch(self: &Arc<Self>) -> Result<Arc<Provider>, OidcError> {
        let mut changes = self.state.subscribe();
        let before = self.start_fetch();
        let waiting = async {
            let state = changes.wait_for(|state| state.fetches > before).await.ok()?;
            state.error.clone().map(Err).or_else(|| state.provider.clone().map(Ok))
        };
        let result = timeout(FETCH_PAUSE + REQUEST_TIMEOUT, waiting).await.ok().flatten();
        result.unwrap_or_else(|| {
            Err(OidcError::unavailable(format!("`{}` did not respond in time", self.addresses.internal)))
        })
    }

    /// Starts a fetch unless one is running. Returns the number of fetches that have ended.
    fn start_fetch(self: &Arc<Self>) -> u64 {
        let (mut fetches, mut ended) = (0, None);
        let is_new = self.state.send_if_modified(|state| {
            (fetches, ended) = (state.fetches, state.ended);
            !std::mem::replace(&mut state.is_fetching, true)
        });
        if is_new {
            let discovery = self.clone();
            tokio::spawn(async move {
                if let Some(ended) = ended {
                    sleep_until(ended + FETCH_PAUSE).await;
                }
                let result = discovery.fetch().await;
                discovery.state.send_modify(|state| state.record(result));
            });
        }
        fetches
    }

    async fn fetch(&self) -> Result<Provider, OidcError> {
        let addresses = &self.addresses;
        let mut metadata: Metadata = self.json(&addresses.discovery_url()).await?;
        let (named, expected) = (metadata.issuer.as_str(), addresses.issuer.as_str());
        if named.trim_end_matches('/') != expected {
            return Err(OidcError::unavailable(format!(
                "the provider's issuer is `{named}`, but `oidc.issuer` is `{expected}`; they must be equal, and an \
                 internal address of the provider belongs in `oidc.discovery_url`"
            )));
        }
        metadata.authorization_endpoint =
            AuthUrl::from_url(addresses.for_browser(metadata.authorization_endpoint.url()));
        metadata.token_endpoint = TokenUrl::from_url(addresses.for_node(metadata.token_endpoint.url()));
        if let Some(endpoint) = &mut metadata.userinfo_endpoint
            && let Ok(url) = Url::parse(endpoint)
        {
            *endpoint = addresses.for_node(&url).into();
        }
        let keys = self.json(addresses.for_node(metadata.jwks_uri.url()).as_str()).await?;
        Ok(Provider { metadata, keys, fetched_at: self.env.clock.now() })
    }

    async fn json<T: DeserializeOwned>(&self, url: &str) -> Result<T, OidcError> {
        let response = self.http.get(url, None).await?;
        let status = response.status();
        if !status.is_success() {
            return Err(OidcError::unavailable(format!("`{url}` responded with status {status}")));
        }
        serde_json::from_slice(response.body())
            .map_err(|error| OidcError::unavailable(format!("invalid response from `{url}`: {error}")))
    }
}

impl FetchState {
    fn record(&mut self, result: Result<Provider, OidcError>) {
        match result {
            Ok(provider) => {
                if self.error.take().is_some() || self.provider.is_none() {
                    let issuer = provider.metadata.issuer.as_str();
                    tracing::info!(issuer, "fetched the keys of the OpenID Connect provider");
                }
                self.provider = Some(Arc::new(provider));
            }
            Err(error) => {
                if self.error.as_ref() != Some(&error) {
                    tracing::warn!(%error, "failed to fetch the keys of the OpenID Connect provider; retrying at the next login");
                }
                self.error = Some(error);
            }
        }
        self.ended = Some(Instant::now());
        self.fetches += 1;
        self.is_fetching = false;
    }
}
