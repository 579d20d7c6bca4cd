//! Gives the systemd service access to its new files, and restarts it.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tokio::time::{Instant, sleep, timeout};

use super::files::{self, Readers};
use crate::cli::client::Client;
use crate::cli::client::saved::{SERVICE_DIR, SavedConnection};
use crate::cli::exit::{self, Exit};
use crate::cli::server::config_sources::Sources;
use crate::cli::server::service::{self, systemctl};

/// The group through which the service's dynamic user reads secret files. Unlike systemd credentials, which are copies, such
/// files can be reloaded.
const GROUP: &str = "grapevine-config";
const DROP_IN: &str = "/etc/systemd/system/grapevine.service.d/grapevine-setup.conf";
/// How long a node may take to become ready after systemd has reported its start, which includes the replay of the WAL.
const READY_WAIT_MAX: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The path of the service's configuration file, which may not exist yet, and the sources of its configuration.
pub(super) fn configuration() -> Result<(PathBuf, Sources)> {
    ensure!(
        service::is_installed() && Path::new("/run/systemd/system").exists(),
        "this host has no systemd service `grapevine`; install the package, or pass --data-dir to run without systemd"
    );
    ensure!(
        rustix::process::geteuid().is_root(),
        "setting up the systemd service needs root; use `sudo`, or pass --data-dir to run without systemd"
    );

    let (path, mut sources) = service::own_sources()?;
    if let Some(path) = path {
        return Ok((path, sources));
    }

    let path = Path::new(SERVICE_DIR).join("grapevine.toml");
    sources.file = files::read(&path)?.unwrap_or_default();
    ensure!(
        sources.file.parse::<toml::Table>().is_ok_and(|settings| settings.is_empty()),
        "the service does not use the settings in `{0}`; add GRAPEVINE_CONFIG={0} to /etc/grapevine/environment, or move \
         the file away",
        path.display()
    );
    Ok((path, sources))
}

/// Makes the service read `config_file`, and adds it to [`GROUP`]. Returns the readers of its secret files.
pub(super) fn prepare(config_file: &Path) -> Result<Readers> {
    if service::own_sources()?.0.is_none() {
        if !config_file.exists() {
            files::write(config_file, "", Readers::Everyone)?;
        }
        service::keep(&[("GRAPEVINE_CONFIG".to_owned(), config_file.display().to_string())])?;
    }

    output_of("groupadd", &["--system", "--force", GROUP])?;
    let entry = output_of("getent", &["group", GROUP])?;
    let id: Option<u32> = entry.split(':').nth(2).and_then(|id| id.parse().ok());
    let id = id.with_context(|| format!("cannot find the ID of the group `{GROUP}`"))?;

    if !Path::new(DROP_IN).exists() {
        let text = format!(
            "# Created by `grapevine setup`. The group can read the private key, the users and the receivers.\n\
             [Service]\nSupplementaryGroups={GROUP}\n"
        );
        files::write(Path::new(DROP_IN), &text, Readers::Everyone)?;
    }
    systemctl(&["daemon-reload"])?;
    Ok(Readers::Group(id))
}

pub(super) fn output_of(program: &str, arguments: &[&str]) -> Result<String> {
    let output =
        Command::new(program).args(arguments).output().with_context(|| format!("run `{program}`"))?;
    ensure!(
        output.status.success(),
        "`{program}` failed: {}",
        String::from_utf8_lossy(&output.stderr).trim()
    );

    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Restarts and enables the service. If it does not start, `config_file` gets its `previous` text back.
pub(super) fn restart(config_file: &Path, previous: &str) -> Result<()> {
    let was_running = service::is_running();
    let run = |action: &str| {
        // This resets systemd's limit on starts. It fails if the unit is not loaded.
        let _ = systemctl(&["reset-failed", "grapevine"]);
        systemctl(&[action, "grapevine"])
    };

    eprintln!("Restarting the service.");
    let Err(error) = run("restart") else { return systemctl(&["enable", "grapevine"]).map(drop) };

    files::write(config_file, previous, Readers::Everyone)?;
    run(if was_running { "restart" } else { "stop" }).context(
        "the service does not start with the new or the previous settings; see `journalctl -u grapevine`",
    )?;
    Err(error.context(
        "the service did not start, so its previous settings were restored; see `journalctl -u grapevine`",
    ))
}

/// Waits until the node is ready, and checks that it accepts the saved token.
pub(super) async fn wait_until_ready(connection: &SavedConnection) -> Result<()> {
    let client = Client::new(&connection.to_args())?;
    let deadline = Instant::now() + READY_WAIT_MAX;
    let is_temporary = |error: &anyhow::Error| {
        exit::of(error) == Exit::Unreachable && !error.to_string().contains("certificate")
    };

    loop {
        let check = async {
            client.text("/ready").await?;
            client.text("/config").await
        };
        match timeout(READY_WAIT_MAX, check).await.context("the node does not respond")? {
            Err(error) if is_temporary(&error) && Instant::now() < deadline => sleep(POLL_INTERVAL).await,
            result => return result.map(drop),
        }
    }
}
