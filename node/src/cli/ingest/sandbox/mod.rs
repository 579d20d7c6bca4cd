//! Confines the agent's service: it can write only beside its positions file, and sees no password hashes or node secrets.
//!
//! The unit's own settings cannot do this. Only the configuration knows where the positions are, and the kernel removes the
//! mount of `InaccessiblePaths=` when `passwd` replaces the file. Landlock ties its rules to inodes, so it would also hide a
//! replaced `resolv.conf` or `agent.yml`. The agent therefore changes its own mounts, leaves a child process to keep them
//! current, and gives up the capability to change them before it reads any log.

mod policy;
mod process;
mod read_only;
mod view;
mod watcher;

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Context, Result};
use grapevine_agent::config::Config;
use grapevine_agent::flags::Flags;

use self::policy::Policy;
use self::read_only::ReadOnly;
use self::view::View;
use self::watcher::Watcher;
use crate::cli::privileges::mounts;

/// The environment variable with which the unit asks for the sandbox.
const VARIABLE: &str = "AGENT_SANDBOX";
/// How often one update reads the configuration. Each time can reveal another file that it names, or the target of a link.
const ROUNDS_MAX: usize = 64;

/// Enters the sandbox, if the environment asks for it. It must be called before any thread is started.
pub(super) fn enter(config: &Config, flags: &Flags) -> Result<()> {
    // A unit with `User=` relies on that user's permissions.
    let is_wanted = std::env::var_os(VARIABLE).is_some_and(|value| value == "true");
    if is_wanted && rustix::process::geteuid().is_root() {
        match Sandbox::create(config, flags) {
            Ok(sandbox) => {
                process::run_in_child(|| sandbox.maintain()).context("failed to start a process")?
            }
            Err(error) => eprintln!(
                "warning: failed to set up the sandbox, so the agent can read this host's secrets: {error:#}; set \
                 {VARIABLE}=false in /etc/grapevine/agent.environment if this system does not allow mounts"
            ),
        }
    }

    if std::env::var_os(VARIABLE).is_some() {
        process::drop_capabilities().context("failed to drop capabilities")?;
    }
    Ok(())
}

struct Sandbox {
    policy: Policy,
    read_only: ReadOnly,
    views: BTreeMap<PathBuf, View>,
    watcher: Watcher,
}

impl Sandbox {
    fn create(config: &Config, flags: &Flags) -> Result<Sandbox> {
        mounts::unshare().context("create a mount namespace")?;

        let policy = Policy::new(&config.positions.path, flags)?;
        policy.warnings(config).iter().for_each(|warning| eprintln!("warning: {warning}"));
        let watcher = Watcher::new().context("watch the mounts")?;
        let read_only = ReadOnly::apply(policy.writable()).context("make the file systems read-only")?;

        let mut sandbox = Sandbox { policy, read_only, views: BTreeMap::new(), watcher };
        if let Err(error) = sandbox.update() {
            // An incomplete view could lack files that the agent needs.
            sandbox.views.keys().for_each(|directory| mounts::unmount(directory));
            return Err(error);
        }

        // Relative paths must lead through the new mounts.
        std::env::current_dir().and_then(std::env::set_current_dir).context("enter the working directory")?;
        Ok(sandbox)
    }

    /// Applies each change of the host's files and mounts. Until it has, new files are hidden.
    fn maintain(mut self) -> ! {
        let mut last_error = None;
        loop {
            self.watcher.wait();

            let error = self.update().err().map(|error| format!("{error:#}"));
            if let Some(error) = error.as_ref().filter(|_| error != last_error) {
                eprintln!("warning: failed to update the sandbox; retrying: {error}");
            }
            last_error = error;
        }
    }

    fn update(&mut self) -> Result<()> {
        let mut outcome = Ok(());
        for _ in 0..ROUNDS_MAX {
            self.policy.watched().iter().for_each(|directory| self.watcher.add(directory));
            outcome = self.update_views();

            if !self.policy.read_configuration() {
                break;
            }
        }

        self.read_only.update().context("make new mounts read-only").and(outcome)
    }

    fn update_views(&mut self) -> Result<()> {
        self.views.retain(|_, view| view.is_mounted());

        let mut outcome = Ok(());
        for directory in self.policy.filtered_directories() {
            let failed = || format!("filter `{}`", directory.display());
            if !self.views.keys().any(|covered| directory.starts_with(covered)) {
                self.views.insert(directory.clone(), View::cover(&directory).with_context(failed)?);
            }

            if let Some(view) = self.views.get(&directory) {
                outcome = outcome.and(view.update(&self.policy, &self.watcher).with_context(failed));
            }
        }
        outcome
    }
}
