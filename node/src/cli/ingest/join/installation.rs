//! Finds the agent that `agent join`, `agent status` and `agent leave` apply to.

use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use grapevine_agent::config::{Client, Config, Login};
use grapevine_agent::flags::{self, Flags};
use grapevine_base::tls::secret::Secret;
use grapevine_pipeline::expand::expand;

use super::layout::{self, Layout};
use super::service::{self, Service};
use crate::cli::exit::{Exit, ExitError};

/// The systemd service, or an agent that has joined with `--data-dir`.
#[derive(Debug)]
pub(super) struct Installation {
    pub(super) layout: Layout,
    pub(super) is_service: bool,
    flags: Flags,
    /// The variables of the service's environment file.
    variables: Vec<(String, String)>,
}

impl Installation {
    /// If the service has environment variables that this process lacks, the command is started again with them.
    pub(super) fn find(data_dir: Option<&Path>) -> Result<Installation> {
        if let Some(directory) = data_dir {
            ensure!(directory.is_dir(), "the directory `{}` does not exist", directory.display());

            return Installation::in_foreground(Layout::within(directory)?);
        }

        let advice = "pass --data-dir for an agent that has joined with it";
        ensure!(service::is_installed(), "this host has no service `grapevine-agent`; {advice}");
        ensure!(
            rustix::process::geteuid().is_root(),
            "the agent's service needs root; use sudo, or {advice}"
        );

        let service = Service::read()?;
        let variables = &service.variables;
        // The configuration can refer to the variables, and they can name a proxy.
        let last =
            |name: &str| variables.iter().rfind(|(own, _)| own == name).map(|(_, value)| value.clone());
        if variables.iter().any(|(name, _)| !name.is_empty() && std::env::var(name).ok() != last(name)) {
            let error = Command::new(std::env::current_exe()?)
                .args(std::env::args_os().skip(1))
                .envs(variables.clone())
                .exec();
            return Err(error).context("failed to apply the service's environment");
        }

        Ok(Installation::of_service(&service))
    }

    pub(super) fn in_foreground(layout: Layout) -> Result<Installation> {
        let flags = flags::read([format!("-config.file={}", layout.config.display())])?;

        Ok(Installation { layout, is_service: false, flags, variables: Vec::new() })
    }

    pub(super) fn of_service(service: &Service) -> Installation {
        Installation {
            layout: Layout::of_service(service.config.clone()),
            is_service: true,
            flags: service.flags.clone(),
            variables: service.variables.clone(),
        }
    }

    /// Parses only the main file, which has the clients and the positions. This process need not have the service's variables.
    pub(super) fn parse_main_file(&self) -> Result<Config> {
        let mut text = layout::read(&self.layout.config)?.unwrap_or_default();
        if self.flags.expand_env {
            let of_service = |name: &str| {
                self.variables.iter().rfind(|(own, _)| own == name).map(|(_, value)| value.clone())
            };
            text = expand(&text, &|name| of_service(name).or_else(|| std::env::var(name).ok()))?;
        }

        Ok(Config::parse(&text, &self.flags)?.0)
    }

    pub(super) fn load(&self) -> Result<Config> {
        Config::load(&self.layout.config, &self.flags)
            .with_context(|| format!("failed to load `{}`", self.layout.config.display()))
    }

    /// The positions file. Without a valid configuration, it is assumed to be that of a join.
    pub(super) fn positions(&self, config: Option<&Config>) -> PathBuf {
        config.map_or_else(|| self.layout.positions(), |config| config.positions.path.clone())
    }

    /// The client that has the host's credential.
    pub(super) fn joined_client<'a>(&self, config: &'a Config) -> Result<&'a Client> {
        let credential = self.layout.credential().canonicalize()?;
        let is_joined = |client: &&Client| match &client.login {
            Login::Token(_, Secret::File(path)) => path.canonicalize().is_ok_and(|path| path == credential),
            _ => false,
        };

        let client = config.clients.iter().find(is_joined);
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

/// Marks an error as a mistake in the command line or the configuration.
pub(super) fn usage(error: anyhow::Error) -> ExitError {
    ExitError { exit: Exit::Usage, message: format!("{error:#}") }
}
