//! File traversal and timestamp formatting for the `pack` commands.

use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::Result;
use jiff::Timestamp;

use crate::cli::exit::Exit;

/// Calls `work` for each file and for each pack below each directory, and returns the worst exit code. A file
/// that cannot be opened does not stop the others.
pub(super) fn for_each_file(
    files: &[PathBuf],
    mut work: impl FnMut(&Path, File) -> Result<Exit>,
) -> Result<Exit> {
    let mut worst = Exit::Done;
    // A stack: the last path is processed next.
    let mut left: Vec<PathBuf> = files.iter().rev().cloned().collect();
    while let Some(path) = left.pop() {
        let opened = match path.is_dir() {
            true => packs_in(&path).map(|found| {
                left.extend(found);
                None
            }),
            false => File::open(&path).map(Some),
        };
        let exit = match opened {
            Ok(None) => continue,
            Ok(Some(file)) => work(&path, file)?,
            Err(error) => {
                eprintln!("grapevine: cannot open `{}`: {error}", path.display());
                Exit::Failed
            }
        };
        if worst == Exit::Done || exit == Exit::Failed {
            worst = exit;
        }
    }
    Ok(worst)
}

/// The directories and packs in a directory, in reverse order.
fn packs_in(folder: &Path) -> std::io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(folder)? {
        let entry = entry?;
        let path = entry.path();
        if entry.file_type()?.is_dir() || path.extension().is_some_and(|extension| extension == "gz") {
            found.push(path);
        }
    }
    found.sort_unstable_by(|a, b| b.cmp(a));
    Ok(found)
}

/// Formats a timestamp with nanosecond precision.
pub(super) fn show_time(ns: i64) -> String {
    format!("{:.9}", Timestamp::from_nanosecond(ns.into()).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::for_each_file;
    use crate::cli::exit::Exit;

    #[test]
    fn folders_stand_for_the_packs_below_them() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir_all(dir.path().join("fake/2026-01-02")).unwrap();
        for name in ["fake/2026-01-02/b.gz", "fake/2026-01-02/a.gz", "fake/c.gz", "fake/notes", "z"] {
            fs::write(dir.path().join(name), "").unwrap();
        }
        let mut seen = Vec::new();
        let files = [dir.path().join("z"), dir.path().join("fake"), dir.path().join("none")];
        let exit = for_each_file(&files, |path, _| {
            seen.push(path.strip_prefix(dir.path()).unwrap().display().to_string());
            Ok(Exit::Done)
        });
        assert_eq!(exit.unwrap(), Exit::Failed, "one is not there");
        assert_eq!(seen, ["z", "fake/2026-01-02/a.gz", "fake/2026-01-02/b.gz", "fake/c.gz"]);
    }
}
