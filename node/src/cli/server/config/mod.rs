//! `grapevine config`: prints the effective configuration or the reference of all settings, or validates a
//! file.

mod check;

use anyhow::Result;
use clap::{Args, Subcommand};
use grapevine_base::config::reference;

use super::config_sources::ConfigArgs;
use crate::cli::exit::Exit;
use crate::cli::output::print;

/// Arguments of `grapevine config`.
#[derive(Debug, Args)]
pub(crate) struct ConfigCommandArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// Print the reference of all settings as Markdown instead.
    #[arg(long)]
    reference: bool,
    #[command(subcommand)]
    command: Option<ConfigCommand>,
}

/// The subcommands of `grapevine config`.
#[derive(Debug, Subcommand)]
enum ConfigCommand {
    /// Validate a configuration, and report every error with its line number.
    Check(check::CheckArgs),
}

/// Prints the configuration that results from these flags, variables and file, with secrets hidden.
///
/// # Errors
/// The configuration is invalid.
pub(crate) fn run(args: &ConfigCommandArgs) -> Result<Exit> {
    match &args.command {
        Some(ConfigCommand::Check(check)) => return check::run(check, &args.config),
        None if args.reference => print(reference::markdown())?,
        None => print(args.config.load()?.to_toml())?,
    }
    Ok(Exit::Done)
}
