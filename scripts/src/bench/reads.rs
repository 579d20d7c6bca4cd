//! Counts what a process has read, as the kernel reports it.

use anyhow::{Context, Result};

/// The reads of all threads of a process.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reads {
    /// The bytes that were not in the page cache, including those of mapped files and of readahead.
    pub(super) disk_bytes: u64,
    /// The system calls, such as `read` and `pread`.
    pub(super) calls: u64,
}

impl Reads {
    pub(super) fn of(pid: u32) -> Result<Self> {
        let path = format!("/proc/{pid}/io");
        let text = std::fs::read_to_string(&path).with_context(|| format!("read `{path}`"))?;
        let counter = |name: &str| {
            let value = text.lines().find_map(|line| line.strip_prefix(name)?.trim().parse::<u64>().ok());
            value.with_context(|| format!("`{path}` has no `{name}`"))
        };

        Ok(Reads { disk_bytes: counter("read_bytes:")?, calls: counter("syscr:")? })
    }

    pub(super) fn since(self, before: Reads) -> Reads {
        Reads { disk_bytes: self.disk_bytes - before.disk_bytes, calls: self.calls - before.calls }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;

    use super::Reads;

    #[test]
    fn each_read_of_a_file_is_counted() {
        let file = tempfile::tempfile().unwrap();
        file.write_all_at(&[0; 100], 0).unwrap();
        let before = Reads::of(std::process::id()).unwrap();

        (0..100).for_each(|offset| file.read_exact_at(&mut [0], offset).unwrap());

        assert!(Reads::of(std::process::id()).unwrap().since(before).calls >= 100);
    }
}
