//! Finds the running node of a data directory, and calls it over HTTP.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use futures_util::future::BoxFuture;
use grapevine_server::backup::source::{DirectoryId, NodeInfo, Settings};
use grapevine_server::backup::status::Status;
use grapevine_server::backup::{Inventory, RunningNode};
use tokio::time::timeout;

use crate::cli::arguments::ClientArgs;
use crate::cli::client::Client;

/// The value of `--addr` if it is not given.
const DEFAULT_ADDRESS: &str = "http://127.0.0.1:3100";
/// How long a node may take to identify itself or to record a result.
const RESPONSE_MAX: Duration = Duration::from_secs(30);
/// How long a node may take to flush or to read its index.
const WORK_MAX: Duration = Duration::from_secs(900);

/// The running node of a data directory.
#[derive(Debug)]
pub(super) struct RemoteNode {
    client: Client,
    pub(super) info: NodeInfo,
}

/// Why the node of a data directory cannot be called.
#[derive(Debug)]
pub(super) enum Absent {
    Unreachable(anyhow::Error),
    /// `--addr` names another node.
    OtherNode(String),
}

impl RemoteNode {
    /// Without `--addr`, the node is looked for at the address that it recorded in its data directory.
    pub(super) async fn find(args: &ClientArgs, data_dir: &Path) -> Result<Result<Self, Absent>> {
        let mut args = args.clone();
        let is_named = args.addr != DEFAULT_ADDRESS;
        if !is_named && let Some(recorded) = Settings::recorded(data_dir) {
            args.addr = recorded.url;
        }
        let client = Client::new(&args)?;
        let info = match within(RESPONSE_MAX, client.get::<NodeInfo>("/backup", &[])).await {
            Ok(info) => info,
            Err(error) => return Ok(Err(Absent::Unreachable(error))),
        };
        let other = format!(
            "the node at `{}` does not use the data directory `{}`",
            client.base(),
            data_dir.display()
        );
        Ok(match (DirectoryId::of(data_dir)? == info.directory, is_named) {
            (true, _) => Ok(RemoteNode { client, info }),
            (false, true) => Err(Absent::OtherNode(other)),
            (false, false) => Err(Absent::Unreachable(anyhow::Error::msg(other))),
        })
    }

    /// Has the node record the result of a run, which it can do in memory if its disk is full.
    pub(super) async fn record(&self, run: &Status) -> Result<()> {
        let body = serde_json::to_vec(run)?;
        within(RESPONSE_MAX, self.client.post("/backup/result", "application/json", body)).await
    }
}

async fn within<T>(limit: Duration, call: impl Future<Output = Result<T>>) -> Result<T> {
    timeout(limit, call).await.ok().with_context(|| format!("the node did not respond within {limit:?}"))?
}

impl RunningNode for RemoteNode {
    fn flush(&self) -> BoxFuture<'_, Result<bool>> {
        Box::pin(within(WORK_MAX, self.client.order("/backup/flush")))
    }

    fn inventory(&self) -> BoxFuture<'_, Result<Inventory>> {
        Box::pin(within(WORK_MAX, self.client.get("/backup/packs", &[])))
    }
}
