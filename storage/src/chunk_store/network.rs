//! Tells whether a directory store is on a network file system, without touching that file system.
//!
//! Callers open the files of a local store on their own threads. Those of a share are read through the store, which limits the
//! threads that can hang. A share can be mounted at any time, so the answer is kept only briefly.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::{ChunkStore, Directory};

const RECHECK_INTERVAL: Duration = Duration::from_millis(100);
/// An operator waits for the result.
const EXAMINE_TIMEOUT: Duration = Duration::from_secs(10);
/// The types of file systems that wait for a server. `fuse` includes its subtypes.
const NETWORK_TYPES: [&str; 14] = [
    "9p", "afs", "autofs", "beegfs", "ceph", "cifs", "coda", "fuse", "gpfs", "lustre", "nfs", "nfs4", "smb3",
    "virtiofs",
];

/// The last answer, and its time.
pub(super) type LastCheck = Mutex<Option<(bool, Instant)>>;

impl ChunkStore {
    /// Declares that the store is outside the data directory, so that the node must keep running while it hangs.
    #[must_use]
    pub fn external(self) -> Self {
        ChunkStore { network: Some(Arc::default()), ..self }
    }

    /// Whether the store is an external directory on a network file system.
    pub fn is_network_share(&self) -> bool {
        let (Some(last), Some(Directory::Real { root, .. })) = (&self.network, &self.inner.directory) else {
            return false;
        };
        let mut last = last.lock().unwrap_or_else(PoisonError::into_inner);

        last.take_if(|(_, at)| at.elapsed() >= RECHECK_INTERVAL);
        let check = || {
            let mounts = std::fs::read("/proc/self/mounts").unwrap_or_default();
            (is_on_network(&String::from_utf8_lossy(&mounts), root), Instant::now())
        };
        last.get_or_insert_with(check).0
    }

    /// Whether callers may open the store's files themselves.
    pub fn has_local_files(&self) -> bool {
        self.is_directory() && !self.is_network_share()
    }

    /// Runs blocking work on the root of a directory store, within its limits of threads and time. A bucket has no result.
    ///
    /// # Errors
    /// The work fails, or the store does not respond.
    pub async fn examine<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Path) -> std::io::Result<T> + Send + 'static,
    ) -> std::io::Result<Option<T>> {
        match &self.inner.directory {
            None => Ok(None),
            Some(Directory::Simulated(root)) => work(root).map(Some),
            Some(Directory::Real { root, threads, .. }) => {
                let root = root.clone();
                let done = timeout(EXAMINE_TIMEOUT, threads.run_blocking(move || work(&root))).await;
                done.map_err(|_| std::io::Error::other("the chunk store does not respond"))??.map(Some)
            }
        }
    }

    /// Like [`Self::local_path`], but `None` if opening the file could hang.
    pub fn local_file(&self, key: &str) -> Option<PathBuf> {
        if self.is_network_share() { None } else { self.local_path(key) }
    }
}

/// `mounts` has the format of `fstab(5)`. Of two mounts on one directory, the later one hides the other.
fn is_on_network(mounts: &str, directory: &Path) -> bool {
    let above = mounts.lines().filter_map(|line| {
        let mut fields = line.split(' ');
        let point = fields.nth(1)?.replace(r"\040", " ").replace(r"\011", "\t").replace(r"\134", r"\");
        let kind = fields.next()?.split('.').next()?;
        directory.starts_with(&point).then_some((point.len(), kind))
    });

    // Nothing works without the root file system, whatever its type.
    above
        .max_by_key(|(length, _)| *length)
        .is_some_and(|(length, kind)| length > 1 && NETWORK_TYPES.contains(&kind))
}

#[cfg(test)]
mod tests {
    use super::is_on_network;

    #[test]
    fn the_nearest_and_latest_mount_decides() {
        let mounts = [
            "overlay / fuse.fuse-overlayfs rw 0 0",
            "nas:/ /mnt/nas nfs4 rw 0 0",
            "/dev/sdb /mnt/nas/disk xfs rw 0 0",
            r"host: /mnt/old\040logs fuse.sshfs rw 0 0",
            "systemd-1 /mnt/usb autofs rw 0 0",
            "/dev/sdc /mnt/usb ext4 rw 0 0",
            "cut",
        ]
        .join("\n");

        for directory in ["/mnt/nas", "/mnt/nas/logs", "/mnt/old logs/a"] {
            assert!(is_on_network(&mounts, directory.as_ref()), "{directory}");
        }
        for directory in ["/var/lib", "/mnt/nas2", "/mnt/nas/disk/logs", "/mnt/usb"] {
            assert!(!is_on_network(&mounts, directory.as_ref()), "{directory}");
        }
    }
}
