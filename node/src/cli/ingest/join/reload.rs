//! `grapevine agent reload`: makes the service's agent reload its configuration, and fails if it has not applied it.
//!
//! A check of the files is not enough, because the agent runs in a sandbox, and may fail to open a port.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::Args;
use grapevine_agent::config::Config;
use grapevine_agent::flags;
use grapevine_agent::status::socket;
use rustix::process::{Pid, Signal, kill_process};
use tokio::time::{Instant, sleep};

use super::installation::usage;
use crate::cli::exit::Exit;

/// It is below the 90 seconds that systemd allows by default.
const WAIT_MAX: Duration = Duration::from_secs(75);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Reload the agent, and wait for the result. `systemctl reload grapevine-agent` runs this command.
#[derive(Debug, Args)]
#[command(hide = true)]
pub(crate) struct ReloadArgs {
    /// The flags with which the agent was started.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "FLAGS")]
    flags: Vec<String>,
}

pub(super) async fn run(args: ReloadArgs) -> Result<Exit> {
    let config = check(args.flags).map_err(usage)?;

    reload(&config.positions.path).await?;
    eprintln!("The agent has reloaded its configuration.");
    Ok(Exit::Done)
}

/// Loads the configuration as strictly as `-check-syntax` does, so that the agent is not asked to apply an invalid one.
fn check(words: Vec<String>) -> Result<Config> {
    let flags = flags::read(words.into_iter().chain(["-check-syntax".to_owned()]))?;
    let path = flags.config_file.as_deref().context("no configuration file given; use -config.file=FILE")?;

    Config::load(path, &flags).with_context(|| format!("`{}`", path.display()))
}

async fn reload(positions: &Path) -> Result<()> {
    let (process, before) = socket::ask(positions).await?.with_context(|| {
        format!(
            "no agent runs with the positions file `{}`; restart the agent to apply the changes",
            positions.display()
        )
    })?;
    let count = before
        .reloads
        .context("the running agent is of an older release; restart it to apply the changes")?;
    kill_process(Pid::from_raw(process).context("invalid process ID")?, Signal::HUP)
        .context("failed to signal the agent")?;

    let deadline = Instant::now() + WAIT_MAX;
    while Instant::now() < deadline {
        sleep(POLL_INTERVAL).await;

        match socket::ask(positions).await? {
            Some((same, status)) if same == process && status.reloads == Some(count) => {}
            Some((same, status)) if same == process => {
                return status.reload_error.map_or(Ok(()), |error| bail!(error));
            }
            _ => bail!("the agent has exited during the reload; see `journalctl -u grapevine-agent`"),
        }
    }
    bail!("the agent has not finished the reload; see `journalctl -u grapevine-agent`")
}
