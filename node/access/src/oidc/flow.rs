//! The authorization code flow with PKCE.
//!
//! A node stores nothing between the start of a login and its callback, so another node can finish it. The browser holds a
//! random secret in a cookie, from which the state, the nonce and the PKCE verifier are derived.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use grapevine_base::config::sections::oidc::Oidc as Settings;
use openidconnect::core::{CoreAuthenticationFlow, CoreClient, CoreJsonWebKeySet};
use openidconnect::{ClientId, CsrfToken, Nonce, PkceCodeChallenge, PkceCodeVerifier, RedirectUrl, Scope};
use ring::digest::{SHA256, digest};
use ring::rand::{SecureRandom, SystemRandom};
use serde_json::Value;
use url::Url;

use super::discovery::Metadata;
use super::error::OidcError;
use super::http::ProviderClient;

/// The scopes that successive attempts request by default. A provider may list a scope, but reject it for this client.
const DEFAULT_SCOPES: [&[&str]; 4] =
    [&["profile", "email", "groups"], &["profile", "email"], &["profile", "groups"], &["profile"]];
/// In the secret of a repeated login, this character precedes the number of earlier attempts.
const ATTEMPT_MARK: char = '~';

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

    fn attempt(&self) -> u8 {
        self.secret.split_once(ATTEMPT_MARK).and_then(|(_, number)| number.parse().ok()).unwrap_or(0)
    }

    /// The secret of the next attempt. It fails if no other scopes are left to try.
    pub(super) fn retry_secret(&self, settings: &Settings, metadata: &Metadata) -> Result<String, OidcError> {
        let (attempts, next) = (scope_attempts(settings, metadata), usize::from(self.attempt()) + 1);
        if next >= attempts.len() {
            return Err(OidcError::rejected(format!(
                "the provider rejected the scopes {:?} with `invalid_scope`; assign them to the client, or set `oidc.scopes`",
                attempts[0]
            )));
        }
        Ok(format!("{}{ATTEMPT_MARK}{next}", random_secret()?))
    }

    /// The URL of the provider's login page.
    pub(super) fn authorization_url(&self, settings: &Settings, metadata: &Metadata) -> Url {
        let (state, nonce) = (CsrfToken::new(self.state()), self.nonce());
        let id = ClientId::new(settings.client_id.clone());
        // This client verifies no tokens, so it needs no keys.
        let client = CoreClient::new(id, metadata.issuer.clone(), CoreJsonWebKeySet::new(Vec::new()))
            .set_auth_uri(metadata.authorization_endpoint.clone())
            .set_redirect_uri(RedirectUrl::from_url(self.redirect_uri.clone()));
        let scopes =
            scope_attempts(settings, metadata).into_iter().nth(self.attempt().into()).unwrap_or_default();
        let request = client
            .authorize_url(CoreAuthenticationFlow::AuthorizationCode, move || state, move || nonce)
            .add_scopes(scopes.into_iter().map(|scope| Scope::new(scope.to_owned())))
            .set_pkce_challenge(PkceCodeChallenge::from_code_verifier_sha256(&self.verifier()));
        request.url().0
    }

    /// Exchanges an authorization code for tokens, which are not verified yet. The library is not used for this, because it
    /// rejects a response in which an unused field or claim has an unexpected type.
    pub(super) async fn redeem(
        &self,
        settings: &Settings,
        metadata: &Metadata,
        http: &ProviderClient,
        code: &str,
    ) -> Result<Tokens, OidcError> {
        let methods = metadata.token_endpoint_auth_methods_supported.as_deref().unwrap_or_default();
        let supports = |method: &str| methods.iter().any(|supported| supported == method);
        let needs_post = supports("client_secret_post") && !supports("client_secret_basic");
        let (id, secret, verifier) =
            (settings.client_id.as_str(), settings.client_secret.reveal(), self.verifier());
        let mut form: Vec<(&str, &str)> = vec![
            ("grant_type", "authorization_code"),
            ("code", code),
            ("code_verifier", verifier.secret().as_str()),
            ("redirect_uri", self.redirect_uri.as_str()),
        ];
        if needs_post {
            form.extend([("client_id", id), ("client_secret", secret)]);
        }
        let response =
            http.post(metadata.token_endpoint.as_str(), &form, (!needs_post).then_some([id, secret])).await?;
        let body: Value = serde_json::from_slice(response.body()).unwrap_or_default();
        let field = |name: &str| body[name].as_str().filter(|text| !text.is_empty()).map(str::to_owned);
        // The description is left out, because some providers repeat the request's credentials in it.
        if let Some(error) = field("error") {
            let fix = if error.ends_with("_client") {
                "; check `oidc.client_id` and `oidc.client_secret`"
            } else {
                ""
            };
            return Err(OidcError::rejected(format!(
                "the provider rejected the token request with `{error}`{fix}"
            )));
        }
        let status = response.status();
        let access_token = field("access_token").filter(|_| status.is_success()).ok_or_else(|| {
            OidcError::unavailable(format!("the token endpoint responded with status {status} and no token"))
        })?;
        let id_token =
            field("id_token").ok_or_else(|| OidcError::rejected("the provider sent no ID token"))?;
        Ok(Tokens { id_token, access_token })
    }
}

/// The scopes of each attempt besides `openid`, which the library adds. There is at least one attempt.
fn scope_attempts<'a>(settings: &'a Settings, metadata: &Metadata) -> Vec<Vec<&'a str>> {
    if !settings.scopes.is_empty() {
        return vec![settings.scopes.iter().map(String::as_str).filter(|scope| *scope != "openid").collect()];
    }
    let is_supported = |scope: &&str| match &metadata.scopes_supported {
        Some(supported) => supported.iter().any(|name| name == scope),
        // The other two are standard scopes.
        None => *scope != "groups",
    };
    let mut attempts: Vec<Vec<&str>> = Vec::new();
    for scopes in DEFAULT_SCOPES {
        let scopes: Vec<&str> = scopes.iter().copied().filter(is_supported).collect();
        if !attempts.contains(&scopes) {
            attempts.push(scopes);
        }
    }
    attempts
}
