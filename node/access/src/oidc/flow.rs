//! The authorization code flow with PKCE.
//!
//! A node stores nothing between the start of a login and its callback, so another node can finish it. The browser holds a
//! random secret in a cookie, from which the state, the nonce and the PKCE verifier are derived.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use grapevine_base::config::sections::oidc::Oidc as Settings;
use openidconnect::core::{CoreAuthenticationFlow, CoreClient, CoreJsonWebKeySet};
use openidconnect::{
    AuthType, AuthorizationCode, ClientId, ClientSecret, CsrfToken, EndpointNotSet, EndpointSet, Nonce,
    OAuth2TokenResponse, PkceCodeChallenge, PkceCodeVerifier, RedirectUrl, RequestTokenError, Scope,
    TokenResponse,
};
use ring::digest::{SHA256, digest};
use ring::rand::{SecureRandom, SystemRandom};
use url::Url;

use super::discovery::Metadata;
use super::error::OidcError;
use super::http::ProviderClient;

/// The scopes that are requested by default if the provider supports them.
const DEFAULT_SCOPES: [&str; 3] = ["profile", "email", "groups"];

/// A client that knows the authorization endpoint and the token endpoint.
type Client = CoreClient<EndpointSet, EndpointNotSet, EndpointNotSet, EndpointNotSet, EndpointSet>;

/// Returns 256 random bits as text.
pub fn random_secret() -> Result<String, OidcError> {
    let mut bytes = [0_u8; 32];
    let filled = SystemRandom::new().fill(&mut bytes);
    filled.map_err(|_| OidcError::unavailable("the operating system failed to provide random numbers"))?;
    Ok(URL_SAFE_NO_PAD.encode(bytes))
}

/// Derives a value of 43 characters from a secret. It reveals neither the secret nor the values for other purposes.
pub(super) fn derive(purpose: &str, secret: &str) -> String {
    URL_SAFE_NO_PAD.encode(digest(&SHA256, format!("{purpose}\n{secret}").as_bytes()))
}

/// One login of one browser.
#[expect(missing_debug_implementations, reason = "it contains a secret")]
pub struct Flow<'a> {
    /// The secret in the browser's cookie.
    pub secret: &'a str,
    pub redirect_uri: Url,
}

/// The provider's response to an authorization code.
pub(super) struct Tokens {
    pub(super) id_token: String,
    pub(super) access_token: String,
}

impl Flow<'_> {
    /// The value of the `state` parameter, which ties the callback to the browser that started the login.
    pub fn state(&self) -> String {
        derive("state", self.secret)
    }

    pub(super) fn nonce(&self) -> Nonce {
        Nonce::new(derive("nonce", self.secret))
    }

    fn verifier(&self) -> PkceCodeVerifier {
        PkceCodeVerifier::new(derive("verifier", self.secret))
    }

    fn client(&self, settings: &Settings, metadata: &Metadata) -> Client {
        let methods = metadata.token_endpoint_auth_methods_supported.as_deref().unwrap_or_default();
        let supports = |method: &str| methods.iter().any(|supported| supported == method);
        let needs_post = supports("client_secret_post") && !supports("client_secret_basic");
        let id = ClientId::new(settings.client_id.clone());
        // This client verifies no tokens, so it needs no keys.
        CoreClient::new(id, metadata.issuer.clone(), CoreJsonWebKeySet::new(Vec::new()))
            .set_client_secret(ClientSecret::new(settings.client_secret.reveal().to_owned()))
            .set_auth_type(if needs_post { AuthType::RequestBody } else { AuthType::BasicAuth })
            .set_auth_uri(metadata.authorization_endpoint.clone())
            .set_token_uri(metadata.token_endpoint.clone())
            .set_redirect_uri(RedirectUrl::from_url(self.redirect_uri.clone()))
    }

    /// The URL of the provider's login page.
    pub(super) fn authorization_url(&self, settings: &Settings, metadata: &Metadata) -> Url {
        let (state, nonce) = (CsrfToken::new(self.state()), self.nonce());
        let client = self.client(settings, metadata);
        let request = client
            .authorize_url(CoreAuthenticationFlow::AuthorizationCode, move || state, move || nonce)
            .add_scopes(scopes(settings, metadata).into_iter().map(|scope| Scope::new(scope.to_owned())))
            .set_pkce_challenge(PkceCodeChallenge::from_code_verifier_sha256(&self.verifier()));
        request.url().0
    }

    /// Exchanges an authorization code for tokens, which are not verified yet.
    pub(super) async fn redeem(
        &self,
        settings: &Settings,
        metadata: &Metadata,
        http: &ProviderClient,
        code: &str,
    ) -> Result<Tokens, OidcError> {
        let client = self.client(settings, metadata);
        let request = client.exchange_code(AuthorizationCode::new(code.to_owned()));
        let response = request.set_pkce_verifier(self.verifier()).request_async(http).await;
        let response = response.map_err(|error| match error {
            RequestTokenError::Request(error) => error,
            // The description is left out, because some providers repeat the request's credentials in it.
            RequestTokenError::ServerResponse(response) => OidcError::rejected(format!(
                "the provider rejected the token request with `{}`",
                response.error()
            )),
            RequestTokenError::Parse(error, _) => {
                let reason = error.to_string().replace(settings.client_secret.reveal(), "<secret>");
                OidcError::rejected(format!("malformed token response: {reason}"))
            }
            RequestTokenError::Other(reason) => {
                OidcError::unavailable(format!("the token request failed: {reason}"))
            }
        })?;
        let id_token =
            response.id_token().ok_or_else(|| OidcError::rejected("the provider sent no ID token"))?;
        Ok(Tokens { id_token: id_token.to_string(), access_token: response.access_token().secret().clone() })
    }
}

/// The scopes to request besides `openid`, which the library adds.
fn scopes<'a>(settings: &'a Settings, metadata: &Metadata) -> Vec<&'a str> {
    if !settings.scopes.is_empty() {
        return settings.scopes.iter().map(String::as_str).filter(|scope| *scope != "openid").collect();
    }
    let is_supported = |scope: &&str| match &metadata.scopes_supported {
        Some(supported) => supported.iter().any(|name| name == scope),
        // The other two are standard scopes.
        None => *scope != "groups",
    };
    DEFAULT_SCOPES.into_iter().filter(is_supported).collect()
}
