//! Verifies a JSON Web Token: its signature, algorithm, type, issuer, audience, validity period and nonce.

use std::time::{Duration, UNIX_EPOCH};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use grapevine_base::config::sections::oidc::Oidc as Settings;
use openidconnect::core::{CoreIdToken, CoreIdTokenVerifier, CoreJwsSigningAlgorithm as Algorithm};
use openidconnect::{
    ClaimsVerificationError, ClientId, JsonWebKey, JsonWebTokenType, Nonce, NonceVerifier,
    SignatureVerificationError,
};
use serde_json::{Map, Value, json};

use super::discovery::Provider;
use super::error::OidcError;

/// The difference between the clocks of the provider and the node that is tolerated, in seconds.
pub(super) const LEEWAY_SECONDS: i64 = 30;
/// Maximum size of a token. Tokens with hundreds of groups are smaller.
const TOKEN_BYTES_MAX: usize = 64 << 10;
/// The accepted algorithms. Those with a shared secret are not among them.
const ALGORITHMS: [Algorithm; 9] = [
    Algorithm::RsaSsaPkcs1V15Sha256,
    Algorithm::RsaSsaPkcs1V15Sha384,
    Algorithm::RsaSsaPkcs1V15Sha512,
    Algorithm::RsaSsaPssSha256,
    Algorithm::RsaSsaPssSha384,
    Algorithm::RsaSsaPssSha512,
    Algorithm::EcdsaP256Sha256,
    Algorithm::EcdsaP384Sha384,
    Algorithm::EdDsa,
];
/// The accepted values of the `typ` header. `at+jwt` marks an access token (RFC 9068).
const TYPES: [&str; 3] = ["jwt", "jose", "at+jwt"];
/// The audience that Keycloak gives an access token by default, whichever client it is for.
const KEYCLOAK_AUDIENCE: &str = "account";
/// The claims that the library gets to see. It would reject a token in which an unused claim has an unexpected type, such as
/// Casdoor's `address`.
const CHECKED_CLAIMS: [&str; 7] = ["iss", "sub", "aud", "azp", "exp", "iat", "nonce"];
/// The start of the issuer in Entra ID's version 1 tokens.
const ENTRA_V1_ISSUER: &str = "https://sts.windows.net/";

/// Why a token was not verified.
#[derive(Debug)]
pub(super) enum TokenError {
    /// None of the cached keys has signed it. The provider may have rotated its keys.
    UnknownKey,
    Invalid(OidcError),
}

/// A token that is well-formed and not yet verified.
#[derive(Clone)]
pub(super) struct Token {
    /// The header and the [`CHECKED_CLAIMS`].
    jwt: CoreIdToken,
    /// The header and the payload as they were signed.
    signed: String,
    signature: Vec<u8>,
    claims: Value,
}

impl Token {
    pub(super) fn parse(text: &str) -> Result<Self, OidcError> {
        Self::parse_with(text, &Value::Null)
    }

    /// Parses a signed userinfo response. It has no validity period, which the library's parser requires.
    pub(super) fn parse_user_info(text: &str) -> Result<Self, OidcError> {
        Self::parse_with(text, &json!({"iat": 0, "exp": 0}))
    }

    fn parse_with(text: &str, defaults: &Value) -> Result<Self, OidcError> {
        if text.len() > TOKEN_BYTES_MAX {
            return Err(OidcError::rejected(format!("the token is larger than {TOKEN_BYTES_MAX} bytes")));
        }
        let malformed =
            |error: &dyn std::fmt::Display| OidcError::rejected(format!("malformed token: {error}"));
        let parts: Vec<&str> = text.split('.').collect();
        let [header, payload, signature] = parts[..] else {
            return Err(malformed(&"it must have three parts, and must not be encrypted"));
        };
        let decode = |part: &str| URL_SAFE_NO_PAD.decode(part).map_err(|error| malformed(&error));
        let claims: Value = serde_json::from_slice(&decode(payload)?).map_err(|error| malformed(&error))?;
        let checked: Map<String, Value> = CHECKED_CLAIMS
            .into_iter()
            .filter_map(|name| Some((name.to_owned(), claims.get(name).or(defaults.get(name))?.clone())))
            .collect();
        let reduced = format!("{header}.{}.", URL_SAFE_NO_PAD.encode(Value::Object(checked).to_string()));
        let jwt: CoreIdToken = reduced.parse().map_err(|error: serde_json::Error| malformed(&error))?;
        Ok(Token { jwt, signed: format!("{header}.{payload}"), signature: decode(signature)?, claims })
    }

    fn check_issuer(&self, expected: &str) -> Result<(), String> {
        let found = self.claims["iss"].as_str().unwrap_or_default();
        if found == expected {
            return Ok(());
        }
        let fix = match found.starts_with(ENTRA_V1_ISSUER) {
            true => {
                "set `requestedAccessTokenVersion` to 2 in the app's manifest, and request a scope of that app"
            }
            false => "request the token from the address in `oidc.issuer`",
        };
        Err(format!("the token's issuer is `{found}`, not `{expected}`; {fix}"))
    }

    /// Verifies the algorithm, and the signature of the original payload.
    fn check_signature(&self, verifier: &CoreIdTokenVerifier<'_>) -> Result<(), SignatureVerificationError> {
        let algorithm = self.jwt.signing_alg()?;
        if !ALGORITHMS.contains(algorithm) {
            return Err(SignatureVerificationError::DisallowedAlg(format!(
                "algorithm `{}` is not accepted; select an RSA, P-256, P-384 or Ed25519 signing key at the provider",
                json!(algorithm).as_str().unwrap_or_default()
            )));
        }
        self.jwt.signing_key(verifier)?.verify_signature(algorithm, self.signed.as_bytes(), &self.signature)
    }

    /// Verifies that the provider has issued and signed the token.
    fn check_origin(
        &self,
        provider: &Provider,
        verifier: &CoreIdTokenVerifier<'_>,
    ) -> Result<(), TokenError> {
        let invalid = |reason: String| TokenError::Invalid(OidcError::rejected(reason));
        self.check_issuer(provider.metadata.issuer.as_str()).map_err(invalid)?;
        self.check_signature(verifier).map_err(|error| match error {
            SignatureVerificationError::NoMatchingKey | SignatureVerificationError::CryptoError(_) => {
                TokenError::UnknownKey
            }
            error => invalid(format!("invalid signature: {error}")),
        })
    }

    /// Verifies a userinfo response that came directly from the provider, and returns its claims. Its audience is whichever
    /// client requested the access token, so it is not checked.
    pub(super) fn verify_user_info(
        self,
        provider: &Provider,
        settings: &Settings,
    ) -> Result<Value, TokenError> {
        let (client, issuer) = (ClientId::new(settings.client_id.clone()), provider.metadata.issuer.clone());
        self.check_origin(
            provider,
            &CoreIdTokenVerifier::new_public_client(client, issuer, provider.keys.clone()),
        )?;
        Ok(self.claims)
    }

    /// Verifies the token at a time in seconds, and returns its claims. `nonce` is set for the ID token of a login, and is
    /// `None` for a bearer token.
    pub(super) fn verify(
        self,
        provider: &Provider,
        settings: &Settings,
        nonce: Option<&Nonce>,
        now: i64,
    ) -> Result<Value, TokenError> {
        let invalid = |reason: String| TokenError::Invalid(OidcError::rejected(reason));
        let earliest = UNIX_EPOCH + Duration::from_secs(u64::try_from(now - LEEWAY_SECONDS).unwrap_or(0));
        let types =
            TYPES.iter().filter_map(|name| JsonWebTokenType::new((*name).to_owned()).normalize().ok());
        let (client, issuer) = (ClientId::new(settings.client_id.clone()), provider.metadata.issuer.clone());
        let verifier = CoreIdTokenVerifier::new_public_client(client, issuer, provider.keys.clone())
            .set_allowed_jose_types(types)
            // The library accepts only one audience, so `is_for_us` checks it.
            .require_audience_match(false)
            .set_time_fn(move || earliest.into());
        self.check_origin(provider, &verifier)?;
        // The signature has just been verified. The library's copy of the token has none.
        let verifier = verifier.insecure_disable_signature_check();
        let check_nonce = |found: Option<&Nonce>| nonce.map_or(Ok(()), |nonce| nonce.verify(found));
        let verified = self.jwt.claims(&verifier, check_nonce).map_err(|error| match error {
            ClaimsVerificationError::Expired(_) => invalid("the token has expired".to_owned()),
            error => invalid(error.to_string()),
        })?;
        let audiences: Vec<&str> = verified.audiences().iter().map(|audience| audience.as_str()).collect();
        let party = verified.authorized_party().map(|party| party.as_str());
        if !is_for_us(settings, &audiences, party, nonce.is_some()) {
            let party = party.map(|party| format!(" of client `{party}`")).unwrap_or_default();
            return Err(invalid(format!(
                "the audience {audiences:?}{party} is not accepted; add `{}` to the audience at the provider (in Keycloak, \
                 with an audience mapper), or see `oidc.audiences`",
                settings.client_id
            )));
        }
        let has_begun =
            |start: &Value| start.as_f64().is_some_and(|start| start <= (now + LEEWAY_SECONDS) as f64);
        if !self.claims.get("nbf").is_none_or(has_begun) {
            return Err(invalid("the token is not valid yet".to_owned()));
        }
        // A logout token has the same issuer, audience and keys as an ID token.
        if self.claims["events"].is_object() {
            return Err(invalid("the token describes an event, not a login".to_owned()));
        }
        Ok(self.claims)
    }
}

/// Whether a token with these `aud` and `azp` claims was issued for Grapevine.
fn is_for_us(settings: &Settings, audiences: &[&str], party: Option<&str>, is_login: bool) -> bool {
    let client = settings.client_id.as_str();
    let is_accepted = |name: &str| name == client || settings.audiences.iter().any(|other| other == name);
    if is_login {
        let all_accepted = audiences.iter().all(|audience| is_accepted(audience));
        return audiences.contains(&client) && party.map_or(all_accepted, |party| party == client);
    }
    let names_no_service = audiences.iter().all(|audience| *audience == KEYCLOAK_AUDIENCE);
    audiences.iter().any(|audience| is_accepted(audience))
        || names_no_service && party.is_some_and(is_accepted)
}
