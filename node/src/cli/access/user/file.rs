//! Reads the users file, and replaces it atomically while other `grapevine user` commands wait.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use grapevine_access::FILE_BYTES_MAX;
use rustix::fs::{XattrFlags, fsetxattr, getxattr};

use crate::cli::privileges::links;

/// The extended attributes that control who may read a file: its ACL and its SELinux label.
const ACCESS_ATTRIBUTES: [&str; 2] = ["system.posix_acl_access", "security.selinux"];
/// Linux's limit for the value of an extended attribute.
const ATTRIBUTE_BYTES_MAX: usize = 64 << 10;

/// Returns the file's text, or `None` if it does not exist.
pub(crate) fn read(path: &Path) -> Result<Option<String>> {
    links::resolve(path)?;

    let action = || format!("read the users file `{}`", path.display());
    let mut bytes: Vec<u8> = Vec::new();
    match File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        result => result.with_context(action)?,
    };
    check_size(&bytes)?;
    grapevine_base::tls::text::decode(&bytes).map(Some).with_context(action)
}

fn check_size(text: &[u8]) -> Result<()> {
    ensure!(
        text.len() as u64 <= FILE_BYTES_MAX,
        "the users file exceeds the limit of {FILE_BYTES_MAX} bytes"
    );
    Ok(())
}

/// The exclusive right to replace a file. The lock is on its directory, because the file itself is replaced.
pub(crate) struct Locked {
    path: PathBuf,
    directory: File,
}

impl Locked {
    /// Waits for the lock. If `path` is a symbolic link, its target will be replaced.
    pub(crate) fn open(path: &Path) -> Result<Self> {
        let target = links::resolve(path)?;
        ensure!(
            target.exists() || !path.is_symlink(),
            "the target of the link `{}` does not exist",
            path.display()
        );

        let path = target;
        let parent = path.parent().unwrap_or(&path);
        let directory = File::open(parent).and_then(|directory| directory.lock().map(|()| directory));
        let directory = directory.with_context(|| format!("lock the directory `{}`", parent.display()))?;
        Ok(Locked { path, directory })
    }

    /// Replaces the file, and keeps its owner and permissions. Only the owner can read a new file.
    pub(crate) fn replace(self, text: &str) -> Result<()> {
        check_size(text.as_bytes())?;
        let mut temporary = self.path.clone().into_os_string();
        temporary.push(".grapevine-tmp");
        // An interrupted command may have left the file.
        let _ = fs::remove_file(&temporary);
        let result = self.write(Path::new(&temporary), text);
        if result.is_err() {
            let _ = fs::remove_file(&temporary);
        }
        result.with_context(|| format!("replace `{}`", self.path.display()))
    }

    fn write(&self, temporary: &Path, text: &str) -> Result<()> {
        let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(temporary)?;
        self.copy_permissions(&file).context("keep its owner and permissions")?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        fs::rename(temporary, &self.path)?;
        Ok(self.directory.sync_all()?)
    }

    fn copy_permissions(&self, to: &File) -> io::Result<()> {
        let old = match fs::metadata(&self.path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            old => old?,
        };
        fchown(to, Some(old.uid()), Some(old.gid()))?;
        let mut value = vec![0_u8; ATTRIBUTE_BYTES_MAX];
        for name in ACCESS_ATTRIBUTES {
            // Most files have neither attribute.
            if let Ok(length) = getxattr(&self.path, name, value.as_mut_slice()) {
                match fsetxattr(to, name, &value[..length], XattrFlags::empty()) {
                    // Some mounts have one label for all files.
                    Ok(()) | Err(rustix::io::Errno::NOTSUP) => {}
                    Err(error) => return Err(error.into()),
                }
            }
        }
        to.set_permissions(old.permissions())
    }
}
