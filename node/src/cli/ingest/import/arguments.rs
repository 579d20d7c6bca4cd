//! The arguments of `grapevine import`.

use std::path::PathBuf;

use anyhow::Result;
use clap::{Args, Subcommand};
use grapevine_loki::{ConfigOptions, Selection};

use crate::cli::arguments::ClientArgs;
use crate::cli::time::TimeArgs;

/// Arguments of `grapevine import`.
#[derive(Debug, Args)]
pub(crate) struct ImportArgs {
    #[command(subcommand)]
    pub(super) command: ImportCommand,
}

#[derive(Debug, Subcommand)]
pub(super) enum ImportCommand {
    /// Import the logs and rules in Loki's storage, newest days first. Loki does not have to run, and its files
    /// are not changed. The import can be interrupted and repeated. See `grapevine help loki`.
    Loki(LokiArgs),
}

#[derive(Debug, Args)]
pub(super) struct LokiArgs {
    /// Loki's configuration file.
    #[arg(value_name = "LOKI_YAML")]
    pub(super) config: PathBuf,
    /// Report the sizes and check the node's limits, but import nothing.
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Only print the Grapevine settings that correspond to Loki's configuration.
    #[arg(long, conflicts_with = "dry_run")]
    pub(super) settings: bool,
    /// Import the entries from this time on, such as 2026-01-31, 2026-01-31T12:00Z or now-30d. Times without a
    /// time zone are local.
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    from: Option<String>,
    /// Like --from, but it also takes a length such as 30d, which is counted back from the end.
    #[arg(long, value_name = "TIME", conflicts_with = "from", allow_hyphen_values = true)]
    since: Option<String>,
    /// Import the entries before this time.
    #[arg(long, visible_alias = "until", value_name = "TIME", allow_hyphen_values = true)]
    to: Option<String>,
    /// Import only this tenant. Can be repeated. With --org-id, a single tenant gets another name on the node.
    #[arg(long, value_name = "TENANT", value_delimiter = ',')]
    tenant: Vec<String>,
    /// Directory in which Loki ran, for relative paths. By default it is the directory of LOKI_YAML, or the
    /// current directory if the data is there.
    #[arg(long, value_name = "DIR")]
    working_dir: Option<PathBuf>,
    /// Location of one of Loki's directories on this host, such as /loki=/mnt/loki-volume. Can be repeated.
    #[arg(long, value_name = "LOKI_DIR=DIR", value_parser = pair)]
    path_map: Vec<(String, String)>,
    /// Override a setting of LOKI_YAML, such as common.storage.s3.endpoint=127.0.0.1:9000. Can be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = pair)]
    set: Vec<(String, String)>,
    /// Replace references to environment variables in LOKI_YAML, like Loki's -config.expand-env.
    #[arg(long)]
    expand_env: bool,
    /// Write-ahead log directory of a further ingester. Can be repeated.
    #[arg(long, value_name = "DIR")]
    wal: Vec<PathBuf>,
    /// Also import the chunks that Loki does not show because its index does not list them.
    #[arg(long)]
    pub(super) unindexed: bool,
    #[command(flatten)]
    pub(super) client: ClientArgs,
}

impl LokiArgs {
    pub(super) fn selection(&self, now: i64) -> Result<Selection> {
        let or =
            |time: &Option<String>, default: i64| Some(time.clone().unwrap_or_else(|| default.to_string()));
        let range = match self.since.clone() {
            Some(since) => TimeArgs { since, to: self.to.clone(), ..TimeArgs::default() },
            None => TimeArgs { from: or(&self.from, 0), to: or(&self.to, i64::MAX), ..TimeArgs::default() },
        };
        let (start, end) = range.resolve(now)?;
        Ok(Selection { tenants: self.tenant.iter().cloned().collect(), times: start..=end.saturating_sub(1) })
    }

    pub(super) fn config_options(&self) -> ConfigOptions {
        ConfigOptions {
            working_dir: self.working_dir.clone(),
            path_map: self.path_map.iter().map(|(from, to)| (from.into(), to.into())).collect(),
            settings: self.set.clone(),
            wal_dirs: self.wal.clone(),
            expand_env: self.expand_env,
        }
    }
}

fn pair(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text
        .split_once('=')
        .filter(|(name, _)| !name.is_empty())
        .ok_or("expected two parts with `=` between them")?;
    Ok((name.to_owned(), value.to_owned()))
}
