//! Exports: all lines of a log query in one streamed response.
//!
//! An export is a series of queries, so it has their limits, access and warnings. It holds memory only while its client keeps
//! up. Any failure after the first frame aborts the response. The client then resumes at its last cursor, and gets the error
//! with its status if that persists.

mod frames;
#[cfg(test)]
mod tests;
mod windows;

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::State;
use axum::http::{Extensions, HeaderMap};
use axum::response::Response;
use futures_util::{StreamExt, stream};
use grapevine_access::principal::Principal;
use grapevine_base::policy;
use grapevine_base::runtime::budget::Account;
use grapevine_base::runtime::exec::Lane;
use grapevine_base::runtime::health::Work;
use grapevine_base::runtime::scan_queue::Client;
use grapevine_logql::ast::Expr;
use grapevine_logql::labels::comparable_name;
use grapevine_macros::compile_once;
use grapevine_querier::Querier;
use grapevine_querier::formats::summaries::Summaries;
use grapevine_querier::merge::log_query::lines_bytes;
use grapevine_querier::request::memory::admission;
use grapevine_querier::response::result::Value;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout, timeout_at};

use self::frames::{Encoder, Frame, WindowLines};
use self::windows::{Allowance, Outcome, Windows};
use super::cursor::{self, Cursor};
use super::guard::{self, strictest};
use super::query::{SUMMARY_BYTES, query_context, summarize};
use super::{completeness, partial, strict};
use crate::api::codec::error::ApiError;
use crate::api::codec::ndjson;
use crate::api::codec::params::{Bounds, Direction, Params, RangeParams};
use crate::api::codec::request::Tenants;
use crate::api::codec::respond::takes_gzip;
use crate::api::middleware::credentials::OpenLogin;
use crate::api::state::QueryService;
use crate::api::transport::stopping::Stopping;

/// The memory of a window's lines on a large node. More would save little.
const WINDOW_BYTES_MAX: usize = 64 << 20;
/// What the client has not taken of a window after this time is discarded, and read again later.
const HOLD_TIME_MAX: Duration = Duration::from_secs(3);
/// The response is aborted if the client takes longer to read one piece.
const PIECE_TIMEOUT: Duration = Duration::from_secs(60);
const PIECE_BYTES: usize = 128 << 10;

/// The pieces of the response. `None` is its regular end.
type Sender = mpsc::Sender<Option<Bytes>>;

/// `/loki/api/v1/export`
pub(crate) async fn export(
    State(service): State<QueryService>,
    tenants: Tenants,
    extensions: Extensions,
    headers: HeaderMap,
    params: Params,
) -> Result<Response, ApiError> {
    let is_compressed: bool = takes_gzip(&headers);
    let client = Client::user(extensions.get::<Arc<Principal>>().map_or("", |user| &user.name));
    let mut export = Export::new(service, tenants, headers, &params)?;
    let first: Option<Window> = client.scope(export.read()).await?;

    let (login, stopping) = (extensions.get::<OpenLogin>().cloned(), extensions.get::<Stopping>().cloned());
    let (sender, receiver) = mpsc::channel(1);
    let run = async move {
        tokio::select! {
            biased;
            () = Stopping::wait(stopping) => {}
            () = sender.closed() => {}
            _ = export.run(first, &sender, login.as_ref()) => {}
        }
    };
    tokio::spawn(policy::within(policy::of_request(), client.scope(Box::pin(run))));

    let pieces = stream::try_unfold(receiver, |mut receiver| async move {
        let piece: Option<Bytes> = receiver.recv().await.ok_or(io::ErrorKind::Interrupted)?;
        Ok(piece.map(|piece| (piece, receiver)))
    });
    Ok(ndjson::response(pieces.boxed(), is_compressed))
}

/// A running export.
struct Export {
    service: QueryService,
    tenants: Tenants,
    headers: HeaderMap,
    params: RangeParams,
    summaries: Option<Summaries>,
    encoder: Arc<Encoder>,
    windows: Windows,
}

/// A window that has been read.
struct Window {
    frames: VecDeque<Frame>,
    /// It covers the frames.
    account: Arc<Account>,
    line_bytes: usize,
    reading: Duration,
}

impl Export {
    fn new(
        service: QueryService,
        tenants: Tenants,
        headers: HeaderMap,
        given: &Params,
    ) -> Result<Self, ApiError> {
        let now: i64 = service.env.clock.now();
        let fields =
            given.get("fields").map(|names| Arc::new(names.split(',').map(comparable_name).collect()));
        let params = RangeParams {
            is_export: true,
            fields,
            tags: partial::tags(&headers).to_owned(),
            ..given.range(now)?
        };
        let expr: Expr = Querier::parse(&params.query)?;
        if !matches!(expr, Expr::Log(_)) || params.interval > 0 {
            return Err(ApiError::bad(
                "an export needs a log query without `interval`; use `query_range` instead",
            ));
        }

        let limits = strictest(&service, &tenants);
        let cursor = Cursor::of(&tenants, &params)?;
        let allowance = Allowance {
            bytes: WINDOW_BYTES_MAX.min(service.env.exec.budget().query_bytes_max() / 8),
            reading: query_context(&service, &tenants).timeout / 16,
            sending: HOLD_TIME_MAX,
            length: guard::length_max(&limits).unwrap_or(i64::MAX),
        };
        let wanted: usize = if given.get("limit").is_some() { params.limit as usize } else { usize::MAX };
        let bounds: Bounds = guard::look_back(&limits, cursor.bounds(), now);

        let summaries = Summaries::new(&service.querier, &service.env.exec, &tenants.0, &expr);
        Ok(Export {
            summaries: summaries.filter(|_| given.wants_summaries()),
            encoder: Arc::new(Encoder { cursor, direction: params.direction }),
            windows: Windows::new(bounds, params.direction, wanted, allowance),
            service,
            tenants,
            headers,
            params,
        })
    }

    /// Sends all windows. Returns `None` if the response must be aborted.
    async fn run(
        &mut self,
        mut next: Option<Window>,
        sender: &Sender,
        login: Option<&OpenLogin>,
    ) -> Option<()> {
        while let Some(window) = next {
            self.windows.on_success(send(window, sender, login).await?);

            let read = self.read().await;
            next = read.inspect_err(|error| tracing::debug!(%error, "an export failed")).ok()?;
        }
        timeout(PIECE_TIMEOUT, sender.send(None)).await.ok()?.ok()
    }

    /// Reads the next window, or returns `None` at the end.
    #[compile_once]
    async fn read(&mut self) -> Result<Option<Window>, ApiError> {
        let env = self.service.env.clone();
        let _pending = env.exec.health().begin(Work::Other);

        while let Some((bounds, limit)) = self.windows.next() {
            let began = Instant::now();
            let admission = admission(&env, query_context(&self.service, &self.tenants).timeout);
            let (read, account) =
                env.exec.budget().run(admission, || self.read_frames(bounds, limit)).await?;

            match read {
                Ok((frames, line_bytes)) => {
                    account.keep_response(frames.iter().map(|frame| frame.json.len()).sum());
                    return Ok(Some(Window { frames, account, line_bytes, reading: began.elapsed() }));
                }
                Err(_) if self.windows.on_failure() => {}
                Err(error) => {
                    account.on_failure();
                    return Err(error);
                }
            }
        }
        Ok(None)
    }

    /// Returns the frames of a window, and the mean memory of its lines.
    #[compile_once]
    async fn read_frames(&self, bounds: Bounds, limit: usize) -> Result<(VecDeque<Frame>, usize), ApiError> {
        let limit = u32::try_from(limit).unwrap_or(u32::MAX);
        let params = RangeParams { bounds, limit, cursor: None, ..self.params.clone() };
        let (answer, unread) = cursor::page(&self.service, &self.tenants, params).await?;
        strict::check_answer(&self.service, &answer)?;
        completeness::check(&self.headers, &answer.warnings)?;

        let before: Bounds = self.windows.rest().unwrap_or(bounds);
        let unread: Option<Bounds> = unread.map(Cursor::bounds);
        let after = match self.params.direction {
            Direction::Forward => {
                Bounds { start: unread.map_or(bounds.end, |unread| unread.start), ..before }
            }
            Direction::Backward => Bounds { end: unread.map_or(bounds.start, |unread| unread.end), ..before },
        };
        let after: Option<Bounds> = Some(after).filter(|after| after.start < after.end);

        let lines = if let Value::Lines(lines) = answer.value { lines } else { Vec::new() };
        let bytes: usize = lines_bytes(&lines);
        let summaries = summarize(self.summaries.as_ref(), &lines, bytes).await?;
        let line_bytes: usize = bytes / lines.len().max(1) + summaries.first().map_or(0, |_| SUMMARY_BYTES);

        let window = WindowLines { lines, summaries, warnings: answer.warnings, before, after };
        let encoder = self.encoder.clone();
        let frames = self.service.env.exec.run(Lane::Scan, move || encoder.encode(&window)).await?;
        Ok((frames, line_bytes))
    }
}

/// Sends at least the first frame of a window. Returns `None` if the client is gone, or its access has changed.
async fn send(window: Window, sender: &Sender, login: Option<&OpenLogin>) -> Option<Outcome> {
    let Window { mut frames, account, line_bytes, reading } = window;
    let began = Instant::now();
    let mut outcome = Outcome { rest: None, lines: 0, line_bytes, reading, sending: Duration::ZERO };

    while let Some(frame) = frames.pop_front() {
        if let Some(login) = login
            && Box::pin(login.is_withdrawn()).await
        {
            return None;
        }

        for piece in frame.json.chunks(PIECE_BYTES) {
            if timeout_at(began + HOLD_TIME_MAX, sender.reserve()).await.is_err() {
                frames.clear();
                account.keep_response(frame.json.len());
            }

            // A slice would keep the whole frame in memory.
            timeout(PIECE_TIMEOUT, sender.send(Some(Bytes::copy_from_slice(piece)))).await.ok()?.ok()?;
        }
        outcome.lines += frame.lines;
        outcome.rest = frame.rest;
    }
    Some(Outcome { sending: began.elapsed(), ..outcome })
}
