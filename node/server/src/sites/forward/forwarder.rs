//! The site's side of forwarding: the loop that runs a session while this node has rules and is elected.

use std::sync::Arc;
use std::time::Duration;

use grapevine_base::config::limits::TenantLimits;
use grapevine_base::runtime::env::Env;
use grapevine_base::telemetry::metrics::Metrics;
use grapevine_cluster::Cluster;
use grapevine_querier::Querier;
use tokio::sync::watch;
use tokio::time::sleep;

use super::election::Election;
use super::session::{Joined, Parts, Session};
use super::status::{ForwardStatus, Reporter};
use crate::sites::link::Link;
use crate::sites::uplink::connection::Connection;

/// The pause between rounds. A line is sent in the second round that sees it. A longer pause gives larger batches, which
/// compress better.
const ROUND_INTERVAL: Duration = Duration::from_secs(4);

/// Forwards a site's lines to its hub.
#[derive(Debug)]
pub(crate) struct Forwarder {
    parts: Parts,
    election: Election,
}

impl Forwarder {
    /// Creates the node's only forwarder.
    pub(crate) fn new(
        env: Env,
        querier: Arc<Querier>,
        limits: Arc<TenantLimits>,
        metrics: Arc<Metrics>,
        cluster: Option<Arc<Cluster>>,
    ) -> Self {
        let reporter = Arc::new(Reporter::new(env.clock.clone(), metrics));
        Forwarder { parts: Parts { env, querier, limits, reporter }, election: Election::new(cluster) }
    }

    pub(crate) fn status(&self) -> watch::Receiver<ForwardStatus> {
        self.parts.reporter.status.subscribe()
    }

    /// Runs until it is dropped. `joined` is set whenever the site has an invitation, even while it is offline.
    pub(crate) async fn run(
        &self,
        mut joined: watch::Receiver<Option<Joined>>,
        mut connection: watch::Receiver<Option<Connection>>,
    ) {
        loop {
            let current = joined.borrow_and_update().clone();
            match current
                .filter(|(access, _)| access.forwarded_tenants().is_none_or(|tenants| !tenants.is_empty()))
            {
                Some(current) => tokio::select! {
                    biased;
                    () = changed(&mut joined) => self.parts.reporter.reset(),
                    () = Box::pin(self.forward_while_elected(&current, &mut connection)) => {}
                },
                None => changed(&mut joined).await,
            }
        }
    }

    /// While the whole site is offline, each node keeps its role, so the node that forwarded last tracks the backlog.
    async fn forward_while_elected(
        &self,
        joined: &Joined,
        connection: &mut watch::Receiver<Option<Connection>>,
    ) {
        while self.election.is_too_early() {
            pause(connection).await;
        }
        let mut is_takeover = false;
        loop {
            // The session gets a link only after this node has won the election with it.
            let (granted, link) = watch::channel(None);
            let until_lost = async {
                while let Some(link) = self.stand(joined, connection).await {
                    granted.send_if_modified(|granted| std::mem::replace(granted, link) != *granted);
                    self.parts.reporter.publish();
                    pause(connection).await;
                }
            };
            tokio::select! {
                biased;
                () = until_lost => self.parts.reporter.reset(),
                () = self.forward(joined, link, is_takeover) => {}
            }
            is_takeover = true;
            while self.stand(joined, connection).await.flatten().is_none() {
                pause(connection).await;
            }
        }
    }

    /// Takes part in the election. Returns `None` if another node has won, and otherwise this node's link, if it has one.
    async fn stand(
        &self,
        (_, hub_id): &Joined,
        connection: &mut watch::Receiver<Option<Connection>>,
    ) -> Option<Option<Link>> {
        let current = connection.borrow_and_update().clone();
        let link = current.filter(|current| current.hub_id == *hub_id).map(|current| current.link);
        (!self.election.is_lost(link.is_some()).await).then_some(link)
    }

    async fn forward(&self, joined: &Joined, mut link: watch::Receiver<Option<Link>>, is_takeover: bool) {
        let mut session = Session::open(self.parts.clone(), joined.clone(), link.clone(), is_takeover).await;
        loop {
            pause(&mut link).await;
            Box::pin(session.round()).await;
        }
    }
}

/// Waits until the next round is due, or until a value changes.
async fn pause<T>(watched: &mut watch::Receiver<T>) {
    tokio::select! {
        biased;
        () = changed(watched) => {}
        () = sleep(ROUND_INTERVAL) => {}
    }
}

/// Waits until a value changes, which is never once its sender is gone.
async fn changed<T>(watched: &mut watch::Receiver<T>) {
    if watched.changed().await.is_err() {
        std::future::pending::<()>().await;
    }
}
