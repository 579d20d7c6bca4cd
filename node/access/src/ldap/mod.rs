//! Verifies passwords against an LDAP directory, with failover between its servers.

mod cache;
mod connection;
mod lookup;
mod relay;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use grapevine_base::config::sections::ldap::{Endpoint, Ldap};
use grapevine_base::runtime::exec::lock;
use grapevine_base::telemetry::metrics::Metrics;
use grapevine_base::telemetry::problems::Problem;
use grapevine_base::tls::trust;
use ldap3::Ldap as Client;
use rustls::ClientConfig;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

use self::cache::Cache;
pub(super) use self::lookup::Account;
use self::lookup::Verdict;
use super::dn::{Dn, GroupName};
use super::principal::is_valid_name;

/// Maximum number of connections to the directory. More would let a flood of logins overload it.
const CONNECTIONS_MAX: usize = 8;
/// How long a server that failed is tried only after the others. A shorter time delays more logins while it is down.
const AVOID_FOR: Duration = Duration::from_secs(60);
/// The kind of problem of a server on which the last login failed.
const SERVER_FAILED: &str = "ldap_server_failed";

/// Why a login did not succeed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Failure {
    /// The credentials are wrong, for this reason.
    Rejected(&'static str),
    /// No server gave a result.
    Unavailable,
    /// Too many logins are in progress.
    Busy,
}

type Outcome = Result<Arc<Account>, Failure>;

/// A directory and the results of recent logins.
#[derive(Debug)]
pub(super) struct Directory {
    servers: Arc<Servers>,
    cache: Arc<Cache>,
    group_base: Option<Dn>,
}

impl Directory {
    /// Reads the CA file. It does not connect, so a node starts while the directory is down.
    pub(super) fn open(settings: &Ldap, metrics: Arc<Metrics>) -> anyhow::Result<Self> {
        // The password may be a systemd credential, which other commands do not see when they load the configuration.
        ensure!(
            settings.bind_dn.is_empty() == settings.bind_password.reveal().is_empty(),
            "`ldap.bind_dn` and `ldap.bind_password` must be set together"
        );
        for (key, dn) in [("user_base", &settings.user_base), ("group_base", &settings.group_base)] {
            ensure!(
                dn.is_empty() || Dn::parse(dn).is_some(),
                "invalid `ldap.{key}` `{dn}`; use a DN such as `ou=people,dc=corp,dc=example`"
            );
        }
        let tls = trust::file_or_system(&settings.ca_cert).context("invalid `ldap.ca_cert`")?;
        let endpoints = settings.endpoints().map_err(anyhow::Error::msg)?;
        let servers = Servers {
            settings: settings.clone(),
            tls: Arc::new(tls),
            failed_at: Mutex::new(vec![None; endpoints.len()]),
            endpoints,
            connections: Semaphore::new(CONNECTIONS_MAX),
            metrics,
        };
        Ok(Directory {
            servers: Arc::new(servers),
            cache: Arc::new(Cache::new(settings.cache_duration.0)?),
            group_base: Dn::parse(&settings.group_base),
        })
    }

    /// Returns the account that these credentials belong to.
    pub(super) async fn login(&self, name: &str, password: &str) -> Outcome {
        // A bind with an empty password is anonymous and succeeds. Some servers trim a password, or end it at a NUL.
        if password.trim().is_empty() || password.contains('\0') {
            return Err(Failure::Rejected("empty or invalid password"));
        }
        if !is_valid_name(name) {
            return Err(Failure::Rejected("invalid user name"));
        }
        let verify = || {
            let (servers, name, password) = (self.servers.clone(), name.to_owned(), password.to_owned());
            async move { servers.login(&name, &password).await }
        };
        self.cache.get_or_verify(name, password, verify).await
    }

    /// The names by which the users file can refer to an account's groups.
    pub(super) fn group_names(&self, account: &Account) -> Vec<GroupName> {
        account.groups.iter().flat_map(|dn| GroupName::of_group(dn, self.group_base.as_ref())).collect()
    }
}

/// The servers of a directory.
#[derive(Debug)]
struct Servers {
    settings: Ldap,
    tls: Arc<ClientConfig>,
    endpoints: Vec<Endpoint>,
    /// When each server failed, if its last login did.
    failed_at: Mutex<Vec<Option<Instant>>>,
    connections: Semaphore,
    metrics: Arc<Metrics>,
}

impl Servers {
    /// Tries the servers until one accepts or rejects the credentials.
    async fn login(&self, name: &str, password: &str) -> Outcome {
        let limit = self.settings.timeout;
        // The logins ahead of this one may have to wait for every server.
        let longest = limit.0.saturating_mul(u32::try_from(self.endpoints.len()).unwrap_or(u32::MAX));
        let Ok(Ok(_permit)) = timeout(longest, self.connections.acquire()).await else {
            return Err(Failure::Unavailable);
        };
        for index in self.order() {
            let attempt = Box::pin(self.login_at(&self.endpoints[index], name, password));
            let result =
                timeout(limit.0, attempt).await.unwrap_or_else(|_| Err(anyhow!("timed out after {limit}")));
            self.record(index, result.as_ref().err());
            match result {
                Ok(Verdict::Accepted(account)) => return Ok(Arc::new(account)),
                Ok(Verdict::Rejected(reason)) => return Err(Failure::Rejected(reason)),
                Err(_) => {}
            }
        }
        Err(Failure::Unavailable)
    }

    async fn login_at(&self, endpoint: &Endpoint, name: &str, password: &str) -> anyhow::Result<Verdict> {
        let connection = connection::open(endpoint, self.tls.clone()).await?;
        let settings = &self.settings;
        let login =
            |mut client: Client| async move { lookup::verify(&mut client, settings, name, password).await };
        connection.run(login).await
    }

    /// The indexes of the servers in the configured order, but with those that failed recently at the end.
    fn order(&self) -> Vec<usize> {
        let failed_at = lock(&self.failed_at);
        let mut order: Vec<usize> = (0..failed_at.len()).collect();
        order.sort_by_key(|index| failed_at[*index].filter(|time| time.elapsed() < AVOID_FOR));
        order
    }

    /// Records the result of a login on a server, and logs a change of its state.
    fn record(&self, index: usize, error: Option<&anyhow::Error>) {
        lock(&self.failed_at)[index] = error.map(|_| Instant::now());
        let (server, problems) = (self.endpoints[index].url.as_str(), &self.metrics.problems);
        let Some(error) = error else {
            if problems.clear(SERVER_FAILED, server) {
                tracing::info!(server, "an LDAP server works again");
            }
            return;
        };
        let error = format!("{error:#}");
        let description = format!("the last login on the LDAP server `{server}` failed: {error}");
        if problems.report(
            SERVER_FAILED,
            server,
            Problem { description, fix: "grapevine help ldap".to_owned() },
        ) {
            tracing::warn!(
                server,
                error,
                "failed to use an LDAP server; preferring the other servers, if any"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use anyhow::anyhow;
    use grapevine_base::config::sections::ldap::Ldap;
    use grapevine_base::telemetry::metrics::Metrics;

    use super::{AVOID_FOR, Directory, SERVER_FAILED};

    #[tokio::test(start_paused = true)]
    async fn a_failed_server_is_reported_and_tried_last_for_a_while() {
        let urls = ["ldaps://a.test", "ldaps://b.test", "ldaps://c.test"].map(str::to_owned).to_vec();
        let metrics = Metrics::new();
        let servers = Directory::open(&Ldap { urls, ..Ldap::default() }, metrics.clone()).unwrap().servers;
        servers.record(0, Some(&anyhow!("refused")));
        assert_eq!(servers.order(), [1, 2, 0]);
        assert!(
            metrics.problems.find(SERVER_FAILED, "ldaps://a.test").unwrap().description.ends_with("refused")
        );
        tokio::time::advance(AVOID_FOR).await;
        assert_eq!(servers.order(), [0, 1, 2]);
        servers.record(0, None);
        assert_eq!(metrics.problems.find(SERVER_FAILED, "ldaps://a.test"), None);
    }
}
