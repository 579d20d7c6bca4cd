//! Runs the subqueries and live tails of a hub at a site.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use grapevine_base::config::limits::Limits;
use grapevine_base::policy::Policy;
use grapevine_base::policy::stream_filter::StreamFilter;
use grapevine_base::runtime::exec::Lane;
use grapevine_cluster::rpc::message::{compressed, decode, encode};
use grapevine_cluster::rpc::methods;
use grapevine_gossip::rpc::{Method, Refusal, RefusalCode};
use grapevine_macros::compile_once;
use grapevine_storage::index::TimeRange;
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::dispatch::{Runner, dispatch};
use crate::Querier;
use crate::formats::rewrite::without_formats;
use crate::request::context::QueryContext;
use crate::request::memory::admission;
use crate::response::diagnostics::QueryDiagnostics;
use crate::response::error::QueryError;
use crate::sites::request::SiteRequest;
use crate::subquery::SubqueryContext;
use crate::subquery::failure::FailureKind;
use crate::subquery::selectors::invalid;
use crate::subquery::site::SiteSubquery;
use crate::subquery::wire::Frame;
use crate::tail::cluster::TailEvent;
use crate::tail::wire::{Batch, SiteTailMessage, TailRequest};
use crate::view::restriction::narrow;
use crate::view::{SiteView, View};

/// How often a tail without new lines checks for warnings.
const WARNING_INTERVAL: Duration = Duration::from_secs(1);

/// What the settings of a site let the hub read of one tenant.
#[derive(Debug)]
pub struct Readable {
    pub site: String,
    /// The name of the tenant at the site.
    pub tenant: Arc<str>,
    pub streams: StreamFilter,
    pub forward_rules: Vec<String>,
    pub limits: Arc<Limits>,
}

/// Receives what the audit trail records about a request.
pub trait Observer: Send {
    /// A subquery is about to read data.
    fn on_query(&mut self, query: &str, range: TimeRange);
    /// A tail is about to send lines.
    fn on_tail(&mut self, query: &str);
    /// The query failed, and the hub gets the error.
    fn on_error(&mut self, error: &str);
}

/// Responds to one request.
struct Responder<'a> {
    querier: Querier,
    /// `None` if the hub may not read the tenant, which then looks empty.
    readable: Option<Readable>,
    reply: mpsc::Sender<Bytes>,
    observer: &'a mut dyn Observer,
}

impl Querier {
    /// Runs a hub's request on this node's ring, and sends the response to `reply`.
    #[compile_once]
    pub async fn answer_hub(
        &self,
        request: SiteRequest,
        readable: Option<Readable>,
        reply: mpsc::Sender<Bytes>,
        observer: &mut dyn Observer,
    ) -> Result<(), Refusal> {
        let (mut policy, mut view, mut timeout) = (Policy::default(), View::Stored, request.timeout);
        if let Some(Readable { site, tenant, streams, forward_rules, limits }) = &readable {
            policy.allow(tenant.clone(), narrow(streams.clone(), &request.conditions)?);
            let (site, forward_rules) = (site.clone(), forward_rules.clone());
            view = View::ForHub(SiteView {
                site,
                tenant: request.tenant,
                has_tenant_label: request.has_tenant_label,
                forward_rules,
            });
            timeout = timeout.min(limits.query_timeout.0);
        }
        let querier = self.local().restricted(Arc::new(policy)).with_view(view);
        let mut responder = Responder { querier, readable, reply, observer };
        match (Method { id: request.method.0, version: request.method.1 }) {
            methods::TAIL => responder.tail(decode(&request.body)?).await,
            method => dispatch(method, &request.body, timeout, &mut responder).await,
        }
    }
}

impl Runner for Responder<'_> {
    async fn run<Q: SiteSubquery>(&mut self, subquery: Q, context: SubqueryContext) -> Result<(), Refusal> {
        self.observer.on_query(&subquery.text(), subquery.range());
        let Some(Readable { tenant, .. }) = &self.readable else {
            return self.send(Frame::<Q::Item>::Diagnostics(QueryDiagnostics::default().into_sent())).await;
        };
        let levels = context.query.levels.values().map(|levels| (tenant.clone(), levels.clone())).collect();
        let query_context =
            QueryContext { tenants: vec![tenant.clone()], levels, ..(*context.query).clone() };
        let querier = &self.querier;
        let read = || querier.gather(&query_context, subquery.range(), &subquery);
        let read = querier.env.exec.budget().run(admission(&querier.env, query_context.timeout), read).await;
        // The account covers the result until it is sent.
        let ((found, diagnostics), _account) =
            match read.map_err(QueryError::from).and_then(|(read, account)| Ok((read?, account))) {
                Ok(read) => read,
                Err(error) => {
                    self.observer.on_error(&error.to_string());
                    self.send(Frame::<Q::Item>::Failed { status: error.status(), text: error.to_string() })
                        .await?;
                    return self.send(FailureKind::of(&error)).await;
                }
            };
        for sent in diagnostics.into_sent_with_kinds() {
            self.send(Frame::<Q::Item>::Diagnostics(sent)).await?;
        }
        for item in Q::items(found) {
            self.send(Frame::Item(item)).await?;
        }
        Ok(())
    }
}

impl Responder<'_> {
    /// Sends new lines until the hub cancels the call.
    async fn tail(&mut self, request: TailRequest) -> Result<(), Refusal> {
        let (log, options) = request.query()?;
        self.observer.on_tail(&without_formats(&log).to_string());
        let Some(Readable { tenant, limits, .. }) = &self.readable else {
            self.send(SiteTailMessage::Subscribed).await?;
            self.reply.closed().await;
            return Ok(());
        };
        let subscribed =
            self.querier.follow(tenant, &log, options, limits.max_concurrent_tail_requests, None).await;
        let too_many = |_| Refusal::new(RefusalCode::Busy, "it has reached `max_concurrent_tail_requests`");
        let mut tail = subscribed.map_err(|error| invalid(&error))?.map_err(too_many)?;
        self.send(SiteTailMessage::Subscribed).await?;
        loop {
            for warning in tail.take_warnings() {
                self.send(SiteTailMessage::Warning(warning.text)).await?;
            }
            let Ok(event) = timeout(WARNING_INTERVAL, tail.next()).await else { continue };
            let Some(TailEvent { lines, dropped }) = event else {
                return Err(Refusal::new(RefusalCode::Unavailable, "the node is shutting down"));
            };
            let batch = Batch {
                lines: lines.into_iter().map(|line| (0, line)).collect(),
                dropped,
                ..Batch::default()
            };
            for response in batch.into_responses() {
                self.send(SiteTailMessage::Entries(response)).await?;
            }
        }
    }

    async fn send(&mut self, message: impl bincode::Encode + Send + 'static) -> Result<(), Refusal> {
        let message = self.querier.env.exec.run(Lane::Scan, move || encode(&message).map(compressed)).await?;
        self.reply
            .send(message)
            .await
            .map_err(|_| Refusal::new(RefusalCode::Failed, "the hub has cancelled the request"))
    }
}
