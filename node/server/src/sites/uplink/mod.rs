//! The site's side of the link: joining and leaving a hub, and staying connected to it. Each node has its own link.

mod backoff;
pub(crate) mod connection;
mod dialer;
pub mod error;
mod handler;
mod health;
pub mod json;
mod membership;
mod reporter;
mod task;
#[cfg(test)]
mod tests;
mod urls;

use std::sync::Arc;
use std::time::Duration;

use grapevine_base::config::sections::site::ALL;
use grapevine_base::runtime::env::Env;
use grapevine_base::telemetry::metrics::Metrics;
use grapevine_cluster::Cluster;
use grapevine_macros::compile_once;
use tokio::sync::watch;
use tokio::time::timeout;

use self::connection::Connection;
use self::dialer::Dialer;
use self::error::MembershipError;
use self::health::Health;
use self::json::UplinkReport;
use self::membership::Membership;
use super::access::HubAccess;
use super::forward::Forwarder;
use super::queries::HubQueries;
use super::settings::Settings;
use super::token::Token;
use crate::metadata::nodes::SiteAccess;
use crate::replication::Replication;

/// How long a join waits for the link after the hub has accepted the token.
const JOIN_TIMEOUT: Duration = Duration::from_secs(45);

/// A node's link to its hub, if it has one.
#[derive(Debug)]
pub(crate) struct Uplink {
    membership: Membership,
    dialer: Dialer,
    health: Health,
    queries: HubQueries,
    forwarder: Forwarder,
    /// The access and the ID of the invitation while the node has a token, also if it is offline.
    joined: watch::Sender<Option<(Arc<HubAccess>, u64)>>,
    connection: watch::Sender<Option<Connection>>,
}

impl Uplink {
    /// Loads the stored token. It must be called before the node starts to gossip.
    pub(crate) async fn open(
        env: &Env,
        settings: Settings,
        queries: HubQueries,
        metrics: &Arc<Metrics>,
        cluster: Option<Arc<Cluster>>,
        replication: Option<Arc<Replication>>,
    ) -> anyhow::Result<Arc<Self>> {
        let membership = Membership::open(env, settings, replication).await?;
        let (querier, limits) = (queries.querier.clone(), queries.limits.clone());
        Ok(Arc::new(Uplink {
            membership,
            forwarder: Forwarder::new(env.clone(), querier, limits, metrics.clone(), cluster.clone()),
            dialer: Dialer::new(env.clone(), cluster),
            health: Health::new(env.clock.clone(), metrics.clone()),
            queries,
            joined: watch::Sender::new(None),
            connection: watch::Sender::new(None),
        }))
    }

    /// Applies new settings. If they differ, the hub's running queries and tails end.
    pub(crate) fn reload(&self, settings: Settings) {
        self.membership.reload(settings);
    }

    /// Limits the hub to what the other nodes of the site allow too.
    pub(crate) fn set_others(&self, others: Vec<SiteAccess>) {
        self.membership.set_others(others);
    }

    /// Joins a hub. With `check`, the hub must first accept the token, and the link is awaited.
    pub(crate) async fn join(&self, token: &Token, check: bool) -> Result<UplinkReport, MembershipError> {
        let stored = store_token(&self.membership, &self.dialer, token, check).await?;
        let hub_id = Some(token.hub_id());
        wait_for(&self.joined, |joined| joined.as_ref().map(|(_, id)| *id) == hub_id).await;
        if check {
            wait_for(&self.connection, |open| open.as_ref().map(|open| open.hub_id) == hub_id).await;
        }
        Ok(self.report_change(stored))
    }

    /// Deletes the token and closes the link.
    pub(crate) async fn leave(&self) -> Result<UplinkReport, MembershipError> {
        self.membership.check_change(None)?;
        let stored = self.membership.store(None).await?;
        wait_for(&self.joined, Option::is_none).await;
        Ok(self.report_change(stored))
    }

    /// The report after a change that `stored` nodes have stored.
    fn report_change(&self, stored: usize) -> UplinkReport {
        let (mut report, nodes) =
            (self.report(), self.dialer.cluster.as_ref().map_or(1, |cluster| cluster.size()));
        if stored < nodes {
            report.warnings.push(format!(
                "only {stored} of the site's {nodes} nodes have stored the change; the others apply it once they are \
                 reachable, have disk space and run a release with sites"
            ));
        }
        report
    }

    pub(crate) fn report(&self) -> UplinkReport {
        let mut report = self.health.report();
        report.data_dir =
            std::path::absolute(&self.dialer.env.data_dir).unwrap_or_default().display().to_string();
        let Some((access, _)) = self.joined.borrow().clone() else { return report };
        for local in access.shared_tenants().unwrap_or_else(|| vec![ALL]) {
            report.tenants.extend(access.hub_tenant(local).map(|name| (local.to_owned(), name.to_string())));
        }
        report.warnings.extend(access.warning());
        let forwarding = self.forwarder.status().borrow().clone();
        (report.lag_seconds, report.forward_error) = (forwarding.lag_seconds, forwarding.error);
        let traffic = self.connection.borrow().as_ref().map(|open| open.link.traffic()).unwrap_or_default();
        (report.sent_bytes, report.received_bytes) = (traffic.sent_bytes, traffic.received_bytes);
        report
    }
}

/// Like `Uplink::join`, for a node that is not running. The caller holds the lock of its data directory.
#[compile_once]
pub async fn join_stopped(
    env: Env,
    settings: Settings,
    token: &Token,
    check: bool,
) -> Result<(), MembershipError> {
    let membership = Membership::open(&env, settings, None).await?;
    store_token(&membership, &Dialer::new(env, None), token, check).await.map(drop)
}

/// Like `Uplink::leave`, for a node that is not running. Returns whether it had a token.
#[compile_once]
pub async fn leave_stopped(env: Env, settings: Settings) -> Result<bool, MembershipError> {
    let membership = Membership::open(&env, settings, None).await?;
    membership.check_change(None)?;
    let had_token = membership.token() != Ok(None);
    membership.store(None).await?;
    Ok(had_token)
}

async fn store_token(
    membership: &Membership,
    dialer: &Dialer,
    token: &Token,
    check: bool,
) -> Result<usize, MembershipError> {
    membership.check_change(Some(token))?;
    if check {
        Box::pin(dialer.check(token, &membership.settings())).await.map_err(MembershipError::Connect)?;
    }
    membership.store(Some(token)).await
}

/// Waits for the background task to apply a change. After a timeout, the report shows how far it got.
async fn wait_for<T>(value: &watch::Sender<T>, condition: impl FnMut(&T) -> bool) {
    let mut value = value.subscribe();
    let _ = timeout(JOIN_TIMEOUT, value.wait_for(condition)).await;
}
