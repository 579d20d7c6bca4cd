//! Reloads the configuration and the files that it names on SIGHUP, which `systemctl reload` sends.

use std::io::IsTerminal;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use grapevine_access::watch::on_change_of;
use grapevine_base::config::Config;
use grapevine_base::runtime::exec::{Exec, Lane};
use grapevine_base::telemetry::logging;
use grapevine_server::node::Node;
use grapevine_server::ruler::directory;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::task::JoinHandle;

/// The maximum number of changed settings that a log message lists.
const NAMED_MAX: usize = 20;

/// Files that are reloaded when they change and on every configuration reload.
#[derive(Clone)]
pub(crate) struct KeptFiles {
    what: &'static str,
    files: Arc<dyn Fn() -> Vec<PathBuf> + Send + Sync>,
    reload: Arc<dyn Fn() -> Result<()> + Send + Sync>,
}

impl KeptFiles {
    pub(crate) fn new(
        what: &'static str,
        files: Vec<PathBuf>,
        reload: impl Fn() -> Result<()> + Send + Sync + 'static,
    ) -> Self {
        KeptFiles { what, files: Arc::new(move || files.clone()), reload: Arc::new(reload) }
    }

    /// The receivers file, whose path a reload can set or change.
    pub(crate) fn receivers(node: Arc<Node>) -> Self {
        let ruler = node.ruler.clone();

        KeptFiles {
            what: "receivers",
            files: Arc::new(move || vec![node.in_effect().rules.receivers.clone()]),
            reload: Arc::new(move || ruler.reload()),
        }
    }

    /// Watches the files until the task is aborted.
    pub(crate) fn watch(&self, exec: &Exec) -> JoinHandle<()> {
        let KeptFiles { what, files, reload } = self.clone();
        tokio::spawn(on_change_of(exec.clone(), move || files(), what, move || reload()))
    }
}

/// Receives SIGHUP. The handler is installed at startup, so that the signal cannot kill a node during WAL
/// replay.
pub(crate) struct Hangups {
    signal: Signal,
    load: Arc<dyn Fn() -> Result<Config> + Send + Sync>,
}

impl Hangups {
    /// Installs the handler. `load` reads the configuration.
    pub(crate) fn new(load: impl Fn() -> Result<Config> + Send + Sync + 'static) -> Result<Self> {
        let signal = signal(SignalKind::hangup()).context("install the SIGHUP handler")?;
        Ok(Hangups { signal, load: Arc::new(load) })
    }

    /// Reloads everything on each signal, until it is dropped.
    pub(crate) async fn heed(mut self, node: Arc<Node>, files: Vec<KeptFiles>) {
        while self.signal.recv().await.is_some() {
            let (load, node, files) = (self.load.clone(), node.clone(), files.clone());
            let exec = node.env.exec.clone();
            exec.run(Lane::Disk, move || {
                match load().and_then(|config| take_over(&node, &config)) {
                    Ok(()) => {}
                    Err(error) => {
                        let error = format!("{error:#}");
                        tracing::warn!(error, "failed to reload the configuration; keeping the previous one");
                    }
                }
                for KeptFiles { what, reload, .. } in &files {
                    if let Err(error) = reload() {
                        let error = format!("{error:#}");
                        tracing::warn!(what, error, "failed to reload a file; keeping its previous contents");
                    }
                }
            })
            .await;
            directory::rescan();
        }
    }
}

fn take_over(node: &Node, config: &Config) -> Result<()> {
    let level = &config.log.level;
    ensure!(logging::is_level(level), "`log.level`: {}", logging::invalid_level(level));
    let change = node.reload(config)?;
    if change.taken.iter().any(|key| key == "log.level") {
        logging::set_level(level);
    }
    tracing::info!(changed = named(&change.taken), "reloaded the configuration");
    if !change.restart.is_empty() {
        tracing::warn!(
            keys = named(&change.restart),
            "some changed settings take effect only after a restart"
        );
    }
    Ok(())
}

fn named(keys: &[String]) -> String {
    let mut text = keys[..keys.len().min(NAMED_MAX)].join(" ");
    if keys.len() > NAMED_MAX {
        text += &format!(" and {} more", keys.len() - NAMED_MAX);
    }
    if text.is_empty() { "nothing".to_owned() } else { text }
}

/// Waits until the node's terminal is closed, which also sends SIGHUP. Without a terminal it never returns.
pub(crate) async fn terminal_gone() {
    let has_terminal = || std::io::stdin().is_terminal();
    if let (true, Ok(mut hangups)) = (has_terminal(), signal(SignalKind::hangup())) {
        while hangups.recv().await.is_some() {
            if !has_terminal() {
                return;
            }
        }
    }
    std::future::pending().await
}
