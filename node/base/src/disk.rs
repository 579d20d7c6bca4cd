//! Disk watermarks: how a node degrades as its disk fills. This state machine does no I/O.
//!
//! Above the first watermark, which is optional, the oldest days are evicted. Above the second, pushes are
//! rejected with 429 and `Retry-After`. Above the third, compaction stops as well. A full disk never prevents
//! a node from starting or serving queries.

use std::path::Path;
use std::sync::Mutex;

use crate::config::sections::server::Disk;
use crate::runtime::exec::Exec;

/// The `Retry-After` value, in seconds.
const RETRY_AFTER_S: u32 = 30;

/// The highest watermark that the disk is above.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Watermark {
    /// Usage is below all watermarks.
    #[default]
    Free,
    /// The oldest days are evicted.
    Retention,
    /// Pushes are rejected.
    Refuse,
    /// Nothing is written.
    ReadOnly,
}

/// How full a disk is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Bytes in use.
    pub used: u64,
    /// Bytes in use plus the bytes available to this user.
    pub total: u64,
    /// Bytes of packs that are waiting for upload.
    pub spool: u64,
}

impl Usage {
    /// Measures the file system of a directory, unless `exec` simulates the disk.
    ///
    /// # Errors
    /// The file system cannot be queried.
    pub fn of(exec: &Exec, path: &Path, spool: u64) -> std::io::Result<Self> {
        if let Some((used, total)) = exec.simulated_usage() {
            return Ok(Usage { used, total, spool });
        }
        let fs = rustix::fs::statvfs(path)?;
        // Calculate as `df` does: the total is the used space plus what this user may still fill. A quota or a
        // reserve for root makes the file system smaller, not fuller.
        let used = fs.f_blocks.saturating_sub(fs.f_bfree) * fs.f_frsize;
        Ok(Usage { used, total: used + fs.f_bavail * fs.f_frsize, spool })
    }

    /// The used fraction, from 0 to 1.
    pub fn ratio(&self) -> f64 {
        if self.total == 0 { 0.0 } else { self.used as f64 / self.total as f64 }
    }
}

/// The highest watermark that a usage is above.
pub fn watermark(disk: &Disk, usage: Usage) -> Watermark {
    let percent = usage.ratio() * 100.0;
    let above = |limit: u8| percent >= f64::from(limit);
    if above(disk.read_only_percent) {
        Watermark::ReadOnly
    } else if above(disk.refuse_percent) || usage.spool >= disk.spool_size_max.0 {
        Watermark::Refuse
    } else if disk.retention_percent > 0 && above(disk.retention_percent) {
        Watermark::Retention
    } else {
        Watermark::Free
    }
}

/// Decides whether the disk has room for pushes.
pub trait Gate: Send + Sync + std::fmt::Debug {
    /// Why pushes are rejected and how many seconds a client should wait, or `None` if they are accepted.
    fn closed(&self) -> Option<(String, u32)>;
}

/// The node's current watermark, for the write path.
#[derive(Debug, Default)]
pub struct DiskGate {
    state: Mutex<(Watermark, String)>,
}

impl DiskGate {
    /// Records the current watermark and its description.
    pub fn set(&self, watermark: Watermark, why: String) {
        *self.state.lock().expect("no one panics with the gate locked") = (watermark, why);
    }

    /// The highest watermark that the disk is above.
    pub fn watermark(&self) -> Watermark {
        self.state.lock().expect("no one panics with the gate locked").0
    }
}

impl Gate for DiskGate {
    fn closed(&self) -> Option<(String, u32)> {
        let state = self.state.lock().expect("no one panics with the gate locked");
        (state.0 >= Watermark::Refuse).then(|| (state.1.clone(), RETRY_AFTER_S))
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::{DiskGate, Gate, Usage, Watermark, watermark};
    use crate::config::sections::server::Disk;
    use crate::runtime::exec::Exec;

    #[test]
    fn watermarks_depend_on_disk_usage_and_the_spool_backlog() {
        let disk = Disk { retention_percent: 85, ..Disk::default() };
        let at = |percent: u64, spool: u64| watermark(&disk, Usage { used: percent, total: 100, spool });
        assert_eq!(at(84, 0), Watermark::Free);
        assert_eq!(at(85, 0), Watermark::Retention);
        assert_eq!(at(92, 0), Watermark::Refuse);
        assert_eq!(at(97, 0), Watermark::ReadOnly);
        assert_eq!(at(10, disk.spool_size_max.0), Watermark::Refuse);
        assert_eq!(watermark(&disk, Usage::default()), Watermark::Free);
        let usage = Usage { used: 91, total: 100, spool: 0 };
        assert_eq!(
            watermark(&Disk::default(), usage),
            Watermark::Free,
            "nothing is given up unless someone asks for it"
        );
    }

    #[test]
    fn a_disk_with_a_configured_size_is_not_measured() {
        let nowhere = Path::new("/no/such/folder");
        let of = |exec: Exec| Usage::of(&exec, nowhere, 7);
        assert_eq!(of(Exec::inline().over_disk(100)).unwrap(), Usage { used: 0, total: 100, spool: 7 });
        assert_eq!(of(Exec::inline()).unwrap_err().kind(), std::io::ErrorKind::NotFound);
    }

    #[test]
    fn the_gate_closes_at_the_second_watermark() {
        let gate = DiskGate::default();
        for (watermark, closed) in
            [(Watermark::Retention, false), (Watermark::Refuse, true), (Watermark::Free, false)]
        {
            gate.set(watermark, "why".into());
            assert_eq!(gate.closed().is_some(), closed, "{watermark:?}");
        }
    }
}
