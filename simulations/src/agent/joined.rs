//! The connections of a joined agent. It is configured with the first node, and loses each node for good once it knows another.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, Result};
use bytes::Bytes;
use grapevine_agent::config::Client;
use grapevine_agent::metrics::Metrics;
use grapevine_agent::send::{Answer, Store, Stores};
use grapevine_base::runtime::exec::lock;
use grapevine_pipeline::host_protocol::{REPORT_PATH, Report, ReportResponse};

use super::push::push;
use crate::client::server;
use crate::wire;

/// The settings of its client. Node number N has `https://nN` in `hub.urls`.
pub(super) const CLIENT: &str =
    "url: 'https://n0/loki/api/v1/push', bearer_token: gvhost~agent, external_labels: {host: agent}";
const TIMEOUT: Duration = Duration::from_secs(5);

/// What outlasts the agent's processes.
#[derive(Debug, Default)]
pub(super) struct Moves {
    /// The nodes in each version of the announcement.
    announced: BTreeMap<u32, BTreeSet<usize>>,
    /// The nodes that the agent can no longer reach.
    lost: BTreeSet<usize>,
}

/// The connection to one node.
#[derive(Clone, Debug)]
pub(super) struct Connection {
    pub(super) client: wire::Client,
    pub(super) moves: Arc<Mutex<Moves>>,
    pub(super) node: usize,
}

fn node_of(url: &str) -> Option<usize> {
    url.strip_prefix("https://n")?.split('/').next()?.parse().ok()
}

impl Stores for Connection {
    fn open(&self, client: &Client, _: &Metrics) -> Result<Arc<dyn Store>> {
        let node = node_of(client.urls[0].as_str()).context("the URL is not that of a node")?;

        Ok(Arc::new(Connection { node, ..self.clone() }))
    }
}

#[async_trait::async_trait]
impl Store for Connection {
    async fn push(&self, _: Option<&str>, body: Bytes) -> Answer {
        if lock(&self.moves).lost.contains(&self.node) {
            return Answer::Later("no route".into());
        }

        push(&self.client, self.node, &body, TIMEOUT).await
    }

    async fn report(&self, _: Option<&str>, report: &Report) -> Result<Option<ReportResponse>, String> {
        if lock(&self.moves).lost.contains(&self.node) {
            return Err("no route".into());
        }

        let body = serde_json::json!(report).to_string();
        let response =
            match self.client.call(server(self.node), "POST", REPORT_PATH, body.as_bytes(), TIMEOUT).await {
                Some((204, _)) => ReportResponse::default(),
                Some((200, text)) => serde_json::from_slice(&text).map_err(|error| error.to_string())?,
                _ => return Err("no answer".into()),
            };

        let mut moves = lock(&self.moves);
        if let Some(announcement) = &response.announcement {
            moves.announced.insert(
                announcement.version,
                announcement.urls.iter().filter_map(|url| node_of(url)).collect(),
            );
        }

        let known = report.announcement_version.and_then(|version| moves.announced.get(&version));
        if known
            .is_some_and(|nodes| nodes.iter().any(|node| *node != self.node && !moves.lost.contains(node)))
        {
            moves.lost.insert(self.node);
        }
        Ok(Some(response))
    }
}
