//! The agent's HTTP endpoints: `/metrics`, `/ready`, `/targets` and `/reload`.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::Arc;

use anyhow::{Context, Result};
use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::routing::get;
use grapevine_pipeline::labels::to_selector;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::reload::Trigger;
use super::worker::Shared;
use crate::config::{Job, Server, Source};
use crate::files::{Target, shares};
use crate::metrics::{BUFFER_BYTES, HUNG_SHARES, OLDEST_UNSENT};
use crate::send::Lane;
use crate::send::outbox::Outbox;

/// The parts of the running configuration that the endpoints report.
#[derive(Debug, Default)]
pub(super) struct Shown {
    pub lanes: Vec<Arc<Lane>>,
    /// Each job, with its targets if it reads files.
    pub jobs: Vec<(Job, Option<watch::Receiver<Vec<Target>>>)>,
    /// The number of finished reloads, and why the last one has not applied all changes.
    pub reloads: (u64, Option<String>),
}

/// The state of the endpoints.
#[derive(Clone, Debug)]
pub(super) struct Pages {
    pub shared: Shared,
    pub shown: watch::Receiver<Shown>,
    /// `None` if reloads over HTTP are disabled.
    pub trigger: Option<Trigger>,
}

impl Pages {
    async fn reload(&self) -> (StatusCode, String) {
        let Some(trigger) = &self.trigger else {
            let advice = "reloads over HTTP are disabled; send SIGHUP, or set `enable_runtime_reload: true` under `server`\n";
            return (StatusCode::NOT_FOUND, advice.into());
        };

        match trigger.reload().await {
            Ok(message) => (StatusCode::OK, message + "\n"),
            Err(message) => (StatusCode::INTERNAL_SERVER_ERROR, message + "\n"),
        }
    }

    fn metrics(&self) -> String {
        let metrics = &self.shared.metrics;
        let shown = self.shown.borrow();
        let mut hosts: BTreeMap<&str, (i64, u64)> = BTreeMap::new();
        for lane in &shown.lanes {
            let (lag, bytes) = hosts.entry(lane.host()).or_default();
            *lag = lane.lag().unwrap_or(0).max(*lag);
            *bytes += lane.outbox().map_or(0, Outbox::bytes);
        }

        for (host, (lag, bytes)) in hosts {
            metrics.set(&OLDEST_UNSENT, &[("host", host)], lag as f64 / 1e9);
            metrics.set(&BUFFER_BYTES, &[("host", host)], bytes as f64);
        }
        metrics.set(&HUNG_SHARES, &[], shares::unresponsive().len() as f64);
        metrics.render(self.shared.clock.now())
    }

    fn targets(&self) -> String {
        let mut files = String::new();
        let mut others = String::new();
        for (Job { name, source, .. }, targets) in &self.shown.borrow().jobs {
            for target in targets.iter().flat_map(|targets| targets.borrow().clone()) {
                // Writing to a String cannot fail, here and below.
                let _ = writeln!(files, "{name}\tfiles\t{}\t{}", target.path, to_selector(&target.labels));
            }

            let kind = match source {
                Source::Journal(_) => "journal",
                Source::Docker(_) => "docker",
                Source::Syslog(_) => "syslog",
                Source::Files(_) | Source::None => continue,
            };
            let _ = writeln!(others, "{name}\t{kind}");
        }
        files + &others
    }
}

/// The status is 200 even if a share hangs, because a liveness probe would otherwise stop the files that can be read.
async fn ready() -> String {
    let mut text = String::from("Ready\n");
    text.extend(shares::unresponsive().iter().map(|error| format!("Warning: {error}\n")));

    text
}

/// Starts the HTTP server. A failure to bind is an error only if the port was configured explicitly.
pub(super) async fn start(server: Server, pages: Pages, tasks: &mut JoinSet<()>) -> Result<()> {
    let listener = match TcpListener::bind(server.listen).await {
        Ok(listener) => listener,
        Err(error) if !server.is_chosen => {
            tracing::warn!(
                address = %server.listen,
                %error,
                "failed to start the HTTP server; continuing without it (set `http_listen_port` to use another port)"
            );
            return Ok(());
        }
        Err(error) => {
            let address = server.listen;
            let hint =
                "check whether another agent is running, because two agents would send every line twice";
            return Err(error).with_context(|| format!("failed to listen on `{address}`; {hint}"));
        }
    };
    if let Ok(address) = listener.local_addr() {
        tracing::info!(%address, "serving /metrics, /ready and /targets");
    }
    let text = |text: String| ([(CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], text);
    let reload = |pages: State<Pages>| async move { pages.reload().await };
    let pages = Router::new()
        .route("/ready", get(ready))
        .route("/metrics", get(move |pages: State<Pages>| async move { text(pages.metrics()) }))
        .route("/targets", get(move |pages: State<Pages>| async move { text(pages.targets()) }))
        // Promtail accepts both methods.
        .route("/reload", get(reload).post(reload))
        .with_state(pages);
    tasks.spawn(async move {
        if let Err(error) = axum::serve(listener, pages).await {
            tracing::error!(%error, "the HTTP server failed; continuing to send lines");
        }
    });
    Ok(())
}
