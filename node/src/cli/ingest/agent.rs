//! `grapevine agent`: collects logs on this host and sends them, like Promtail. It is implemented in
//! `grapevine-agent`.

use std::ops::ControlFlow::{Break, Continue};

use anyhow::Result;
use clap::Args;
use grapevine_agent::command::{self, End};
use grapevine_base::config::sections::server::{Log, LogFormat};

use crate::cli::exit::Exit;
use crate::cli::server::notify;

/// Arguments of `grapevine agent`: those of Promtail, whose flags have one dash.
#[derive(Debug, Args)]
#[command(disable_help_flag = true)]
pub struct AgentArgs {
    /// Promtail-style flags, such as `-config.file=FILE`. Use `-help` to list them.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "FLAGS")]
    pub words: Vec<String>,
}

/// Runs the command.
pub async fn run(args: AgentArgs) -> Result<Exit> {
    match command::prepare(args.words)? {
        Break(End::Done) => Ok(Exit::Done),
        Break(End::Usage) => Ok(Exit::Usage),
        Continue((setup, flags)) => {
            let level = setup.config.log_level.clone().unwrap_or_else(|| "info".into());
            grapevine_base::telemetry::logging::start(&Log { level, format: LogFormat::Text })?;
            command::run_setup(setup, &flags, || notify::tell("READY=1")).await?;
            Ok(Exit::Done)
        }
    }
}
