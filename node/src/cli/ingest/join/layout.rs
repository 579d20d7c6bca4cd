//! Where a joined host keeps its files.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{ErrorKind, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use grapevine_storage::durable;
use rustix::fs::{AtFlags, FlockOperation, Mode, OFlags, flock, open, openat, renameat, unlinkat};
use rustix::io::Errno;

use crate::cli::privileges::links;

pub(super) const CREDENTIAL: &str = "agent.credential";
const LOCK: &str = "agent-join.lock";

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

    pub(super) fn leave_record(&self) -> PathBuf {
        self.settings.join("agent-leave")
    }

    /// Removes the positions, and the files beside them whose names extend theirs, such as the unsent lines.
    pub(super) fn remove_state(&self) -> Result<()> {
        let entries = fs::read_dir(&self.state)
            .with_context(|| format!("failed to list `{}`", self.state.display()))?;
        for entry in entries {
            let path = entry?.path();
            if path
                .as_os_str()
                .as_encoded_bytes()
                .starts_with(self.positions().as_os_str().as_encoded_bytes())
            {
                remove(&path)?;
            }
        }
        Ok(())
    }

    /// Removes the other files of a join. The record of the departure goes last, so that this can be repeated.
    pub(super) fn remove_identity(&self) -> Result<()> {
        let lock = self.state.join(LOCK);
        for path in [self.certificates(), self.join_record(), self.credential(), lock, self.leave_record()] {
            remove(&path)?;
        }

        if self.state != self.settings {
            // It stays if it has other files.
            let _ = fs::remove_dir(&self.state);
        }
        Ok(())
    }

    /// Whether a join, or the agent that it has started in the foreground, is running.
    pub(super) fn is_locked(&self) -> bool {
        let file =
            open(self.state.join(LOCK), OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC, Mode::empty());

        file.is_ok_and(|file| flock(&file, FlockOperation::NonBlockingLockShared) == Err(Errno::WOULDBLOCK))
    }

    /// Creates the directories, and keeps other joins out of them until the file is dropped.
    pub(super) fn lock(&self) -> Result<File> {
        let failed = |path: &Path| format!("failed to create `{}`", path.display());
        let path = self.state.join(LOCK);
        links::protect_data(&self.state)?;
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

        let directory = links::open_directory(&self.state).with_context(|| failed(&path))?;
        let file = create(&directory, Path::new(LOCK), OFlags::empty()).with_context(|| failed(&path))?;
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
    match fs::read_to_string(links::resolve(path)?) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        text => text.map(Some).with_context(|| format!("failed to read `{}`", path.display())),
    }
}

/// Removes a file or a directory tree, if it exists. Links are not followed.
pub(super) fn remove(path: &Path) -> Result<()> {
    let remove = || -> Result<()> {
        let directory = links::open_directory(path.parent().context("it has no directory")?)?;
        let name = path.file_name().context("it has no name")?;

        match unlinkat(&directory, name, AtFlags::empty()) {
            Ok(()) | Err(Errno::NOENT) => {}
            // The path of the descriptor leads to the directory that was checked, even if another account renames it.
            Err(Errno::ISDIR) => {
                fs::remove_dir_all(Path::new(&format!("/proc/self/fd/{}", directory.as_raw_fd())).join(name))?
            }
            Err(error) => return Err(error.into()),
        }
        Ok(directory.sync_all()?)
    };

    if path.symlink_metadata().is_err_and(|error| error.kind() == ErrorKind::NotFound) {
        return Ok(());
    }
    remove().with_context(|| format!("failed to remove `{}`", path.display()))
}

/// Replaces a file durably. Only its owner can read it.
pub(super) fn write(path: &Path, text: &str) -> Result<()> {
    replace(path, text).with_context(|| format!("failed to write `{}`", path.display()))
}

/// Another account may control the directory, so this writes only to a file that it has created.
fn replace(path: &Path, text: &str) -> Result<()> {
    let directory = links::open_directory(path.parent().context("it has no directory")?)?;
    let name = Path::new(path.file_name().context("it has no name")?);
    let temporary = name.with_extension("tmp");

    // An interrupted join may have left the file.
    let _ = unlinkat(&directory, &temporary, AtFlags::empty());
    let mut file = create(&directory, &temporary, OFlags::EXCL)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;

    renameat(&directory, &temporary, &directory, name)?;
    Ok(directory.sync_all()?)
}

fn create(directory: &File, name: &Path, flags: OFlags) -> Result<File> {
    let flags = flags | OFlags::WRONLY | OFlags::CREATE | OFlags::NOFOLLOW | OFlags::CLOEXEC;

    Ok(openat(directory, name, flags, Mode::RUSR | Mode::WUSR)?.into())
}
