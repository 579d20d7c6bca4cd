//! Checks alerting during a soak test: each probe line must cause a notification at a webhook on loopback.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, sleep, timeout};

use super::load::push;
use super::state::State;
use crate::bench::wall_now_ns;

const PROBE_INTERVAL: Duration = Duration::from_secs(20);
/// Alerts do not fire while query results are partial, so a notification can be late by several faults.
const DELAY_MAX: Duration = Duration::from_secs(300);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
const REQUEST_BYTES_MAX: u64 = 1 << 20;
const RULES: &str = r#"name: soak
interval: 5s
rules:
- alert: Probe
  expr: sum by (probe) (count_over_time({job="soak-probe"}[30s])) > 0
"#;

/// The webhook, and the probes that it has not been notified of.
pub(super) struct Alerts {
    listener: TcpListener,
    pending: RefCell<BTreeMap<u64, Instant>>,
}

impl Alerts {
    pub(super) async fn listen() -> Result<Self> {
        Ok(Alerts { listener: TcpListener::bind("127.0.0.1:0").await?, pending: RefCell::default() })
    }

    /// The nodes' receivers file.
    pub(super) fn receivers(&self) -> Result<String> {
        let address = self.listener.local_addr()?;
        Ok(format!(
            "group_by = [\"...\"]\ngroup_wait = \"0s\"\n[receivers.soak]\nwebhook = \"http://{address}/\"\n"
        ))
    }

    pub(super) async fn add_rule(&self, state: &State) -> Result<()> {
        let target = state.any_target(&mut state.random(0)).context("no node is running")?;
        target.post("/loki/api/v1/rules/soak", "application/yaml", RULES).await
    }

    /// Pushes probe lines until the run is over.
    pub(super) async fn probe(&self, state: &State) {
        let mut random = state.random(100);
        for probe in 0.. {
            sleep(PROBE_INTERVAL).await;
            if state.is_over() {
                return;
            }
            self.expire(state);
            self.pending.borrow_mut().insert(probe, Instant::now());
            let stream = format!(r#"{{"job":"soak-probe","probe":"{probe}"}}"#);
            let body =
                format!(r#"{{"streams":[{{"stream":{stream},"values":[["{}","probe"]]}}]}}"#, wall_now_ns());
            if let Err(error) = push(state, &mut random, body).await {
                return state.violation(format!("failed to push probe {probe}: {error:#}"));
            }
        }
    }

    /// Waits until each probe has been notified or is overdue.
    pub(super) async fn finish(&self, state: &State) {
        while self.expire(state) > 0 {
            sleep(Duration::from_secs(1)).await;
        }
    }

    /// Records overdue probes as violations, and returns how many others are pending.
    fn expire(&self, state: &State) -> usize {
        let mut pending = self.pending.borrow_mut();
        for (probe, _) in pending.extract_if(.., |_, pushed| pushed.elapsed() > DELAY_MAX) {
            state.violation(format!("no alert for probe {probe} arrived within {DELAY_MAX:?}"));
        }
        pending.len()
    }

    /// Serves the webhook.
    pub(super) async fn receive(&self, state: &State) -> Infallible {
        loop {
            // A request that fails here fails for the node too, which retries it.
            let Ok((connection, _)) = self.listener.accept().await else { continue };
            let _ = timeout(REQUEST_TIMEOUT, self.serve(connection, state)).await;
        }
    }

    async fn serve(&self, mut connection: TcpStream, state: &State) -> Result<()> {
        let mut reader = BufReader::new((&mut connection).take(REQUEST_BYTES_MAX));
        let (mut line, mut length) = (String::new(), 0);
        while line != "\r\n" {
            line.clear();
            ensure!(reader.read_line(&mut line).await? > 0, "the request is incomplete");
            if let Some(value) = line.to_ascii_lowercase().strip_prefix("content-length:") {
                length = value.trim().parse()?;
            }
        }
        let mut body = Vec::new();
        reader.take(length).read_to_end(&mut body).await?;
        let notification: Value = serde_json::from_slice(&body)?;
        let alerts = notification["alerts"].as_array().into_iter().flatten();
        let firing = alerts.filter(|alert| alert["status"] == "firing");
        for probe in firing.filter_map(|alert| alert["labels"]["probe"].as_str()?.parse::<u64>().ok()) {
            if let Some(pushed) = self.pending.borrow_mut().remove(&probe) {
                let mut counts = state.counts();
                counts.alerts += 1;
                counts.longest_alert = counts.longest_alert.max(pushed.elapsed());
            }
        }
        Ok(connection.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\nconnection: close\r\n\r\n").await?)
    }
}
