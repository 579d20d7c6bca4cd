//! `grapevine agent join`: exchanges a token for the host's credential, configures the agent, and starts it.
//!
//! Each step can be repeated, so the same command completes a join that was interrupted. `agent status` and `agent leave`
//! work on the files of a join, and are here too.

mod backlog;
mod config_file;
mod identity;
mod installation;
mod layout;
mod leave;
mod reload;
mod request;
mod service;
mod status;
mod trust;

use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::{Args, Subcommand};
use grapevine_agent::defaults::generated::is_generated;
use grapevine_server::sites::host_token::HostToken;

use self::installation::{Installation, usage};
use self::layout::Layout;
use self::request::Invitation;
use self::service::Service;
use super::agent;
use crate::cli::exit::{Exit, ExitError};
use crate::cli::secret_arguments::read_token;
use crate::cli::server::service::unused;

/// Join a server with a token, and start sending this host's journal, log files and container logs.
#[derive(Debug, Args)]
pub(crate) struct JoinArgs {
    /// Token printed by `grapevine host invite`. Without it, or with `-`, the command prompts for the token or reads it
    /// from standard input, which keeps it out of the shell's history and sudo's log.
    token: Option<String>,
    /// Value of the label `host`. The default is the name in the invitation, or else the host name.
    #[arg(long)]
    name: Option<String>,
    /// Keep all files in this directory, and run in the foreground instead of starting the systemd service.
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
}

// A doc comment here would replace the description of `grapevine agent` in the help.
#[derive(Debug, Subcommand)]
pub(crate) enum AgentCommand {
    Join(JoinArgs),
    Status(status::StatusArgs),
    Leave(leave::LeaveArgs),
    Reload(reload::ReloadArgs),
}

impl AgentCommand {
    pub(crate) async fn run(self) -> Result<Exit> {
        match self {
            Self::Join(args) => Box::pin(run(args)).await,
            Self::Status(args) => Box::pin(status::run(args)).await,
            Self::Leave(args) => Box::pin(leave::run(args)).await,
            Self::Reload(args) => Box::pin(reload::run(args)).await,
        }
    }
}

async fn run(args: JoinArgs) -> Result<Exit> {
    let text = read_token(args.token, "grapevine host invite")?;
    let invitation = Box::pin(Invitation::of(HostToken::parse(&text).map_err(usage)?)).await;

    let Some(directory) = &args.data_dir else { return join_as_service(&invitation, args.name).await };
    let agent = Installation::in_foreground(Layout::within(directory).map_err(usage)?)?;
    let _lock = agent.layout.lock()?;
    let host = identity::establish(&agent.layout, &invitation, args.name).await?;
    config_file::install(&agent.layout, &invitation, &host)?;
    Box::pin(reset_trust(&agent, &invitation, &host)).await?;

    agent::run(vec![format!("-config.file={}", agent.layout.config.display())]).await
}

/// Discards what the agent has learned, and checks that it reaches the server without that.
async fn reset_trust(agent: &Installation, invitation: &Invitation, host: &identity::Host) -> Result<()> {
    // While the token's URLs do not respond, the learned ones may be the only way to the server.
    if host.url.is_none() {
        eprintln!(
            "Kept the URLs and CAs that the agent has learned. To discard them, join with a new token."
        );
        return Ok(());
    }

    let config = agent.parse_main_file().ok();
    if agent.is_service {
        service::control("stop")?;
    }
    trust::discard_learned(agent, config.as_ref())?;

    // The join has just used the URLs and certificates of a generated configuration.
    let is_own = layout::read(&agent.layout.config)?.is_some_and(|text| !is_generated(&text));
    let Some(config) = config.filter(|_| is_own) else { return Ok(()) };
    let Some(problem) = trust::connection_problem(agent, &config).await? else { return Ok(()) };

    print!("{}", config_file::clients(&agent.layout, invitation, host));
    let message = format!(
        "the host has joined, but `{}` does not lead to the server: {problem}; use the client above, and repeat this command",
        agent.layout.config.display()
    );
    Err(ExitError { exit: Exit::Incomplete, message }.into())
}

async fn join_as_service(invitation: &Invitation, name: Option<String>) -> Result<Exit> {
    let service = Service::find().map_err(usage)?;
    let agent = Installation::of_service(&service);
    let _lock = agent.layout.lock()?;

    let host = identity::establish(&agent.layout, invitation, name).await?;
    config_file::install(&agent.layout, invitation, &host)?;
    let reset = Box::pin(reset_trust(&agent, invitation, &host)).await;

    // Even an agent that cannot reach its server must run, so that it saves the lines of files that rotate away.
    service
        .start()
        .context("the host has joined, but its agent does not run; fix the cause and repeat this command")?;
    reset?;

    if unused::stop().context("the host has joined, but its unused node may still run")? {
        eprintln!(
            "Stopped and disabled the service `grapevine`, because that node had no settings and no data."
        );
    }
    eprintln!("The service `grapevine-agent` is running. `sudo grapevine agent status` shows its state.");
    Ok(Exit::Done)
}
