//! `grapevine agent`: collects logs on this host and sends them, like Promtail. It is implemented in
//! `grapevine-agent`.

use std::ops::ControlFlow::{self, Break, Continue};

use anyhow::Result;
use clap::{Arg, ArgAction, Args, Command};
use grapevine_agent::command::{self, End};
use grapevine_agent::config::Config;
use grapevine_agent::flags::Flags;
use grapevine_base::config::sections::server::{Log, LogFormat};
use grapevine_base::runtime::allocator;
use grapevine_base::runtime::exec::Exec;

use super::join::AgentCommand;
use super::sandbox;
use crate::cli::exit::Exit;
use crate::cli::server::notify;

/// Arguments of `grapevine agent`: those of Promtail, whose flags have one dash.
#[derive(Debug, Args)]
#[command(disable_help_flag = true, disable_help_subcommand = true, args_conflicts_with_subcommands = true)]
#[command(mut_subcommands = with_help_flag)]
pub(crate) struct AgentArgs {
    #[command(subcommand)]
    pub(crate) command: Option<AgentCommand>,
    /// Promtail-style flags, such as `-config.file=FILE`. Use `-help` to list them.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "FLAGS")]
    pub words: Vec<String>,
}

/// The subcommands inherit that `agent` has no help flag.
fn with_help_flag(command: Command) -> Command {
    command.arg(Arg::new("help").short('h').long("help").action(ArgAction::Help).help("Print help"))
}

/// The agent's configuration, unless the command has already ended.
pub(crate) type Prepared = ControlFlow<End, (Config, Flags)>;

/// Runs the agent with these flags.
pub(crate) async fn run(words: Vec<String>) -> Result<Exit> {
    run_prepared(command::prepare(words)?).await
}

/// Loads the configuration, and enters the service's sandbox. It must be called before any thread is started.
pub(crate) fn prepare(args: &AgentArgs) -> Result<Prepared> {
    let prepared = command::prepare(args.words.clone())?;
    if let Continue((config, flags)) = &prepared {
        sandbox::enter(config, flags)?;
    }

    Ok(prepared)
}

pub(crate) async fn run_prepared(prepared: Prepared) -> Result<Exit> {
    match prepared {
        Break(End::Done) => Ok(Exit::Done),
        Break(End::Usage) => Ok(Exit::Usage),
        Continue((config, flags)) => {
            let level = config.log_level.clone().unwrap_or_else(|| "info".into());
            crate::cli::server::serve::start_log(&Log { level, format: LogFormat::Text })?;

            // Compiling the formats needs twice the memory that they keep.
            let trimming = tokio::spawn(allocator::trim_periodically(Exec::threads()));
            let outcome = command::run(config, &flags, || notify::tell("READY=1")).await;
            trimming.abort();

            outcome?;
            Ok(Exit::Done)
        }
    }
}
