//! Checks, configures and starts the agent's systemd service.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use grapevine_agent::flags::{self, Flags};

use super::layout;
use crate::cli::server::service::{assignments, systemctl};

const UNIT: &str = "grapevine-agent";
const ENVIRONMENT: &str = "/etc/grapevine/agent.environment";
const FLAGS: &str = "AGENT_FLAGS";
/// The file that the unit reads unless the environment file names another.
const PROMTAIL_CONFIG: &str = "/etc/promtail/config.yml";
const DEFAULT_CONFIG: &str = "/etc/grapevine/agent.yml";
/// An agent that has run for this long is not in a crash loop.
const STABLE_AFTER_SECONDS: u64 = 60;

/// A service that is expected to start.
#[derive(Debug)]
pub(super) struct Service {
    /// The configuration file that it will read.
    pub(super) config: PathBuf,
    /// The text that the environment file needs for that, if it must change.
    environment: Option<String>,
    /// The agent's arguments, as text and parsed.
    words: String,
    pub(super) flags: Flags,
    /// The variables of the environment file.
    pub(super) variables: Vec<(String, String)>,
}

impl Service {
    /// Checks that the service can start, so that a failure does not use up the invitation.
    pub(super) fn find() -> Result<Service> {
        check_unit()?;

        let service = Service::read()?;
        if service.config.exists() {
            let mut check = Command::new(std::env::current_exe()?);
            let output = check
                .args(["agent", "-check-syntax"])
                .args(service.words.split_whitespace())
                .envs(service.variables.clone())
                .output()?;
            ensure!(
                output.status.success(),
                "invalid configuration: {}",
                String::from_utf8_lossy(&output.stderr).trim()
            );
        }
        Ok(service)
    }

    /// Reads the settings of the service.
    pub(super) fn read() -> Result<Service> {
        let text = layout::read(Path::new(ENVIRONMENT))?.unwrap_or_default();
        let variables = assignments(&text);
        let mut environment = None;
        let words = match variables.iter().rfind(|(name, _)| name == FLAGS) {
            Some((_, words)) => words.clone(),
            None => {
                let packaged = format!("{FLAGS}=-config.file={PROMTAIL_CONFIG}");
                let is_packaged = property("Environment")?.split(' ').any(|word| word == packaged);
                ensure!(is_packaged, "the unit `{UNIT}` has its own `{FLAGS}`; move them to `{ENVIRONMENT}`");

                let file = if Path::new(PROMTAIL_CONFIG).exists() { PROMTAIL_CONFIG } else { DEFAULT_CONFIG };
                environment =
                    (file == DEFAULT_CONFIG).then(|| format!("{FLAGS}=-config.file={file}\n{text}"));
                format!("-config.file={file}")
            }
        };

        let invalid = || {
            format!("`{FLAGS}` in `{ENVIRONMENT}` must be valid and have -config.file with an absolute path")
        };
        let flags = flags::read(words.split_whitespace().map(str::to_owned)).with_context(invalid)?;
        let config = flags.config_file.clone().filter(|path| path.is_absolute()).with_context(invalid)?;
        Ok(Service { config, environment, words, flags, variables })
    }

    /// Enables the service, and returns when the agent has notified systemd that it is ready.
    pub(super) fn start(&self) -> Result<()> {
        if let Some(text) = &self.environment {
            layout::write(Path::new(ENVIRONMENT), text)?;
        }

        control("enable")?;
        // This resets the start rate limit. It fails for a unit that has never run.
        let _ = control("reset-failed");
        control("restart")
    }
}

pub(super) fn is_installed() -> bool {
    property("LoadState").is_ok_and(|state| state != "not-found")
}

/// Whether the service is running or starting.
pub(super) fn is_active() -> bool {
    property("ActiveState").is_ok_and(|state| ["active", "activating", "reloading"].contains(&state.as_str()))
}

/// Describes a service that has failed, or that systemd has just had to restart more than once.
pub(super) fn crash() -> Option<String> {
    let number = |name: &str| property(name).ok()?.parse::<u64>().ok();
    let restarts = number("NRestarts").unwrap_or(0);
    let now = monotonic_seconds();
    let is_young = number("ExecMainStartTimestampMonotonic")
        .is_some_and(|started| now.saturating_sub(started / 1_000_000) < STABLE_AFTER_SECONDS);

    let what = match property("SubState").ok()?.as_str() {
        "failed" => "the agent has failed".to_owned(),
        "auto-restart" | "auto-restart-queued" => {
            "the agent exits, and systemd keeps restarting it".to_owned()
        }
        "start" if restarts > 0 && is_young => "the agent exits, and systemd keeps restarting it".to_owned(),
        "running" if restarts > 1 && is_young => {
            format!("systemd has restarted the agent {restarts} times, last just now")
        }
        _ => return None,
    };

    let reason: String = match property("Result").as_deref() {
        // The agent's own last message would be unrelated.
        Ok("signal" | "core-dump") => "; a signal has killed it".to_owned(),
        Ok("oom-kill") => "; it has run out of memory".to_owned(),
        Ok("success") => String::new(),
        _ => last_message().map(|message| format!("; its last message was: {message}")).unwrap_or_default(),
    };
    Some(format!("{what}{reason}; see `journalctl -u {UNIT}`"))
}

/// The clock of systemd's timestamps.
fn monotonic_seconds() -> u64 {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the pointer is valid, and every kernel has this clock.
    unsafe { libc::clock_gettime(libc::CLOCK_MONOTONIC, &raw mut time) };

    time.tv_sec.try_into().unwrap_or(0)
}

fn last_message() -> Option<String> {
    let filter = format!("_SYSTEMD_UNIT={UNIT}.service");
    let output =
        Command::new("journalctl").args(["--quiet", "--output=cat", "--lines=1", &filter]).output().ok()?;

    Some(String::from_utf8_lossy(&output.stdout).trim().to_owned()).filter(|message| !message.is_empty())
}

/// Runs a command of `systemctl` for the service.
pub(super) fn control(command: &str) -> Result<()> {
    systemctl(&[command, UNIT]).map(drop)
}

/// Removes the environment file if it has only what a join has written.
pub(super) fn reset_environment() -> Result<()> {
    let path = Path::new(ENVIRONMENT);
    let is_generated = layout::read(path)? == Some(format!("{FLAGS}=-config.file={DEFAULT_CONFIG}\n"));

    if is_generated { layout::remove(path) } else { Ok(()) }
}

fn check_unit() -> Result<()> {
    let foreground = "pass --data-dir DIR to run the agent in the foreground";
    ensure!(Path::new("/run/systemd/system").is_dir(), "this host does not run systemd; {foreground}");
    ensure!(
        rustix::process::geteuid().is_root(),
        "starting the service needs root; use sudo, or {foreground}"
    );

    systemctl(&["daemon-reload"])?;
    let state = property("LoadState")?;
    ensure!(state != "not-found", "the unit `{UNIT}` is not installed; install the package, or {foreground}");
    ensure!(state == "loaded", "the unit `{UNIT}` has the state `{state}`; see `systemctl status {UNIT}`");
    ensure!(
        property("Type")? == "notify"
            && property("ExecStart")?.contains(FLAGS)
            && ["", "root"].contains(&&*property("User")?),
        "the unit `{UNIT}` differs from that of this release in `Type`, `ExecStart` or `User`; restore it, or {foreground}"
    );

    let has_promtail =
        ["is-active", "is-enabled"].iter().any(|command| systemctl(&[command, "promtail"]).is_ok());
    ensure!(!has_promtail, "the agent replaces Promtail; run `systemctl disable --now promtail` first");
    Ok(())
}

fn property(name: &str) -> Result<String> {
    Ok(systemctl(&["show", "--value", "--property", name, UNIT])?.trim().to_owned())
}
