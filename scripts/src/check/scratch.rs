//! Chooses the temporary directory of the tests.
//!
//! End-to-end tests run real nodes with the default disk limits. On a nearly full disk, those nodes build no caches and
//! reject pushes, however much space is left.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use crate::run::{command, output};

/// Nodes stop building caches at 82 %.
const USED_PERCENT_MAX: u64 = 80;
/// The space for the files of concurrent tests, and for the simulator, which is built meanwhile.
const NEEDED_GIB: u64 = 2;
const MEMORY: &str = "/dev/shm";

/// The usual temporary directory, or one in memory if that disk is too full.
pub(super) fn choose() -> Result<PathBuf> {
    let usual = std::env::temp_dir();
    let is_usable = |dir: &&Path| {
        output(command("df", &["-Pk"]).arg(dir)).is_ok_and(|(_, table)| has_room(&table) == Some(true))
    };
    let chosen = [usual.as_path(), Path::new(MEMORY)].into_iter().find(is_usable).with_context(|| {
        format!(
            "the tests need a disk that is at most {USED_PERCENT_MAX} % full after they have written {NEEDED_GIB} GiB; \
             free space in `{}`, or set TMPDIR",
            usual.display()
        )
    })?;
    if chosen != usual {
        eprintln!("the disk of `{}` is nearly full, so the tests use `{MEMORY}`", usual.display());
    }
    Ok(chosen.to_owned())
}

/// Reads the output of `df -Pk` for one directory.
fn has_room(table: &str) -> Option<bool> {
    let mut sizes = table.lines().nth(1)?.split_whitespace().filter_map(|word| word.parse::<u64>().ok());
    let (used, available) = (sizes.nth(1)?, sizes.next()?);
    Some((used + (NEEDED_GIB << 20)) * 100 <= (used + available) * USED_PERCENT_MAX)
}

#[cfg(test)]
mod tests {
    use super::has_room;

    #[test]
    fn a_disk_needs_both_free_bytes_and_a_free_share() {
        for (used, available, expected) in [(10, 10, true), (900, 100, false), (0, 1, false), (17, 5, false)]
        {
            let table = format!("header\n/dev/vda 2000000000 {} {} 50% /\n", used << 20, available << 20);
            assert_eq!(has_room(&table), Some(expected), "{table}");
        }
        assert_eq!(has_room(""), None);
    }
}
