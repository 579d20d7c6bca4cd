//! Lists the drop-in directory of a configuration file.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

/// How the last suffix starts on the copies of editors and package managers, and on files that were turned off.
const COPIES: &str =
    "bak backup old orig rej save sw tmp dpkg- ucf- rpm pac apk- disabled off dist example sample";
/// The suffixes of notes, and of the files that a job can name.
const OTHER_FILES: &str = "md toml pem crt key token";

/// The entries of a drop-in directory, sorted by name.
#[derive(Debug, Default)]
pub(super) struct DropIns {
    pub(super) files: Vec<PathBuf>,
    /// The entries that are not read, although they may have been meant as drop-ins.
    pub(super) skipped: Vec<PathBuf>,
}

impl DropIns {
    pub(super) fn of(main: &Path) -> Result<DropIns> {
        let directory = main.with_added_extension("d");
        let failed = || format!("failed to list `{}`", directory.display());
        let mut found = DropIns::default();
        let entries = match fs::read_dir(&directory) {
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
                return Ok(found);
            }
            entries => entries.with_context(failed)?,
        };

        for entry in entries {
            let name = entry.with_context(failed)?.file_name();
            match name.to_string_lossy().to_lowercase() {
                text if text.starts_with('.') => {}
                text if text.ends_with(".yml") || text.ends_with(".yaml") => {
                    found.files.push(directory.join(&name))
                }
                text if is_expected(&text) => {}
                _ => found.skipped.push(directory.join(&name)),
            }
        }

        found.files.sort_unstable();
        found.skipped.sort_unstable();
        Ok(found)
    }
}

/// Whether nobody expects a file with this lowercase name to be read.
fn is_expected(name: &str) -> bool {
    let suffix = name.rsplit_once('.').map_or("", |(_, suffix)| suffix);
    let suffix = suffix.trim_start_matches("yml").trim_start_matches("yaml").trim_start_matches(['-', '_']);

    name.ends_with(['~', '#'])
        || name.starts_with("readme")
        || suffix.starts_with(|c: char| c.is_ascii_digit())
        || COPIES.split(' ').any(|start| suffix.starts_with(start))
        || OTHER_FILES.split(' ').any(|other| suffix == other)
}

#[cfg(test)]
mod tests {
    use super::DropIns;

    #[test]
    fn another_suffix_is_reported_and_a_backup_is_not() {
        let skipped = ["a", "a.conf", "a.json", "a.yml.txt"];
        let quiet = "a.YML a.yml a.yml~ #a.yml# .a.yml.swp a.yml.bak2 a.yml-old a.yml.dpkg-dist a.yml.ucf-old \
                     a.yml.rpmnew a.yml.pacsave a.yml.20310101 a.conf.orig a.yml.disabled README ca.pem";
        let dir = tempfile::tempdir().unwrap();
        let directory = dir.path().join("agent.yml.d");
        std::fs::create_dir(&directory).unwrap();
        for name in quiet.split(' ').chain(skipped) {
            std::fs::write(directory.join(name), "").unwrap();
        }

        let found = DropIns::of(&dir.path().join("agent.yml")).unwrap();

        assert_eq!(found.files, ["a.YML", "a.yml"].map(|name| directory.join(name)));
        assert_eq!(found.skipped, skipped.map(|name| directory.join(name)));
    }
}
