//! `grapevine index rebuild`: rebuilds the index of a stopped node from its packs.

use std::collections::BTreeSet;

use anyhow::Result;
use clap::{Args, Subcommand};
use grapevine_storage::index::{Day, Index, NotADay};

use super::offline::open;
use crate::cli::exit::Exit;
use crate::cli::output::{counted, tell};
use crate::cli::server::config_sources::ConfigArgs;
use crate::cli::server::serve::wait_for_stop;

/// Arguments of `grapevine index`.
#[derive(Debug, Args)]
pub(crate) struct IndexArgs {
    #[command(subcommand)]
    command: IndexCommand,
}

#[derive(Debug, Subcommand)]
enum IndexCommand {
    /// Rebuild the index from the packs in the spool and the chunk store. The node must be stopped.
    Rebuild(RebuildArgs),
}

#[derive(Debug, Args)]
struct RebuildArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// Rebuild only this day, such as 2026-11-23 [default: all days].
    #[arg(long, value_name = "DAY", value_parser = day)]
    day: Option<Day>,
}

fn day(text: &str) -> Result<Day, NotADay> {
    text.parse()
}

/// Runs `grapevine index`.
///
/// # Errors
/// A node is running, or the packs or the index are unavailable.
pub(crate) async fn run(args: IndexArgs) -> Result<Exit> {
    let IndexCommand::Rebuild(args) = args.command;
    tokio::select! {
        done = rebuild(args) => done,
        // The partial index is closed and its ownership is set to the node's user, as after a complete run.
        () = wait_for_stop() => anyhow::bail!("the rebuild was interrupted; the node completes it when it starts"),
    }
}

async fn rebuild(args: RebuildArgs) -> Result<Exit> {
    let stopped = open(&args.config).await?;
    let days = match args.day {
        Some(day) => [day].into(),
        None => stopped.compactor.stored_days().await?,
    };
    let mut exit = Exit::Done;
    for day in days {
        // A cluster node also has outdated records of other nodes' packs, and learns of missing ones from them.
        let mut missing = if stopped.is_member { BTreeSet::new() } else { indexed_keys(&stopped.index, day) };

        // The tombstones stay, so that packs that were deleted or replaced are not indexed again.
        stopped.index.clear_day(day)?;
        let found = stopped.compactor.reconcile_day(day).await?;
        tell(format_args!("{day}: {}", counted(found.added.len(), "pack")));
        for (key, why) in found.unreadable {
            tell(format_args!("  skipped `{key}`: {why}"));
            missing.remove(&key);
            exit = Exit::Incomplete;
        }

        for key in missing.difference(&indexed_keys(&stopped.index, day)) {
            tell(format_args!("  dropped `{key}`: it is in no store, and queries no longer warn about it"));
            exit = Exit::Incomplete;
        }
    }
    Ok(exit)
}

/// The keys of a day's packs. An index that is missing or damaged has none.
fn indexed_keys(index: &Index, day: Day) -> BTreeSet<String> {
    let packs = index.day(day).ok().flatten().and_then(|day| day.read(|snapshot| snapshot.packs()).ok());

    packs.into_iter().flatten().map(|(_, record)| record.object_key).collect()
}
