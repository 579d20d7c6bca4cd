//! Live tail: sends new entries over a WebSocket in Loki's frame format.
//!
//! This is the IO loop around [`Tailer`]. A slow client delays only itself, and the entries that it misses are listed in
//! `dropped_entries`. Possible losses that cannot be listed are reported in `warnings`, in a frame without entries.

use std::time::Duration;

use axum::extract::State;
use axum::extract::ws::rejection::WebSocketUpgradeRejection;
use axum::extract::ws::{CloseFrame, Message, WebSocket, WebSocketUpgrade};
use axum::http::{Extensions, HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use futures_util::future::OptionFuture;
use grapevine_ingest::ingester::subscribers::Missed;
use grapevine_logql::ast::{Expr, LogExpr};
use grapevine_logql::line_summary::LineSummary;
use grapevine_logql::pipeline::Options;
use grapevine_querier::formats::summaries::Summaries;
use grapevine_querier::request::memory::compiled_bytes;
use grapevine_querier::response::result::{LogLine, Value};
use grapevine_querier::response::warnings::Warning;
use grapevine_querier::tail::cluster::{TailEvent, TailSubscription};
use grapevine_querier::tail::local::Tailer;
use grapevine_querier::{LogQuery, Querier};
use serde_json::{Value as Json, json};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until, timeout};

use super::guard::{self, strictest};
use super::legacy;
use super::query::{categorize, query_context};
use crate::api::codec::error::ApiError;
use crate::api::codec::params::Params;
use crate::api::codec::request::Tenants;
use crate::api::codec::respond::{runs, write_runs};
use crate::api::codec::time::go_error;
use crate::api::middleware::credentials::OpenLogin;
use crate::api::state::{QueryService, with_warning_fields};

/// Maximum number of seconds that lines may be delayed to put them in order.
const DELAY_MAX: i64 = 5;
/// Maximum duration of a live tail. Clients then reconnect.
const TAIL_DURATION_MAX: Duration = Duration::from_secs(3600);
/// How long lines are buffered if the client requests no delay. Pushes that arrive together are then sent in timestamp
/// order, as in Loki, which polls twice a second.
const BATCH_DELAY: Duration = Duration::from_millis(200);
/// How often an idle connection is pinged.
const PING_INTERVAL: Duration = Duration::from_secs(1);
/// The timeout for sending one frame. A slower client is disconnected.
const SEND_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a client has to confirm the end of a tail.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of lines per frame.
const FRAME_LINES_MAX: usize = 1000;
/// The close code for a server error (RFC 6455 §7.4.1).
const INTERNAL_ERROR: u16 = 1011;

/// The format of the frames.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Shape {
    /// The format of Loki's API.
    V1,
    /// The same format, with labels grouped by category.
    Categorized,
    /// The format of `/api/prom/tail`.
    Legacy,
}

/// The parsed tail request.
#[derive(Debug)]
struct TailParams {
    expr: Expr,
    start: i64,
    limit: u32,
    delay: Duration,
    shape: Shape,
    wants_summaries: bool,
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
    match u64::try_from(delay) {
        Ok(seconds) if delay <= DELAY_MAX => Ok(TailParams {
            expr,
            start,
            limit,
            delay: Duration::from_secs(seconds),
            shape,
            wants_summaries: params.wants_summaries(),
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
    let shape = if categorize(&headers) { Shape::Categorized } else { Shape::V1 };
    begin(service, tenants, extensions.get().cloned(), upgrade, &params, shape)
}

/// `GET /api/prom/tail`
pub(crate) async fn tail_legacy(
    State(service): State<QueryService>,
    tenants: Tenants,
    extensions: Extensions,
    upgrade: Result<WebSocketUpgrade, WebSocketUpgradeRejection>,
    params: Params,
) -> Result<Response, ApiError> {
    begin(service, tenants, extensions.get().cloned(), upgrade, &params, Shape::Legacy)
}

fn begin(
    service: QueryService,
    tenants: Tenants,
    login: Option<OpenLogin>,
    upgrade: Result<WebSocketUpgrade, WebSocketUpgradeRejection>,
    params: &Params,
    shape: Shape,
) -> Result<Response, ApiError> {
    let tail_params = tail_params(params, service.env.clock.now(), shape)?;
    if tenants.0.len() > 1 {
        return Err(ApiError::bad("multiple org IDs present"));
    }
    // The response of Loki's WebSocket library to a plain HTTP request.
    let upgrade = upgrade.map_err(|_| ApiError::new(StatusCode::BAD_REQUEST, "Bad Request\n"))?;
    Ok(upgrade.on_upgrade(move |socket| run(service, tenants, login, tail_params, socket)).into_response())
}

async fn run(
    service: QueryService,
    tenants: Tenants,
    login: Option<OpenLogin>,
    tail_params: TailParams,
    mut socket: WebSocket,
) {
    let following = async {
        let tail = prepare(&service, &tenants, &tail_params).await.map_err(EndReason::Said)?;
        follow(&service, &tenants, &tail_params, tail, &mut socket).await
    };
    let withdrawn = OptionFuture::from(login.map(|login| Box::pin(login.withdrawn())));

    let ended = tokio::select! {
        biased;
        Some(()) = withdrawn => Err(EndReason::Said("the login or its permissions have changed".into())),
        ended = following => ended,
    };
    if let Err(EndReason::Said(reason)) = ended {
        let close = CloseFrame { code: INTERNAL_ERROR, reason: reason.into() };
        // A client that answers an earlier ping on a closed connection would get an error instead of the reason.
        let handshake = async {
            if socket.send(Message::Close(Some(close))).await.is_ok() {
                while let Some(Ok(_)) = socket.recv().await {}
            }
        };
        let _ = timeout(CLOSE_TIMEOUT, handshake).await;
    }
}

/// Why a tail ended.
enum EndReason {
    /// The client is sent this reason.
    Said(String),
    /// The client disconnected or stopped reading.
    Disconnected,
}

struct Tail {
    log: LogExpr,
    tailer: Tailer,
    following: TailSubscription,
}

/// Validates the request, in the same order as Loki, and subscribes.
async fn prepare(
    service: &QueryService,
    tenants: &Tenants,
    tail_params: &TailParams,
) -> Result<Tail, String> {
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

    let log = &service.querier.tail_query(tenant, log).await;
    let options = Options { levels: limits.level_sources(), now: service.env.clock.now() };
    let tailer = Tailer::new(log, options.clone(), tail_params.delay).map_err(|error| error.to_string())?;
    let most = limits.max_concurrent_tail_requests;
    let followed = service.querier.follow(tenant, log, options, most).await;
    let following = followed.map_err(|error| error.to_string())?.map_err(|many| {
        let count = many.count;
        format!(
            "rpc error: code = Code(400) desc = max concurrent tail requests limit exceeded, \
             count > limit ({count} > {most})"
        )
    })?;
    Ok(Tail { log: log.clone(), tailer, following })
}

/// Returns the historical lines, oldest first, and any warnings about partial results.
async fn history(
    service: &QueryService,
    tenants: &Tenants,
    tail_params: &TailParams,
    log: LogExpr,
) -> Result<(Vec<LogLine>, Vec<Warning>), EndReason> {
    let now = service.env.clock.now();
    let bounds = crate::api::codec::params::Bounds { start: tail_params.start, end: i64::MAX };
    let start = guard::look_back(&strictest(service, tenants), bounds, now).start;
    let limit = tail_params.limit as usize;
    let query = LogQuery { log, start, end: i64::MAX, limit, forward: false, interval: 0 };
    let answer = service.querier.lines(&query_context(service, tenants), query).await;
    let answer = answer.map_err(|error| EndReason::Said(error.to_string()))?;
    match answer.value {
        Value::Lines(mut lines) => {
            lines.reverse();
            Ok((lines, answer.warnings))
        }
        Value::Numbers(_) => Ok(Default::default()),
    }
}

async fn follow(
    service: &QueryService,
    tenants: &Tenants,
    tail_params: &TailParams,
    tail: Tail,
    socket: &mut WebSocket,
) -> Result<(), EndReason> {
    let Tail { log, mut tailer, mut following } = tail;
    let summaries = Summaries::new(&service.querier, &service.env.exec, &tenants.0, &tail_params.expr);
    let summaries = summaries.as_ref().filter(|_| tail_params.wants_summaries);
    let began = Instant::now();
    let (lines, warnings) = history(service, tenants, tail_params, log).await?;
    tailer.note_past(&lines);
    send_lines(socket, tail_params.shape, summaries, &lines, &[]).await?;
    warn(socket, &warnings).await?;
    let mut ping = interval(PING_INTERVAL);
    ping.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut missed_elsewhere = Vec::new();
    let gather = if tail_params.delay.is_zero() { BATCH_DELAY } else { Duration::ZERO };
    loop {
        let due = began + tailer.next_due().map_or(TAIL_DURATION_MAX, |first| first + gather);
        tokio::select! {
            heard = following.next() => match heard {
                Some(TailEvent::Push(batch)) => tailer.take(&batch, began.elapsed()),
                Some(TailEvent::Lines(lines, missed)) => {
                    tailer.take_lines(lines, began.elapsed());
                    missed_elsewhere = missed;
                }
                None => return Err(EndReason::Said("the node is shutting down".into())),
            },
            () = sleep_until(due) => {}
            _ = ping.tick() => send(socket, Message::Ping(Default::default())).await?,
            message = socket.recv() => match message {
                Some(Ok(Message::Close(_)) | Err(_)) | None => return Err(EndReason::Disconnected),
                Some(Ok(_)) => {}
            },
        }
        if began.elapsed() >= TAIL_DURATION_MAX {
            return Err(EndReason::Said("reached tail max duration limit".into()));
        }
        let (mut missed, untold) = following.take_missed();
        missed.append(&mut missed_elsewhere);
        missed.extend(tailer.take_missed());
        let mut warnings = following.take_warnings();
        if untold > 0 {
            warnings.push(Warning::incomplete(format!(
                "{untold} more lines were dropped than are listed; read faster, or narrow the query"
            )));
            tracing::warn!(
                untold,
                "a slow tail client missed more lines than can be listed in dropped_entries"
            );
        }
        let now = began.elapsed();
        let is_due = tailer.next_due().is_some_and(|first| first + gather <= now);
        let lines = if is_due { tailer.due(now) } else { Vec::new() };
        send_lines(socket, tail_params.shape, summaries, &lines, &missed).await?;
        warn(socket, &warnings).await?;
    }
}

async fn warn(socket: &mut WebSocket, warnings: &[Warning]) -> Result<(), EndReason> {
    if warnings.is_empty() {
        return Ok(());
    }
    send(socket, Message::Text(with_warning_fields(json!({"streams": []}), warnings).to_string().into()))
        .await
}

async fn send(socket: &mut WebSocket, message: Message) -> Result<(), EndReason> {
    match timeout(SEND_TIMEOUT, socket.send(message)).await {
        Ok(Ok(())) => Ok(()),
        Ok(Err(_)) | Err(_) => Err(EndReason::Disconnected),
    }
}

async fn send_lines(
    socket: &mut WebSocket,
    shape: Shape,
    summaries: Option<&Summaries>,
    lines: &[LogLine],
    missed: &[Missed],
) -> Result<(), EndReason> {
    let mut missed = missed;
    let mut parts = lines.chunks(FRAME_LINES_MAX).peekable();
    while parts.peek().is_some() || !missed.is_empty() {
        let part = parts.next().unwrap_or_default();
        let text = frame(shape, part, &Summaries::of(summaries, part).await, missed);
        missed = &[];
        send(socket, Message::Text(text.into())).await?;
    }
    Ok(())
}

fn frame(shape: Shape, lines: &[LogLine], summaries: &[LineSummary], missed: &[Missed]) -> String {
    let dropped: Vec<Json> = missed.iter().map(|missed| dropped(shape, missed)).collect();
    if shape == Shape::Legacy {
        let dropped = if dropped.is_empty() { Json::Null } else { Json::Array(dropped) };
        let streams: Vec<Json> = runs(lines).flat_map(legacy::streams).collect();
        return json!({"streams": streams, "dropped_entries": dropped}).to_string();
    }
    let mut out = br#"{"streams":"#.to_vec();
    write_runs(&mut out, lines, summaries, shape == Shape::Categorized);
    if shape == Shape::Categorized {
        out.extend_from_slice(br#","encodingFlags":["categorize-labels"]"#);
    }
    if !dropped.is_empty() {
        out.extend_from_slice(br#","dropped_entries":"#);
        out.extend_from_slice(Json::Array(dropped).to_string().as_bytes());
    }
    out.push(b'}');
    String::from_utf8(out).expect("JSON is written from texts alone")
}

fn dropped(shape: Shape, missed: &Missed) -> Json {
    let pairs: Vec<(&str, &str)> = missed.labels.iter().collect();
    match shape {
        Shape::Legacy => json!({
            "labels": legacy::selector(&pairs), "timestamp": legacy::time(missed.timestamp),
        }),
        Shape::V1 | Shape::Categorized => {
            let labels: serde_json::Map<String, Json> =
                pairs.into_iter().map(|(name, value)| (name.to_owned(), value.into())).collect();
            json!({"labels": labels, "timestamp": missed.timestamp.to_string()})
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use grapevine_ingest::ingester::subscribers::Missed;
    use grapevine_querier::response::result::{LineLabels, LogLine};
    use grapevine_storage::stream::Labels;
    use serde_json::{Value as Json, json};

    use super::{Shape, frame, tail_params};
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

    fn read(shape: Shape, lines: &[LogLine], missed: &[Missed]) -> Json {
        serde_json::from_str(&frame(shape, lines, &[], missed)).unwrap()
    }

    #[test]
    fn frames_have_lokis_formats() {
        let pairs = |name: &str| vec![(name.to_owned(), "1".to_owned())];
        let labels = LineLabels { stream: pairs("app"), metadata: pairs("id"), parsed: Vec::new() };
        let line = LogLine { timestamp: 7, line: b"x".to_vec(), labels: Arc::new(labels) };
        let lines = std::slice::from_ref(&line);
        let v1 = json!({"streams": [{"stream": {"app": "1", "id": "1"}, "values": [["7", "x"]]}]});
        assert_eq!(read(Shape::V1, lines, &[]), v1);
        let sm = json!({"structuredMetadata": {"id": "1"}});
        let apart = json!({"streams": [{"stream": {"app": "1"}, "values": [["7", "x", sm]]}],
            "encodingFlags": ["categorize-labels"]});
        assert_eq!(read(Shape::Categorized, lines, &[]), apart);
        let entry = json!({"ts": "1970-01-01T00:00:00.000000007Z", "line": "x"});
        let legacy = json!({"streams": [{"labels": r#"{app="1", id="1"}"#, "entries": [entry]}], "dropped_entries": null});
        assert_eq!(read(Shape::Legacy, lines, &[]), legacy);
    }

    #[test]
    fn lines_of_a_frame_stay_in_their_order() {
        let line = |app: &str, timestamp| {
            let stream = vec![("app".to_owned(), app.to_owned())];
            let labels = Arc::new(LineLabels { stream, ..LineLabels::default() });
            LogLine { timestamp, line: b"x".to_vec(), labels }
        };
        let lines = [line("b", 1), line("b", 2), line("a", 3), line("b", 4)];
        for (shape, labels) in
            [(Shape::V1, "stream"), (Shape::Categorized, "stream"), (Shape::Legacy, "labels")]
        {
            let frame = read(shape, &lines, &[]);
            let shown = |stream: &Json| {
                let lines = stream.get("values").or(stream.get("entries")).unwrap().as_array().unwrap().len();
                (stream[labels].to_string().contains('b'), lines)
            };
            let streams: Vec<_> = frame["streams"].as_array().unwrap().iter().map(shown).collect();
            assert_eq!(streams, [(true, 2), (false, 1), (true, 1)], "{shape:?}");
        }
    }

    #[test]
    fn dropped_entries_are_listed() {
        let missed = Missed { labels: Labels::new([("app", "1")]), timestamp: 7 };
        let expected = json!([{"labels": {"app": "1"}, "timestamp": "7"}]);
        assert_eq!(read(Shape::V1, &[], &[missed])["dropped_entries"], expected);
    }
}
