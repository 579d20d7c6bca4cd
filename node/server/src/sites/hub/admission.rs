//! Decides whether a site's node may connect, and serves its link.

use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::join_all;
use grapevine_base::runtime::exec::lock;
use grapevine_gossip::rpc::{Refusal, RefusalCode};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};

use super::Hub;
use super::connections::{LINKS_MAX, TOKEN_INVALID};
use super::presence::Route;
use crate::sites::identity::Identity;
use crate::sites::link::{Link, LinkHandler, RequestMemory, Service};
use crate::sites::protocol::{STATUS_BYTES_MAX, Status, StatusResponse};

/// How long a link may be silent before a new process replaces it. It delays a site that restarts after a power cut.
const PROBE_SILENCE: Duration = Duration::from_secs(4);
/// How long a link that only tests a token stays open.
const TRIAL_DURATION: Duration = Duration::from_secs(60);
/// The shortest time between two log messages about rejected connections.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Why a connection is rejected.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Rejection {
    #[error(
        "the site token is unknown or was replaced; run `grapevine site invite` on the hub for a new one"
    )]
    UnknownToken,
    #[error("site `{0}` was revoked; run `grapevine site invite` on the hub for a new token")]
    Revoked(String),
    #[error("another store is already connected as site `{0}`; invite each site under its own name")]
    Duplicate(String),
    #[error("site `{0}` already has {LINKS_MAX} links to this node")]
    TooManyLinks(String),
}

/// A site that has presented a valid token.
#[derive(Clone, Debug)]
pub(crate) struct Credentials {
    site: String,
    token_id: u64,
}

impl Hub {
    /// Checks a site's secret.
    pub(crate) async fn authenticate(&self, site: &str, secret: &str) -> Result<Credentials, Rejection> {
        let entry = self.fleet.registry.verify(site, secret).await.ok_or(Rejection::UnknownToken)?;
        let token_id = entry.token_id().ok_or_else(|| Rejection::Revoked(site.to_owned()))?;
        Ok(Credentials { site: site.to_owned(), token_id })
    }

    /// Accepts the link that `open` creates, and returns the other value of `open`.
    pub(crate) async fn connect<T>(
        self: &Arc<Self>,
        credentials: Credentials,
        identity: Identity,
        open: impl FnOnce(Arc<dyn LinkHandler>) -> (Link, T),
    ) -> Result<T, Rejection> {
        self.replace_stale_links(&credentials, &identity).await?;
        let Credentials { site, token_id } = credentials.clone();
        self.fleet.registry.get_valid(&site, token_id).ok_or(Rejection::UnknownToken)?;
        let (id, is_trial) = (rand::random::<u64>(), identity.is_trial);
        let memory = self.fleet.connections.request_memory(&site, token_id);
        let (link, opened) =
            open(Arc::new(SiteHandler { hub: Arc::downgrade(self), credentials, id, is_trial, memory }));
        if !self.fleet.connections.add(&site, token_id, id, identity, link.clone()) {
            return Err(Rejection::TooManyLinks(site));
        }
        // A revocation on another thread may have missed the link.
        if self.fleet.registry.get_valid(&site, token_id).is_none() {
            link.close(TOKEN_INVALID);
        }
        let connections = self.fleet.connections.clone();
        tokio::spawn(async move {
            if is_trial {
                let _ = timeout(TRIAL_DURATION, link.closed()).await;
                link.close("the test of the token has ended");
            } else {
                tracing::info!(site, "a site connected");
                let reason = link.closed().await;
                tracing::info!(site, reason, "a link to a site closed");
            }
            connections.remove(&site, id);
        });
        Ok(opened)
    }

    /// Closes the earlier links of a process, and those of the process that ran before it. If that one still responds, two
    /// stores have the same token, and the one that is connected stays.
    async fn replace_stale_links(
        &self,
        credentials: &Credentials,
        identity: &Identity,
    ) -> Result<(), Rejection> {
        let Credentials { site, token_id } = credentials;
        let (conflicting, mut stale): (Vec<Route>, Vec<Route>) = self
            .fleet
            .routes(site)
            .into_iter()
            .partition(|route| route.link.identity.conflicts_with(identity));
        let probe = self.fleet.first_alive(&conflicting, PROBE_SILENCE);
        // A link that neither responds nor is silent is busy with a transfer.
        if timeout(2 * PROBE_SILENCE, probe).await != Ok(None) {
            if !identity.is_trial {
                self.fleet.connections.record_duplicate(site, *token_id, identity.process);
            }
            return Err(Rejection::Duplicate(site.clone()));
        }
        if !identity.is_trial {
            stale.retain(|route| route.link.identity.process == identity.process);
            stale.extend(conflicting);
            join_all(stale.iter().map(|route| self.fleet.close(route))).await;
        }
        Ok(())
    }

    /// Counts a rejected connection, and logs it unless another was just logged. Returns the reason for the audit trail.
    pub(crate) fn record_rejection(&self, site: &str, rejection: &Rejection) -> String {
        // An unknown name is not repeated, because it may be a secret in the wrong place.
        let reason = match rejection {
            Rejection::UnknownToken if self.fleet.registry.get(site).is_some() => {
                format!("wrong token for site `{site}`")
            }
            Rejection::UnknownToken => "unknown site".to_owned(),
            rejection => rejection.to_string(),
        };
        self.metrics.site_rejections.inc();
        let mut logged = lock(&self.rejection_logged);
        if logged.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
            *logged = Some(Instant::now());
            tracing::warn!(
                reason,
                "rejected a site's connection; further rejections are not logged for a minute"
            );
        }
        reason
    }
}

/// Serves the calls of a site's node. None of them reads logs.
struct SiteHandler {
    hub: Weak<Hub>,
    credentials: Credentials,
    id: u64,
    is_trial: bool,
    memory: RequestMemory,
}

#[async_trait]
impl LinkHandler for SiteHandler {
    fn request_memory(&self) -> RequestMemory {
        self.memory.clone()
    }

    async fn serve(&self, service: Service, body: Bytes, reply: mpsc::Sender<Bytes>) -> Result<(), Refusal> {
        let unavailable = |text: &str| Refusal::new(RefusalCode::Unavailable, text);
        let Credentials { site, token_id } = &self.credentials;
        let hub = self.hub.upgrade().ok_or_else(|| unavailable("the hub's node is stopping"))?;
        let entry =
            hub.fleet.registry.get_valid(site, *token_id).ok_or_else(|| unavailable(TOKEN_INVALID))?;
        let response: Bytes = match service {
            Service::Status => {
                hub.fleet.connections.record_status(site, self.id, &parse_status(&body)?);
                let urls = hub.urls_for_site(Vec::new(), entry.uses_loopback).await;
                serde_json::to_vec(&StatusResponse { urls }).expect("strings can be serialized").into()
            }
            Service::Forward if !self.is_trial => {
                Box::pin(hub.receiver.serve(site, &|tenant: &str| entry.covers(tenant), body)).await?
            }
            _ => {
                return Err(Refusal::new(
                    RefusalCode::UnknownMethod,
                    "the hub does not offer this service to sites",
                ));
            }
        };
        reply.send(response).await.map_err(|_| unavailable("the call was cancelled"))
    }
}

fn parse_status(body: &[u8]) -> Result<Status, Refusal> {
    let invalid = |why: String| Refusal::new(RefusalCode::Invalid, format!("invalid status: {why}"));
    if body.len() > STATUS_BYTES_MAX {
        return Err(invalid(format!("it is larger than {STATUS_BYTES_MAX} bytes")));
    }
    serde_json::from_slice(body).map_err(|error| invalid(error.to_string()))
}
