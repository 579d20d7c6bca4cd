//! `cargo xtask cached`: runs a command in a copy of the checkout that keeps its build from one run to the next.
//!
//! Cargo compares file times and paths, so a new clone rebuilds everything, even with a shared target directory. The copy has
//! a fixed path, and only files whose content differs get a new time. No result of a test is kept.
#![allow(clippy::disallowed_methods, reason = "cargo compares real file times")]

use std::collections::BTreeSet;
use std::fs::{self, File, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::{Context, Result, ensure};

use crate::run::{cache_dir, command, output, root, run};

/// A larger build is discarded. One build needs about a quarter of this, and outdated crates make it grow.
const BUILD_BYTES_MAX: u64 = 12 << 30;
/// The variable that tells the command that it runs in the copy.
const MARKER: &str = "XTASK_CACHED";

/// Updates the copy, and runs a command there. Concurrent runs take turns.
pub(crate) fn run_in_copy(program: &str, arguments: &[&str]) -> Result<()> {
    let cache = cache_dir().context("neither XDG_CACHE_HOME nor HOME is set")?;
    let copy = cache.join("checkout");
    fs::create_dir_all(&copy).with_context(|| format!("create `{}`", copy.display()))?;
    let turn = File::create(cache.join("checkout.lock"))?;
    turn.lock()?;

    let files = git(&["ls-files", "-z", "--cached", "--others", "--exclude-standard"])?;
    let files = files.split_terminator('\0').map(PathBuf::from).filter(|file| root().join(file).is_file());
    discard_unusable_build(&copy.join("target"), BUILD_BYTES_MAX)?;
    update(&root(), &copy, &files.collect()).with_context(|| format!("update `{}`", copy.display()))?;
    fs::write(copy.join(".git"), format!("gitdir: {}", git(&["rev-parse", "--absolute-git-dir"])?))?;

    run(command(program, arguments).current_dir(&copy).env(MARKER, "1").env_remove("CARGO_TARGET_DIR"))
}

fn git(arguments: &[&str]) -> Result<String> {
    let (is_done, text) = output(&mut command("git", arguments))?;

    ensure!(is_done, "`git {}` failed; run this in a git clone", arguments.join(" "));
    Ok(text)
}

/// Deletes a build that is too large, or that is from the future and would therefore look newer than any change.
fn discard_unusable_build(target: &Path, bytes_max: u64) -> Result<()> {
    let mut inodes = BTreeSet::new();
    let mut bytes: u64 = 0;
    let mut is_from_future = false;

    for (_, file) in files_below(target, &[])? {
        if inodes.insert(file.ino()) {
            bytes += file.len();
        }
        is_from_future |= file.modified()? > SystemTime::now();
    }

    if bytes > bytes_max || is_from_future {
        eprintln!("discarding the cached build in `{}`", target.display());
        fs::remove_dir_all(target)?;
    }
    Ok(())
}

/// Makes `copy` hold exactly these files of `source`, besides its build.
fn update(source: &Path, copy: &Path, files: &BTreeSet<PathBuf>) -> Result<()> {
    let mut unchanged = BTreeSet::new();
    let mut present = BTreeSet::new();
    for (path, old) in files_below(copy, &["target", ".git"])? {
        let file = path.strip_prefix(copy)?.to_owned();
        if !files.contains(&file) {
            remove(&path)?;
            continue;
        }

        let new = source.join(&file);
        if fs::metadata(&new)?.mode() == old.mode() && fs::read(&new)? == fs::read(&path)? {
            unchanged.insert(file.clone());
        }
        present.insert(file);
    }

    // Cargo does not notice every change. These come first, so that an interrupted update repeats them.
    for file in files.difference(&unchanged).cloned().collect::<Vec<PathBuf>>() {
        let Some(folder) = untracked_effect(source, &file, !present.contains(&file))? else { continue };

        for affected in unchanged.extract_if(.., |other| other.starts_with(folder)) {
            File::open(copy.join(affected))?.set_modified(SystemTime::now())?;
        }
    }

    for file in files.difference(&unchanged) {
        let path = copy.join(file);
        path.parent().map_or(Ok(()), fs::create_dir_all)?;
        fs::copy(source.join(file), path)?;
    }
    Ok(())
}

/// The folder whose files must be built again, if a change of this file has an effect that cargo does not track.
fn untracked_effect<'a>(source: &Path, file: &'a Path, is_new: bool) -> Result<Option<&'a Path>> {
    // Scripts wrap the compiler, and the root manifest lists the crates.
    if fs::metadata(source.join(file))?.mode() & 0o100 != 0 || file == Path::new("Cargo.toml") {
        return Ok(Some(Path::new("")));
    }

    // A new file can configure a linter, or be a second file for a module.
    let levels = if file.ends_with("mod.rs") { 2 } else { 1 };
    Ok(file.ancestors().nth(levels).filter(|_| is_new))
}

/// Removes a file, and the folders that become empty.
fn remove(path: &Path) -> Result<()> {
    fs::remove_file(path)?;
    let _ = path.ancestors().skip(1).try_for_each(fs::remove_dir);
    Ok(())
}

/// The files and links below a folder, except its entries with these names.
fn files_below(folder: &Path, skipped: &[&str]) -> Result<Vec<(PathBuf, Metadata)>> {
    let mut files = Vec::new();
    if !folder.exists() {
        return Ok(files);
    }

    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if skipped.iter().any(|name| entry.file_name() == *name) {
            continue;
        }

        let metadata = entry.metadata()?;
        if metadata.is_dir() {
            files.extend(files_below(&entry.path(), &[])?);
        } else {
            files.push((entry.path(), metadata));
        }
    }
    Ok(files)
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::os::unix::fs::PermissionsExt;
    use std::path::Path;
    use std::time::{Duration, SystemTime};

    use super::{discard_unusable_build, files_below, update};

    fn write(path: &Path, text: &str, modified: SystemTime) {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
        File::open(path).unwrap().set_modified(modified).unwrap();
    }

    /// Updates a copy of four old files to a checkout with these old files, and lists the copy. A `*` marks a new time.
    fn updated(checkout: &[(&str, &str)]) -> Vec<String> {
        let source = tempfile::tempdir().unwrap();
        let copy = tempfile::tempdir().unwrap();
        for file in ["a/one.rs", "a/two.rs", "b/one.rs", "target/build"] {
            write(&copy.path().join(file), "old", SystemTime::UNIX_EPOCH);
        }
        for (file, text) in checkout {
            let path = source.path().join(file);
            write(&path, text, SystemTime::UNIX_EPOCH);
            if text.starts_with("#!") {
                fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
            }
        }

        update(source.path(), copy.path(), &checkout.iter().map(|(file, _)| file.into()).collect()).unwrap();

        let mut listed = Vec::new();
        for (path, file) in files_below(copy.path(), &[]).unwrap() {
            let mark = if file.modified().unwrap() == SystemTime::UNIX_EPOCH { "" } else { "*" };
            let name = path.strip_prefix(copy.path()).unwrap().display();
            listed.push(format!("{name}={}{mark}", fs::read_to_string(&path).unwrap()));
        }
        listed.sort();
        listed
    }

    #[test]
    fn a_change_of_equal_size_and_time_is_copied_and_a_removed_file_goes() {
        assert_eq!(
            updated(&[("a/one.rs", "new"), ("a/two.rs", "old")]),
            ["a/one.rs=new*", "a/two.rs=old", "target/build=old"]
        );
    }

    #[test]
    fn changes_that_cargo_does_not_track_cause_a_rebuild() {
        let with = |added| updated(&[("a/one.rs", "old"), ("b/one.rs", "old"), added]);

        assert_eq!(with(("a/one/mod.rs", ""))[..3], ["a/one.rs=old*", "a/one/mod.rs=*", "b/one.rs=old"]);
        assert_eq!(with(("c/wrapper", "#!"))[..2], ["a/one.rs=old*", "b/one.rs=old*"]);
    }

    #[test]
    fn a_build_that_is_too_large_or_from_the_future_is_discarded() {
        let now = SystemTime::now();
        let tomorrow = now + Duration::from_secs(86_400);

        for (text, modified, is_kept) in
            [("four", now, true), ("five!", now, false), ("four", tomorrow, false)]
        {
            let dir = tempfile::tempdir().unwrap();
            let target = dir.path().join("target");
            write(&target.join("debug/crate"), text, modified);

            discard_unusable_build(&target, 4).unwrap();
            assert_eq!(target.exists(), is_kept, "{text} {modified:?}");
        }
    }
}
