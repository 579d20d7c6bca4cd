//! Serves the calls of the hub. The hub can only read.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use grapevine_gossip::rpc::{Refusal, RefusalCode};
use tokio::sync::{mpsc, watch};

use crate::sites::access::HubAccess;
use crate::sites::hosts;
use crate::sites::link::{LinkHandler, Service};
use crate::sites::queries::HubQueries;
use crate::sites::settings::Settings;
use crate::sites::token::Token;

/// Serves queries and tails within the current settings.
pub(super) struct ReadHandler {
    pub(super) queries: HubQueries,
    pub(super) token: Token,
    pub(super) settings: watch::Receiver<Arc<Settings>>,
}

#[async_trait]
impl LinkHandler for ReadHandler {
    async fn serve(&self, service: Service, body: Bytes, reply: mpsc::Sender<Bytes>) -> Result<(), Refusal> {
        if !matches!(service, Service::Query | Service::Tail) {
            return NoServices.serve(service, body, reply).await;
        }
        let mut settings = self.settings.clone();
        let access = HubAccess::new(settings.borrow_and_update().clone(), &self.token);
        let serve = async {
            match body.strip_prefix(hosts::MARKER) {
                Some(request) => Box::pin(hosts::serve(&self.queries, &access, request, reply)).await,
                None => self.queries.serve(&access, body.clone(), reply).await,
            }
        };

        tokio::select! {
            biased;
            // A call must not outlive the settings that allowed it. The hub reopens its tails.
            _ = settings.changed() => Err(Refusal::new(RefusalCode::Unavailable, "the site's settings changed")),
            served = serve => served,
        }
    }
}

/// Rejects every call.
pub(super) struct NoServices;

#[async_trait]
impl LinkHandler for NoServices {
    async fn serve(&self, _: Service, _: Bytes, _: mpsc::Sender<Bytes>) -> Result<(), Refusal> {
        Err(Refusal::new(RefusalCode::UnknownMethod, "the site does not serve this request"))
    }
}
