//! The agent's HTTP endpoints: `/metrics`, `/ready` and `/targets`.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::Arc;

use anyhow::{Context, Result};
use axum::Router;
use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse;
use axum::routing::get;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use super::book::{SharedTracker, lock};
use super::worker::Shared;
use crate::config::Server;
use crate::labels::to_selector;
use crate::metrics::OLDEST_UNSENT;
use crate::send::Lane;

/// The state that the endpoints report.
#[derive(Clone, Debug)]
pub(super) struct Shown {
    pub shared: Shared,
    pub lanes: Vec<Arc<Lane>>,
    pub trackers: Vec<Arc<SharedTracker>>,
    /// The name and source type of each job that does not read files.
    pub others: Vec<(String, &'static str)>,
}

impl Shown {
    fn metrics(&self) -> String {
        let now = self.shared.clock.now();
        let mut ages = BTreeMap::new();
        for lane in &self.lanes {
            let age = lane.oldest().map_or(0, |oldest| now.saturating_sub(oldest).max(0));
            let oldest = ages.entry(lane.host()).or_insert(age);
            *oldest = age.max(*oldest);
        }
        for (host, age) in ages {
            self.shared.metrics.set(&OLDEST_UNSENT, &[("host", host)], age as f64 / 1e9);
        }
        self.shared.metrics.render(now)
    }

    fn targets(&self) -> String {
        let mut out = String::new();
        for tracker in &self.trackers {
            let tracker = lock(tracker);
            for target in tracker.targets() {
                // Writing to a String cannot fail, here and below.
                let _ = writeln!(
                    out,
                    "{}\tfiles\t{}\t{}",
                    tracker.job(),
                    target.path,
                    to_selector(&target.labels)
                );
            }
        }
        for (job, source) in &self.others {
            let _ = writeln!(out, "{job}\t{source}");
        }
        out
    }
}

/// Starts the HTTP server. A failure to bind is an error only if the port was configured explicitly.
pub(super) async fn start(server: Server, shown: Shown, tasks: &mut JoinSet<()>) -> Result<()> {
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
    let (metrics, targets) = (shown.clone(), shown);
    let text =
        |text: String| ([(CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], text).into_response();
    let pages = Router::new()
        .route("/ready", get(|| async { "Ready\n" }))
        .route("/metrics", get(move || async move { text(metrics.metrics()) }))
        .route("/targets", get(move || async move { text(targets.targets()) }));
    tasks.spawn(async move {
        if let Err(error) = axum::serve(listener, pages).await {
            tracing::error!(%error, "the HTTP server failed; continuing to send lines");
        }
    });
    Ok(())
}
