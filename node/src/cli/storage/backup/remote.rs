//! Finds the running node of a data directory, and calls it over HTTP.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use futures_util::future::BoxFuture;
use grapevine_server::backup::source::{DirectoryId, NodeInfo, Settings};
use grapevine_server::backup::status::Status;
use grapevine_server::backup::{Inventory, RunningNode};
use tokio::time::timeout;

use crate::cli::arguments::ClientArgs;
use crate::cli::client::Client;
use crate::cli::exit::{Exit, of};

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
    /// `None` for a release without the `/backup` endpoints.
    pub(super) info: Option<NodeInfo>,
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
        let (is_ours, info) = match within(RESPONSE_MAX, client.get::<NodeInfo>("/backup", &[])).await {
            Ok(info) => (DirectoryId::of(data_dir)? == info.directory, Some(info)),
            Err(error) if of(&error) == Exit::Refused => {
                match within(RESPONSE_MAX, client.text("/config")).await {
                    Ok(config) => (may_use(&config, data_dir), None),
                    Err(_) => return Ok(Err(Absent::Unreachable(error))),
                }
            }
            Err(error) => return Ok(Err(Absent::Unreachable(error))),
        };
        let other = format!(
            "the node at `{}` does not use the data directory `{}`",
            client.base(),
            data_dir.display()
        );
        Ok(match (is_ours, is_named) {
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

/// Whether the configuration of a release without `/backup` may be that of the node in `data_dir`. A relative path cannot
/// be resolved from here, so only its last part is compared.
fn may_use(config: &str, data_dir: &Path) -> bool {
    let config = config.parse::<toml::Table>().unwrap_or_default();
    let Some(its) = config.get("data_dir").and_then(toml::Value::as_str).map(PathBuf::from) else {
        return false;
    };
    match its.is_absolute() {
        true => its.canonicalize().ok() == data_dir.canonicalize().ok(),
        false => its.file_name().is_none() || its.file_name() == data_dir.file_name(),
    }
}

async fn within<T>(limit: Duration, call: impl Future<Output = Result<T>>) -> Result<T> {
    timeout(limit, call).await.ok().with_context(|| format!("the node did not respond within {limit:?}"))?
}

impl RunningNode for RemoteNode {
    fn flush(&self) -> BoxFuture<'_, Result<bool>> {
        Box::pin(within(WORK_MAX, async {
            match self.info {
                Some(_) => self.client.order("/backup/flush").await,
                None => self.client.post("/flush", "text/plain", Vec::new()).await.map(|()| false),
            }
        }))
    }

    fn inventory(&self) -> BoxFuture<'_, Result<Inventory>> {
        Box::pin(within(WORK_MAX, async {
            if self.info.is_some() {
                return self.client.get("/backup/packs", &[]).await;
            }
            let mut inventory = Inventory::default();
            inventory.replaced = self.client.get("/packs/replaced", &[]).await?;
            Ok(inventory)
        }))
    }
}
