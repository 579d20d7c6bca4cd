//! Starts, stops and watches the processes of a soak test.

use std::net::UdpSocket;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use rustix::process::Signal;
use tokio::time::{Instant, sleep, timeout};

use super::options::Options;
use super::state::{NODES, Process, State};
use crate::bench::cluster::until_active;
use crate::bench::server::{Server, Target};
use crate::cluster::token;

/// How long a node may take to stop, the cluster to recover from a fault, or a command to finish.
pub(super) const PATIENCE: Duration = Duration::from_secs(300);
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Makes flushes and deletions frequent, so that an hour has as many as days of normal operation. The disk limits are
/// raised, so that a large disk that is nearly full of other data does not stop the run.
const CONFIG: &str = r#"head.age_max = "30s"
housekeeping.delete_after = "30s"
disk = { refuse_percent = 98, read_only_percent = 99 }
"#;

/// The nodes, numbered from 0. They are killed when this is dropped.
pub(super) struct Nodes<'a> {
    pub(super) folder: &'a Path,
    options: &'a Options,
    state: &'a State,
    servers: Vec<Server>,
}

/// The data directory of a node, which also holds its chunk store.
pub(super) fn data_dir(folder: &Path, node: usize) -> PathBuf {
    folder.join(format!("node-{}", node + 1))
}

/// All files below a directory. The nodes keep changing it, so whatever vanishes meanwhile is left out.
pub(super) fn files_below(dir: &Path) -> Vec<PathBuf> {
    let paths = std::fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut files: Vec<_> =
        paths.flat_map(|path| if path.is_dir() { files_below(&path) } else { vec![path] }).collect();
    files.sort();
    files
}

impl<'a> Nodes<'a> {
    pub(super) async fn start(
        folder: &'a Path,
        options: &'a Options,
        state: &'a State,
        receivers: &str,
    ) -> Result<Self> {
        let (config, receivers_file) = (folder.join("grapevine.toml"), folder.join("receivers.toml"));
        std::fs::write(&receivers_file, receivers)?;
        let limits = state.schedule.retention();
        std::fs::write(
            &config,
            format!("{CONFIG}[rules]\nreceivers = {receivers_file:?}\n[limits]\n{limits}"),
        )?;
        let mut nodes = Nodes { folder, options, state, servers: Vec::new() };
        let mut join = None;
        for node in 0..NODES {
            let (binary, data_dir) = (nodes.binary(node), data_dir(folder, node));
            let peer_listen = UdpSocket::bind("127.0.0.1:0")?.local_addr()?.to_string();
            let mut arguments = vec![
                format!("--config={}", config.display()),
                format!("--name=node-{}", node + 1),
                format!("--peer-listen={peer_listen}"),
            ];
            match &join {
                Some(token) => arguments.push(format!("--join={token}")),
                None => join = Some(token(binary.as_ref(), &data_dir, &peer_listen)?),
            }
            arguments.extend_from_slice(&options.extra);
            nodes.servers.push(Server::start(binary, data_dir, &arguments).await?);
            nodes.publish(node)?;
        }
        nodes.until_healthy().await?;
        Ok(nodes)
    }

    fn binary(&self, node: usize) -> &'a str {
        self.options.old.as_ref().filter(|_| node == NODES - 1).unwrap_or(&self.options.binary)
    }

    /// Lets clients use a node.
    fn publish(&self, node: usize) -> Result<()> {
        let pid = self.servers[node].pid().context("the node has no process")?;
        self.state.processes.borrow_mut()[node] = Some(Process { target: self.target(node).clone(), pid });
        Ok(())
    }

    pub(super) fn target(&self, node: usize) -> &Target {
        &self.servers[node].target
    }

    pub(super) fn signal(&self, node: usize, signal: Signal) -> Result<()> {
        self.servers[node].signal(signal)
    }

    /// Sends a signal and waits for the process to exit. After SIGTERM it must exit with 0.
    pub(super) async fn stop(&mut self, node: usize, signal: Signal) -> Result<()> {
        // Withdraw the node first, because another program may get its port. Requests in flight still hit the fault.
        self.state.processes.borrow_mut()[node] = None;
        self.signal(node, signal)?;
        let status = exit_of(|| self.servers[node].exit_status()).await;
        let status = status.with_context(|| format!("stop node {}", node + 1))?;
        ensure!(signal == Signal::KILL || status.success(), "node {} stopped with {status}", node + 1);
        Ok(())
    }

    pub(super) async fn restart(&mut self, node: usize) -> Result<()> {
        self.servers[node].launch().await.with_context(|| format!("restart node {}", node + 1))?;
        self.publish(node)
    }

    /// Decommissions a node and deletes its data, so that it joins as an empty node at its next start.
    pub(super) async fn leave(&mut self, node: usize) -> Result<()> {
        self.state.processes.borrow_mut()[node] = None;
        self.run(Command::new(self.binary(node)).args(["leave", "--addr", self.target(node).url()])).await?;
        let status = exit_of(|| self.servers[node].exit_status()).await?;
        ensure!(status.success(), "node {} left with {status}", node + 1);
        Ok(std::fs::remove_dir_all(data_dir(self.folder, node))?)
    }

    /// Fails if a node has exited by itself.
    pub(super) fn ensure_running(&mut self) -> Result<()> {
        for (number, server) in (1..).zip(&mut self.servers) {
            if let Some(status) = server.exit_status()? {
                bail!("node {number} exited unexpectedly with {status}");
            }
        }
        Ok(())
    }

    /// Waits until all nodes see each other as active.
    pub(super) async fn until_healthy(&mut self) -> Result<()> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            self.ensure_running()?;
            let Err(error) = timeout(PATIENCE, until_active(&self.servers)).await? else { return Ok(()) };
            ensure!(Instant::now() < deadline, "the cluster did not recover: {error:#}");
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Where backups go.
    pub(super) fn backup_dir(&self) -> PathBuf {
        self.folder.join("backup")
    }

    /// Backs up every node. A node that has joined again may have fewer lines than before.
    pub(super) async fn back_up(&self) -> Result<()> {
        for node in 0..NODES {
            let mut backup = Command::new(self.binary(node));
            backup.args([
                "backup",
                "--keep",
                "10m",
                "--allow-smaller",
                "--addr",
                self.target(node).url(),
                "--data-dir",
            ]);
            self.run(backup.arg(data_dir(self.folder, node)).arg(self.backup_dir())).await?;
        }
        Ok(())
    }

    /// Runs `grapevine fsck --deep` on a stopped node.
    pub(super) async fn fsck(&self, node: usize) -> Result<()> {
        let mut fsck = Command::new(self.binary(node));
        self.run(fsck.args(["fsck", "--deep", "--data-dir"]).arg(data_dir(self.folder, node))).await
    }

    /// Runs a command that must succeed, while the clients go on.
    pub(super) async fn run(&self, command: &mut Command) -> Result<()> {
        let path = self.folder.join("command.log");
        let log = std::fs::File::create(&path)?;
        // It is killed when this is dropped.
        let mut child = Server::of_child(command.stdout(log.try_clone()?).stderr(log).spawn()?);
        let status = exit_of(|| child.exit_status()).await.with_context(|| format!("{command:?}"))?;
        ensure!(status.success(), "{command:?} failed with {status}: {}", std::fs::read_to_string(path)?);
        Ok(())
    }
}

async fn exit_of(mut status: impl FnMut() -> Result<Option<ExitStatus>>) -> Result<ExitStatus> {
    let deadline = Instant::now() + PATIENCE;
    loop {
        if let Some(status) = status()? {
            return Ok(status);
        }
        ensure!(Instant::now() < deadline, "the process did not exit within {PATIENCE:?}");
        sleep(POLL_INTERVAL / 10).await;
    }
}
