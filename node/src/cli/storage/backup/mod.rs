//! `grapevine backup`: takes a snapshot of the node on this host.

mod inspect;
mod remote;
pub(crate) mod stores;

use std::fs::{File, TryLockError};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::Args;
use grapevine_base::config::units::Period;
use grapevine_base::runtime::env::Env;
use grapevine_server::backup::source::{Settings, is_data_dir};
use grapevine_server::backup::status::Status;
use grapevine_server::backup::{BackupOptions, BackupReport, ClusterInfo, RunningNode, back_up};
use grapevine_server::stores::open::ensure_mounted;
use tokio::time::{Instant, sleep};

use self::inspect::InspectCommand;
use self::remote::{Absent, RemoteNode};
use self::stores::{IfAbsent, complain, usage};
use super::owner::Owner;
use crate::cli::arguments::ClientArgs;
use crate::cli::exit::{Exit, of};
use crate::cli::output::tell;
use crate::cli::server::config_sources::ConfigArgs;
use crate::cli::server::data_dir::DataDir;
use crate::cli::server::service::Place;

/// How long a run waits for another backup of the same node.
const WAIT_MAX: Duration = Duration::from_secs(3600);

/// Arguments of `grapevine backup`.
#[derive(Debug, Args)]
#[command(subcommand_negates_reqs = true, disable_help_subcommand = true)]
pub(crate) struct BackupArgs {
    #[command(subcommand)]
    command: Option<InspectCommand>,
    /// Backup destination: a directory, preferably on another host's disk, or s3://BUCKET/PREFIX.
    #[arg(required = true, value_name = "DESTINATION")]
    place: Option<String>,
    /// How long to keep a snapshot after the next one is taken.
    #[arg(long, value_name = "DURATION", default_value = "30d")]
    keep: Period,
    /// Confirm that the node is expected to have less data than before, so that the snapshots with the missing
    /// lines can expire.
    #[arg(long)]
    allow_smaller: bool,
    /// Confirm that the destination was emptied or replaced on purpose, so that the backup runs although this node's
    /// earlier snapshots are gone.
    #[arg(long)]
    start_over: bool,
    #[command(flatten)]
    config: ConfigArgs,
    #[command(flatten)]
    client: ClientArgs,
}

/// Runs `grapevine backup`. Exits with code 5 if the snapshot is incomplete or lacks the requested encryption, or if
/// expired snapshots could not be deleted.
///
/// # Errors
/// The directory is not a node's, one of the stores is unavailable, or the earlier snapshots are gone.
pub(crate) async fn run(mut args: BackupArgs) -> Result<Exit> {
    let place = match (args.command.take(), args.place.take()) {
        (Some(command), None) => return Box::pin(inspect::run(command, &args.config)).await,
        (None, Some(place)) => place,
        _ => return Err(usage("the backup location must follow `list` or `verify`".to_owned())),
    };
    let mut node = Place::with_unit(&args.config)?;
    DataDir::of(&node).check()?;
    let dir = node.config.server.data_dir.clone();
    if !is_data_dir(&dir) {
        return Err(usage(format!(
            "`{}` is not the data directory of a node; check --data-dir",
            dir.display()
        )));
    }
    let _lock = lock(&dir).await?;
    let remote = RemoteNode::find(&args.client, &dir).await?;
    match &remote {
        Err(Absent::Unreachable(error)) => {
            eprintln!("warning: {error:#}; backing up the node as it is on disk")
        }
        Err(Absent::OtherNode(text)) => eprintln!("error: {text}; check --addr"),
        Ok(_) => {}
    }
    let running = remote.as_ref().ok();
    let outcome = Box::pin(take_snapshot(&args, &place, &mut node, running)).await;
    if !outcome.as_ref().is_err_and(|error| of(error) == Exit::Usage) {
        record(Status::of_run(&outcome, &stores::absolute(&place)?).keeping(args.keep.0), &dir, running)
            .await;
    }

    let report = outcome?;
    complain("warning", report.warnings.iter().chain(&report.shrinkage));
    complain("error", report.missing.iter().chain(&report.encryption_error).chain(&report.prune_error));
    tell(format_args!(
        "snapshot {} is {}: {} packs with {} lines; {} packs copied, {} snapshots expired",
        report.snapshot,
        if report.is_complete() { "complete" } else { "INCOMPLETE" },
        report.packs,
        report.lines,
        report.copied,
        report.expired
    ));
    let is_clean = report.prune_error.is_none()
        && report.encryption_error.is_none()
        && !matches!(remote, Err(Absent::OtherNode(_)));
    Ok(if report.is_complete() && is_clean { Exit::Done } else { Exit::Incomplete })
}

async fn take_snapshot(
    args: &BackupArgs,
    place: &str,
    node: &mut Place,
    running: Option<&RemoteNode>,
) -> Result<BackupReport> {
    let env = Env::system(node.config.server.data_dir.clone());
    let info = running.map(|running| running.info.clone());
    if let Some(settings) =
        info.as_ref().map(|info| info.settings.clone()).or_else(|| Settings::recorded(&env.data_dir))
    {
        settings.complete(&mut node.config);
    }
    let store = stores::chunk_store(node, &env, IfAbsent::Fail)?;

    let destination = stores::destination(node, place)?;
    if !args.start_over {
        destination.ensure_exists()?;
    }
    let place = stores::backup(node, &env, place, IfAbsent::Create)?;
    ensure_mounted(&node.config, &store, |name| node.variable(name)).await?;

    let mut options = BackupOptions::new(&rustix::system::uname().nodename().to_string_lossy(), args.keep.0);
    options.data_dir =
        env.data_dir.canonicalize().context("resolve the data directory")?.display().to_string();
    options.allow_smaller = args.allow_smaller;
    options.last_snapshot = destination.last_snapshot().filter(|_| !args.start_over).cloned();
    options.cluster = info.map_or_else(|| ClusterInfo::on_disk(&node.config), |info| info.cluster);
    let report =
        back_up(&env, &store, &place, &options, running.map(|running| running as &dyn RunningNode)).await?;

    let _owner = Owner::of(&env.data_dir);
    if let Err(error) = destination.record(&report) {
        eprintln!(
            "warning: failed to record the snapshot, so the next backup may not notice if it is gone: {error}"
        );
    }
    Ok(report)
}

/// Lets one backup of a node run at a time. The directory itself is locked, because a full disk has no room for a file.
async fn lock(dir: &Path) -> Result<File> {
    let file = File::open(dir).with_context(|| format!("open `{}`", dir.display()))?;
    let (deadline, mut has_waited) = (Instant::now() + WAIT_MAX, false);
    // A file system without locks does not prevent the backup.
    while let Err(TryLockError::WouldBlock) = file.try_lock() {
        ensure!(
            Instant::now() < deadline,
            "another backup of this node has been running for more than an hour"
        );
        if !std::mem::replace(&mut has_waited, true) {
            eprintln!("waiting for another backup of this node to finish");
        }
        sleep(Duration::from_millis(250)).await;
    }
    Ok(file)
}

/// Records the result where the node finds it.
async fn record(run: Status, dir: &Path, running: Option<&RemoteNode>) {
    let status = Status::read(dir).after(run.clone());
    if let Some(running) = running
        && running.record(&Status::default().after(run)).await.is_ok()
    {
        return;
    }
    let _owner = Owner::of(dir);
    if let Err(error) = status.write(dir) {
        eprintln!("warning: failed to record the result for `grapevine doctor`: {error}");
    }
}
