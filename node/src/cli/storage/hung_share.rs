//! Keeps a command from waiting forever for a network share. A store limits the time of its requests only once it is open.

use std::path::Path;
use std::sync::mpsc;
use std::time::Duration;

use anyhow::{Result, ensure};
use grapevine_base::config::Config;
use grapevine_base::config::sections::server::ChunkStore as Location;

const TIMEOUT: Duration = Duration::from_secs(30);

/// Fails if `chunk_store` is a directory whose file system does not respond. Other errors are left to the caller.
pub(super) fn ensure_responds(config: &Config) -> Result<()> {
    let Location::Directory(path) = config.chunk_store()? else { return Ok(()) };

    ensure!(responds(&path)?, "the directory `{}` does not respond; check its file server", path.display());
    Ok(())
}

/// Whether the file system of a directory responds, even if with an error.
pub(super) fn responds(directory: &Path) -> std::io::Result<bool> {
    let directory = directory.to_owned();

    ends_within(TIMEOUT, move || drop(std::fs::read_dir(directory)))
}

/// Runs blocking work on a thread that is abandoned after the limit.
fn ends_within(limit: Duration, work: impl FnOnce() + Send + 'static) -> std::io::Result<bool> {
    let (sender, receiver) = mpsc::channel();
    std::thread::Builder::new().spawn(move || {
        work();
        sender.send(())
    })?;

    Ok(receiver.recv_timeout(limit).is_ok())
}

#[cfg(test)]
mod tests {
    use super::{Duration, TIMEOUT, ends_within, mpsc};

    #[test]
    fn only_work_that_blocks_is_abandoned() {
        let (_release, released) = mpsc::channel::<()>();

        assert!(
            !ends_within(Duration::from_millis(10), move || released.recv().unwrap_or_default()).unwrap()
        );
        assert!(ends_within(TIMEOUT, || {}).unwrap());
    }
}
