//! Authenticates a request with the first login method that applies to it.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use axum::http::{HeaderMap, header};
use grapevine_base::runtime::exec::Exec;
use grapevine_logql::ast::Matcher;

use super::ldap::{Directory, Failure};
use super::principal::{Grant, Principal, is_valid_name};
use super::proxy::{Proxies, ProxyUser};
use super::users::Users;
use super::{Access, POISON, Refusal, basic_credentials};

/// The parts of a request that can authenticate it.
#[derive(Clone, Copy, Debug)]
pub struct Attempt<'a> {
    pub headers: &'a HeaderMap,
    /// The address of the other end of the connection.
    pub peer: Option<IpAddr>,
}

/// Why a request is not authenticated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Denial {
    /// The request has no credentials.
    Missing,
    /// The credentials are wrong.
    Invalid {
        /// The name that the client sent, if any.
        user: Option<String>,
        /// The reason, for the audit trail. It never contains a secret, and is not sent to the client.
        reason: String,
    },
    /// The client has failed too often.
    Throttled {
        /// The name that the client sent, if any.
        user: Option<String>,
        retry_after: std::time::Duration,
    },
    /// Too many passwords are being verified.
    Busy,
    /// The credentials cannot be checked, because another service has failed. The text is sent to the client.
    Unavailable(String),
    /// The credentials are right, but the users file lists none of the user's groups.
    NoGrants { user: String, groups: Vec<String> },
}

impl Access {
    /// The address of the client that sent a request.
    pub fn client_address(&self, attempt: Attempt<'_>) -> Option<IpAddr> {
        let peer = attempt.peer?;
        Some(self.proxies.as_ref().map_or(peer, |proxies| proxies.client_address(attempt.headers, peer)))
    }

    /// Whether the credentials with which a user has logged in no longer give the same rights. A failure of the directory or of
    /// the provider withdraws nothing. It is not throttled, so that failed logins of others cannot hide a change.
    pub async fn is_withdrawn(&self, exec: &Exec, attempt: Attempt<'_>, user: &Principal) -> bool {
        let outcome = match Box::pin(self.token_as_password(exec, attempt)).await {
            Some(outcome) => outcome,
            None => self.authenticate(exec, attempt).await,
        };

        match outcome {
            Ok(now) => *now != *user,
            Err(Denial::Missing | Denial::Invalid { .. } | Denial::NoGrants { .. }) => true,
            Err(Denial::Busy | Denial::Throttled { .. } | Denial::Unavailable(_)) => false,
        }
    }

    /// Returns the user that a request's credentials belong to.
    pub(crate) async fn authenticate(
        &self,
        exec: &Exec,
        attempt: Attempt<'_>,
    ) -> Result<Arc<Principal>, Denial> {
        let proxies = self.proxies.as_ref().filter(|proxies| proxies.has_user_header(attempt.headers));
        // The proxy's header comes first, because the proxy may forward credentials that only it can check.
        if let Some(proxies) = proxies
            && attempt.peer.is_some_and(|peer| proxies.trusts(peer))
        {
            return self.proxy_user(proxies, attempt.headers);
        }
        if let Some(result) = self.oidc_user(attempt.headers).await {
            return result;
        }
        let missing = || match proxies {
            Some(_) => Denial::Invalid {
                user: None,
                reason: "the user header is not from a trusted proxy".to_owned(),
            },
            None => Denial::Missing,
        };
        let authorization = attempt.headers.get(header::AUTHORIZATION).ok_or_else(missing)?;
        let authorization = authorization.to_str().unwrap_or_default();
        if let Some(directory) = &self.directory
            && let Some((name, password)) = basic_credentials(authorization)
            && !self.current_users().reserves(&name)
            && !self.is_token(&password)
        {
            return self.directory_user(directory, &name, &password).await;
        }
        self.local_user(exec, authorization).await
    }

    /// The labels by which the users file limits access.
    pub fn selected_labels(&self) -> BTreeSet<String> {
        self.current_users().selected_labels.clone()
    }

    /// The selectors of the users file, each with the name of its table.
    pub fn selectors(&self) -> Vec<(String, Vec<Matcher>)> {
        self.current_users().selectors()
    }

    pub(super) fn current_users(&self) -> Arc<Users> {
        self.users.read().expect(POISON).clone()
    }

    /// Returns the user that a trusted proxy names.
    fn proxy_user(&self, proxies: &Proxies, headers: &HeaderMap) -> Result<Arc<Principal>, Denial> {
        let ProxyUser { name, groups } =
            proxies.user(headers).map_err(|reason| Denial::Invalid { user: None, reason })?;
        let users = self.current_users();
        let grants =
            users.grant_of_user(&name).map_or_else(|| users.grants_of_groups(&groups), |own| vec![own]);
        external_user(name, "proxy", grants, &groups)
    }

    /// Checks a password against the directory.
    async fn directory_user(
        &self,
        directory: &Directory,
        name: &str,
        password: &str,
    ) -> Result<Arc<Principal>, Denial> {
        let invalid = |reason: &str| Denial::Invalid {
            user: is_valid_name(name).then(|| name.to_owned()),
            reason: reason.to_owned(),
        };
        let account = directory.login(name, password).await.map_err(|failure| match failure {
            Failure::Rejected(reason) => invalid(reason),
            Failure::Busy => Denial::Busy,
            Failure::Unavailable => Denial::Unavailable(
                "the LDAP directory is unavailable; `grapevine doctor` and the node's log show the reason"
                    .to_owned(),
            ),
        })?;
        let users = self.current_users();
        // The filter may have matched another attribute, such as an email address.
        if users.reserves(&account.name) {
            return Err(invalid("the LDAP user has the name of a local user"));
        }
        let grants = users.grants_of_directory_groups(directory.group_names(&account));
        external_user(account.name.clone(), "ldap", grants, &account.groups)
    }

    /// Checks a password or a token against the users file.
    async fn local_user(&self, exec: &Exec, authorization: &str) -> Result<Arc<Principal>, Denial> {
        let name = basic_credentials(authorization).map(|(name, _)| name);
        let method = if name.is_some() { "password" } else { "token" };
        let invalid =
            || Denial::Invalid { user: name.clone(), reason: format!("unknown user or wrong {method}") };
        let user = self.who(exec, Some(authorization)).await.map_err(|refusal| match refusal {
            Refusal::Unknown => invalid(),
            Refusal::Busy => Denial::Busy,
        })?;
        let grant = self.users.read().expect(POISON).grant_of_user(&user).ok_or_else(invalid)?;
        Ok(Arc::new(Principal { name: user, method, grants: vec![grant] }))
    }
}

/// A user whom another service has authenticated, unless the users file grants the user nothing.
fn external_user(
    name: String,
    method: &'static str,
    grants: Vec<Arc<Grant>>,
    groups: &[String],
) -> Result<Arc<Principal>, Denial> {
    match grants.is_empty() {
        true => Err(Denial::NoGrants { user: name, groups: groups.to_vec() }),
        false => Ok(Arc::new(Principal { name, method, grants })),
    }
}
