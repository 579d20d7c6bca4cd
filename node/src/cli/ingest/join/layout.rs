//! Where a joined host keeps its files.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io::ErrorKind;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use grapevine_storage::durable;
use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;

pub(super) const CREDENTIAL: &str = "agent.credential";

/// Absolute paths in UTF-8, which a configuration can name.
#[derive(Debug)]
pub(super) struct Layout {
    pub(super) config: PathBuf,
    /// The directory of the host's identity.
    settings: PathBuf,
    /// The directory of positions and unsent lines.
    state: PathBuf,
}

impl Layout {
    pub(super) fn of_service(config: PathBuf) -> Layout {
        Layout { config, settings: "/etc/grapevine".into(), state: "/var/lib/grapevine-agent".into() }
    }

    pub(super) fn within(directory: &Path) -> Result<Layout> {
        let directory = std::path::absolute(directory).context("invalid --data-dir")?;
        ensure!(directory.to_str().is_some(), "the path `{}` is not valid UTF-8", directory.display());

        Ok(Layout { config: directory.join("agent.yml"), settings: directory.clone(), state: directory })
    }

    pub(super) fn credential(&self) -> PathBuf {
        self.settings.join(CREDENTIAL)
    }

    pub(super) fn certificates(&self) -> PathBuf {
        self.settings.join("agent-ca.pem")
    }

    pub(super) fn join_record(&self) -> PathBuf {
        self.settings.join("agent-join.json")
    }

    pub(super) fn positions(&self) -> PathBuf {
        self.state.join("positions.yaml")
    }

    /// Creates the directories, and keeps other joins out of them until the file is dropped.
    pub(super) fn lock(&self) -> Result<File> {
        let failed = |path: &Path| format!("failed to create `{}`", path.display());
        let path = self.state.join("agent-join.lock");
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.state)
            .with_context(|| failed(&self.state))?;

        if !self.settings.exists() {
            // A node on the same host must be able to enter it, whatever the umask is.
            durable::create_dir_all(&self.settings).with_context(|| failed(&self.settings))?;
            fs::set_permissions(&self.settings, Permissions::from_mode(0o755))?;
        }

        let file = File::create(&path).with_context(|| failed(&path))?;
        match flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Err(Errno::WOULDBLOCK) => {
                bail!("another `grapevine agent join` uses `{}`; stop it first", self.state.display())
            }
            locked => locked.map(|()| file).with_context(|| format!("failed to lock `{}`", path.display())),
        }
    }
}

/// The text of a file, if it exists.
pub(super) fn read(path: &Path) -> Result<Option<String>> {
    match fs::read_to_string(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        text => text.map(Some).with_context(|| format!("failed to read `{}`", path.display())),
    }
}

/// Replaces a file durably. Only its owner can read it.
pub(super) fn write(path: &Path, text: &str) -> Result<()> {
    durable::replace(path, text.as_bytes()).with_context(|| format!("failed to write `{}`", path.display()))
}
