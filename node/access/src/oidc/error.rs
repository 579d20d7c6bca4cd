//! The errors of OpenID Connect.

use std::fmt::Display;

/// Maximum number of characters in a reason, which may quote the provider or a token's claims.
const REASON_CHARS_MAX: usize = 600;

/// Why a login or a token was not accepted. The reason never contains a secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OidcError {
    /// The token or the authorization code is invalid.
    #[error("{0}")]
    Rejected(String),
    /// The provider is needed and did not respond as expected.
    #[error("{0}")]
    Unavailable(String),
}

impl OidcError {
    pub fn rejected(reason: impl Display) -> Self {
        OidcError::Rejected(one_line(reason))
    }

    pub(super) fn unavailable(reason: impl Display) -> Self {
        OidcError::Unavailable(one_line(reason))
    }
}

fn one_line(reason: impl Display) -> String {
    format!("{reason:#}").chars().filter(|c| !c.is_control()).take(REASON_CHARS_MAX).collect()
}
