//! `grapevine agent leave`: sends the backlog, stops the agent, retires the host and removes its state.
//!
//! Nothing changes until the backlog is sent. A record of the later steps lets the same command complete an interrupted run,
//! when the credential may no longer work.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use clap::Args;
use grapevine_agent::command::run_until;
use grapevine_agent::config::Config;
use grapevine_agent::send::push::commands::{self, Contact};
use grapevine_agent::status::{socket, unsent_bytes};
use grapevine_server::sites::hub::json::RevokeResponse;
use rustix::process::{Pid, Signal, kill_process};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};
use xxhash_rust::xxh3::xxh3_64;

use super::installation::{Installation, usage};
use super::{backlog, config_file, identity, layout, service};
use crate::cli::exit::{self, Exit, ExitError};
use crate::cli::membership::site::show::warn;
use crate::cli::output::terminal::eprint_row;

/// How long an agent may take to exit.
const EXIT_WAIT: Duration = Duration::from_secs(60);
const EXIT_POLL: Duration = Duration::from_millis(100);

/// Send the backlog, stop the agent, retire this host on its server, and remove its credential and state.
///
/// The command can be repeated. The lines that the server has stored are kept.
#[derive(Debug, Args)]
pub(crate) struct LeaveArgs {
    /// Directory with which the host has joined, instead of the systemd service.
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Remove the state even if lines cannot be sent, or the host cannot be retired. Unsent lines are lost.
    #[arg(long)]
    force: bool,
}

/// The steps that are recorded.
#[derive(Clone, Copy, Debug)]
enum Step {
    Sent,
    Retired,
}

struct Departure {
    agent: Installation,
    config: Result<Config>,
    positions: PathBuf,
    name: String,
    /// A hash of the credential, so that the record of one departure does not apply after another join.
    identity: u64,
    is_forced: bool,
}

pub(super) async fn run(args: LeaveArgs) -> Result<Exit> {
    let agent = Installation::find(args.data_dir.as_deref()).map_err(usage)?;
    let Some(credential) = layout::read(&agent.layout.credential())? else {
        if agent.layout.leave_record().exists() {
            agent.layout.remove_identity()?;
        }
        eprintln!("This host has not joined a server, or has already left it.");
        return Ok(Exit::Done);
    };

    let config = agent.load();
    let departure = Departure {
        positions: agent.positions(config.as_ref().ok()),
        name: identity::name(&agent.layout).unwrap_or_else(|| "NAME".to_owned()),
        identity: xxh3_64(credential.as_bytes()),
        is_forced: args.force,
        agent,
        config,
    };
    Box::pin(departure.run()).await.map(|()| Exit::Done)
}

impl Departure {
    async fn run(&self) -> Result<()> {
        let layout = &self.agent.layout;
        let is_retired = self.has_done(Step::Retired)?;
        if !is_retired {
            let advice = "the host has not left; fix this and repeat the command, or add --force to discard unsent lines";
            self.require(self.send_backlog().await.context("failed to send all lines"), advice)?;
        }

        let _lock = self.stop_agent().await?;
        if !is_retired {
            self.check_sent()?;
            if self.agent.is_service {
                service::control("disable")?;
            }
            self.record(Step::Sent)?;

            let advice = format!(
                "the agent is stopped; repeat the command, or add --force to leave the host `{}` in the server's list",
                self.name
            );
            self.require(self.retire().await.context("failed to retire the host"), &advice)?;
            self.record(Step::Retired)?;
        }

        layout.remove_state()?;
        if config_file::uninstall(layout)? && self.agent.is_service {
            service::reset_environment()?;
        }
        layout.remove_identity()?;
        eprintln!("Stopped the agent, and removed the host's credential and state.");
        eprintln!("If this host joins again, it sends its log files again.");
        Ok(())
    }

    /// Turns the failure of a step into a warning if the user has forced the departure.
    fn require(&self, outcome: Result<()>, advice: &str) -> Result<()> {
        let Err(error) = outcome else { return Ok(()) };
        if self.is_forced {
            warn(&[format!("{error:#}")]);
            return Ok(());
        }

        Err(ExitError { exit: exit::of(&error), message: format!("{error:#}; {advice}") }.into())
    }

    fn config(&self) -> Result<&Config> {
        self.config.as_ref().map_err(|error| usage(anyhow!("{error:#}")).into())
    }

    async fn send_backlog(&self) -> Result<()> {
        let config = self.config()?;
        let contacts = commands::probe(self.agent.joined_client(config)?, config).await?;
        let can_send = contacts.iter().any(|contact| contact.outcome.is_ok());
        if !can_send && !contacts.iter().any(Contact::is_rejection) {
            return Err(failure(&contacts).into());
        }

        let is_running = socket::ask(&self.positions).await?.is_some();
        if !can_send && !is_running && self.has_done(Step::Sent)? {
            return Ok(());
        }

        eprintln!("Sending the backlog.");
        let sent = match self.agent.is_service {
            _ if is_running => backlog::wait(&self.positions, can_send).await,
            true => self.send_with_service(can_send).await,
            false => self.send_in_this_process(config, can_send).await,
        };
        sent.map_err(|error| ExitError { exit: Exit::Incomplete, message: format!("{error:#}") }.into())
    }

    /// The service reads the logs, so that its sandbox applies.
    async fn send_with_service(&self, can_send: bool) -> Result<()> {
        let was_active = service::is_active();
        service::control("start")?;

        let sent = backlog::wait(&self.positions, can_send).await;
        if !was_active {
            service::control("stop")?;
        }
        sent
    }

    async fn send_in_this_process(&self, config: &Config, can_send: bool) -> Result<()> {
        let _lock = self.agent.layout.lock()?;
        let (report, sent) = oneshot::channel();
        let positions = self.positions.clone();
        let wait = async move { drop(report.send(backlog::wait(&positions, can_send).await)) };

        run_until(config.clone(), Box::pin(wait)).await?;
        sent.await?
    }

    /// Returns the lock that keeps a join out.
    async fn stop_agent(&self) -> Result<File> {
        if self.agent.is_service {
            service::control("stop")?;
        } else if let Some((process, _)) = socket::ask(&self.positions).await? {
            terminate(process)
                .await
                .with_context(|| format!("failed to stop the agent (process {process})"))?;
        }

        self.agent.layout.lock()
    }

    /// Lines that were read at the last moment may not have been delivered.
    fn check_sent(&self) -> Result<()> {
        if unsent_bytes(&self.positions) == 0 {
            return Ok(());
        }
        if self.agent.is_service && !self.is_forced && service::control("is-enabled").is_ok() {
            service::control("start")?;
        }

        let message = format!("`{}.unsent` has unsent lines", self.positions.display());
        let advice = "the host has not left; repeat the command, or add --force to discard them";
        self.require(Err(ExitError { exit: Exit::Incomplete, message }.into()), advice)
    }

    async fn retire(&self) -> Result<()> {
        let name = &self.name;
        let config = self.config()?;
        let contacts = commands::retire(self.agent.joined_client(config)?, config).await?;
        let has_status = |statuses: &[u16]| {
            contacts.iter().any(|one| one.status.is_some_and(|own| statuses.contains(&own)))
        };

        if let Some(text) = contacts.iter().find_map(|contact| contact.outcome.as_ref().ok()) {
            warn(
                &serde_json::from_str::<RevokeResponse>(text)
                    .map(|response| response.warnings)
                    .unwrap_or_default(),
            );
            eprint_row(&format!("Retired the host `{name}`. Its lines are kept."));
        } else if has_status(&[403, 409, 503]) {
            return Err(failure(&contacts).into());
        } else if contacts.iter().any(Contact::is_rejection) {
            eprint_row(&format!(
                "The server rejects this credential. If it still lists this host, run `grapevine host retire {name}` there."
            ));
        } else {
            return Err(failure(&contacts).into());
        }
        Ok(())
    }

    fn record_text(&self, step: Step) -> String {
        format!("{step:?} {:016x}\n", self.identity)
    }

    fn has_done(&self, step: Step) -> Result<bool> {
        Ok(layout::read(&self.agent.layout.leave_record())? == Some(self.record_text(step)))
    }

    fn record(&self, step: Step) -> Result<()> {
        let written = layout::write(&self.agent.layout.leave_record(), &self.record_text(step));

        self.require(written, "the agent is stopped; fix this and repeat the command")
    }
}

fn failure(contacts: &[Contact]) -> ExitError {
    let is_refused = contacts.iter().any(|contact| contact.status.is_some_and(|status| status < 500));
    let describe = |contact: &Contact| Some(format!("{}: {}", contact.url, contact.outcome.as_ref().err()?));

    ExitError {
        exit: if is_refused { Exit::Refused } else { Exit::Unreachable },
        message: contacts.iter().filter_map(describe).collect::<Vec<String>>().join("; "),
    }
}

/// Asks a process to shut down, and waits until it has.
async fn terminate(process: i32) -> Result<()> {
    kill_process(Pid::from_raw(process).context("invalid process ID")?, Signal::TERM)?;

    // A process that has exited stays listed until its parent notices, but has no executable.
    let executable = Path::new("/proc").join(process.to_string()).join("exe");
    let deadline = Instant::now() + EXIT_WAIT;
    while fs::read_link(&executable).is_ok() {
        ensure!(Instant::now() < deadline, "it has not exited within a minute");
        sleep(EXIT_POLL).await;
    }
    Ok(())
}
