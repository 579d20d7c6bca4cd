//! Live tail: sends new entries in Loki's frame format.
//!
//! This is the I/O loop around [`Outbox`]. A slow client delays only itself, and the entries that it misses are listed in
//! `dropped_entries`. Possible losses that cannot be listed are reported in `warnings`, in a frame without entries. A client that
//! passes `position` also gets frames with the position from which it can resume.

mod client;
mod frame;

use std::time::Duration;

use axum::extract::State;
use axum::extract::ws::WebSocketUpgrade;
use axum::extract::ws::rejection::WebSocketUpgradeRejection;
use axum::http::{Extensions, HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use futures_util::future::OptionFuture;
use grapevine_ingest::ingester::subscribers::Missed;
use grapevine_logql::ast::{Expr, LogExpr};
use grapevine_logql::pipeline::Options;
use grapevine_querier::formats::summaries::Summaries;
use grapevine_querier::request::memory::{admission, compiled_bytes};
use grapevine_querier::response::result::{LogLine, Value};
use grapevine_querier::response::warnings::Warning;
use grapevine_querier::tail::cluster::TailSubscription;
use grapevine_querier::tail::outbox::Outbox;
use grapevine_querier::tail::position::Start;
use grapevine_querier::{LogQuery, Querier};
use serde_json::json;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until};

use self::client::{Client, EndReason};
use self::frame::{Shape, frame, frame_length};
use super::guard::{self, strictest};
use super::legacy;
use super::query::{categorize, query_context};
use crate::api::codec::error::ApiError;
use crate::api::codec::params::{Bounds, Params};
use crate::api::codec::request::Tenants;
use crate::api::codec::time::go_error;
use crate::api::middleware::credentials::OpenLogin;
use crate::api::state::{QueryService, with_warning_fields};
use crate::api::transport::stopping::Stopping;

/// Maximum number of seconds that lines may be delayed to put them in order.
const DELAY_MAX: i64 = 5;
/// Maximum duration of a live tail. Clients then reconnect.
const TAIL_DURATION_MAX: Duration = Duration::from_secs(3600);
/// How often an idle connection is pinged, and gets its position and its warnings.
const PING_INTERVAL: Duration = Duration::from_secs(1);
const SHUTTING_DOWN: &str = "the node is shutting down";

/// The parsed tail request.
#[derive(Debug)]
struct TailParams {
    expr: Expr,
    start: i64,
    limit: u32,
    delay: Duration,
    shape: Shape,
    wants_summaries: bool,
    /// `None` for a client that gets no positions.
    position: Option<Start>,
}

fn tail_params(params: &Params, now: i64, shape: Shape) -> Result<TailParams, ApiError> {
    let query = if shape == Shape::Legacy { legacy::with_regexp(params) } else { params.query() };
    let expr = Querier::parse(&query)?;
    let limit = params.limit()?;
    let start = params.bounds(now)?.start;
    let delay = match params.get("delay_for") {
        None => 0,
        Some(text) => {
            text.parse::<i64>().map_err(|error| ApiError::bad(go_error("strconv.Atoi", text, &error)))?
        }
    };
    let position = params.get("position").map(str::parse::<Start>).transpose().map_err(ApiError::bad)?;

    match u64::try_from(delay) {
        Ok(seconds) if delay <= DELAY_MAX => Ok(TailParams {
            expr,
            start,
            limit,
            delay: Duration::from_secs(seconds),
            shape,
            wants_summaries: params.wants_summaries(),
            position,
        }),
        _ => Err(ApiError::bad(format!("delay_for can't be greater than {DELAY_MAX}"))),
    }
}

/// `GET /loki/api/v1/tail`
pub async fn tail(
    State(service): State<QueryService>,
    tenants: Tenants,
    extensions: Extensions,
    headers: HeaderMap,
    upgrade: Result<WebSocketUpgrade, WebSocketUpgradeRejection>,
    params: Params,
) -> Result<Response, ApiError> {
    // A browser cannot set headers on a WebSocket.
    let is_categorized: bool = categorize(&headers) || params.get("categorize") == Some("true");
    let shape = if is_categorized { Shape::Categorized } else { Shape::V1 };
    begin(service, tenants, &extensions, upgrade, &params, shape)
}

/// `GET /api/prom/tail`
pub(crate) async fn tail_legacy(
    State(service): State<QueryService>,
    tenants: Tenants,
    extensions: Extensions,
    upgrade: Result<WebSocketUpgrade, WebSocketUpgradeRejection>,
    params: Params,
) -> Result<Response, ApiError> {
    begin(service, tenants, &extensions, upgrade, &params, Shape::Legacy)
}

fn begin(
    service: QueryService,
    tenants: Tenants,
    extensions: &Extensions,
    upgrade: Result<WebSocketUpgrade, WebSocketUpgradeRejection>,
    params: &Params,
    shape: Shape,
) -> Result<Response, ApiError> {
    let tail_params = tail_params(params, service.env.clock.now(), shape)?;
    if tenants.0.len() > 1 {
        return Err(ApiError::bad("multiple org IDs present"));
    }

    let (login, stopping) = (extensions.get().cloned(), extensions.get().cloned());
    match upgrade {
        Ok(upgrade) => {
            let run = move |socket| {
                run(service, tenants, tail_params, Client::Socket(Box::new(socket)), login, None)
            };
            Ok(upgrade.on_upgrade(run).into_response())
        }
        Err(_) if tail_params.position.is_some() => {
            let (client, response) = Client::with_response();
            tokio::spawn(run(service, tenants, tail_params, client, login, stopping));
            Ok(response)
        }
        // The response of Loki's WebSocket library to a plain HTTP request.
        Err(_) => Err(ApiError::new(StatusCode::BAD_REQUEST, "Bad Request\n")),
    }
}

/// Runs a tail. A node that is `stopping` waits for responses, but not for WebSockets.
async fn run(
    service: QueryService,
    tenants: Tenants,
    tail_params: TailParams,
    mut client: Client,
    login: Option<OpenLogin>,
    stopping: Option<Stopping>,
) {
    let following = async {
        let (log, subscription) = prepare(&service, &tenants, &tail_params).await.map_err(EndReason::Said)?;
        let summaries = Summaries::new(&service.querier, &service.env.exec, &tenants.0, &tail_params.expr);
        let summaries = summaries.filter(|_| tail_params.wants_summaries);

        let mut tail =
            Tail { service: &service, params: &tail_params, summaries, subscription, client: &mut client };
        let outbox = Box::pin(tail.send_history(&tenants, log)).await?;
        tail.follow(outbox).await
    };
    let withdrawn = OptionFuture::from(login.map(|login| Box::pin(login.withdrawn())));

    let ended = tokio::select! {
        biased;
        Some(()) = withdrawn => Err(EndReason::Said("the login or its permissions have changed".into())),
        () = Stopping::wait(stopping) => Err(EndReason::Said(SHUTTING_DOWN.into())),
        ended = following => ended,
    };
    if let Err(EndReason::Said(reason)) = ended {
        client.close(reason).await;
    }
}

/// Validates the request, in the same order as Loki, and subscribes.
async fn prepare(
    service: &QueryService,
    tenants: &Tenants,
    tail_params: &TailParams,
) -> Result<(LogExpr, TailSubscription), String> {
    let tenant = tenants.0.first().ok_or("no org id")?;
    let limits = service.limits.of(tenant);
    let Expr::Log(log) = &tail_params.expr else { return Err("only log selector is supported".into()) };
    guard::check_query(&strictest(service, tenants), &tail_params.expr).map_err(|error| error.message)?;
    // A tail keeps its pipeline for as long as it is open, outside any account.
    if compiled_bytes(&log.to_string()) > service.env.exec.budget().cache_bytes() {
        return Err(
            "the query is too large for a tail on this node; use fewer or smaller regular expressions".into(),
        );
    }

    let log = service.querier.tail_query(tenant, log).await;
    let options = Options { levels: limits.level_sources(), now: service.env.clock.now() };
    let most = limits.max_concurrent_tail_requests;
    let followed = service.querier.follow(tenant, &log, options, most, tail_params.position.as_ref()).await;
    let following = followed.map_err(|error| error.to_string())?.map_err(|many| {
        let count = many.count;
        format!(
            "rpc error: code = Code(400) desc = max concurrent tail requests limit exceeded, \
             count > limit ({count} > {most})"
        )
    })?;
    Ok((log, following))
}

/// A running tail.
struct Tail<'a> {
    service: &'a QueryService,
    params: &'a TailParams,
    summaries: Option<Summaries>,
    subscription: TailSubscription,
    client: &'a mut Client,
}

impl Tail<'_> {
    /// Sends the latest stored lines. After a position, those are only a substitute for lines that the tail cannot resume.
    async fn send_history(&mut self, tenants: &Tenants, log: LogExpr) -> Result<Outbox, EndReason> {
        let (service, delay) = (self.service, self.params.delay);
        let outbox = |history: &[LogLine]| Outbox::new(delay, service.querier.tail_memory(), history);
        let start: i64 = match &self.params.position {
            Some(Start::At(position)) if self.subscription.has_failed_to_resume() => {
                position.approximate_start()
            }
            Some(Start::At(_)) => return Ok(outbox(&[])),
            Some(Start::Now) | None => self.params.start,
        };

        let (bounds, now) = (Bounds { start, end: i64::MAX }, service.env.clock.now());
        let start: i64 = guard::look_back(&strictest(service, tenants), bounds, now).start;
        let limit = self.params.limit as usize;
        let query = LogQuery { log, start, end: i64::MAX, limit, forward: false, interval: 0 };

        let context = query_context(service, tenants);
        let read = || service.querier.lines(&context, query.clone());
        let read = service.env.exec.budget().run(admission(&service.env, context.timeout), read).await;
        // The account covers the lines until they are sent.
        let (answer, account) = read.map_err(|error| EndReason::Said(error.to_string()))?;
        let answer = answer.map_err(|error| EndReason::Said(error.to_string()))?;
        account.keep_response(account.used());

        let Value::Lines(mut lines) = answer.value else { return Ok(outbox(&[])) };
        lines.reverse();
        self.send_lines(&lines, &[]).await?;
        self.warn(&answer.warnings).await?;
        Ok(outbox(&lines))
    }

    async fn follow(&mut self, mut outbox: Outbox) -> Result<(), EndReason> {
        let began = Instant::now();
        let mut ping = interval(PING_INTERVAL);
        ping.set_missed_tick_behavior(MissedTickBehavior::Delay);

        while began.elapsed() < TAIL_DURATION_MAX {
            let due = began + outbox.next_due().unwrap_or(TAIL_DURATION_MAX);
            tokio::select! {
                biased;
                () = self.client.closed() => return Err(EndReason::Disconnected),
                _ = ping.tick() => self.client.ping().await?,
                () = sleep_until(due) => {}
                event = self.subscription.next() => {
                    outbox.add(event.ok_or_else(|| EndReason::Said(SHUTTING_DOWN.into()))?, began.elapsed());
                    if outbox.next_due().is_none_or(|due| due > began.elapsed()) {
                        continue;
                    }
                }
            }
            self.send_due(&mut outbox, began.elapsed()).await?;
        }
        Err(EndReason::Said("reached tail max duration limit".into()))
    }

    /// The position comes last, so that a client that has it also has all lines and warnings before it.
    async fn send_due(&mut self, outbox: &mut Outbox, now: Duration) -> Result<(), EndReason> {
        let due = outbox.take_due(self.subscription.position(self.service.env.clock.now()), now);
        let mut warnings: Vec<Warning> = self.subscription.take_warnings();
        let unlisted: u64 = due.dropped.unlisted;
        if unlisted > 0 {
            warnings.push(Warning::incomplete(format!(
                "up to {unlisted} more lines were dropped than are listed; read faster, or narrow the query"
            )));
        }

        self.send_lines(&due.lines, &due.dropped.listed).await?;
        self.warn(&warnings).await?;
        match &due.position {
            Some(position) => {
                self.client.send(json!({"streams": [], "position": position.to_string()}).to_string()).await
            }
            None => Ok(()),
        }
    }

    async fn warn(&mut self, warnings: &[Warning]) -> Result<(), EndReason> {
        if warnings.is_empty() {
            return Ok(());
        }
        self.client.send(with_warning_fields(json!({"streams": []}), warnings).to_string()).await
    }

    async fn send_lines(&mut self, mut lines: &[LogLine], mut missed: &[Missed]) -> Result<(), EndReason> {
        while !lines.is_empty() || !missed.is_empty() {
            let (part, rest) = lines.split_at(frame_length(lines));
            let summaries = Summaries::of(self.summaries.as_ref(), part).await;

            self.client.send(frame(self.params.shape, part, &summaries, missed)).await?;
            (lines, missed) = (rest, &[]);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{Shape, tail_params};
    use crate::api::codec::params::Params;

    fn params(pairs: &[(&str, &str)]) -> Params {
        Params(pairs.iter().map(|(n, v)| ((*n).to_owned(), (*v).to_owned())).collect())
    }

    #[test]
    fn the_tail_delay_is_limited_to_five_seconds() {
        let ask = |delay: &str| {
            let params = params(&[("query", "{a=\"b\"}"), ("delay_for", delay)]);
            tail_params(&params, 0, Shape::V1)
                .map(|tail_params| tail_params.delay.as_secs())
                .map_err(|error| error.message)
        };
        assert_eq!(ask("5"), Ok(5));
        assert_eq!(ask("6"), Err("delay_for can't be greater than 5".into()));
        assert_eq!(ask("-1"), Err("delay_for can't be greater than 5".into()));
        assert_eq!(ask("x"), Err("strconv.Atoi: parsing \"x\": invalid syntax".into()));
    }
}
