//! Streams the results of a log query while a hub waits for its sites.
//!
//! A client asks for this with `Accept: application/x-ndjson` on `query_range`. Each line of the response is a JSON object:
//! snapshots with the status `pending`, then the ordinary response body or an error. The middleware wraps all others, so
//! the query has the same policy, memory account, audit record and metrics as without it.

use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::body::{Bytes, to_bytes};
use axum::extract::{Request, State};
use axum::http::header;
use axum::middleware::Next;
use axum::response::Response;
use futures_util::{StreamExt, TryStreamExt, stream};
use grapevine_querier::formats::summaries::Summaries;
use grapevine_querier::response::result::LogLine;
use grapevine_querier::sites::progress::Progress;
use serde_json::json;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::memory::{json_bytes_of, labels_json_bytes};
use crate::api::codec::header::text;
use crate::api::codec::ndjson::{self, NDJSON, Pieces};
use crate::api::codec::respond::{takes_gzip, write_streams};
use crate::api::read::query::categorize;
use crate::api::state::{PROGRESS, SUMMARIES};
use crate::node::Node;

/// The shortest time between two snapshots. Each one repeats the lines, so a shorter time costs bandwidth.
const SNAPSHOT_INTERVAL: Duration = Duration::from_millis(250);
/// A snapshot has only the first lines that fit this size. Like other small responses, it is encoded on the runtime and
/// is not charged to the memory budget.
const SNAPSHOT_BYTES_MAX: usize = 256 << 10;

/// Middleware that streams a range query, if the client accepts that and the node has sites.
pub(crate) async fn offer(State(node): State<Arc<Node>>, mut request: Request, next: Next) -> Response {
    let is_wanted = request.uri().path() == "/loki/api/v1/query_range"
        && text(request.headers(), header::ACCEPT.as_str()).is_some_and(|kinds| kinds.contains(NDJSON));
    // Strict mode never returns partial results.
    if !is_wanted || node.config.server.strict || !node.hub.has_sites() {
        return next.run(request).await;
    }
    let encoding =
        Encoding { categorize: categorize(request.headers()), gzip: takes_gzip(request.headers()) };
    request.headers_mut().remove(header::ACCEPT_ENCODING);
    respond(next.run(request), encoding).await
}

#[derive(Clone, Copy, Debug, Default)]
struct Encoding {
    categorize: bool,
    gzip: bool,
}

/// Runs a query, and begins the response at its first event. An error before any snapshot keeps its HTTP status.
async fn respond(query: impl Future<Output = Response> + Send + 'static, encoding: Encoding) -> Response {
    let mut query = RunningQuery::start(query, encoding.categorize);
    let pieces = match query.next().await {
        Some(Event::Finished(response)) if !response.status().is_success() => return response,
        first => {
            let rest = stream::unfold(query, |mut query| async move { Some((query.next().await?, query)) });
            stream::iter(first).chain(rest).flat_map(Event::into_line).boxed()
        }
    };
    ndjson::response(pieces, encoding.gzip)
}

/// A query in its own task, so that it ends and releases its memory even if the client stops reading. Dropping this
/// cancels the query.
struct RunningQuery {
    task: JoinSet<Response>,
    progress: watch::Receiver<Progress>,
    summaries: Arc<OnceLock<Summaries>>,
    next_snapshot: Instant,
    categorize: bool,
}

enum Event {
    Snapshot(Vec<u8>),
    Finished(Response),
}

impl RunningQuery {
    fn start(query: impl Future<Output = Response> + Send + 'static, categorize: bool) -> Self {
        let (sender, progress) = watch::channel(Progress::default());
        let summaries: Arc<OnceLock<Summaries>> = Arc::default();
        let query = SUMMARIES.scope(summaries.clone(), query);
        let mut task = JoinSet::new();
        task.spawn(async move {
            let response = PROGRESS.scope(sender.clone(), query).await;
            // The channel would keep the lines for as long as the connection is open.
            sender.send_replace(Progress::default());
            response
        });
        RunningQuery { task, progress, summaries, next_snapshot: Instant::now(), categorize }
    }

    /// Waits for the next event. There are none after [`Event::Finished`].
    async fn next(&mut self) -> Option<Event> {
        loop {
            let changed = async {
                sleep_until(self.next_snapshot).await;
                self.progress.changed().await
            };
            tokio::select! {
                biased;
                response = self.task.join_next() => return response?.ok().map(Event::Finished),
                Ok(()) = changed => {}
            }
            let progress = truncated(&self.progress.borrow_and_update());
            if !progress.pending.is_empty() {
                self.next_snapshot = Instant::now() + SNAPSHOT_INTERVAL;
                return Some(Event::Snapshot(
                    snapshot(&progress, self.summaries.get(), self.categorize).await,
                ));
            }
        }
    }
}

impl Event {
    fn into_line(self) -> Pieces {
        let piece = |bytes: Vec<u8>| -> Pieces { stream::iter([Ok(Bytes::from(bytes))]).boxed() };
        let object = match self {
            Event::Snapshot(snapshot) => piece(snapshot),
            Event::Finished(response) if response.status().is_success() => {
                response.into_body().into_data_stream().map_err(io::Error::other).boxed()
            }
            Event::Finished(response) => stream::once(error_object(response)).boxed(),
        };
        object.chain(piece(vec![b'\n'])).boxed()
    }
}

/// A copy with the lines that fit a snapshot.
fn truncated(progress: &Progress) -> Progress {
    let mut bytes = 0;
    let fits = |line: &&LogLine| {
        bytes += json_bytes_of(&line.line) + labels_json_bytes(line.labels.merged().into_iter());
        bytes <= SNAPSHOT_BYTES_MAX
    };

    Progress {
        lines: progress.lines.iter().take_while(fits).cloned().collect(),
        pending: progress.pending.clone(),
    }
}

async fn snapshot(progress: &Progress, summaries: Option<&Summaries>, categorize: bool) -> Vec<u8> {
    let summaries = Summaries::of(summaries, &progress.lines).await;
    let pending: serde_json::Value = progress.pending.iter().map(|name| &**name).collect();
    let start =
        format!(r#"{{"status":"pending","pending":{pending},"data":{{"resultType":"streams","result":"#);
    let mut out = start.into_bytes();
    write_streams(&mut out, &progress.lines, &summaries, categorize);
    out.extend_from_slice(b"}}");
    out
}

async fn error_object(response: Response) -> io::Result<Bytes> {
    let code = response.status().as_u16();
    let message = to_bytes(response.into_body(), usize::MAX).await.map_err(io::Error::other)?;
    let message = String::from_utf8_lossy(&message);
    Ok(json!({"status": "error", "code": code, "error": message.trim_end()}).to_string().into())
}

#[cfg(test)]
mod tests;
