//! Accepts a token in place of a password, for clients that support only Basic authentication. The user name is ignored.

use std::sync::Arc;

use axum::http::{HeaderMap, HeaderValue, header};
use grapevine_base::runtime::exec::Exec;

use super::hash::{has_token_form, of_token};
use super::login::{Attempt, Denial};
use super::oidc_users::is_jwt;
use super::principal::Principal;
use super::{Access, Caching, Refusal, decode_basic};

/// How the header of a JSON Web Token begins in Base64.
const JWT_START: &str = "eyJ";

impl Access {
    /// Whether a password is a token. It may be one that has expired or was replaced.
    pub(super) fn is_token(&self, password: &str) -> bool {
        has_token_form(password)
            || self.oidc().is_some() && password.starts_with(JWT_START) && is_jwt(password)
            || self.current_users().with_token(&of_token(password)).is_some()
    }

    /// Authenticates a request as if its password were a bearer token. Returns `None` if it is no valid token.
    pub(super) async fn token_as_password(
        &self,
        exec: &Exec,
        attempt: Attempt<'_>,
    ) -> Option<Result<Arc<Principal>, Denial>> {
        let authorization: &str = attempt.headers.get(header::AUTHORIZATION)?.to_str().ok()?;
        let (name, token) = decode_basic(authorization).filter(|(_, password)| self.is_token(password))?;

        let mut headers: HeaderMap = attempt.headers.clone();
        headers.insert(header::AUTHORIZATION, HeaderValue::try_from(format!("Bearer {token}")).ok()?);

        let owner: Arc<Principal> =
            match self.authenticate(exec, Attempt { headers: &headers, ..attempt }).await {
                Ok(owner) => owner,
                Err(Denial::Invalid { .. }) => return None,
                Err(denial) => return Some(Err(denial)),
            };

        // A user whose password equals somebody else's token still logs in with it.
        let users = self.current_users();
        let is_own: bool = owner.method == "token" && owner.name == name;
        if is_own || owner.method == "proxy" || users.password_of(&name).is_none() {
            return Some(Ok(owner));
        }

        match self.with_password(exec, &users, &name, &token, Caching::AllResults).await {
            Ok(()) => Some(self.authenticate(exec, attempt).await),
            Err(Refusal::Unknown) => Some(Ok(owner)),
            Err(Refusal::Busy) => Some(Err(Denial::Busy)),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU32;

    use axum::http::{HeaderMap, header};
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;
    use grapevine_base::runtime::exec::Exec;
    use tempfile::TempDir;

    use crate::hash::{PasswordHash, new_token, of_token, token_text};
    use crate::login::{Attempt, Denial};
    use crate::{Access, VERIFYING_MAX};

    /// `sender` has the token `t`, `ada` the password `hush`, and `bob` the password `t`.
    fn access() -> (Access, TempDir) {
        let dir: TempDir = tempfile::tempdir().unwrap();
        let hash = |password: &str| PasswordHash::with_rounds(password, NonZeroU32::MIN).unwrap();
        let user = |name: &str, key: &str, hash: String| {
            format!("[users.{name}]\n{key} = '{hash}'\ntenants = ['{name}']\npermissions = ['push']\n")
        };
        let users: [String; 3] = [
            user("sender", "token", token_text(&of_token("t"))),
            user("ada", "password", hash("hush").to_text()),
            user("bob", "password", hash("t").to_text()),
        ];
        std::fs::write(dir.path().join("users.toml"), users.concat()).unwrap();

        (Access { dummy_hash: hash(""), ..Access::open(&dir.path().join("users.toml")).unwrap() }, dir)
    }

    /// The name, the login method and the tenant.
    async fn login(access: &Access, credentials: &str) -> Result<String, Denial> {
        let value: String = format!("Basic {}", STANDARD.encode(credentials));
        let headers = HeaderMap::from_iter([(header::AUTHORIZATION, value.parse().unwrap())]);
        let attempt = Attempt { headers: &headers, peer: Some([192, 0, 2, 1].into()) };

        let user = access.authenticate_throttled(&Exec::inline(), attempt).await?;
        Ok(format!("{} {} {}", user.name, user.method, user.only_tenant().unwrap()))
    }

    #[tokio::test(start_paused = true)]
    async fn a_token_works_with_any_name_without_hashing_and_from_a_throttled_address() {
        let (access, _dir) = access();
        login(&access, "ada:t").await.unwrap();

        for guess in 0..100 {
            login(&access, &format!("user{guess}:wrong")).await.unwrap_err();
        }
        assert!(matches!(login(&access, "other:wrong").await, Err(Denial::Throttled { .. })));

        let _others = Vec::from_iter((0..VERIFYING_MAX).map(|n| access.verifying.join((Vec::new(), n))));
        for credentials in ["sender:t", "other:t", ":t", "ada:t"] {
            assert_eq!(
                login(&access, credentials).await.as_deref(),
                Ok("sender token sender"),
                "{credentials}"
            );
        }
    }

    #[tokio::test]
    async fn passwords_keep_their_meaning_and_a_replaced_token_stops_working() {
        let (access, _dir) = access();
        assert_eq!(login(&access, "ada:hush").await.as_deref(), Ok("ada password ada"));
        assert_eq!(login(&access, "bob:t").await.as_deref(), Ok("bob password bob"));
        login(&access, "ada:t").await.unwrap();

        let text: String = std::fs::read_to_string(access.path()).unwrap();
        let [old, new] = ["t", "u"].map(|token| token_text(&of_token(token)));
        std::fs::write(access.path(), text.replace(&old, &new)).unwrap();
        access.reload().unwrap();

        for credentials in ["ada:t", "sender:t", "sender:", "u:"] {
            assert!(
                matches!(login(&access, credentials).await, Err(Denial::Invalid { .. })),
                "{credentials}"
            );
        }
    }

    #[test]
    fn unknown_tokens_are_told_from_passwords() {
        let (access, _dir) = access();

        assert!(access.is_token(&new_token().unwrap()) && access.is_token("t"));
        assert!(!access.is_token("gv_password") && !access.is_token("eyJ.a.b"));
    }
}
