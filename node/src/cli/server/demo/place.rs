//! Chooses the demo's data directory and a free port.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

use crate::cli::privileges::links;

/// The port that Loki clients expect, and the number of ports to try.
const PORT: u16 = 3100;
const PORTS_MAX: u16 = 20;

/// The data directory: in the user's cache directory, or in the temporary directory if that is not writable. It is
/// reused, so a second run finds the lines of the first.
///
/// # Errors
/// Neither directory can be created.
pub(crate) fn data_dir(variable: impl Fn(&str) -> Option<std::ffi::OsString>) -> Result<PathBuf> {
    let folder = |name: &str| variable(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let cache = folder("XDG_CACHE_HOME").or_else(|| Some(folder("HOME")?.join(".cache")));
    if let Some(dir) = cache.map(|cache| cache.join("grapevine/demo"))
        && usable(&dir).is_ok()
    {
        return Ok(dir);
    }
    let user = rustix::process::getuid().as_raw();
    let dir = std::env::temp_dir().join(format!("grapevine-demo-{user}"));
    let create = || -> Result<()> {
        usable(&dir)?;
        // Any account can create this name first, and would then control the logs.
        ensure!(dir.symlink_metadata()?.uid() == user, "it belongs to another user");
        Ok(())
    };
    create().with_context(|| {
        format!("failed to write to `{}`; choose another directory with --data-dir", dir.display())
    })?;
    Ok(dir)
}

fn usable(dir: &Path) -> Result<()> {
    links::protect_data(dir)?;

    // Logs may be sensitive, so only the owner gets access.
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    std::fs::File::options()
        .create(true)
        .append(true)
        .custom_flags(libc::O_NOFOLLOW)
        .open(dir.join("lock"))?;
    Ok(())
}

/// The first free port starting at 3100, or one that the system picks if none is free nearby.
pub(crate) fn address() -> SocketAddr {
    let at = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let free = (PORT..PORT + PORTS_MAX).map(at).find(|address| TcpListener::bind(address).is_ok());
    free.unwrap_or_else(|| at(0))
}

/// Whether this is the port that clients expect.
pub(crate) fn is_usual(address: SocketAddr) -> bool {
    address.port() == PORT
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;
    use std::net::TcpListener;

    use super::{address, data_dir};

    #[test]
    fn the_cache_comes_first_and_temporary_files_last() {
        let dir = tempfile::tempdir().unwrap();
        let cache = |name: &str| (name == "XDG_CACHE_HOME").then(|| dir.path().as_os_str().to_owned());
        assert_eq!(data_dir(cache).unwrap(), dir.path().join("grapevine/demo"));
        let home = |name: &str| (name == "HOME").then(|| dir.path().as_os_str().to_owned());
        assert_eq!(data_dir(home).unwrap(), dir.path().join(".cache/grapevine/demo"));
        let nowhere = |_: &str| Some(OsString::from("/proc/nowhere"));
        assert!(data_dir(nowhere).unwrap().starts_with(std::env::temp_dir()));
    }

    #[test]
    fn a_port_in_use_is_not_chosen() {
        let taken = TcpListener::bind(address()).unwrap();
        assert_ne!(address(), taken.local_addr().unwrap());
    }
}
