//! `grapevine pack`: lists, prints and verifies pack files. It needs neither a node nor an index.

mod cat;
mod files;
mod ls;
mod verify;

use anyhow::Result;
use clap::{Args, Subcommand};

use crate::cli::exit::Exit;

/// Inspects packs. A pack is a plain gzip file, so `zcat` also prints its lines.
#[derive(Debug, Args)]
pub(crate) struct PackArgs {
    #[command(subcommand)]
    command: PackCommand,
}

#[derive(Debug, Subcommand)]
enum PackCommand {
    /// List the streams, chunks, time ranges and line counts of packs.
    Ls(ls::LsArgs),
    /// Print the lines of packs. For a damaged pack, print the intact blocks.
    Cat(cat::CatArgs),
    /// Verify all checksums of packs, and report what is damaged and what is intact.
    Verify(verify::VerifyArgs),
}

/// Runs `grapevine pack`. Exits with code 5 if a pack is damaged.
///
/// # Errors
/// A file cannot be opened, or the output cannot be written.
pub(crate) async fn run(args: PackArgs) -> Result<Exit> {
    let work = move || match args.command {
        PackCommand::Ls(args) => ls::run(&args),
        PackCommand::Cat(args) => cat::run(&args),
        PackCommand::Verify(args) => verify::run(&args),
    };
    tokio::task::spawn_blocking(work).await?
}
