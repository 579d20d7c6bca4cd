//! Runs the agent on its simulated host, as `grapevine agent` does but with simulated HTTP.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Result, ensure};
use bytes::Bytes;
use grapevine_agent::config::{Client, Config};
use grapevine_agent::exec::Exec;
use grapevine_agent::flags::Flags;
use grapevine_agent::metrics::Metrics;
use grapevine_agent::run::reload::{Reloads, Trigger};
use grapevine_agent::run::{Env, run_with_reloads};
use grapevine_agent::send::{Answer, Response, Store, Stores};
use grapevine_pipeline::clock::{Clock, SystemClock};
use grapevine_pipeline::host_protocol::{Report, ReportResponse};
use tokio::time::{sleep, timeout};

use super::at_sea::{Conditions, OnShare};
use super::folder::{Folder, PATH};
use super::joined::{self, Connection};
use super::ledger::Ledger;
use super::push::push;
use crate::host::{Birth, Order, Program};
use crate::wire;

/// The agent has its own timeouts.
const PATIENCE: Duration = Duration::from_secs(3600);
const PATTERN: &str = "{a.log,b.log*,job-*.log,edited-*.log,old/*}";
const SECOND: i64 = 1_000_000_000;

/// Reads the logs, the rotated files of `b.log` by name too, and everything in `old/`. Sends to any of the nodes.
pub(super) fn program(folder: Folder, conditions: Conditions, ledger: Ledger, nodes: usize) -> Program {
    Box::new(move |birth| Box::pin(collect(birth, folder.clone(), conditions.clone(), ledger.clone(), nodes)))
}

fn load(data_dir: &Path, conditions: &Conditions) -> Result<Config> {
    let mut state = conditions.state();
    ensure!(state.reload.take() != Some(false), "the file is invalid");

    let text = format!(
        "server: {{disable: true}}\npositions: {{filename: {}/agent/positions.yaml}}\nclients:\n\
         - {{{}, backoff_config: {{max_period: 2s}}, {}}}\n\
         scrape_configs:\n\
         - {{{}, static_configs: [{{labels: {{job: agent, __path__: '{PATH}{PATTERN}'}}}}]}}\n",
        data_dir.display(),
        if state.moves.is_some() { joined::CLIENT } else { "url: 'http://nodes/loki/api/v1/push'" },
        state.client,
        state.job,
    );
    Ok(Config::parse(&text, &Flags::default())?.0)
}

async fn collect(
    mut birth: Birth,
    folder: Folder,
    conditions: Conditions,
    ledger: Ledger,
    nodes: usize,
) -> Result<()> {
    conditions.state().reload = None;
    let config = load(&birth.data_dir, &conditions)?;
    let source = (birth.data_dir.clone(), conditions.clone());
    let reloads = Reloads::new(move || load(&source.0, &source.1));
    tokio::spawn(reload_when_due(reloads.trigger(), conditions.clone()));

    // Each incarnation uses a new port, so that a late response is not matched to a different push.
    let client = wire::Client::new(birth.network.bind(birth.host, 1 + birth.incarnation as u16)?);
    let moves = conditions.state().moves.clone();
    let stores: Arc<dyn Stores> = match moves {
        Some(moves) => Arc::new(Connection { client, moves, node: 0 }),
        None => Arc::new(Nodes {
            client,
            conditions: conditions.clone(),
            ledger,
            count: nodes,
            current: Arc::default(),
        }),
    };
    let env = Env {
        clock: Arc::new(conditions.clone()),
        disk: Arc::new(OnShare(folder, conditions.clone())),
        stores,
        exec: Exec::Inline,
    };
    let end = async { drop(birth.orders.wait_for(|order| *order != Order::Run).await) };
    run_with_reloads(config, env, false, reloads, end).await
}

async fn reload_when_due(trigger: Trigger, conditions: Conditions) {
    loop {
        sleep(Duration::from_millis(130)).await;
        if conditions.state().reload.is_some() {
            // The agent logs a failure.
            let _ = trigger.reload().await;
        }
    }
}

#[derive(Clone, Debug)]
struct Nodes {
    client: wire::Client,
    conditions: Conditions,
    ledger: Ledger,
    count: usize,
    current: Arc<AtomicUsize>,
}

impl Stores for Nodes {
    fn open(&self, _: &Client, metrics: &Metrics) -> Result<Arc<dyn Store>> {
        self.conditions.state().metrics = metrics.clone();
        Ok(Arc::new(self.clone()))
    }
}

#[async_trait::async_trait]
impl Store for Nodes {
    async fn exchange(&self, tenant: Option<&str>, body: Bytes, patience: Duration) -> Response {
        let (delay, [arrives, returns]) = self.conditions.state().transmit(body.len());
        let exchange = async {
            sleep(delay).await;
            let answer = if arrives { Some(self.push(tenant, body).await) } else { None };
            match answer {
                Some(answer) if returns => answer,
                _ => std::future::pending().await,
            }
        };

        match timeout(patience, exchange).await {
            Ok(answer) => Response::new(answer, Some(SystemClock.now() / SECOND * SECOND)),
            Err(_) => Response::new(Answer::Later("timed out".into()), None),
        }
    }

    async fn report(&self, _: Option<&str>, report: &Report) -> Result<Option<ReportResponse>, String> {
        if !self.conditions.state().delivers_report() {
            return Err("no answer".into());
        }

        self.ledger.hear(report);
        Ok(Some(ReportResponse::default()))
    }

    async fn push(&self, _: Option<&str>, body: Bytes) -> Answer {
        push(&self.client, self.current.fetch_add(1, Ordering::Relaxed) % self.count, &body, PATIENCE).await
    }
}
