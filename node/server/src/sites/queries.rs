//! Serves the queries of the hub at a site, within the site's settings, and records them in the audit trail.

use std::sync::Arc;

use bytes::Bytes;
use grapevine_base::config::limits::TenantLimits;
use grapevine_cluster::rpc::message::decode;
use grapevine_gossip::rpc::Refusal;
use grapevine_querier::Querier;
use grapevine_querier::handler::hub::{Observer, Readable};
use grapevine_querier::sites::request::SiteRequest;
use grapevine_storage::index::TimeRange;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::access::HubAccess;
use crate::audit::Trail;
use crate::audit::event::{Event, Fields, Outcome};
use crate::hosts::list::Hosts;

/// Serves the queries and live tails of the hub.
#[derive(Clone, Debug)]
pub(crate) struct HubQueries {
    pub(crate) querier: Arc<Querier>,
    pub(crate) limits: Arc<TenantLimits>,
    pub(crate) audit: Option<Arc<Trail>>,
    pub(crate) hosts: Arc<Hosts>,
}

impl HubQueries {
    /// Runs one request, and sends its response to `reply`.
    pub(crate) async fn serve(
        &self,
        access: &HubAccess,
        body: Bytes,
        reply: mpsc::Sender<Bytes>,
    ) -> Result<(), Refusal> {
        let request: SiteRequest = decode(&body)?;
        let readable = access.readable(&request.tenant).map(|(tenant, streams)| Readable {
            site: access.name().to_owned(),
            forward_rules: access.forward_rules(&tenant),
            limits: self.limits.of(&tenant).clone(),
            tenant,
            streams,
        });
        let mut record = Record::new(self.audit.as_deref(), &request, readable.as_ref());
        let served = Box::pin(self.querier.answer_hub(request, readable, reply, &mut record)).await;
        match &served {
            Ok(()) => record.write(Outcome::Success),
            Err(refusal) => record.on_error(&refusal.text),
        }
        served
    }
}

/// The audit record of one request. It is written once, at the latest when it is dropped.
struct Record<'a> {
    trail: Option<&'a Trail>,

    /// The site's tenant, or `None` if the hub may not read it.
    tenant: Option<String>,
    fields: Fields,
    began: Instant,
    is_written: bool,
}

impl<'a> Record<'a> {
    fn new(trail: Option<&'a Trail>, request: &SiteRequest, readable: Option<&Readable>) -> Self {
        let mut fields = Fields::default();
        fields.set_text("user", "hub");
        fields.set_text("login", "hub");
        request.user.iter().for_each(|user| fields.set_text("hub_user", user));
        fields.set_text("hub_tenant", &request.tenant);
        let tenant = readable.map(|readable| readable.tenant.to_string());
        Record { trail, tenant, fields, began: Instant::now(), is_written: false }
    }

    fn write(&mut self, outcome: Outcome) {
        if std::mem::replace(&mut self.is_written, true) {
            return;
        }
        let outcome = if self.tenant.is_some() { outcome } else { Outcome::Denied };
        let mut fields = std::mem::take(&mut self.fields);
        fields.set_number("duration_ms", self.began.elapsed().as_millis() as u64);
        match self.trail {
            Some(trail) => trail.record(Event {
                kind: "query",
                outcome,
                tenants: Vec::from_iter(self.tenant.take()),
                fields,
            }),
            // A node without users has no audit trail.
            None => {
                let [query, user, tenant] = ["query", "hub_user", "hub_tenant"].map(|name| fields.text(name));
                tracing::info!(query, user, tenant, outcome = outcome.name(), "the hub ran a query");
            }
        }
    }
}

impl Observer for Record<'_> {
    fn on_query(&mut self, query: &str, range: TimeRange) {
        self.fields.set_text("query", query);
        self.fields.set_text("start", &range.first.to_string());
        self.fields.set_text("end", &range.last.saturating_add(1).to_string());
    }

    fn on_tail(&mut self, query: &str) {
        self.fields.set_text("route", "/loki/api/v1/tail");
        self.fields.set_text("query", query);
        self.write(Outcome::Success);
    }

    fn on_error(&mut self, error: &str) {
        self.fields.set_text("reason", error);
        self.write(Outcome::Error);
    }
}

impl Drop for Record<'_> {
    fn drop(&mut self) {
        self.write(Outcome::Canceled);
    }
}
