//! Detects a disk that runs out of inodes. Writes then fail as on a full disk, although it has free space.

use std::path::Path;

use grapevine_base::telemetry::problems::Problem;

/// The kind of the problem.
pub(super) const FEW_INODES: &str = "few_inodes";
/// Fewer free inodes than this part of all are reported.
const FREE_PERCENT_MIN: u64 = 5;

/// Checks the file system of a directory. It blocks.
pub(super) fn check(directory: &Path) -> Option<Problem> {
    let disk = rustix::fs::statvfs(directory).ok()?;

    is_short(disk.f_favail, disk.f_files).then(|| Problem {
        description: format!(
            "the disk of `{}` has used more than {}% of its inodes; pushes fail when none is left",
            directory.display(),
            100 - FREE_PERCENT_MIN
        ),
        fix: "df -i # then enlarge the disk, or move other files off it".to_owned(),
    })
}

/// A file system that allocates inodes on demand reports a total of zero.
fn is_short(free: u64, total: u64) -> bool {
    free < total / 100 * FREE_PERCENT_MIN
}

#[cfg(test)]
mod tests {
    use super::is_short;

    #[test]
    fn only_a_nearly_exhausted_number_of_inodes_is_reported() {
        assert!(is_short(0, 400) && is_short(19, 400));
        assert!(!is_short(20, 400) && !is_short(0, 0));
    }
}
