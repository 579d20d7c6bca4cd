//! Runs one subquery at one site, and validates the response.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::StreamExt;
use grapevine_base::runtime::budget;
use grapevine_base::runtime::exec::{Exec, Lane};
use grapevine_cluster::rpc::message::{decode, plain_length};
use grapevine_logql::reservation::{MemoryExhausted, Reservation};
use tokio::time::{Instant, timeout_at};

use super::links::{SiteError, SiteResponse};
use super::target::Target;
use crate::request::context::QueryContext;
use crate::response::diagnostics::QueryDiagnostics;
use crate::response::error::QueryError;
use crate::subquery::site::SiteSubquery;
use crate::subquery::wire::{Frame, Message};
use crate::subquery::{SubqueryContext, Taken, failure};

/// The response of one site may take one part in so many of the memory of a query.
const RESPONSE_SHARE: usize = 4;
/// What a message costs besides its content. It limits the number of empty messages.
const MESSAGE_BYTES: usize = 4096;

/// Why a site has no result.
#[derive(Debug)]
pub(super) enum Failure {
    Site(SiteError),
    /// The site has reported an error, or its result exceeds a limit.
    Query(QueryError),
}

impl<E: Into<QueryError>> From<E> for Failure {
    fn from(error: E) -> Self {
        Failure::Query(error.into())
    }
}

fn invalid(why: impl std::fmt::Display) -> Failure {
    Failure::Site(SiteError::invalid(why))
}

/// A client for one tenant of a site.
#[derive(Debug)]
pub(super) struct SiteCall<'a> {
    pub(super) target: Target,
    exec: &'a Exec,
    context: SubqueryContext,
    deadline: Instant,
}

/// A complete response. It stays compressed until its turn, so that many sites can respond at once.
#[derive(Debug)]
pub(super) struct Response {
    messages: Vec<Bytes>,
    memory: Reservation,
}

impl<'a> SiteCall<'a> {
    pub(super) fn new(target: Target, exec: &'a Exec, context: &SubqueryContext, deadline: Instant) -> Self {
        // A site learns nothing about other tenants, or about the hub's nodes.
        let query_context =
            Arc::new(QueryContext { tenants: vec![target.tenant.clone()], ..(*context.query).clone() });
        SiteCall {
            target,
            exec,
            context: SubqueryContext { query: query_context, unconfirmed: Arc::default(), ..context.clone() },
            deadline,
        }
    }

    /// Sends a subquery and waits for the whole response.
    pub(super) async fn fetch<Q: SiteSubquery>(&self, subquery: &Q) -> Result<Response, Failure> {
        let send =
            || self.target.call(Q::METHOD, &Message::new(&self.context, subquery.wire()), self.deadline);
        let attempts = async {
            match self.receive(send()).await {
                // If a link broke during the response, another node of the site may still have one.
                Err(Failure::Site(SiteError::Offline)) => self.receive(send()).await,
                received => received,
            }
        };
        let too_slow = || SiteError::Failed("it did not respond within `query_timeout`".to_owned());

        timeout_at(self.deadline, attempts).await.unwrap_or_else(|_| Err(Failure::Site(too_slow())))
    }

    async fn receive(&self, mut messages: SiteResponse) -> Result<Response, Failure> {
        let limit = self.exec.budget().query_bytes_max() / RESPONSE_SHARE;
        let (mut response, mut bytes) =
            (Response { messages: Vec::new(), memory: budget::reservation() }, 0_usize);
        while let Some(message) = messages.next().await.transpose().map_err(Failure::Site)? {
            bytes = bytes.saturating_add(plain_length(&message)).saturating_add(MESSAGE_BYTES);
            if bytes > limit {
                return Err(MemoryExhausted { limit }.into());
            }
            response.memory.grow(message.len())?;
            response.messages.push(message);
        }
        Ok(response)
    }

    /// Decodes and validates a response.
    pub(super) async fn open<Q: SiteSubquery>(
        &self,
        subquery: &Q,
        response: Response,
    ) -> Result<(Q::Found, QueryDiagnostics), Failure> {
        let (subquery, context, site) =
            (subquery.clone(), self.context.query.clone(), self.target.site.clone());
        let open = move || {
            let held = budget::held();
            // What a rejected response has charged must not make the whole query fail.
            response
                .decode(&subquery, &context, &site)
                .inspect_err(|_| budget::release(budget::held().saturating_sub(held)))
        };
        self.exec.run(Lane::Scan, open).await
    }

    /// Runs a subquery whose result is small.
    pub(super) async fn ask<Q: SiteSubquery>(
        &self,
        subquery: &Q,
    ) -> Result<(Q::Found, QueryDiagnostics), Failure> {
        self.open(subquery, self.fetch(subquery).await?).await
    }
}

impl Response {
    fn decode<Q: SiteSubquery>(
        self,
        subquery: &Q,
        context: &QueryContext,
        site: &str,
    ) -> Result<(Q::Found, QueryDiagnostics), Failure> {
        let mut found = subquery.nothing(context);
        let mut diagnostics = None;
        let mut kinds = None;

        let mut messages = self.messages.iter().map(|message| &**message);
        while let Some(message) = messages.next() {
            match decode::<Frame<Q::Item>>(message).map_err(invalid)? {
                Frame::Diagnostics(sent) => kinds = diagnostics.replace(sent),
                Frame::Failed { status, text } => {
                    return Err(failure::received(status, text, messages.next()).into());
                }
                Frame::Item(item) => match subquery.take(item, &mut found)? {
                    Taken::More => {}
                    Taken::Enough => break,
                    Taken::Unfit(why) => return Err(invalid(why)),
                },
            }
        }
        if !subquery.is_from(site, &found) {
            return Err(Failure::Site(SiteError::forged()));
        }
        let diagnostics = diagnostics
            .map(|sent| QueryDiagnostics::received(kinds, sent))
            .filter(|diagnostics| diagnostics.stats.is_plausible());
        Ok((found, diagnostics.ok_or_else(|| invalid("its statistics are missing or out of range"))?))
    }
}
