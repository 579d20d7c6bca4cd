//! Authenticates requests with OpenID Connect, and looks up what the user's groups are granted.

use std::sync::Arc;

use axum::http::{HeaderMap, header};

use super::hash::of_token;
use super::login::Denial;
use super::oidc::Oidc;
use super::oidc::error::OidcError;
use super::principal::{Grant, Principal};
use super::sessions::{IDENTITY_BYTES_MAX, Identity};
use super::{Access, POISON, bearer_token};

/// The header in which Grafana forwards the ID token, beside the access token in `Authorization`.
const ID_TOKEN: &str = "x-id-token";

impl From<OidcError> for Denial {
    fn from(error: OidcError) -> Self {
        match error {
            OidcError::Rejected(reason) => Denial::Invalid { user: None, reason },
            OidcError::Unavailable(reason) => {
                Denial::Unavailable(format!("the OpenID Connect provider is unavailable: {reason}"))
            }
        }
    }
}

impl Access {
    /// Enables OpenID Connect, unless `oidc` is `None`.
    pub fn with_oidc(self, oidc: Option<Oidc>) -> Self {
        Access { oidc: oidc.map(Box::new), ..self }
    }

    pub fn oidc(&self) -> Option<&Oidc> {
        self.oidc.as_deref()
    }

    /// Authenticates a request by its session cookie or a token of the provider. Returns `None` if it has neither.
    pub(super) async fn oidc_user(&self, headers: &HeaderMap) -> Option<Result<Arc<Principal>, Denial>> {
        let oidc = self.oidc()?;
        let Some(authorization) = headers.get(header::AUTHORIZATION) else {
            // An expired session is no failed login, so it is treated like a missing cookie.
            return Some(self.principal_of(&oidc.session(headers)?.1.identity));
        };
        let access_token = bearer_token(authorization.to_str().ok()?)?;
        if self.users.read().expect(POISON).with_token(&of_token(access_token)).is_some() {
            return None;
        }
        // The access tokens of some providers are opaque, or are issued for the provider's own API.
        let id_token = headers.get(ID_TOKEN).and_then(|value| value.to_str().ok());
        let tokens: Vec<&str> =
            [access_token].into_iter().chain(id_token).filter(|token| is_jwt(token)).collect();
        let mut denial: Option<Denial> = None;
        for token in tokens {
            let identity = Box::pin(oidc.bearer(token, access_token)).await.map_err(Denial::from);
            match identity.and_then(|identity| self.principal_of(&identity)) {
                Ok(principal) => return Some(Ok(principal)),
                Err(other) if matches!(denial, None | Some(Denial::Invalid { .. })) => denial = Some(other),
                Err(_) => {}
            }
        }
        denial.map(Err)
    }

    /// The user with the grants that the users file now gives their groups. A local user with the same name is unrelated.
    pub fn principal_of(&self, identity: &Identity) -> Result<Arc<Principal>, Denial> {
        let grants = self.grants_of_claimed(&identity.groups);
        if grants.is_empty() {
            return Err(Denial::NoGrants { user: identity.name.clone(), groups: identity.groups.clone() });
        }
        Ok(Arc::new(Principal { name: identity.name.clone(), method: "oidc", grants }))
    }

    /// Makes an identity small enough for a session. If it is too large, it keeps only the groups of the users file.
    pub fn fit_into_session(&self, mut identity: Identity) -> Result<Identity, Denial> {
        if identity.bytes() > IDENTITY_BYTES_MAX {
            let of_everyone = self.grants_of_claimed(&[]).len();
            identity
                .groups
                .retain(|group| self.grants_of_claimed(std::slice::from_ref(group)).len() > of_everyone);
        }
        if identity.bytes() > IDENTITY_BYTES_MAX {
            let reason =
                format!("the names of the user's groups in the users file exceed {IDENTITY_BYTES_MAX} bytes");
            return Err(Denial::Invalid { user: Some(identity.name), reason });
        }
        Ok(identity)
    }

    /// Keycloak names a group by its path, such as `/support`. The users file may leave out the first slash.
    fn grants_of_claimed(&self, groups: &[String]) -> Vec<Arc<Grant>> {
        let without_slash = groups.iter().filter_map(|group| group.strip_prefix('/')).map(str::to_owned);
        let names: Vec<String> = groups.iter().cloned().chain(without_slash).collect();
        self.users.read().expect(POISON).grants_of_groups(&names)
    }
}

pub(super) fn is_jwt(token: &str) -> bool {
    token.split('.').count() == 3
}
