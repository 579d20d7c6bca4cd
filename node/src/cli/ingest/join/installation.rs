//! Finds the agent that `agent status` and `agent leave` apply to.

use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use grapevine_agent::config::{Client, Login, Secret, Setup};
use grapevine_agent::flags::{self, Flags};

use super::layout::Layout;
use super::service::{self, Service};

/// The systemd service, or an agent that has joined with `--data-dir`.
#[derive(Debug)]
pub(super) struct Installation {
    pub(super) layout: Layout,
    pub(super) is_service: bool,
    flags: Flags,
}

impl Installation {
    /// If the service has environment variables that this process lacks, the command is started again with them.
    pub(super) fn find(data_dir: Option<&Path>) -> Result<Installation> {
        if let Some(directory) = data_dir {
            ensure!(directory.is_dir(), "the directory `{}` does not exist", directory.display());
            let layout = Layout::within(directory)?;
            let flags = flags::read([format!("-config.file={}", layout.config.display())])?;

            return Ok(Installation { layout, is_service: false, flags });
        }

        let advice = "pass --data-dir for an agent that has joined with it";
        ensure!(service::is_installed(), "this host has no service `grapevine-agent`; {advice}");
        ensure!(
            rustix::process::geteuid().is_root(),
            "the agent's service needs root; use sudo, or {advice}"
        );

        let Service { config, flags, variables, .. } = Service::read()?;
        // The configuration can refer to the variables, and they can name a proxy.
        let last =
            |name: &str| variables.iter().rfind(|(own, _)| own == name).map(|(_, value)| value.clone());
        if variables.iter().any(|(name, _)| !name.is_empty() && std::env::var(name).ok() != last(name)) {
            let error = Command::new(std::env::current_exe()?)
                .args(std::env::args_os().skip(1))
                .envs(variables)
                .exec();
            return Err(error).context("failed to apply the service's environment");
        }

        Ok(Installation { layout: Layout::of_service(config), is_service: true, flags })
    }

    pub(super) fn load(&self) -> Result<Setup> {
        Setup::load(&self.layout.config, &self.flags)
            .with_context(|| format!("failed to load `{}`", self.layout.config.display()))
    }

    /// The positions file. Without a valid configuration, it is assumed to be that of a join.
    pub(super) fn positions(&self, setup: Option<&Setup>) -> PathBuf {
        setup.map_or_else(|| self.layout.positions(), |setup| setup.config.positions.path.clone())
    }

    /// The client that has the host's credential.
    pub(super) fn joined_client<'a>(&self, setup: &'a Setup) -> Result<&'a Client> {
        let credential = self.layout.credential().canonicalize()?;
        let is_joined = |client: &&Client| match &client.login {
            Login::Token(_, Secret::File(path)) => path.canonicalize().is_ok_and(|path| path == credential),
            _ => false,
        };

        let client = setup.config.clients.iter().find(is_joined);
        client.with_context(|| {
            format!("no client in `{}` uses the host's credential", self.layout.config.display())
        })
    }

    /// How to start the agent.
    pub(super) fn start_advice(&self) -> String {
        match self.is_service {
            true => {
                "see `journalctl -u grapevine-agent`, and run `sudo systemctl enable --now grapevine-agent`"
                    .to_owned()
            }
            false => format!("start it with `grapevine agent -config.file={}`", self.layout.config.display()),
        }
    }
}
