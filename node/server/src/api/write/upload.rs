//! `/upload`: receives journals from `systemd-journal-upload`.
//!
//! The body is a stream of unknown length. Lines are stored as they arrive, which limits memory use, and the response is sent
//! once the last one is durable. Only then does the uploader save its position. If it resends entries, they are deduplicated.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::body::Bytes;
use axum::extract::{FromRef, Request, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use grapevine_base::config::sections::server::Tenancy;
use grapevine_base::policy;
use grapevine_base::runtime::env::WallClock;
use grapevine_base::runtime::exec::{Exec, Lane};
use grapevine_ingest::journal::{Gathered, Upload};
use grapevine_ingest::push::error::PushError;
use grapevine_ingest::push::formats::lines::StreamLines;
use grapevine_ingest::tenant::tenant;
use grapevine_pipeline::loss::{Effect, Loss};
use http_body_util::BodyExt;
use prometheus_client::metrics::gauge::Gauge;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, timeout_at};

use crate::api::codec::error::ApiError;
use crate::api::codec::header::{org_id, text};
use crate::api::state::ApiState;
use crate::api::transport::listen::{Peer, Stopping};
use crate::distributor::Distributor;
use crate::listeners::syslog::intake::{Input, Intake, NodeParts, Sender};

/// The media type of systemd's journal export format.
const JOURNAL: &str = "application/vnd.fdo.journal";
/// The size of a batch, in bytes of lines.
const BATCH_BYTES: usize = 1 << 20;
/// How long lines are buffered before they are stored.
const BATCH_DELAY: Duration = Duration::from_secs(1);
/// The idle timeout of an upload.
const IDLE_TIMEOUT: Duration = Duration::from_secs(150);

const UPLOAD_LIMIT: Loss = Loss {
    effect: Effect::Dropped,
    reason: "upload_limit",
    message: "rejected a journal upload because http.max_journal_uploads is reached; the uploader can retry",
};
const INVALID_UPLOAD: Loss = Loss {
    effect: Effect::Dropped,
    reason: "invalid_upload",
    message: "a journal upload is invalid or was cut off; the complete entries before the error were stored",
};

/// The components that the upload handler uses.
#[derive(Clone, Debug)]
pub struct Service {
    distributor: Arc<Distributor>,
    exec: Exec,
    tenancy: Tenancy,
    clock: Arc<dyn WallClock>,
    node: NodeParts,
    uploads_max: usize,
}

impl FromRef<ApiState> for Service {
    fn from_ref(ApiState(node): &ApiState) -> Self {
        let (distributor, exec) = (node.distributor.clone(), node.env.exec.clone());
        let (tenancy, uploads_max) = (node.config.server.tenancy, node.config.http.max_journal_uploads);
        Service {
            distributor,
            exec,
            tenancy,
            clock: node.env.clock.clone(),
            node: node.intake_parts(),
            uploads_max,
        }
    }
}

/// `POST /upload`
pub async fn upload(
    State(service): State<Service>,
    stopping: Option<Extension<Stopping>>,
    request: Request,
) -> Response {
    let peer = request.extensions().get::<Peer>();
    let sender = peer.map_or_else(|| "unknown address".to_owned(), |Peer(address)| address.to_string());
    let stopping = stopping.map(|Extension(stopping)| stopping);
    match ingest_upload(&service, &sender, stopping, request).await {
        Ok(()) => (StatusCode::ACCEPTED, "OK.\n").into_response(),
        Err(error) => error.into_response(),
    }
}

async fn ingest_upload(
    service: &Service,
    sender: &str,
    stopping: Option<Stopping>,
    request: Request,
) -> Result<(), ApiError> {
    let owner = tenant(service.tenancy, org_id(request.headers())).map_err(|error| to_api_error(&error))?;
    let kind = text(request.headers(), header::CONTENT_TYPE.as_str()).unwrap_or_default();
    if kind.split(';').next().map(str::trim) != Some(JOURNAL) {
        let text = format!("`Content-Type` must be {JOURNAL}; this endpoint is for systemd-journal-upload\n");
        return Err(ApiError::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, text));
    }
    let intake =
        Intake::new(service.distributor.clone(), service.clock.clone(), Some(service.node.clone()), owner);
    let malformed = |error: &dyn Display| {
        intake.report(&INVALID_UPLOAD, sender, 1, error);
        ApiError::bad(format!("{error}\n"))
    };
    let upload = Upload::new(text(request.headers(), header::CONTENT_ENCODING.as_str()));
    let mut upload = upload.map_err(|error| malformed(&error))?;
    let (others, _open) =
        (service.node.metrics.journal_uploads.inc(), OpenUploadGuard(&service.node.metrics.journal_uploads));
    if others.unsigned_abs() >= service.uploads_max as u64 {
        intake.report(&UPLOAD_LIMIT, sender, 1, &"");
        let text = format!(
            "{others} uploads are open, which is the limit of `http.max_journal_uploads`; try again\n"
        );
        return Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, text));
    }
    let (mut body, mut lines) = (request.into_body(), Gathered::default());
    let (mut since, mut room) = (Instant::now(), None::<OwnedSemaphorePermit>);
    loop {
        let wait = if lines.is_empty() { IDLE_TIMEOUT } else { BATCH_DELAY };
        let frame = tokio::select! {
            frame = timeout_at(since + wait, body.frame()) => frame,
            () = Stopping::wait(stopping.clone()) => {
                store(&intake, sender, &mut lines).await?;
                return Err(ApiError::new(
                    StatusCode::SERVICE_UNAVAILABLE,
                    "the node is shutting down; resume the upload after it restarts\n"
                ));
            }
        };
        let bytes = match frame {
            Ok(Some(Ok(frame))) => frame.into_data().unwrap_or_default(),
            Ok(Some(Err(error))) => {
                store(&intake, sender, &mut lines).await?;
                return Err(malformed(&format!("failed to read the upload: {error}")));
            }
            Ok(None) => break,
            Err(_) if lines.is_empty() => {
                let text = format!("no data received for {} s\n", IDLE_TIMEOUT.as_secs());
                return Err(ApiError::new(StatusCode::REQUEST_TIMEOUT, text));
            }
            Err(_) => Bytes::new(),
        };

        // Lines are buffered only while there is memory for them. Otherwise each part waits for its turn and is stored at once.
        let more =
            service.distributor.try_admit_received(room.as_ref(), upload.memory_after(bytes.len(), &lines));
        let is_due = bytes.is_empty() || more.is_none();
        match (more, &mut room) {
            (Some(more), Some(room)) => room.merge(more),
            (Some(more), None) => room = Some(more),
            (None, _) => {
                store(&intake, sender, &mut lines).await?;
                drop(room.take());
                room = Some(service.distributor.admit_body(upload.memory_after(bytes.len(), &lines)).await);
            }
        }

        let was_empty = lines.is_empty();
        let add = move || {
            let read = upload.add(&bytes, &mut lines);
            (read, upload, lines)
        };
        let read;
        (read, upload, lines) = service.exec.run(Lane::Decode, add).await;
        if let Err(error) = read {
            store(&intake, sender, &mut lines).await?;
            return Err(malformed(&error));
        }
        if lines.bytes >= BATCH_BYTES || is_due || lines.is_empty() {
            store(&intake, sender, &mut lines).await?;
            room = None;
        }
        if was_empty || lines.is_empty() {
            since = Instant::now();
        }
    }
    let ended = upload.finish(&mut lines);
    store(&intake, sender, &mut lines).await?;
    ended.map_err(|error| malformed(&error))
}

/// Stores lines. While the node cannot store them, nothing more is read. Lines that a limit rejects permanently are
/// reported and skipped, or the uploader would never get past them.
async fn store(intake: &Intake, sender: &str, lines: &mut Gathered) -> Result<(), ApiError> {
    for (loss, (host, count)) in lines.take_losses() {
        intake.report(&loss, &format!("{host} ({sender})"), count, &"");
    }
    let input = |stream: StreamLines| {
        let host =
            stream.labels.iter().find(|(name, _)| name == "host").map_or("", |(_, host)| host.as_str());
        Input { source: format!("{host} ({sender})"), stream }
    };
    let inputs = lines.take().into_iter().map(input).collect();
    policy::enforced(intake.store(inputs, Sender::Resends)).await.map_err(|error| to_api_error(&error))
}

/// Counts an upload while it is open.
struct OpenUploadGuard<'m>(&'m Gauge);

impl Drop for OpenUploadGuard<'_> {
    fn drop(&mut self) {
        self.0.dec();
    }
}

fn to_api_error(error: &PushError) -> ApiError {
    let status = StatusCode::from_u16(error.code.status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    ApiError::new(status, format!("{error}\n"))
}

#[cfg(test)]
mod tests {
    use axum::http::StatusCode;

    use crate::testbed::{SECOND, Testbed};

    const NOW: i64 = 1_700_000_000 * SECOND;
    const JOURNAL: (&str, &str) = ("Content-Type", super::JOURNAL);

    #[tokio::test]
    async fn an_upload_is_stored_and_one_that_is_sent_again_changes_nothing() {
        let bed = Testbed::new(NOW, &[]).await;
        let entry = |n: i64| {
            let time = NOW / 1000 - n;
            format!("__REALTIME_TIMESTAMP={time}\n_HOSTNAME=h\n_SYSTEMD_UNIT=u.service\nMESSAGE=line {n}\n\n")
        };
        let body: String = (0..3).rev().map(entry).collect();
        for _ in 0..2 {
            let answer = bed.call_text("POST", "/upload", &[JOURNAL], &body).await;
            assert_eq!(answer, (StatusCode::ACCEPTED, "OK.\n".into()));
        }
        let query = r#"{job="journal", unit="u.service", host="h"}"#;
        assert_eq!(bed.lines(query, NOW - SECOND, NOW + 1).await, ["line 2", "line 1", "line 0"]);
        let (status, text) = bed.call_text("POST", "/upload", &[JOURNAL], "MESSAGE=half").await;
        assert!(status == StatusCode::BAD_REQUEST && text.contains("in the middle of an entry"), "{text}");
    }

    #[tokio::test]
    async fn long_repeated_and_misdated_entries_are_stored_and_reported() {
        let bed = Testbed::new(NOW, &[]).await;
        let entry = |time: i64, text: &str| {
            format!("__REALTIME_TIMESTAMP={}\n_HOSTNAME=h\nMESSAGE={text}\n\n", time / 1000)
        };
        let long: String = (0..300_000).map(|n| format!("{n:06} ")).collect();
        let body =
            [entry(NOW - SECOND, &long), entry(NOW - 5000, "same").repeat(5), entry(2 * NOW, "future")]
                .concat();
        assert_eq!(bed.call_text("POST", "/upload", &[JOURNAL], &body).await.0, StatusCode::ACCEPTED);
        let lines = bed.lines(r#"{job="journal"}"#, NOW - SECOND, NOW + SECOND).await;
        assert!(lines.concat() == format!("{long}{}future", "same".repeat(5)), "{} lines", lines.len());
        let (_, metrics) = bed.call("GET", "/metrics", None).await;
        for reason in ["line_too_long", "impossible_timestamp"] {
            assert!(metrics.contains(&format!("effect=\"altered\",reason=\"{reason}\"}} 1")), "{reason}");
        }
    }

    #[tokio::test]
    async fn an_upload_beyond_the_limit_is_rejected_with_the_name_of_the_setting() {
        let bed = Testbed::new(NOW, &[("http.max_journal_uploads", "1")]).await;
        for _ in 0..2 {
            assert_eq!(bed.call_text("POST", "/upload", &[JOURNAL], "").await.0, StatusCode::ACCEPTED);
        }
        bed.node.metrics.journal_uploads.inc();
        let (status, text) = bed.call_text("POST", "/upload", &[JOURNAL], "").await;
        assert!(
            status == StatusCode::SERVICE_UNAVAILABLE && text.contains("http.max_journal_uploads"),
            "{text}"
        );
    }

    #[tokio::test]
    async fn an_invalid_upload_is_rejected_with_the_expected_format() {
        let bed = Testbed::new(NOW, &[("tenancy", "header")]).await;
        let refused = async |headers: &[(&str, &str)], status: u16, part: &str| {
            let (found, text) = bed.call_text("POST", "/upload", headers, "").await;
            assert!(found.as_u16() == status && text.contains(part), "{found}: {text}");
        };
        let tenant = ("X-Scope-OrgID", "a");
        refused(&[JOURNAL], 401, "no org id").await;
        refused(&[tenant, ("Content-Type", "text/plain")], 415, super::JOURNAL).await;
        refused(&[tenant, JOURNAL, ("Content-Encoding", "br")], 400, "zstd, lz4, xz or no compression").await;
    }
}
